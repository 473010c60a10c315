//! `machines`, `promote` and `demote`: list all nodes and guests, and change their roles.

use std::io::Write;

use clap::Subcommand;
use cmdline::{Context, Failure};

use super::text::{self, Table, Tone};
use super::{client, root_key, value};

/// The table shows one role: the first of these that a machine has, or else `admin`, `member` or
/// `guest`.
const SPECIAL_ROLES: [&str; 3] = ["provisional", "ephemeral", "public"];

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List all machines and guests, and when they were last online
    #[command(after_help = "Example:\n  \
            hopmesh machines\n  \
            hopmesh machines --wide\n  \
            hopmesh machines show nas")]
    Machines {
        #[command(subcommand)]
        command: Option<Machines>,
    },
    /// Make a member an admin; needs the root key
    #[command(after_help = "Example:\n  hopmesh promote laptop")]
    Promote {
        /// Name, mesh address or ID prefix of a machine
        #[arg(value_name = "MACHINE", value_parser = value::node)]
        node: String,
    },
    /// Make an admin a member; needs the root key
    #[command(after_help = "Example:\n  hopmesh demote laptop\n\n\
        The machines that it has admitted stay members, and its other decisions stay in force. Those \
        that this machine has not received become void, and `hopmesh status` reports them.")]
    Demote {
        /// Name, mesh address or ID prefix of a machine
        #[arg(value_name = "MACHINE", value_parser = value::node)]
        node: String,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum Machines {
    /// Show all details of one machine
    #[command(after_help = "Example:\n  hopmesh machines show nas")]
    Show {
        /// Name, mesh address or ID prefix of a machine or guest
        #[arg(value_name = "MACHINE|GUEST", value_parser = value::node)]
        machine: String,
    },
}

impl Command {
    pub(super) fn run(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        match self {
            Self::Machines { command: None } => {
                let reply = list(None, context)?;
                context.print(&reply, table(&reply.machines).render(context.screen))
            }
            Self::Machines {
                command: Some(Machines::Show { machine }),
            } => {
                let machine = list(Some(machine), context)?
                    .machines
                    .pop()
                    .unwrap_or_default();
                context.print(&machine, details(&machine).render(context.screen))
            }
            Self::Promote { node } => {
                let request = api::PromoteRequest { node };
                let reply = root_key::call(context, err, async |client| {
                    client.machines().promote(request.clone()).await
                })?;
                context.print_ok(&reply, &role_lines(&reply, "an admin"))
            }
            Self::Demote { node } => {
                let request = api::DemoteRequest { node };
                let reply = root_key::call(context, err, async |client| {
                    client.machines().demote(request.clone()).await
                })?;
                context.print_ok(&reply, &role_lines(&reply, "a member"))
            }
        }
    }
}

/// Asks the daemon for one machine, or for all.
pub(super) fn list(
    machine: Option<String>,
    context: &Context<'_>,
) -> Result<api::ListMachinesReply, Failure> {
    client::call(context, async |client| {
        client
            .machines()
            .list(api::ListMachinesRequest {
                machine,
                is_names_only: false,
            })
            .await
    })
}

fn table(machines: &[api::Machine]) -> Table<9> {
    // A machine has either a user or tags, so they share a column.
    let has_users = machines.iter().any(|machine| machine.user.is_some());
    let tags = if has_users { "USER OR TAGS" } else { "TAGS" };
    let headings = [
        "NAME",
        "ADDRESS",
        "LAST SEEN",
        "ROLE",
        tags,
        "SYSTEM",
        "VERSION",
        "HOST",
        "OTHER ADDRESSES",
    ];
    let mut table = Table::with_headings(headings)
        .abbreviating(&[tags, "SYSTEM"])
        .wide_only(&["HOST", "OTHER ADDRESSES"]);

    let cell = |text: &str| text::cell(Some(text).filter(|text| !text.is_empty()));
    for machine in machines {
        table.row([
            machine.name.clone(),
            text::cell(machine.addresses.first()),
            state(machine),
            cell(role(machine)),
            cell(&user_or_tags(machine)),
            cell(&machine.system),
            cell(machine.version.as_str()),
            cell(&machine.host),
            machine.addresses.get(1..).unwrap_or_default().join(" "),
        ]);
        table.colour(
            "LAST SEEN",
            if machine.is_online() {
                Tone::Good
            } else {
                Tone::Faint
            },
        );
    }

    table
}

fn state(machine: &api::Machine) -> String {
    if machine.is_suspended {
        "suspended".to_owned()
    } else {
        text::last_seen(machine.is_online, machine.last_seen_s)
    }
}

fn user_or_tags(machine: &api::Machine) -> String {
    match &machine.user {
        Some(user) => format!("user:{user}"),
        None => machine.tags.join(" "),
    }
}

fn role(machine: &api::Machine) -> &str {
    let special = SPECIAL_ROLES
        .into_iter()
        .find(|special| machine.roles.iter().any(|role| role == special));
    special
        .or(machine.roles.first().map(String::as_str))
        .unwrap_or_default()
}

fn details(machine: &api::Machine) -> Table<2> {
    let mut table = Table::new();
    let mut row = |label: &str, value: &str| {
        if !value.is_empty() {
            table.row([label.to_owned(), value.to_owned()]);
        }
    };

    row(
        "name",
        &format!(
            "{}{}",
            machine.name,
            if machine.is_self {
                " (this machine)"
            } else {
                ""
            }
        ),
    );
    row("former name", &machine.former_name);
    row("last seen", &last_seen(machine));
    row("addresses", &machine.addresses.join(" "));
    row("role", &machine.roles.join(" "));
    row("host", &machine.host);
    row(
        "root key",
        if machine.has_root_key { "holds it" } else { "" },
    );

    row("user", machine.user());
    row("tags", &machine.tags.join(" "));
    row("system", &machine.system);
    row("version", machine.version.as_str());
    row("joined", &machine.joined_unix.map(date).unwrap_or_default());
    row("signed by", &machine.signed_by);
    row("reserved names", &machine.services.join(" "));
    row("subnets", &machine.subnets.join(" "));
    row("guests", &machine.guests.join(" "));
    row("id", &machine.id);
    table
}

fn last_seen(machine: &api::Machine) -> String {
    let short = state(machine);
    match (machine.is_online, machine.last_seen_unix) {
        _ if machine.is_suspended => short,
        (Some(false), Some(unix_s)) => format!("{short}, {}", date(unix_s)),
        (Some(_) | None, _) => short,
    }
}

fn date(unix_s: u64) -> String {
    format!("{} UTC", text::utc(unix_s, false))
}

fn role_lines(reply: &api::RoleReply, role: &str) -> Vec<String> {
    let mut lines = vec![format!(
        "{} is {} {role}.",
        reply.node,
        if reply.is_changed { "now" } else { "already" }
    )];
    if !reply.kept_members.is_empty() {
        lines.push(format!(
            "The machines that it has admitted stay members: {}.",
            reply.kept_members.join(", ")
        ));
    }
    lines.extend(text::warnings(&reply.warnings));
    lines
}
