//! Forgets the public members of an open network that have gone.

use crate::Peering;
use crate::commands::PeeringCommands;
use crate::limits::{SWEEP_INTERVAL, UNLISTED_PEERS_MAX};
use membership::has_lease_ended;
use std::collections::BTreeSet;
use std::time::Instant;
use wire::NodeId;

/// The search for public members that have gone.
#[derive(Default)]
pub(crate) struct Sweep {
    next: Option<Instant>,
    /// Unlisted peers that had no session at the last search.
    absent: BTreeSet<NodeId>,
}

impl Peering {
    /// Whether a search for them is due. The next one then is after [`SWEEP_INTERVAL`].
    pub fn begin_sweep(&mut self, now: Instant) -> bool {
        let next = &mut self.parts.sweep.next;
        let is_due = next.is_none_or(|at| now >= at);
        if is_due {
            *next = Some(now + SWEEP_INTERVAL);
        }
        is_due
    }
}

impl PeeringCommands<'_> {
    /// Forgets unlisted peers that have had no session twice in a row, or whose lease has ended.
    pub fn forget_absent(&mut self, now: Instant) {
        let members = self.view.members();
        let peers = &self.transport.peers;
        let system_s = self.view.membership.clock().system_s(now);
        let before = std::mem::take(&mut self.parts.sweep.absent);
        let mut gone = vec![];

        // A contact whose credential we do not know yet may be our only way into the network. But
        // if stored contacts leave no room for a newcomer, we would stay alone forever.
        let keeps_contacts =
            peers.is_alone() && self.view.directory.unlisted_count() < UNLISTED_PEERS_MAX;
        for peer in peers.values().filter(|peer| !members.is_listed(&peer.node)) {
            let chain = members.chain(&peer.node);
            let is_absent = !peer.is_connected() && (chain.is_some() || !keeps_contacts);
            if chain.is_some_and(|chain| has_lease_ended(chain.claims(), system_s))
                || (is_absent && before.contains(&peer.node))
            {
                gone.push(peer.node);
            } else if is_absent {
                self.parts.sweep.absent.insert(peer.node);
            }
        }

        for node in gone {
            self.parts.forget_peer(&node, self.transport, now);
        }
    }
}
