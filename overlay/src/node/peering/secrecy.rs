//! Post-quantum secrecy of sessions: when two nodes run ML-KEM inside a session, and which handshakes use the result.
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
//! Only one side starts exchanges, so there is never more than one. A handshake also works without the secret: the
//! responder uses it only if it knows the one that the initiation names, and the initiator recognizes from the response
//! which secret was used. So no session is lost through a restart, packet loss or simultaneous handshakes.

use super::{Context, Peering};
use crate::drops::DropReason;
use crate::noise::Handshake;
use crate::peer::Peer;
use std::time::Instant;
use wire::control::Message;
use wire::handshake::InitiationPayload;
use wire::{NetworkSecret, NodeId, Revision};

impl Peering {
    /// Whether we are the side that starts exchanges with a peer, in a session of this revision.
    pub(super) fn leads(&self, node: &NodeId, revision: Revision) -> bool {
        revision >= Revision::THIRD && self.own < *node
    }

    /// Sends our encapsulation key to a peer if it is due.
    pub(super) fn run_secrecy(&mut self, node: NodeId, context: &mut Context<'_>, now: Instant) {
        let next =
            self.peers.get(&node).and_then(|peer| peer.next_exchange(self.handshakes.rekey_after, now));
        if next.is_none_or(|at| now < at) {
            return;
        }
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let key = peer.secrecy.ask(context.random, now).into();
        self.send(&node, &Message::EncapsulationKey { key }, None);
    }

    pub(super) fn handle_encapsulation_key(&mut self, node: NodeId, key: &[u8], context: &mut Context<'_>) {
        let asks = node < self.own;
        let peer = self.peers.get_mut(&node).filter(|_| asks);
        let Some((secret, ciphertext)) = peer.and_then(|peer| peer.secrecy.answer(key, context.random))
        else {
            return self.count_drop(DropReason::Control);
        };
        self.send(&node, &Message::Ciphertext { secret, ciphertext: ciphertext.into() }, None);
    }

    /// Both sides now have a secret, so start a handshake that uses it.
    pub(super) fn handle_ciphertext(&mut self, node: NodeId, secret: u32, ciphertext: &[u8], now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        if !peer.secrecy.take_answer(secret, ciphertext) {
            return self.count_drop(DropReason::Control);
        }
        if peer.is_wanted(now) {
            peer.start_handshake(now);
        }
    }

    /// Mixes the secret that an initiation names into the response, if we have it. Returns whether we do.
    pub(super) fn choose_psk(
        &mut self,
        node: &NodeId,
        asked: &InitiationPayload,
        secret: &NetworkSecret,
        handshake: &mut Handshake,
    ) -> bool {
        let peer = self.peers.get_mut(node);
        let named = peer.zip(asked.secret).and_then(|(peer, id)| peer.secrecy.named(id));
        if let Some(shared) = named {
            handshake.set_psk(&secret.hybrid_psk(shared));
        }
        named.is_some()
    }
}

impl Peer {
    /// When to send our encapsulation key to the peer; `None` if no exchange is due.
    pub(super) fn next_exchange(&self, rekey_after: std::time::Duration, now: Instant) -> Option<Instant> {
        let begin = self.sessions.exchange(rekey_after)?;
        let is_calm = self.connect_state == crate::peer::ConnectState::Established && self.is_connected();
        (is_calm && self.is_wanted(now)).then(|| self.secrecy.next_ask(begin)).flatten()
    }
}
