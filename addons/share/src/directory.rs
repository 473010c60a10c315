//! The public directory: owners list shares under topics, and `hopmesh find` reads them. See `dht/README.md`.
//!
//! Must never: list a share without `--public`, or publish an invite to a private network.

mod find;
mod known;
mod listing;

use sdk::unix_time;
use share_dht::limits::{ENTRY_LIFETIME, REPUBLISH};
use share_dht::{Entry, Item, Topic};
use tokio::time::{sleep, timeout};

use crate::agent::Agent;
use crate::limits::{CHECK_INTERVAL, DHT_RETRY};
use crate::shares::Shared;
pub use find::FindCommand;
pub(crate) use known::Known;
pub(crate) use listing::{Listing, ListingOptions};

/// Keeps the entry of a public share in the DHT, and withdraws it when the share ends.
pub(crate) async fn advertise(agent: &Agent, shared: &Shared) -> ! {
    if let Some(listing) = &shared.share.listing {
        tokio::select! {
            biased;
            _ = shared.ended() => withdraw(agent, shared, listing).await,
            never = publish(agent, shared, listing) => never,
        }
    }
    loop {
        std::future::pending::<()>().await;
    }
}

/// The problem of a public share that is missing from the directory.
pub(crate) fn problem(agent: &Agent, shared: &Shared) -> Option<String> {
    let cause = if agent.settings.no_dht {
        "remove HOPMESH_SHARE_NO_DHT from the agent's settings"
    } else {
        "the agent keeps trying; if this lasts, check that outbound UDP is allowed"
    };
    let is_missing =
        shared.share.listing.is_some() && shared.end().is_none() && shared.is_listed.get() != Some(true);
    is_missing.then(|| format!("the share is not in the public directory yet: {cause}"))
}

async fn publish(agent: &Agent, shared: &Shared, listing: &Listing) -> ! {
    let share = &shared.share;
    let dht = &agent.network.dht;
    let topic = Topic::new(&listing.topic);
    let key = share.key();
    loop {
        dht.bootstrap().await;
        // The list comes first, because its lookup yields the address and the DHT nodes for the link.
        let list =
            dht.start(|client| client.enlist(topic, key.verifying_key().as_bytes(), unix_time().as_secs()));
        let is_enlisted = list.stored().await > 0;
        // The list stays valid when the location changes.
        let keep_current = async {
            loop {
                let location = agent.location(shared.rendezvous);
                let entry = Entry {
                    title: listing.title.clone(),
                    expires: (unix_time() + ENTRY_LIFETIME).as_secs(),
                    link: agent.link(share).as_bytes().to_vec(),
                    join: listing.join.clone(),
                };
                let Some(item) = entry.sign(&key, topic, sequence()) else { return };
                if !is_enlisted || !put(agent, item).await {
                    return;
                }
                shared.is_listed.set(Some(true));
                while agent.location(shared.rendezvous) == location {
                    sleep(CHECK_INTERVAL).await;
                }
            }
        };
        if timeout(REPUBLISH, keep_current).await.is_ok() {
            shared.is_listed.set(Some(false));
            sleep(DHT_RETRY).await;
        }
    }
}

/// Keeps a tombstone stored until all copies of the entry have expired, or a new share has replaced it.
async fn withdraw(agent: &Agent, shared: &Shared, listing: &Listing) {
    let replaces = |other: &Shared| {
        other.end().is_none()
            && other.share.seed == shared.share.seed
            && other.share.listing.as_ref().is_some_and(|other| other.topic == listing.topic)
    };
    let repeat = async {
        while !agent.shares.all().iter().any(|other| replaces(other)) {
            let tombstone = Entry::tombstone(&shared.share.key(), Topic::new(&listing.topic), sequence());
            agent.network.dht.bootstrap().await;
            sleep(if put(agent, tombstone).await { REPUBLISH } else { DHT_RETRY }).await;
        }
    };
    let _expired = timeout(ENTRY_LIFETIME, repeat).await;
}

async fn put(agent: &Agent, item: Item) -> bool {
    agent.network.dht.start(|client| client.put(item)).stored().await > 0
}

fn sequence() -> i64 {
    unix_time().as_millis() as i64
}
