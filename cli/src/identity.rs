//! `whois`: shows the machine behind a mesh address.

use std::net::IpAddr;

use clap::Args;
use cmdline::{Context, Failure};

use super::text::Table;
use super::{client, value};

/// Show the machine behind a mesh address
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh whois 10.7.0.2\n  hopmesh whois 10.7.0.2:51724 --json\n\n\
    A server can identify its clients in this way: no other machine can use the address.")]
pub(super) struct Whois {
    /// Mesh address. A port after it is ignored: 10.7.0.2:51724, [fd00::2]:51724
    #[arg(value_name = "ADDRESS", value_parser = value::address)]
    address: IpAddr,
}

impl Whois {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = api::WhoIsRequest { address: self.address.to_string() };
        let reply = client::call(context, async |client| client.identity().who_is(request).await)?;
        context.print(&reply, lines(&reply))
    }
}

fn lines(reply: &api::WhoIsReply) -> Vec<String> {
    let mut table = Table::new();
    let mut row = |what: &str, value: String| table.row([what.to_owned(), value]);
    if let Some(guest) = &reply.guest {
        row("guest", guest.clone());
        row("host", reply.host.clone());
        row("host id", reply.host_id.clone());
    } else {
        row("node", format!("{}{}", reply.node, if reply.is_self { " (this machine)" } else { "" }));
        row("id", reply.id.clone());
        row("roles", reply.roles.join(" "));
    }
    if !reply.tags.is_empty() {
        row("tags", reply.tags.join(" "));
    }
    if !reply.services.is_empty() {
        row("services", reply.services.join(" "));
    }
    table.lines()
}
