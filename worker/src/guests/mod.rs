//! `WireGuard` guests: one boringtun tunnel per guest, on the node's own UDP port.
//!
//! ```text
//! UDP ─▶ worker ─ data ─▶ index → guest → decrypt under its lock ─▶ fastpath::outbound ─▶ a peer, or the TUN
//!           └─ handshake ─▶ handshake_limiter: budget, MAC, cookies ─▶ bounded queue ─▶ thread: find the guest ─▶ its tunnel answers
//! fastpath::for_guest ─▶ worker ─▶ encrypt under the guest's lock ─▶ UDP
//! ```
//!
//! The Node decides who the guests are. boringtun reads the clock itself, so the tunnels live here
//! and not below the sans-IO line. Each tunnel needs exclusive access, hence one lock per guest.
//!
//! **Invariant**: an unauthenticated message costs the worker at most a MAC check and a cookie
//! reply. Most messages of a flood from one prefix only cost a counter. The content of a tunnel is
//! not trusted; the fast path checks it.

mod guest;
mod handshake_limiter;
mod limits;
mod thread;

use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use arc_swap::ArcSwap;
use boringtun::noise::{Packet, Tunn};
use boringtun::x25519::{PublicKey, StaticSecret};
use node::{DropReason, Drops, HostedGuests, Remote};
use wire::{Candidate, GuestKey};

use guest::Guest;
pub use handshake_limiter::GuestThreadMessage;
use handshake_limiter::HandshakeLimiter;
use limits::{QUEUED_HANDSHAKES_MAX, QUEUED_LENGTH_MAX};
pub use thread::GuestThread;

/// The guests, indexed by position.
type Table = Vec<Option<Arc<Guest>>>;

/// The guests of a node, for its workers.
pub struct Guests {
    /// The host's key pair.
    secret: StaticSecret,
    public: PublicKey,
    table: ArcSwap<Table>,
    handshake_limiter: HandshakeLimiter,
    drops: Arc<Drops>,
}

/// The current state of a guest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GuestState {
    /// Remote address of the last authenticated message.
    pub remote: Option<Remote>,
    /// Age of the session, if there is one.
    pub last_handshake: Option<Duration>,
    /// Bytes of inner packets received.
    pub rx_bytes: u64,
    /// Bytes of inner packets sent.
    pub tx_bytes: u64,
}

/// A worker's buffers for decrypted and encrypted packets. Allocated once.
pub(crate) struct Scratch {
    /// Large enough for the packet in any datagram.
    packet: Box<[u8]>,
    /// An encrypted message to a guest.
    queued: Box<[u8]>,
}

impl Default for Scratch {
    fn default() -> Self {
        let room = |length: usize| vec![0; length].into_boxed_slice();
        // The kernel allocates this memory only when it is used.
        Self {
            packet: room(usize::from(u16::MAX)),
            queued: room(QUEUED_LENGTH_MAX),
        }
    }
}

impl Scratch {
    /// The last decrypted packet, which has this length.
    pub(crate) fn opened(&mut self, length: usize) -> &mut [u8] {
        &mut self.packet[..length]
    }
}

impl Guests {
    /// An empty set of guests for a host with this secret key, and the queue for
    /// [`GuestThread::start`].
    pub fn new(secret: [u8; 32], drops: Arc<Drops>) -> (Arc<Self>, Receiver<GuestThreadMessage>) {
        let (queue, queued_handshakes) = sync_channel(QUEUED_HANDSHAKES_MAX);
        let secret = StaticSecret::from(secret);
        let public = PublicKey::from(&secret);
        let handshake_limiter = HandshakeLimiter::new(&public, queue);
        let guests = Self {
            secret,
            public,
            table: ArcSwap::default(),
            handshake_limiter,
            drops,
        };
        (Arc::new(guests), queued_handshakes)
    }

    /// The host's public key, for the guests' configuration.
    pub fn public_key(&self) -> GuestKey {
        GuestKey(self.public.to_bytes())
    }

    /// Replaces the set of guests. The tunnels of removed guests stop working immediately.
    pub fn set(&self, hosted: &HostedGuests) {
        let before = self.table.load();
        let mut table = Table::new();
        for (position, hosted) in hosted {
            let at = *position as usize;
            let known = before
                .get(at)
                .cloned()
                .flatten()
                .filter(|guest| guest.key == hosted.key);
            table.resize(table.len().max(at + 1), None);
            table[at] = Some(known.unwrap_or_else(|| Arc::new(self.tunnel(*position, hosted.key))));
        }
        self.table.store(Arc::new(table));
        // If the queue is full, the thread will notice the change soon anyway.
        let _full = self
            .handshake_limiter
            .queue
            .try_send(GuestThreadMessage::Changed);
    }

    fn tunnel(&self, position: u32, key: GuestKey) -> Guest {
        let limiter = Some(self.handshake_limiter.limiter.clone());
        let tunnel = Tunn::new(
            self.secret.clone(),
            PublicKey::from(key.0),
            None,
            None,
            position,
            limiter,
        );
        Guest::new(key, tunnel)
    }

    /// Processes a `WireGuard` message. For a guest's packet, returns the position of the guest and
    /// the length of the packet in [`Scratch::opened`].
    pub(crate) fn take(
        &self,
        datagram: &[u8],
        remote: Remote,
        scratch: &mut Scratch,
        send: &mut dyn FnMut(Remote, &[u8]),
    ) -> Option<(u32, usize)> {
        let table = self.table.load();
        let opened = match Tunn::parse_incoming_packet(datagram) {
            // A node without guests ignores all `WireGuard` messages.
            _ if table.is_empty() => None,
            Ok(Packet::PacketData(data)) => {
                // boringtun uses the low byte of an index for the session.
                let position = data.receiver_idx >> 8;
                let guest = table.get(position as usize).and_then(Option::as_ref);
                let opened = guest.and_then(|guest| guest.open(datagram, remote, scratch, send));
                opened.map(|length| (position, length))
            }
            Ok(
                Packet::HandshakeInit(_)
                | Packet::HandshakeResponse(_)
                | Packet::PacketCookieReply(_),
            ) => self
                .handshake_limiter
                .admit(datagram, remote, send)
                .then_some((0, 0)),
            Err(_) => None,
        };

        if opened.is_none() {
            self.drops.count(DropReason::Guest);
        }

        // Handshake messages and keepalives have length 0: they are valid, but carry no packet.
        opened.filter(|(_, length)| *length > 0)
    }

    /// Encrypts a packet for the guest at a position and sends it. Without a session, the packet is
    /// staged until there is one.
    pub(crate) fn send(
        &self,
        position: u32,
        packet: &[u8],
        scratch: &mut Scratch,
        send: &mut dyn FnMut(Remote, &[u8]),
    ) {
        let table = self.table.load();
        let guest = table.get(position as usize).and_then(Option::as_ref);
        let is_sent = guest.is_some_and(|guest| guest.seal(packet, &mut scratch.queued, send));
        if !is_sent {
            self.drops.count(DropReason::GuestOffline);
        }
    }

    /// The state of the guest at a position.
    pub fn state(&self, position: u32) -> GuestState {
        self.at(position)
            .map(|guest| guest.state())
            .unwrap_or_default()
    }

    /// The last known address of each guest.
    pub fn places(&self) -> Vec<(GuestKey, Candidate)> {
        let table = self.table.load();
        let place = |guest: &Arc<Guest>| Some((guest.key, guest.state().remote?.candidate()?));
        table.iter().flatten().filter_map(place).collect()
    }

    /// The guest with this public key.
    fn by_key(&self, key: &[u8; 32]) -> Option<Arc<Guest>> {
        self.table
            .load()
            .iter()
            .flatten()
            .find(|guest| guest.key.0 == *key)
            .cloned()
    }

    fn at(&self, position: u32) -> Option<Arc<Guest>> {
        self.table.load().get(position as usize).cloned().flatten()
    }
}

#[cfg(test)]
mod tests;
