//! `rename`, `assign` and `delegate`: manage the machines of a network.

use std::io::Write;
use std::net::IpAddr;

use clap::Subcommand;
use cmdline::{Context, Failure};

use super::{client, root_key, text, value};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Rename a machine; the old name keeps working for 30 days
    #[command(after_help = "Example:\n  hopmesh rename desk\n  hopmesh rename laptop travel")]
    #[command(allow_missing_positional = true)]
    Rename {
        /// Name, mesh address or ID prefix of another machine (admins, or its user) or of a guest
        /// (default: this machine)
        #[arg(value_name = "MACHINE|GUEST", value_parser = value::node)]
        other: Option<String>,
        /// The new name
        #[arg(value_name = "NEW", value_parser = value::label, allow_hyphen_values = true)]
        name: String,
    },
    /// Assign a mesh address to a machine
    #[command(after_help = "Example:\n  hopmesh assign laptop 10.7.0.9")]
    Assign {
        /// Name, mesh address or ID prefix of a machine
        #[arg(value_name = "MACHINE", value_parser = value::node)]
        node: String,
        /// IPv4 address in the network's range
        #[arg(value_name = "ADDRESS")]
        address: IpAddr,
    },
    /// Reserve service names for a machine, in place of those reserved for it before
    #[command(after_help = "Example:\n  hopmesh delegate laptop web db\n  hopmesh delegate laptop")]
    Delegate {
        /// Name, mesh address or ID prefix of a machine
        #[arg(value_name = "MACHINE", value_parser = value::node)]
        node: String,
        /// All service names to reserve; none: release them
        #[arg(value_name = "NAME", value_parser = value::label)]
        services: Vec<String>,
    },
}

impl Command {
    pub(super) fn run(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        match self {
            Self::Rename { other, name } => {
                let request = api::RenameRequest { name, node: other };
                let reply = root_key::call(context, err, async |client| {
                    client.membership().rename(request.clone()).await
                })?;

                let api::RenameReply {
                    node,
                    id,
                    former_name,
                    warnings,
                    ..
                } = &reply;
                let line = if node == former_name {
                    format!("{node} already has this name.")
                } else if id.is_empty() {
                    // A guest has no node ID.
                    format!(
                        "Renamed the guest {former_name} to {node}; the old name no longer works."
                    )
                } else {
                    format!(
                        "Renamed {former_name} to {node}; the old name keeps working for 30 days."
                    )
                };
                context.print(&reply, text::with_warnings(line, warnings))
            }
            Self::Assign { node, address } => {
                let request = api::AssignRequest {
                    node,
                    address: address.to_string(),
                };
                let reply = root_key::call(context, err, async |client| {
                    client.membership().assign(request.clone()).await
                })?;

                let line = format!("{} now has the address {}.", reply.node, reply.address);
                context.print(&reply, text::with_warnings(line, &reply.warnings))
            }
            Self::Delegate { node, services } => {
                let request = api::DelegateRequest { node, services };
                let reply = client::call(context, async |client| {
                    client.membership().delegate(request).await
                })?;

                let line = match &reply.services[..] {
                    [] => format!("{} no longer has reserved service names.", reply.node),
                    names => format!("{} owns {}.", reply.node, names.join(", ")),
                };
                context.print(&reply, text::with_warnings(line, &reply.warnings))
            }
        }
    }
}
