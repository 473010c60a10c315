//! `dns`: the records and name servers that admins enter.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Subcommand};
use cmdline::{Context, Failure};

use super::client;
use super::text::{self, Line, Table};

/// Add DNS records, and send domains to name servers in the mesh
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
    hopmesh dns add printer A 192.168.9.20\n  \
    hopmesh dns forward office.example 192.168.9.2\n  \
    hopmesh dns forward everything pihole\n  \
    hopmesh dns\n\n\
    A machine can refuse these entries with `dns.accept` in its configuration.")]
pub(super) struct Dns {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List all entries, and whether they apply on this machine (default)
    #[command(after_help = "Example:\n  hopmesh dns list")]
    List,
    /// Add a record (admins only)
    #[command(after_help = "Example:\n  \
            hopmesh dns add printer A 192.168.9.20\n  \
            hopmesh dns add git.example.com CNAME nas")]
    Add {
        /// One label in the network's zone, or a full name with dots
        name: String,
        /// A, AAAA, CNAME or TXT
        #[arg(value_name = "TYPE")]
        kind: String,
        /// An address, a name, or one line of text
        value: String,
        /// Replace the records that the name has
        #[arg(long)]
        replace: bool,
    },
    /// Remove the records of a name, or the forwarding of a domain (admins only)
    #[command(after_help = "Example:\n  \
            hopmesh dns remove printer\n  \
            hopmesh dns remove --forward everything")]
    Remove {
        /// One label in the network's zone, or a full name with dots
        name: String,
        /// Remove only the records of this type
        #[arg(value_name = "TYPE")]
        kind: Option<String>,
        /// Remove only the record with this value
        value: Option<String>,
        /// Stop sending this domain, or `everything`, to name servers in the mesh
        #[arg(long, conflicts_with = "kind")]
        forward: bool,
    },
    /// Send a domain, or everything, to name servers in the mesh (admins only)
    #[command(after_help = "Example:\n  \
            hopmesh dns forward office.example 192.168.9.2\n  \
            hopmesh dns forward everything pihole")]
    Forward {
        /// A domain, or `everything`
        domain: String,
        /// Up to three machines, or addresses in approved subnets, in order
        #[arg(value_name = "SERVER", required = true)]
        servers: Vec<String>,
    },
}

impl Dns {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let command = self.command.unwrap_or(Command::List);

        // The reply lists only the entries that the command concerns, so it may be empty after a
        // removal.
        let if_empty = match &command {
            Command::Remove {
                name,
                forward: true,
                ..
            } => format!("{name} is no longer forwarded."),
            Command::Remove { name, .. } => format!("{name} no longer has records."),
            Command::List | Command::Add { .. } | Command::Forward { .. } => {
                format!(
                    "No entries yet: see `{}`.",
                    context.command_line("dns --help")
                )
            }
        };

        let reply = client::call(context, async |client| match command {
            Command::List => client.dns().list(api::ListDnsRequest {}).await,
            Command::Add {
                name,
                kind,
                value,
                replace,
            } => {
                client
                    .dns()
                    .add(api::AddDnsRecordRequest {
                        name,
                        kind,
                        value,
                        replace,
                    })
                    .await
            }
            Command::Remove {
                name: domain,
                forward: true,
                ..
            } => {
                // An empty list of servers stops the forwarding.
                client
                    .dns()
                    .forward(api::ForwardDnsRequest {
                        domain,
                        servers: vec![],
                        seen: None,
                    })
                    .await
            }
            Command::Remove {
                name, kind, value, ..
            } => {
                client
                    .dns()
                    .remove(api::RemoveDnsRecordsRequest { name, kind, value })
                    .await
            }
            Command::Forward { domain, servers } => {
                client
                    .dns()
                    .forward(api::ForwardDnsRequest {
                        domain,
                        servers,
                        seen: None,
                    })
                    .await
            }
        })?;

        if reply.entries.is_empty() {
            return context.print(&reply, text::with_warnings(if_empty, &reply.warnings));
        }

        let mut lines = table(&reply.entries).render(context.screen);
        lines.extend(
            problems(&reply)
                .iter()
                .flat_map(|problem| text::problem(problem, context.screen)),
        );
        lines.extend(text::warnings(&reply.warnings).map(Line::from));
        context.print(&reply, lines)
    }
}

fn table(entries: &[api::DnsEntry]) -> Table<4> {
    let mut table = Table::with_headings(["NAME", "TYPE", "APPLIES HERE", "VALUE"]);
    for api::DnsEntry {
        name,
        kind,
        value,
        obstacle,
    } in entries
    {
        let here = if obstacle.is_empty() { "yes" } else { "no" };
        table.row([name.clone(), kind.clone(), here.to_owned(), value.clone()]);
    }
    table
}

/// Why entries do not apply here or on other machines.
fn problems(reply: &api::DnsEntries) -> Vec<String> {
    let mut names = BTreeMap::<&str, BTreeSet<&str>>::new();
    for entry in reply
        .entries
        .iter()
        .filter(|entry| !entry.obstacle.is_empty())
    {
        names
            .entry(&entry.obstacle)
            .or_default()
            .insert(&entry.name);
    }

    let sentence = |(obstacle, names): (&str, BTreeSet<&str>)| {
        format!(
            "Not applied here, because {obstacle}: {}.",
            Vec::from_iter(names).join(", ")
        )
    };
    names.into_iter().map(sentence).collect()
}
