//! Post-quantum secrecy of sessions: when two nodes run ML-KEM inside a session, and which
//! handshakes use the result.
//!
//! ```text
//! lower id                                    higher id
//!   encapsulation key  ──── session n ─────▶               at once if session n has no such secret, otherwise when its rekey is due
//!                      ◀─── session n ─────   ciphertext
//!   initiation, names the secret  ─────────▶
//!                      ◀───────────────────   response, with the network's PSK and the secret
//!              session n + 1: stays secret even if it is recorded today
//! ```
//!
//! Only one side starts exchanges, so there is never more than one. A handshake also works without
//! the secret: the responder uses it only if it knows the one that the initiation names, and the
//! initiator recognizes from the response which secret was used. So no session is lost through a
//! restart, packet loss or simultaneous handshakes. But packets wait for a session with the secret:
//! see [`Peer::may_carry_packets`].

use super::{Context, Transport};
use crate::limits::{HANDSHAKE_LIFE, KEM_RESTART};
use crate::peer::{Peer, TimedSession};
use component::ConnectState;
use fastpath::DropReason;
use std::time::{Duration, Instant};
use wire::NodeId;
use wire::control::Message;

/// Notes that a new session encrypts.
pub(super) fn handle_session(peer: &mut Peer, now: Instant) {
    peer.secrecy.renew();
    if peer.has_session() {
        peer.secrecy.note_session(peer.may_carry_packets(), now);
    }
}

/// Notes that a packet waits for a secret. Only the peer may be able to start the exchange, and it
/// does so in every new session.
pub(super) fn handle_waiting_packet(peer: &mut Peer, now: Instant) {
    peer.mark_used(now);

    // The exchange and its handshake take two round trips. Between overloaded machines that is many
    // seconds, and earlier restarts would keep them from ever finishing.
    let exchange_time = peer.two_round_trips().unwrap_or(HANDSHAKE_LIFE);
    let is_old = |held: &TimedSession| now >= held.created_at + KEM_RESTART + exchange_time;
    if peer.sessions.current().is_some_and(is_old) {
        peer.retry_now(now);
    }
}

/// Sends our encapsulation key to a peer if it is due.
pub(super) fn exchange_if_due(
    node: NodeId,
    rekey_after: Duration,
    context: &mut Context<'_>,
    now: Instant,
) {
    let next = context
        .transport
        .peers
        .get(&node)
        .and_then(|peer| next_exchange(peer, rekey_after, now));
    if next.is_none_or(|at| now < at) {
        return;
    }
    let Some(peer) = context.transport.peers.get_mut(&node) else {
        return;
    };
    let key = peer.secrecy.ask(context.random, now).into();
    context
        .transport
        .send(&node, &Message::EncapsulationKey { key }, None);
}

pub(super) fn handle_encapsulation_key(node: NodeId, key: &[u8], context: &mut Context<'_>) {
    let asks = node < context.own;
    let answer = match context.transport.peers.get_mut(&node) {
        Some(peer) if asks => peer.secrecy.answer(key, context.random),
        Some(_) | None => None,
    };
    let Some((secret, ciphertext)) = answer else {
        return context.transport.count_drop(DropReason::Control);
    };

    context.transport.send(
        &node,
        &Message::Ciphertext {
            secret,
            ciphertext: ciphertext.into(),
        },
        None,
    );
}

/// Both sides now have a secret, so start a handshake that uses it.
pub(super) fn handle_ciphertext(
    node: NodeId,
    secret: u32,
    ciphertext: &[u8],
    transport: &mut Transport,
    now: Instant,
) {
    let Some(peer) = transport.peers.get_mut(&node) else {
        return;
    };
    if !peer.secrecy.take_answer(secret, ciphertext) {
        return transport.count_drop(DropReason::Control);
    }
    if peer.is_wanted(now) {
        peer.start_handshake(now);
    }
}

/// When to send our encapsulation key to a peer; `None` if no exchange is due.
pub(super) fn next_exchange(peer: &Peer, rekey_after: Duration, now: Instant) -> Option<Instant> {
    let begin = peer.sessions.exchange(rekey_after)?;
    let is_established = peer.connect_state == ConnectState::Established && peer.is_connected();
    (is_established && peer.is_wanted(now))
        .then(|| peer.secrecy.next_ask(begin))
        .flatten()
}
