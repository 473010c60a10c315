//! `network`: the link and the settings of an open network.

use clap::Subcommand;
use cmdline::{Context, Failure};

use super::{client, text};

/// Manage a network that anyone can join
#[derive(Debug, Subcommand)]
#[command(
    after_help = "Example:\n  hopmesh network link\n  hopmesh network limit 50\n\n\
    `hopmesh up --open` creates such a network, and `hopmesh revoke` removes a member."
)]
pub(super) enum Network {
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
            Some(state) => describe(state),
            None => {
                "this machine has not received the settings yet: try again in a moment".to_owned()
            }
        };
        context.print(&reply, text::with_warnings(line, &reply.warnings))
    }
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
