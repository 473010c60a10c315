//! Turns received address records into peers, addresses to try, and handshakes.

use super::{AddressRecordSource, Received};
use crate::limits::{
    ADDRESS_ONLY_PEER_LIFE, ADDRESS_ONLY_PEERS_MAX, ADDRESS_RECORD_ORDER_TIME,
    ADDRESS_RECORD_URGENT_PAUSE, ADDRESS_RECORD_URGENT_RETRY,
};
use crate::peers::Peers;
use crate::{ConnectionManager, Context, Roster};
use component::limits::CLOCK_SKEW_S;
use fastpath::DropReason;
use membership::Members;
use nat::{Remote, Source, distinct};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;
use wire::address_record::AddressRecordBody;
use wire::{Candidate, NodeId};

/// Number of addresses to probe for a LAN neighbour that is reached over hops.
const LAN_PROBES_MAX: usize = 2;

/// Facts from the address records of one node.
#[derive(Debug, Clone, Copy)]
struct LastReceived {
    /// Time of the latest record, by the clock of the node that made it.
    unix_s: u64,
    /// When we first received a record with that time.
    at: Instant,
    /// TCP port where the node accepts streams.
    stream: Option<u16>,
}

/// The nodes whose address records we have received.
#[derive(Default)]
pub(crate) struct DiscoveredPeers {
    last_received: BTreeMap<NodeId, LastReceived>,
    /// Peers that are known only from an address record, and their deadline to prove membership.
    unknown_nodes: BTreeMap<NodeId, Instant>,
}

impl DiscoveredPeers {
    /// Handles an address record. If its node is not connected, we try its addresses.
    pub(crate) fn handle_record(
        &mut self,
        received: &Received,
        roster: &mut Roster,
        connections: &ConnectionManager,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let Received {
            ref body,
            source,
            from,
        } = *received;
        if context.membership.is_revoked() || body.node == context.own {
            return;
        }
        if context.members.is_former(&body.node) {
            return context.transport.count_drop(DropReason::Revoked);
        }

        let known = context
            .transport
            .peers
            .get(&body.node)
            .map(|peer| peer.noise_key);
        let noise_key = context
            .members
            .claims_of(&body.node)
            .map(|claims| claims.noise_key)
            .or(known);

        let last_received = self.last_received.get(&body.node).copied();
        let latest_s = last_received.map_or(0, |last_received| last_received.unix_s);
        // A record from a fast clock must not block later ones.
        let is_binding = |last: &LastReceived| {
            now < last.at + ADDRESS_RECORD_ORDER_TIME
                && last.unix_s <= context.network_s.saturating_add(CLOCK_SKEW_S)
        };
        let is_old = last_received
            .filter(is_binding)
            .is_some_and(|last| body.unix_s < last.unix_s);
        if is_old || noise_key.is_some_and(|key| key != body.noise_key) {
            return context.transport.count_drop(DropReason::AddressRecord);
        }

        if known.is_none() {
            let is_member = noise_key.is_some();
            let has_room = is_member || self.unknown_nodes.len() < ADDRESS_ONLY_PEERS_MAX;
            if !has_room
                || roster
                    .ensure_peer(body.node, body.noise_key, context, now)
                    .is_none()
            {
                return context.transport.count_drop(DropReason::AddressRecord);
            }
            if !is_member {
                self.unknown_nodes
                    .insert(body.node, now + ADDRESS_ONLY_PEER_LIFE);
            }
        }

        let candidates = advertised_candidates(body, source, from, context);
        let below_min_connections = connections.below_min_connections(context);
        let Some(peer) = context.transport.peers.get_mut(&body.node) else {
            return;
        };
        let before = peer.paths.targets();
        let kind = if source == AddressRecordSource::Lan {
            Source::Lan
        } else {
            Source::AddressRecord
        };
        peer.paths.candidates.replace(kind, &candidates);

        let at = last_received
            .filter(|last| last.unix_s == body.unix_s)
            .map_or(now, |last| last.at);
        self.last_received.insert(
            body.node,
            LastReceived {
                unix_s: body.unix_s,
                at,
                stream: body.stream,
            },
        );

        if peer.is_connected() {
            if source == AddressRecordSource::Lan && peer.primary_circuit().is_some() {
                for candidate in candidates.iter().take(LAN_PROBES_MAX) {
                    peer.paths
                        .handle_reached(Remote::udp(candidate.socket_address()));
                }
            }
        } else {
            let pause = if peer.paths.targets() == before {
                ADDRESS_RECORD_URGENT_PAUSE
            } else {
                ADDRESS_RECORD_URGENT_RETRY * 2
            };
            if peer.urgent_since.is_none_or(|since| now >= since + pause) {
                peer.urgent_since = Some(now);
                if body.unix_s > latest_s {
                    peer.paths.handle_sign_of_life(now);
                }
                if below_min_connections {
                    peer.mark_used(now);
                }
                peer.reset_backoff(now);
            }
        }
    }

    /// The port for streams in the node's latest address record.
    pub(crate) fn stream_port(&self, node: &NodeId) -> Option<u16> {
        self.last_received.get(node)?.stream
    }

    /// Whether a peer is known only from an address record.
    pub(super) fn is_unknown(&self, node: &NodeId) -> bool {
        self.unknown_nodes.contains_key(node)
    }

    /// Returns the peers that have not proved their membership in time. The caller must remove
    /// them.
    pub(crate) fn take_expired(&mut self, members: &Members, now: Instant) -> Vec<NodeId> {
        self.unknown_nodes
            .retain(|node, _| members.claims_of(node).is_none());
        self.unknown_nodes
            .extract_if(.., |_, until| now >= *until)
            .map(|(node, _)| node)
            .collect()
    }

    /// Forgets the records of nodes that are no longer peers.
    pub(crate) fn retain_peers(&mut self, peers: &Peers) {
        self.last_received
            .retain(|node, _| peers.contains_key(node));
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.unknown_nodes.values().min().copied()
    }
}

/// The addresses of a record that may be dialled, together with the one that it came from.
fn advertised_candidates(
    body: &AddressRecordBody,
    source: AddressRecordSource,
    from: Option<SocketAddr>,
    context: &Context<'_>,
) -> Vec<Candidate> {
    let from = match (source, from, body.candidates.first()) {
        // Beacons are sent from the group's port. The node's own port is that of the first
        // candidate, a local address.
        (AddressRecordSource::Lan, Some(from), Some(own)) => {
            Candidate::new(SocketAddr::new(from.ip(), own.socket_address().port()))
        }
        (AddressRecordSource::Lan, ..) => None,
        (AddressRecordSource::Seed | AddressRecordSource::Dht, from, _) => {
            from.and_then(Candidate::new)
        }
    };
    let all = from.iter().chain(&body.candidates).copied();
    distinct(
        all.filter(|candidate| !context.is_inside(candidate.socket_address())),
        usize::MAX,
    )
}
