//! The shares of this machine, for `status`, `down` and `leave`. The node does not know them, so
//! these commands run `hopmesh-share`, as a user would.

use cmdline::Context;
use sdk::Paths;
use serde::{Deserialize, Serialize};

use super::{external, text};

/// The command of the program that shares services.
pub(super) const SHARE: &str = "share";
/// Maximum number of names in a summary, so that they fit on one line.
const NAMES_MAX: usize = 2;

/// A service that is open to people outside the network. It has no link, because links are secret.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Share {
    id: String,
    name: String,
    /// `open` while the share admits visitors.
    #[serde(skip_serializing)]
    state: String,
}

/// The output of `share list --json`.
#[derive(Deserialize)]
struct Listed {
    shares: Vec<Share>,
}

/// The shares that have not ended. The list is empty if the agent does not respond, because no
/// visitor is served then.
pub(super) fn open(context: &Context<'_>) -> Vec<Share> {
    let listed =
        ask(context, &["list"]).and_then(|text| serde_json::from_str::<Listed>(&text).ok());
    listed
        .into_iter()
        .flat_map(|listed| listed.shares)
        .filter(|share| share.state == "open")
        .collect()
}

/// Ends all shares and disconnects their visitors. If the agent misses this request, it still
/// admits no visitor while there is no node, and ends the shares when it connects to a new node.
pub(super) fn stop_all(context: &Context<'_>) {
    for share in open(context) {
        let _ended_later = ask(context, &["remove", &share.id]);
    }
}

/// Example: `web, game, 2 more`.
pub(super) fn names(shares: &[Share]) -> String {
    text::abridged(
        shares.iter().map(|share| text::clean(&share.name)),
        NAMES_MAX,
    )
}

/// The JSON output of a command of the agent, if that runs and the command succeeds.
fn ask(context: &Context<'_>, command: &[&str]) -> Option<String> {
    let state_dir = context.state_dir();
    if !Paths::socket_of(SHARE, context.network(), state_dir).exists() {
        return None;
    }
    external::ask(SHARE, command, context.network(), state_dir).ok()
}
