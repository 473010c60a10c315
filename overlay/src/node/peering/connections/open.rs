//! Connections in an open network.
//!
//! ```text
//! unlisted member   keeps sessions with its uplinks, and connects to services; no node dials it
//! listed member     connects to other listed members as in any network, and accepts unlisted ones
//! invited member    also keeps sessions with the admins, to relay enrolments
//! ```

use crate::limits::{CONNECTIONS_INTERVAL, CONTACTS_DIALLED_MAX, NEIGHBOUR_TRIES, UPLINKS_KEPT};
use crate::node::peering::Context;
use crate::open::Uplinks;
use crate::peer::{ConnectState, Peer};
use nat::Topology;
use std::collections::BTreeSet;
use std::time::Instant;
use wire::NodeId;

/// The state that only open networks need.
pub(super) struct OpenConnections {
    /// Whether we keep sessions with all listed peers.
    is_full_mesh: bool,
    uplinks: Uplinks,
    /// Our uplinks, and when to choose again. While records arrive, the best ones change faster than handshakes finish.
    chosen: Vec<NodeId>,
    next_choice: Instant,
}

impl OpenConnections {
    pub(super) fn new(seed: u64, now: Instant) -> Self {
        Self { is_full_mesh: false, uplinks: Uplinks::new(seed), chosen: vec![], next_choice: now }
    }

    pub(super) fn is_full_mesh(&self) -> bool {
        self.is_full_mesh
    }

    /// The additional peers to keep sessions with.
    pub(super) fn wanted_peers(
        &mut self,
        topology: &Topology,
        context: &Context<'_>,
        now: Instant,
    ) -> BTreeSet<NodeId> {
        let members = context.members;
        let peers = &context.transport.peers;
        let mut kept = BTreeSet::new();

        self.is_full_mesh = context.directory.is_full_mesh();
        let is_cut_off = !peers.connected().any(|peer| members.is_listed(&peer.node));
        if is_cut_off {
            kept.extend(peers.keys().filter(|node| members.chain(node).is_none()).take(CONTACTS_DIALLED_MAX));
        }
        if is_cut_off || context.membership.is_entrance() {
            kept.extend(&context.membership.settings().pools);
        }
        if !members.is_listed(&context.own) {
            let is_silent = |peer: &&Peer| matches!(peer.connect_state, ConnectState::Handshaking { attempts, .. } if attempts > NEIGHBOUR_TRIES);
            peers.missing().filter(is_silent).for_each(|peer| self.uplinks.handle_failure(peer.node));
            self.uplinks.retain_failures(|node| peers.get(node).is_some_and(|peer| !peer.is_connected()));
            let serves = |node| topology.state(node).is_some_and(|it| it.is_hop && it.may_be_dialled());
            let listed = peers.keys().filter(|node| members.is_listed(node));
            if self.chosen.len() < UPLINKS_KEPT || now >= self.next_choice {
                self.chosen = self.uplinks.choose(listed.map(|node| (*node, serves(node))));
                self.next_choice = now + CONNECTIONS_INTERVAL;
            }
            kept.extend(&self.chosen);
        }
        kept
    }
}
