//! Control messages of peers about sessions and paths.

use super::circuit::Wanted;
use super::punching::Called;
use super::reachability::is_for_tests;
use super::{Context, Peering};
use crate::drops::DropReason;
use nat::{Remote, Side};
use std::time::Instant;
use wire::control::Message;
use wire::{Candidate, NodeId};

impl Peering {
    /// Handles a ping: answers it, unless its answer would come from a port that is only for measurements.
    pub(in crate::node) fn handle_ping(
        &mut self,
        node: NodeId,
        token: u64,
        remote: Remote,
        context: &Context<'_>,
        now: Instant,
    ) {
        if !is_for_tests(remote) {
            let pong = context.directory.pong_to(&node, token, remote.candidate());
            self.send(&node, &pong, Some(remote));
            self.note_probe(node, remote, now);
            self.note_dial_back(node, token, remote, context, now);
        }
        self.note_alive(token, remote, now);
    }

    /// Handles a pong. Returns false if it belongs to a measurement of our NAT or to hole punching. Otherwise, carry out
    /// the outputs, and then call [`Peering::handle_answer_on_path`].
    pub(in crate::node) fn handle_pong(
        &mut self,
        node: NodeId,
        token: u64,
        remote: Remote,
        observed: Option<Candidate>,
        context: &Context<'_>,
        now: Instant,
    ) -> bool {
        let is_measured = self.take_sample(node, token, remote, observed, context, now)
            || self.take_punched(node, token, remote, now)
            || self.take_primed(token, remote, observed, now);
        if !is_measured {
            self.take_observation(node, remote, observed, context, now);
        }
        !is_measured
    }

    /// Handles a pong that answers a ping of the user or a probe of a path.
    pub(in crate::node) fn handle_answer_on_path(
        &mut self,
        node: NodeId,
        token: u64,
        remote: Remote,
        context: &Context<'_>,
        now: Instant,
    ) {
        if self.take_pinged(node, token, remote, now) {
            return;
        }
        let Some(peer) = self.peers.get_mut(&node) else { return };
        if peer.paths.handle_pong(token, remote, now).is_some_and(|pong| pong.promoted) {
            self.path_moved(node, remote, context, now);
        }
    }

    /// Handles any other message about sessions or paths.
    pub(in crate::node) fn handle_message(
        &mut self,
        node: NodeId,
        message: Message,
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        match message {
            Message::Rest { is_agreed } => self.handle_rest(node, is_agreed, now),
            Message::CircuitOpen { label, route, origin, passed } => {
                self.handle_circuit_open(node, label, &Wanted { route, origin, passed }, context, now);
            }
            Message::CircuitOpened { label, forward } => {
                self.handle_circuit_opened(node, label, forward, context, now);
            }
            Message::CircuitClosed { label, reason } => self.handle_circuit_closed(node, label, reason, now),
            Message::PunchRequest { nonce, is_answer, level, profile, candidates, public, last_port } => {
                let side = Side { profile, candidates, public, predicted: last_port };
                self.handle_punch_request(node, Called { nonce, is_answer, level, side }, context, now);
            }
            Message::DialBack { token, port, is_same_port } => {
                self.handle_dial_back(node, token, port, is_same_port, remote, context);
            }
            Message::OtherPort { port } => self.handle_other_port(node, port, remote),
            Message::Measure { token, .. } => self.send(&node, &Message::Measured { token }, Some(remote)),
            Message::Measured { token } => self.handle_measured(node, token, now),
            Message::EncapsulationKey { key } => self.handle_encapsulation_key(node, &key, context),
            Message::Ciphertext { secret, ciphertext } => {
                self.handle_ciphertext(node, secret, &ciphertext, now);
            }
            Message::Observed { label, addresses } => self.handle_observed(node, label, addresses),
            // The Node passes these to other components.
            Message::Ping { .. }
            | Message::Pong { .. }
            | Message::Have { .. }
            | Message::Want { .. }
            | Message::Record { .. }
            | Message::Close
            | Message::View(_)
            | Message::RelayEnrolment { .. }
            | Message::Enrolment { .. }
            | Message::Digests { .. }
            | Message::Epoch(_)
            | Message::Gossip(_)
            | Message::Find { .. }
            | Message::Found { .. }
            | Message::Duplicate
            | Message::Rename { .. } => self.count_drop(DropReason::Control),
        }
    }
}
