//! The public directory: owners list shares under topics, and `hopmesh find` reads them. See
//! `protocol/dht/README.md`.
//!
//! Must never: list a share without `--public`, or publish an invite to a private network.

mod find;
mod known;

use dht::limits::{ENTRY_LIFETIME, NAME_BYTES_MAX, REPUBLISH};
use dht::{Entry, Topic};
use sdk::report::Problem;
use sdk::{Invite, InviteRole, unix_time};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::agent::Agent;
use crate::limits::{CHECK_INTERVAL, DHT_RETRY, JOIN_BYTES_MAX};
use crate::poll_while;
use crate::shares::Shared;
pub use find::FindCommand;
pub(crate) use known::Known;

/// Keeps the entry of a public share in the DHT, and withdraws it when the share ends.
pub(crate) async fn advertise(agent: &Agent, shared: &Shared) {
    if let Some(listing) = &shared.share.listing {
        tokio::select! {
            biased;
            _ = shared.ended() => withdraw(agent, shared, listing).await,
            never = publish(agent, shared, listing) => never,
        }
    }
    std::future::pending().await
}

/// The problem of a public share that is missing from the directory.
pub(crate) fn problem(agent: &Agent, shared: &Shared) -> Option<Problem> {
    let cause = if agent.settings.no_dht {
        "remove HOPMESH_SHARE_NO_DHT from the agent's settings"
    } else {
        "the agent keeps trying; if this lasts, check that outbound UDP is allowed"
    };
    let is_missing = shared.share.listing.is_some()
        && shared.end().is_none()
        && shared.is_listed.get() != Some(true);
    let text = format!("the share is not in the public directory yet: {cause}");
    is_missing.then(|| Problem::new("share-not-listed", text))
}

async fn publish(agent: &Agent, shared: &Shared, listing: &Listing) -> ! {
    let share = &shared.share;
    let dht = &agent.network.dht;
    let topic = Topic::new(&listing.topic);
    let key = share.key();
    loop {
        dht.bootstrap().await;
        // The list comes first, because its lookup yields the address and the DHT nodes for the
        // link.
        let public = key.verifying_key().to_bytes();
        let is_enlisted = dht
            .write(|client| client.enlist(topic, &public, unix_time().as_secs()))
            .await;
        // The list stays valid when the location changes.
        let keep_current = async {
            loop {
                let location = agent.location(shared.rendezvous);
                let entry = Entry {
                    title: listing.title.clone(),
                    expires: (unix_time() + ENTRY_LIFETIME).as_secs(),
                    link: agent.link(share).bytes,
                    join: listing.join.clone(),
                };
                let Some(item) = entry.sign(&key, topic, sequence()) else {
                    return;
                };
                if !is_enlisted || !dht.write(|client| client.put(item)).await {
                    return;
                }
                shared.is_listed.set(Some(true));
                poll_while(CHECK_INTERVAL, || {
                    agent.location(shared.rendezvous) == location
                })
                .await;
            }
        };
        if timeout(REPUBLISH, keep_current).await.is_ok() {
            shared.is_listed.set(Some(false));
            sleep(DHT_RETRY).await;
        }
    }
}

/// Keeps a tombstone stored until all copies of the entry have expired, or a new share has replaced
/// it.
async fn withdraw(agent: &Agent, shared: &Shared, listing: &Listing) {
    let replaces = |other: &Shared| {
        other.end().is_none()
            && other.share.seed == shared.share.seed
            && other
                .share
                .listing
                .as_ref()
                .is_some_and(|other| other.topic == listing.topic)
    };
    let repeat = async {
        while !agent.shares.all().iter().any(|other| replaces(other)) {
            let tombstone =
                Entry::tombstone(&shared.share.key(), Topic::new(&listing.topic), sequence());
            agent.network.dht.bootstrap().await;
            let is_stored = agent
                .network
                .dht
                .write(|client| client.put(tombstone))
                .await;
            sleep(if is_stored { REPUBLISH } else { DHT_RETRY }).await;
        }
    };
    let _expired = timeout(ENTRY_LIFETIME, repeat).await;
}

/// The sequence of a new item in the DHT.
pub(crate) fn sequence() -> i64 {
    unix_time().as_millis() as i64
}

// The public description of a share. A doc comment would replace the help text of the command.
#[derive(Debug, Clone, Serialize, Deserialize, clap::Args)]
pub(crate) struct Listing {
    /// List the share in the public directory under this title; anyone can then use it and see your
    /// IP address
    #[arg(long = "public", required = false, requires_all = ["name", "topic"], value_parser = title)]
    title: String,
    /// The word with which `hopmesh find` finds the entry
    #[arg(long, required = false, requires = "title", value_parser = topic)]
    topic: String,
    /// Add the link of an open network to the entry; `hopmesh network link` prints it
    #[arg(long, requires = "title", value_name = "LINK", value_parser = network_link)]
    join: Option<String>,
}

impl std::fmt::Display for Listing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "\"{}\" in `hopmesh find {}`", self.title, self.topic)
    }
}

fn title(text: &str) -> Result<String, String> {
    let title = sdk::printable(text).trim().to_owned();
    let fits = (1..=NAME_BYTES_MAX).contains(&title.len());
    fits.then_some(title)
        .ok_or_else(|| format!("use 1 to {NAME_BYTES_MAX} bytes of text"))
}

/// A topic needs no quotes in the commands that we print.
fn topic(text: &str) -> Result<String, String> {
    let is_word = text.starts_with(char::is_alphanumeric)
        && text.chars().all(|c| c.is_alphanumeric() || c == '-');
    let topic = (is_word && text.len() <= NAME_BYTES_MAX).then(|| text.to_lowercase());
    topic.ok_or_else(|| {
        format!("use one word of letters, digits and hyphens, at most {NAME_BYTES_MAX} bytes")
    })
}

/// Finds the link of an open network in a text. The result has only letters and digits.
fn network_link(text: &str) -> Result<String, &'static str> {
    let invite = text
        .split_whitespace()
        .find_map(|word| word.parse::<Invite>().ok());
    let invite = invite
        .ok_or("expected the complete link of an open network: `hopmesh network link` prints it")?;
    if invite.role != InviteRole::Public {
        return Err(
            "this is a private invite, which must not be published: use `hopmesh network link`",
        );
    }
    let link = Some(invite.to_string()).filter(|link| link.len() <= JOIN_BYTES_MAX);
    link.ok_or("this link has too many addresses for an entry: create it on another admin")
}
