//! Resolves the DNS names in an invite, while the joiner already tries its addresses.

use tokio::task::JoinSet;
use wire::{Candidate, Endpoint, HostPort, Invite};

use crate::discovery::seeds::lookup;

/// Maximum number of addresses per name: any member may have chosen it.
const ADDRESSES_MAX: usize = 4;

/// The running lookups. Dropping this stops them.
pub(super) type Lookups = JoinSet<Vec<Candidate>>;

/// Starts a lookup for each name.
pub(super) fn resolve(invite: &Invite) -> Lookups {
    let lookups = invite
        .endpoints
        .iter()
        .filter_map(|endpoint| match endpoint {
            Endpoint::Name(name) => Some(addresses_of(name.clone())),
            Endpoint::Url(_) => None,
        });
    lookups.collect()
}

async fn addresses_of(name: HostPort) -> Vec<Candidate> {
    let addresses = lookup(&name).await.unwrap_or_default();
    let remote = addresses
        .into_iter()
        .filter(|address| !address.ip().is_loopback());
    remote
        .filter_map(Candidate::new)
        .take(ADDRESSES_MAX)
        .collect()
}
