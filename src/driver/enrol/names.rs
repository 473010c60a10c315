//! Resolves the DNS names in an invite.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;
use wire::{Candidate, Endpoint, Invite};

use crate::discovery::seeds::lookup;

/// How long a joiner waits for a name. The C library tries its second server after 5 s.
const TIMEOUT: Duration = Duration::from_secs(6);
/// Maximum number of addresses per name: any member may have chosen it.
const ADDRESSES_MAX: usize = 4;

/// Puts the current addresses of the invite's names before its own, which may be outdated.
pub(super) async fn add_addresses(invite: &mut Invite) {
    let lookups = invite.endpoints.iter().filter_map(|endpoint| match endpoint {
        Endpoint::Name(name) => Some(timeout(TIMEOUT, lookup(name))),
        Endpoint::Url(_) => None,
    });
    let results = join_all(lookups).await;
    for addresses in results.into_iter().rev().flatten().flatten() {
        for candidate in addresses.into_iter().filter_map(Candidate::new).take(ADDRESSES_MAX) {
            if !candidate.socket_address().ip().is_loopback() && !invite.addresses.contains(&candidate) {
                invite.addresses.insert(0, candidate);
            }
        }
    }
}
