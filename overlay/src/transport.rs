//! Sends datagrams and control messages, directly or over a circuit.
//!
//! This is the only state that all parts of peering share: sending needs the session and path
//! of a peer, the first hop of a circuit, and the queue of outputs.

use super::PeeringOutput;
use crate::circuit::table::CircuitTable;
use crate::io::Io;
use crate::peer::Peer;
use crate::peers::Peers;
use crate::sent::{TrafficStats, kind_of, kind_of_datagram};
use fastpath::session::PlaintextKind;
use fastpath::{Destination, DropReason, PeerRow, TrafficAlarm, Vwires, Way};
use nat::Remote;
use std::collections::VecDeque;
use std::sync::Arc;
use wire::control::Message;
use wire::datagram::{HEADER_LENGTH, LABEL_LENGTH, TAG_LENGTH, write_label};
use wire::icmp::Unreachable;
use wire::record::{Content, Key};
use wire::{NodeId, cbor};

/// The tables that sending needs, and the queue of outputs.
#[derive(Default)]
pub(crate) struct Transport {
    /// All peers.
    pub(crate) peers: Peers,
    /// All circuits. Only the module `circuit` can add or remove them.
    pub(crate) circuits: CircuitTable,
    /// Whether the owner allows no UDP. The node then behaves as in a network that blocks it.
    pub(crate) is_stream_forced: bool,
    /// Raised by the first packet on an idle path.
    pub(super) traffic_alarm: Arc<TrafficAlarm>,
    sent: TrafficStats,
    outputs: VecDeque<PeeringOutput>,
}

impl Transport {
    /// Returns the next action. Call it after each input, until there is none.
    pub(crate) fn poll_output(&mut self) -> Option<PeeringOutput> {
        self.outputs.pop_front()
    }

    pub(super) fn push(&mut self, output: PeeringOutput) {
        self.outputs.push_back(output);
    }

    pub(super) fn emit(&mut self, output: Io) {
        self.push(PeeringOutput::External(output));
    }

    /// Publishes the only record of its kind that this node has.
    pub(super) fn publish(&mut self, content: Content, key: Key) {
        let content = Box::new(content);
        self.push(PeeringOutput::Publish { content, key });
    }

    pub(super) fn count_drop(&mut self, reason: DropReason) {
        self.push(PeeringOutput::Dropped(reason));
    }

    pub(super) fn refuse_packet(&mut self, packet: Vec<u8>, reason: Unreachable, drop: DropReason) {
        self.count_drop(drop);
        self.emit(Io::Unreachable { packet, reason });
    }

    /// Traffic that this node has sent on its own account, by kind.
    pub(crate) fn sent(&self) -> &TrafficStats {
        &self.sent
    }

    /// Encrypts a message and sends it to a peer, over its primary path unless `to` is given.
    pub(crate) fn send(&mut self, node: &NodeId, message: &Message, to: Option<Remote>) {
        if let Some(peer) = self.peers.get(node)
            && let Some(remote) = to.or_else(|| peer.paths.primary())
            && let Some(bytes) = self.seal_control(node, message)
        {
            self.transmit_as(kind_of(message), remote, bytes, None);
        }
    }

    /// Sends a message with the network secret to a peer. If the message is lost, the peer requests
    /// the secret.
    pub(crate) fn send_secret(&mut self, node: &NodeId, message: &Message) {
        if let Some(peer) = self.peers.get_mut(node) {
            peer.epoch = None;
        }
        self.send(node, message, None);
    }

    /// The encrypted datagram of a message; `None` without a session, or if the peer must not get
    /// the message.
    pub(super) fn seal_control(&self, node: &NodeId, message: &Message) -> Option<Vec<u8>> {
        let peer = self.peers.get(node)?;
        if !peer.allows_outgoing(message) {
            return None;
        }

        let held = peer.sessions.current()?;
        let plaintext = cbor::encode(message);
        let mut bytes = [&[0; HEADER_LENGTH], &plaintext[..], &[0; TAG_LENGTH]].concat();
        held.session
            .seal(PlaintextKind::Control, &mut bytes)
            .ok()
            .map(|()| bytes)
    }

    /// Sends a datagram that is not a control message. On a circuit it goes to the first hop, with
    /// the label in front.
    pub(crate) fn transmit(&mut self, remote: Remote, bytes: Vec<u8>) {
        self.transmit_as(kind_of_datagram(&bytes), remote, bytes, None);
    }

    /// Like [`Self::transmit`], with the name of the datagram's kind and an optional IP TTL.
    pub(super) fn transmit_as(
        &mut self,
        kind: &'static str,
        remote: Remote,
        bytes: Vec<u8>,
        ttl: Option<u8>,
    ) {
        // On a circuit, a TTL would count the routers up to the first hop instead of those up to
        // the peer.
        let ttl = if matches!(remote, Remote::Circuit(_)) {
            None
        } else {
            ttl
        };
        if let Some((remote, bytes)) = self.addressed(kind, remote, bytes) {
            self.emit(Io::Transmit { remote, bytes, ttl });
        }
    }

    /// Returns the address and bytes to send, with the label in front on a circuit, and counts them
    /// as sent. `None` if the circuit does not work, or UDP is not allowed.
    pub(super) fn addressed(
        &mut self,
        kind: &'static str,
        remote: Remote,
        bytes: Vec<u8>,
    ) -> Option<(Remote, Vec<u8>)> {
        if self.is_stream_forced && remote.address().is_some() {
            return None;
        }

        let label_length = if matches!(remote, Remote::Circuit(_)) {
            LABEL_LENGTH
        } else {
            0
        };
        self.sent.note(kind, bytes.len() + label_length);
        let Remote::Circuit(label) = remote else {
            return Some((remote, bytes));
        };
        let Some((hop, forward)) = self.first_hop(label) else {
            self.count_drop(DropReason::NoCircuit);
            return None;
        };
        let mut header = [0; LABEL_LENGTH];
        write_label(&mut header, forward);
        Some((hop, [&header, &bytes[..]].concat()))
    }

    /// The address of a circuit's first hop, and the hop's label for the circuit.
    pub(super) fn first_hop(&self, label: u64) -> Option<(Remote, u64)> {
        let (hop, forward) = self.circuits.first_hop(label)?;
        Some((self.peers.direct_remote(&hop)?, forward))
    }

    /// Whether there is a session for packets to a peer, and a path whose first hop we reach.
    pub(crate) fn can_send(&self, peer: &Peer) -> bool {
        peer.is_connected()
            && peer.may_carry_packets()
            && peer
                .primary_circuit()
                .is_none_or(|label| self.first_hop(label).is_some())
    }

    /// The rows of all peers for the workers, by position and without the access policy.
    pub(super) fn peer_rows(&self, vwires: &Vwires) -> Vec<Option<PeerRow>> {
        let row = |node: &Option<NodeId>| {
            let peer = self.peers.get(node.as_ref()?)?;
            let way = |remote: Remote| {
                let (next, label) = match remote.label() {
                    Some(label) => self
                        .first_hop(label)
                        .map(|(hop, label)| (hop, Some(label)))?,
                    None => (remote, None),
                };
                let in_fragments = peer.path_mtu.mtu().is_narrow;
                Some(Way {
                    remote,
                    to: Destination {
                        remote: next,
                        label,
                        in_fragments,
                    },
                })
            };

            let diverted = peer.paths.diversion().and(peer.paths.primary());
            // Just after a change of the path, packets are still shaped over the former one.
            let others = peer.shaping.alternatives.iter().chain(&peer.shaping.paths);
            let session = peer.sessions.current();
            let for_packets = if peer.may_carry_packets() {
                session
            } else {
                None
            };
            Some(PeerRow {
                session: for_packets.map(|held| held.session.clone()),
                remote: session.and(peer.paths.primary()),
                way: peer
                    .paths
                    .data_path()
                    .and_then(way)
                    .or_else(|| way(peer.paths.primary()?)),
                other_ways: others.copied().chain(diverted).filter_map(way).collect(),
                shaped_paths: peer
                    .shaping
                    .paths
                    .iter()
                    .copied()
                    .filter(|path| way(*path).is_some())
                    .collect(),
                copying: peer.shaping.copying,
                mtu: peer.path_mtu.mtu(),
                shared: peer.shared.clone(),
                filter: None,
                vwires: vwires.ends_with(&peer.node).cloned(),
            })
        };

        self.peers.positions().iter().map(row).collect()
    }
}
