//! `network`: this machine's networks, and the link and the settings of an open one.

use clap::Subcommand;
use cmdline::{Context, Failure};
use serde::Serialize;
use serde_json::json;

use super::client::{self, Daemon};
use super::text::{self, Table};

/// List this machine's networks; manage one that anyone can join
#[derive(Debug, Subcommand)]
#[command(
    after_help = "Example:\n  hopmesh network list\n  hopmesh network link\n  hopmesh network limit 50\n\n\
    `hopmesh up --open` creates a network that anyone can join, and `hopmesh revoke` removes a member."
)]
pub(super) enum Network {
    /// List this machine's networks, and whether their nodes run
    #[command(after_help = "Example:\n  hopmesh network list")]
    List,
    /// Print the permanent public link, for `hopmesh join --public`
    #[command(after_help = "Example:\n  hopmesh network link")]
    Link,
    /// Show whether the network is open, and how many places are taken
    #[command(after_help = "Example:\n  hopmesh network status")]
    Status,
    /// Admit new machines with the link again
    #[command(after_help = "Example:\n  hopmesh network open")]
    Open,
    /// Admit no new machines with the link; members stay, and invites still work
    #[command(after_help = "Example:\n  hopmesh network close")]
    Close,
    /// Limit the number of machines that join with the link
    #[command(after_help = "Example:\n  hopmesh network limit 50\n\n\
        Members beyond a lower limit lose their place when their lease ends.")]
    Limit {
        /// Maximum number of public members
        #[arg(value_name = "N")]
        limit: u32,
    },
}

impl Network {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let (is_open, limit) = match self {
            Self::List => return list(context),
            Self::Link | Self::Status => (None, None),
            Self::Open => (Some(true), None),
            Self::Close => (Some(false), None),
            Self::Limit { limit } => (None, Some(limit)),
        };
        let request = api::AdmissionRequest { is_open, limit };
        let reply = client::call(context, async |client| {
            client.membership().admission(request).await
        })?;
        let line = match &reply.admission {
            _ if matches!(self, Self::Link) => reply.link.clone(),
            Some(state) => format!("The network is {}.", describe(state)),
            None => {
                "This machine has not received the settings yet: try again in a moment.".to_owned()
            }
        };
        context.print(&reply, text::with_warnings(line, &reply.warnings))
    }
}

/// One network in the output of `network list --json`.
#[derive(Serialize)]
struct Listed {
    name: String,
    is_up: bool,
    /// This machine in the network; `None` if its node is down, or does not tell this user.
    node: Option<api::Node>,
}

fn list(context: &mut Context<'_>) -> Result<(), Failure> {
    let selected = context.network().to_owned();
    let mut names = context.hidden_networks();
    names.extend(context.other_networks().into_iter().map(str::to_owned));
    if !context.lacks_membership() {
        names.push(selected);
    }
    names.extend(platform::paths::unreadable_networks());
    names.sort();
    names.dedup();

    let mut networks = vec![];
    for name in names {
        context.select_network(&name);
        context.find_networks();
        let daemon = Daemon::connect(context)?;
        networks.push(Listed {
            name,
            is_up: !matches!(daemon, Err(api::ConnectError::NoDaemon)),
            node: daemon.ok().and_then(|daemon| daemon.status().ok()?.node),
        });
    }

    let json = json!({ "networks": networks });
    if networks.is_empty() {
        let hint = "This machine is in no network: run `hopmesh up` or `hopmesh join`.";
        return context.print(&json, [hint]);
    }

    let mut table = Table::with_headings(["NETWORK", "STATE", "MACHINE", "ADDRESS", "ROLE"]);
    for Listed { name, is_up, node } in &networks {
        let node = node.as_ref();
        table.row([
            name.clone(),
            if *is_up { "up" } else { "down" }.to_owned(),
            text::cell(node.map(|node| &node.name)),
            text::cell(node.and_then(|node| node.addresses.first())),
            text::cell(node.and_then(|node| node.roles.first())),
        ]);
    }
    context.print(&json, table.render(context.screen))
}

/// Example: `open, limit 1000; 3 of this admin's 500 places are taken`.
pub(super) fn describe(state: &api::AdmissionState) -> String {
    let api::AdmissionState {
        is_open,
        limit,
        places,
        places_taken,
    } = *state;
    let settings = format!(
        "{}, limit {limit}",
        if is_open {
            "open"
        } else {
            "closed to new members"
        }
    );
    if places == 0 && places_taken == 0 {
        return settings;
    }
    format!("{settings}; {places_taken} of this admin's {places} places are taken")
}
