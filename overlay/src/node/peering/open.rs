//! Connections in an open network.
//!
//! ```text
//! unlisted member   keeps sessions with its uplinks, and connects to services; no node dials it
//! listed member     connects to other listed members as in any network, and accepts unlisted ones
//! invited member    also keeps sessions with the admins, to relay enrolments
//! ```

use super::circuit::Circuit;
use super::{Context, Peering};
use crate::limits::{
    CONNECTIONS_INTERVAL, CONTACTS_DIALLED_MAX, NEIGHBOUR_TRIES, STRANGER_CIRCUITS_MAX, UNLISTED_PEERS_MAX,
    UPLINKS_KEPT,
};
use crate::open::Uplinks;
use crate::peer::{ConnectState, Peer};
use nat::Remote;
use std::collections::{BTreeSet, VecDeque};
use std::time::Instant;
use wire::address::is_internet;
use wire::control::CircuitEnd;
use wire::{Candidate, Claims, NodeId};

/// The state that only open networks need.
pub(super) struct OpenConnections {
    /// Whether we keep sessions with all listed peers.
    pub(super) is_full_mesh: bool,
    uplinks: Uplinks,
    /// Our uplinks, and when to choose again. While records arrive, the best ones change faster than handshakes finish.
    chosen: (Vec<NodeId>, Instant),
    /// Labels of circuits from unknown nodes, oldest first, with the addresses that their hops have reported.
    strangers: VecDeque<(u64, Vec<Candidate>)>,
}

impl OpenConnections {
    pub(super) fn handle_observed(&mut self, label: u64, addresses: Vec<Candidate>) {
        if let Some((_, observed)) = self.strangers.iter_mut().find(|(known, _)| *known == label) {
            *observed = addresses;
        }
    }

    /// The reported addresses of a node that has proved its membership over this circuit.
    pub(super) fn take_circuit(&mut self, remote: Remote) -> Option<Vec<Candidate>> {
        let at = self.strangers.iter().position(|(label, _)| Remote::Circuit(*label) == remote)?;
        self.strangers.remove(at).map(|(_, observed)| observed)
    }
}

impl Peering {
    /// The additional peers to keep sessions with.
    pub(super) fn wanted_in_open_network(
        &mut self,
        context: &mut Context<'_>,
        now: Instant,
    ) -> BTreeSet<NodeId> {
        let (members, peers, mut kept) = (context.members(), &self.peers, BTreeSet::new());
        if !members.is_open() {
            return kept;
        }
        let open = self.connections.open.get_or_insert_with(|| OpenConnections {
            is_full_mesh: false,
            uplinks: Uplinks::new(context.random.u64()),
            chosen: (vec![], now),
            strangers: VecDeque::new(),
        });
        open.is_full_mesh = context.directory.is_full_mesh();
        let is_cut_off = !peers.connected().any(|peer| members.is_listed(&peer.node));
        if is_cut_off {
            kept.extend(peers.keys().filter(|node| members.chain(node).is_none()).take(CONTACTS_DIALLED_MAX));
        }
        if is_cut_off || context.membership.is_entrance() {
            kept.extend(&context.membership.settings().pools);
        }
        if !members.is_listed(&self.own) {
            let is_vain = |peer: &&Peer| matches!(peer.connect_state, ConnectState::Handshaking { attempts, .. } if attempts > NEIGHBOUR_TRIES);
            peers.missing().filter(is_vain).for_each(|peer| open.uplinks.handle_failure(peer.node));
            open.uplinks.retain_failures(|node| peers.get(node).is_some_and(|peer| !peer.is_connected()));
            let serves =
                |node| self.links.topology.state(node).is_some_and(|it| it.is_hop && it.may_be_dialled());
            let listed = peers.keys().filter(|node| members.is_listed(node));
            if open.chosen.0.len() < UPLINKS_KEPT || now >= open.chosen.1 {
                open.chosen = (
                    open.uplinks.choose(listed.map(|node| (*node, serves(node)))),
                    now + CONNECTIONS_INTERVAL,
                );
            }
            kept.extend(&open.chosen.0);
        }
        kept
    }

    /// Whether we accept a session with this member. Unlisted members must never crowd out listed ones.
    pub(super) fn has_room_for(&self, claims: &Claims, context: &Context<'_>) -> bool {
        !claims.roles.is_public()
            || self.peers.contains_key(&claims.node)
            || context.directory.unlisted_count() < UNLISTED_PEERS_MAX
    }

    /// Notes a circuit from an unknown node, and closes the oldest one if there are too many.
    pub(super) fn note_stranger_circuit(&mut self, label: u64, now: Instant) {
        let Some(open) = &mut self.connections.open else { return };
        open.strangers.push_back((label, vec![]));
        if open.strangers.len() > STRANGER_CIRCUITS_MAX
            && let Some((oldest, _)) = open.strangers.pop_front()
            && matches!(self.circuits.table.get(oldest), Some(Circuit::End(end)) if !self.peers.contains_key(&end.peer))
        {
            self.close_circuit(oldest, CircuitEnd::Refused, now);
        }
    }

    /// Whether this node relays for others and can probably be dialled.
    pub(in crate::node) fn can_be_uplink(&self) -> bool {
        let is_public =
            |own: &Candidate| own.socket_address().is_ipv4() && is_internet(own.socket_address().ip());
        self.hop.params.enabled
            && (self.reachability.is_anchor || self.reachability.local.iter().any(is_public))
    }

    /// Starts new handshakes, because only they carry an unlisted member's credential to its peers.
    pub(in crate::node) fn handle_new_lease(&mut self, now: Instant) {
        self.retry_all_peers(now);
        for peer in self.peers.values_mut().filter(|peer| peer.is_connected() && peer.is_wanted(now)) {
            peer.start_handshake(now);
        }
        self.links_changed(now);
    }
}
