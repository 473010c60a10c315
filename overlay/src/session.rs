//! Sessions with peers: when they are installed, used, replaced and closed.

use super::{Context, PeeringOutput, Transport};
use crate::indices::Indices;
use crate::limits::UNUSED_SESSION_LIFE;
use crate::peer::{Peer, Terms, TimedSession};
use crate::reachability::is_for_tests;
use crate::secrecy;
use crate::sent::Handshakes;
use component::{ConnectState, WaitReason};
use fastpath::DropReason;
use fastpath::session::{Role, Session};
use nat::Remote;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use wire::{NodeId, Revision};

/// The receiver indices of all sessions, and the age at which sessions are replaced.
pub(crate) struct SessionTable {
    pub(super) indices: Indices,
    pub rekey_after: Duration,
    /// Number of handshakes that led to a session.
    pub counts: Handshakes,
}

impl SessionTable {
    pub(super) fn new(rekey_after: Duration) -> Self {
        Self {
            indices: Indices::default(),
            rekey_after,
            counts: Handshakes::default(),
        }
    }

    /// Installs a session and frees the indices of the sessions that it displaces.
    pub(super) fn install(
        &mut self,
        node: NodeId,
        session: Arc<Session>,
        revision: Revision,
        is_post_quantum: bool,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let leads = context.own < node;
        let terms = Terms {
            revision,
            is_post_quantum,
            leads,
        };

        self.indices.install(session.clone());
        let Some(peer) = context.transport.peers.get_mut(&node) else {
            return;
        };

        let held = TimedSession::new(session.clone(), terms, peer.shared.traffic(), now);
        let gone = match session.role {
            Role::Initiator => {
                self.counts.initiated += 1;
                peer.sessions.install_current(held)
            }
            Role::Responder => {
                self.counts.answered += 1;
                peer.sessions.install_next(held)
            }
        };

        gone.iter()
            .for_each(|held| self.indices.free(held.session.local_index));
        context.transport.push(PeeringOutput::TablesChanged);
    }

    /// Handles an authenticated datagram of a session. Returns the peer, and whether it has used
    /// the session for the first time, so that we can encrypt with it.
    pub(super) fn handle_datagram(
        &mut self,
        index: u32,
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Result<(NodeId, bool), DropReason> {
        let session = self.indices.session(index).ok_or(DropReason::NoSession)?;
        let node = context
            .transport
            .peers
            .at(session.peer)
            .ok_or(DropReason::NoSession)?;
        if !context.transport.circuits.is_end_of(&node, remote) {
            // Another member has made this circuit, so it does not lead to this peer.
            return Err(DropReason::NoCircuit);
        }

        session.confirm();
        let peer = context
            .transport
            .peers
            .get_mut(&node)
            .ok_or(DropReason::NoSession)?;
        peer.shared.roaming_reported.store(false, Relaxed);

        let is_first = peer.sessions.confirm(index, context.own < node);
        if is_first {
            peer.attempts
                .drain(..)
                .for_each(|attempt| self.indices.free(attempt.local_index));
        } else if !is_for_tests(remote) {
            peer.paths.handle_datagram(remote, now);
        }
        Ok((node, is_first))
    }

    /// Ends the expired sessions with a peer, and starts a rekey if it is due.
    pub(super) fn handle_timeout(&mut self, node: NodeId, transport: &mut Transport, now: Instant) {
        let Some(peer) = transport.peers.get_mut(&node) else {
            return;
        };
        peer.sessions.note_traffic(peer.shared.traffic(), now);
        let expired = peer.sessions.take(|held| now >= held.end());
        let is_due = peer
            .sessions
            .rekey(self.rekey_after)
            .is_none_or(|at| now >= at);
        if is_due && peer.is_wanted(now) {
            peer.start_handshake(now);
        }

        if !expired.is_empty() {
            transport.push(PeeringOutput::TablesChanged);
        }
        for held in expired {
            self.indices.free(held.session.local_index);
        }
    }

    /// Ends all sessions with a peer.
    pub(super) fn close_all(&mut self, peer: &mut Peer) {
        peer.sessions
            .take(|_| true)
            .iter()
            .for_each(|held| self.indices.free(held.session.local_index));
    }

    /// Frees all indices of a removed peer.
    pub(super) fn forget(&mut self, peer: &mut Peer) {
        self.close_all(peer);
        peer.attempts
            .iter()
            .for_each(|attempt| self.indices.free(attempt.local_index));
    }

    /// When to send the next initiation or encapsulation key to a peer.
    pub(super) fn next_handshake(
        &self,
        peer: &Peer,
        now: Instant,
    ) -> Option<(Instant, WaitReason)> {
        match peer.connect_state {
            ConnectState::Handshaking { next, .. } => Some((next, WaitReason::Handshake)),
            ConnectState::Established if peer.is_wanted(now) => {
                let exchange = secrecy::next_exchange(peer, self.rekey_after, now);
                let next = peer
                    .sessions
                    .rekey(self.rekey_after)
                    .into_iter()
                    .chain(exchange)
                    .min();
                next.map(|at| (at, WaitReason::Session))
            }
            ConnectState::Established | ConnectState::Idle => None,
        }
    }
}

/// Notes that we can encrypt with a new session. The address of the handshake becomes a path.
/// Returns that path, unless the session replaces another one on it, and whether the peer was not
/// connected before.
pub(super) fn establish(peer: &mut Peer, remote: Remote, now: Instant) -> (Option<Remote>, bool) {
    // A session can first be used in the answer to a measurement. That socket answers no probes, so
    // the peer could never follow us to another address.
    let remote = match remote.address() {
        Some(address) if is_for_tests(remote) => peer.paths.primary().unwrap_or(address.into()),
        Some(_) | None => remote,
    };

    let was_connected = peer.is_connected() && peer.last_handshake.is_some();
    let is_rekey = was_connected && peer.paths.primary() == Some(remote);
    peer.connect_state = ConnectState::Established;
    secrecy::handle_session(peer, now);
    // One of the two ends has asked for the session, so keep it for a while.
    peer.keep_reason.note(UNUSED_SESSION_LIFE, now);
    peer.last_handshake = Some(now);
    peer.last_initiation = None;
    peer.refusal = None;
    peer.absence.needs_stream = matches!(remote, Remote::Stream(_));

    // The first use of a session answers our response.
    if let Some(held) = peer.sessions.current()
        && held.session.role == Role::Responder
    {
        peer.note_handshake_time(held.created_at, now);
    }
    peer.paths.handle_handshake(remote, now);
    ((!is_rekey).then_some(remote), !was_connected)
}
