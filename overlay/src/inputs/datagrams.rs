//! The datagrams and messages of other nodes.

use crate::commands::PeeringCommands;
use crate::handshake::initiator::{Answered, handle_cookie_reply};
use directory::PathTerms;
use nat::Remote;
use std::net::SocketAddr;
use std::time::Instant;
use wire::control::Message;
use wire::datagram::{AddressRecordMessage, CookieReply, Initiation, Response};
use wire::{Candidate, NodeId};

/// Datagrams outside sessions, which a worker has admitted.
impl PeeringCommands<'_> {
    pub fn handle_initiation(&mut self, initiation: &Initiation<'_>, remote: Remote, now: Instant) {
        self.with(
            |parts, context| {
                parts.responder.handle_initiation(
                    initiation,
                    remote,
                    &mut parts.roster,
                    &mut parts.sessions,
                    context,
                    now,
                )
            },
            now,
        );
    }

    /// Handles a response. If it answers one of our initiations, carry out the outputs, and then
    /// pass the result to [`Self::finish_handshake`].
    pub fn handle_response(
        &mut self,
        response: &Response<'_>,
        remote: Remote,
        now: Instant,
    ) -> Option<Answered> {
        self.with(
            |parts, context| parts.handle_response(response, remote, context, now),
            now,
        )
    }

    /// Installs the session of an initiation that a peer has answered, unless one of us refuses it.
    pub fn finish_handshake(&mut self, answered: Answered, now: Instant) {
        self.with(
            |parts, context| parts.finish_handshake(answered, context, now),
            now,
        );
    }

    pub fn handle_cookie_reply(&mut self, reply: &CookieReply, remote: Remote, now: Instant) {
        handle_cookie_reply(reply, remote, &self.parts.sessions, self.transport, now);
    }

    /// Handles an address record, or a request for one.
    pub fn handle_address_record(
        &mut self,
        record: &AddressRecordMessage<'_>,
        remote: Remote,
        now: Instant,
    ) {
        self.with(
            |parts, context| {
                let reachability = parts.prober.reachability();
                let opened = parts.discovery.handle_address_record(
                    record,
                    remote,
                    reachability,
                    context,
                    now,
                );
                parts.route_record(opened, context, now);
            },
            now,
        );
    }

    /// Handles a beacon on the LAN. Its source address is unverified.
    pub fn handle_beacon(
        &mut self,
        beacon: &AddressRecordMessage<'_>,
        from: SocketAddr,
        now: Instant,
    ) {
        self.with(
            |parts, context| {
                let opened = parts.discovery.handle_beacon(beacon, from, context, now);
                parts.route_record(opened, context, now);
            },
            now,
        );
    }

    pub fn handle_knock_answer(&mut self, bytes: &[u8], remote: Remote, now: Instant) {
        self.with(
            |parts, context| parts.handle_knock_answer(bytes, remote, context, now),
            now,
        );
    }
}

/// Datagrams of sessions.
impl PeeringCommands<'_> {
    /// Handles an authenticated datagram. Returns the peer that its session belongs to.
    pub fn session_used(&mut self, index: u32, remote: Remote, now: Instant) -> Option<NodeId> {
        self.with(
            |parts, context| parts.session_used(index, remote, context, now),
            now,
        )
    }

    /// Answers a ping.
    pub fn handle_ping(&mut self, node: NodeId, token: u64, remote: Remote, now: Instant) {
        self.with(
            |parts, context| parts.handle_ping(node, token, remote, context, now),
            now,
        );
    }

    /// Handles a pong. Returns false if it belongs to a measurement of our NAT or to hole punching.
    /// Otherwise, carry out the outputs, and then call [`Self::handle_terms`] and
    /// [`Self::handle_answer_on_path`].
    pub fn handle_pong(
        &mut self,
        node: NodeId,
        token: u64,
        remote: Remote,
        observed: Option<Candidate>,
        now: Instant,
    ) -> bool {
        self.with(
            |parts, context| parts.handle_pong(node, token, remote, observed, context, now),
            now,
        )
    }

    /// Applies the terms in a pong. Those that cause work count only in the answer to a probe, so
    /// that a peer cannot change them faster than we probe. Returns whether they count.
    pub fn handle_terms(
        &mut self,
        node: NodeId,
        token: u64,
        remote: Remote,
        terms: PathTerms,
        now: Instant,
    ) -> bool {
        let Some(peer) = self.transport.peers.get_mut(&node) else {
            return false;
        };
        peer.shaping.is_accepted = terms.accepts_shaping;

        let is_probing = peer.paths.is_probing(token, remote);
        if is_probing {
            peer.paths.handle_stream_request(terms.stream, now);
        }
        is_probing
    }

    /// Handles a pong that answers a ping of the user or a probe of a path.
    pub fn handle_answer_on_path(
        &mut self,
        node: NodeId,
        token: u64,
        remote: Remote,
        now: Instant,
    ) {
        self.parts
            .handle_answer_on_path(node, token, remote, self.transport, now);
    }

    /// Handles any other message about sessions or paths.
    pub fn handle_message(&mut self, node: NodeId, message: Message, remote: Remote, now: Instant) {
        self.with(
            |parts, context| parts.handle_message(node, message, remote, context, now),
            now,
        );
    }
}
