//! Sessions with peers: when they are established, used and closed.

use super::reachability::is_for_tests;
use super::{Context, Peering, PeeringOutput};
use crate::drops::DropReason;
use crate::limits::GREETED_LIFE;
use crate::peer::ConnectState;
use nat::Remote;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;
use wire::NodeId;

impl Peering {
    /// Called when we can encrypt with a new session. The address of the handshake becomes a path.
    pub(super) fn established(&mut self, node: NodeId, remote: Remote, context: &Context<'_>, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let was_connected = peer.is_connected() && peer.last_handshake.is_some();
        let is_rekey = was_connected && peer.paths.primary() == Some(remote);
        peer.connect_state = ConnectState::Established;
        peer.secrecy.renew();
        // One of the two ends has asked for the session, so keep it for a while.
        peer.keep_reason.note(GREETED_LIFE, now);
        peer.last_handshake = Some(now);
        peer.last_initiation = None;
        peer.refusal = None;
        peer.paths.handle_handshake(remote, now);
        if let Some(observed) = self.connections.open.as_mut().and_then(|open| open.take_circuit(remote)) {
            peer.paths.handle_observed(&observed);
        }
        if !is_rekey {
            self.report_observed(|_, relayed| relayed.from == node, context, now);
            self.links_changed(now);
        }
        let path = (!is_rekey).then_some(remote);
        self.push(PeeringOutput::Established { node, path, is_new: !was_connected });
        self.publish_and_release(node);
        self.push(PeeringOutput::Ready(node));
    }

    /// Handles an authenticated datagram of a session. Returns the peer that the session belongs to.
    pub(in crate::node) fn session_used(
        &mut self,
        index: u32,
        remote: Remote,
        context: &Context<'_>,
        now: Instant,
    ) -> Option<NodeId> {
        let session = self.indices.session(index).cloned();
        let node = session.as_ref().and_then(|session| self.peers.at(session.peer));
        let (Some(session), Some(node)) = (session, node) else {
            self.count_drop(DropReason::NoSession);
            return None;
        };
        if !self.is_end_of(&node, remote) {
            // Another member has made this circuit, so it does not lead to this peer.
            self.count_drop(DropReason::NoCircuit);
            return None;
        }
        session.confirm();
        let peer = self.peers.get_mut(&node)?;
        peer.shared.roaming_reported.store(false, Relaxed);
        if peer.sessions.confirm(index, self.own < node) {
            peer.attempts.drain(..).for_each(|attempt| self.indices.free(attempt.local_index));
            self.established(node, remote, context, now);
        } else if !is_for_tests(remote) {
            peer.paths.handle_datagram(remote, now);
        }
        Some(node)
    }

    /// Ends all sessions with a peer. If one is still wanted, starts a new handshake.
    pub(in crate::node) fn disconnect(&mut self, node: NodeId, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        for held in peer.sessions.take_all() {
            self.indices.free(held.session.local_index);
        }
        peer.paths.handle_close();
        peer.start_handshake(now);
        self.push(PeeringOutput::TablesChanged);
        self.close_circuits_by(node, now);
        self.push(PeeringOutput::Disconnected(node));
        self.links_changed(now);
    }
}
