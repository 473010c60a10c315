//! Sends datagrams and control messages, directly or over a circuit.

use super::Peering;
use crate::drops::DropReason;
use crate::node::Output;
use crate::sent::{TrafficStats, kind_of, kind_of_datagram};
use crate::session::PlaintextKind;
use nat::Remote;
use wire::control::Message;
use wire::datagram::{HEADER_LENGTH, LABEL_LENGTH, TAG_LENGTH, write_label};
use wire::{NodeId, cbor};

impl Peering {
    /// Traffic that this node has sent on its own account, by kind.
    pub(in crate::node) fn sent(&self) -> &TrafficStats {
        &self.sent
    }

    /// Encrypts a message and sends it to a peer, over its primary path unless `to` is given.
    pub(in crate::node) fn send(&mut self, node: &NodeId, message: &Message, to: Option<Remote>) {
        if let Some(remote) = to.or_else(|| self.peers.get(node)?.paths.primary()) {
            self.send_with_ttl(node, message, remote, None);
        }
    }

    /// Sends a message with the network secret to a peer. If the message is lost, the peer requests the secret.
    pub(in crate::node) fn send_secret(&mut self, node: &NodeId, message: &Message) {
        if let Some(peer) = self.peers.get_mut(node) {
            peer.epoch = None;
        }
        self.send(node, message, None);
    }

    /// Like [`Peering::send`], with an optional IP TTL.
    pub(super) fn send_with_ttl(
        &mut self,
        node: &NodeId,
        message: &Message,
        remote: Remote,
        ttl: Option<u8>,
    ) {
        if let Some(bytes) = self.seal_control(node, &cbor::encode(message)) {
            self.transmit_as(kind_of(message), remote, bytes, ttl);
        }
    }

    /// The encrypted datagram of a message; `None` without a session.
    pub(super) fn seal_control(&self, node: &NodeId, message: &[u8]) -> Option<Vec<u8>> {
        let held = self.peers.get(node)?.sessions.current()?;
        let mut bytes = [&[0; HEADER_LENGTH], message, &[0; TAG_LENGTH]].concat();
        held.session.seal(PlaintextKind::Control, &mut bytes).ok().map(|()| bytes)
    }

    /// Sends a datagram that is not a control message. On a circuit it goes to the first hop, with the label in front.
    pub(in crate::node) fn transmit(&mut self, remote: Remote, bytes: Vec<u8>) {
        self.transmit_as(kind_of_datagram(&bytes), remote, bytes, None);
    }

    /// Like [`Peering::transmit`], with the name of the datagram's kind and an optional IP TTL.
    pub(super) fn transmit_as(
        &mut self,
        kind: &'static str,
        remote: Remote,
        bytes: Vec<u8>,
        ttl: Option<u8>,
    ) {
        // On a circuit, a TTL would count the routers up to the first hop instead of those up to the peer.
        let ttl = ttl.filter(|_| !matches!(remote, Remote::Circuit(_)));
        if let Some((remote, bytes)) = self.addressed(kind, remote, bytes) {
            self.emit(Output::Transmit { remote, bytes, ttl });
        }
    }

    /// Returns the address and bytes to send, with the label in front on a circuit, and counts them as sent. `None` if
    /// the circuit does not work.
    pub(super) fn addressed(
        &mut self,
        kind: &'static str,
        remote: Remote,
        bytes: Vec<u8>,
    ) -> Option<(Remote, Vec<u8>)> {
        let label_length = if matches!(remote, Remote::Circuit(_)) { LABEL_LENGTH } else { 0 };
        self.sent.note(kind, bytes.len() + label_length);
        let Remote::Circuit(label) = remote else { return Some((remote, bytes)) };
        let Some((hop, forward)) = self.first_hop(label) else {
            self.count_drop(DropReason::NoCircuit);
            return None;
        };
        let mut header = [0; LABEL_LENGTH];
        write_label(&mut header, forward);
        Some((hop, [&header, &bytes[..]].concat()))
    }
}
