//! The thread that processes handshake messages and runs the timers of all tunnels.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread::{Builder, JoinHandle};
use std::time::Instant;

use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::{Packet, Tunn};
use node::{DropReason, Remote};
use wire::{Candidate, GuestKey};

use super::Guests;
use super::guest::Guest;
use super::handshake_limiter::GuestThreadMessage;
use super::limits::{HANDSHAKES_PER_SECOND, QUEUED_LENGTH_MAX, TICK};
use platform::clock;

/// Handle of the running thread.
pub struct GuestThread {
    guests: Arc<Guests>,
    thread: JoinHandle<()>,
}

impl GuestThread {
    /// Starts the thread, with a function to send messages and the guests' last known addresses.
    ///
    /// # Errors
    /// If the thread cannot be created.
    pub fn start(
        guests: Arc<Guests>,
        datagrams: Receiver<GuestThreadMessage>,
        places: Vec<(GuestKey, Candidate)>,
        send: impl FnMut(Remote, &[u8]) + Send + 'static,
    ) -> std::io::Result<Self> {
        let mut handshaker = Handshaker {
            guests: guests.clone(),
            send,
            buffer: [0; QUEUED_LENGTH_MAX],
            budget: 0,
        };
        let thread = Builder::new().name("guests".into()).spawn(move || {
            handshaker.begin(&places);
            handshaker.run(&datagrams);
        })?;
        Ok(Self { guests, thread })
    }

    /// Stops the thread and waits for its end.
    pub fn stop(self) {
        let _has_ended = self
            .guests
            .handshake_limiter
            .queue
            .send(GuestThreadMessage::Stop);
        // A panic has already been logged, and nothing else depends on the thread.
        let _failed = self.thread.join();
    }
}

struct Handshaker<S> {
    guests: Arc<Guests>,
    send: S,
    buffer: [u8; QUEUED_LENGTH_MAX],
    /// Handshakes that may still be processed in this second.
    budget: u32,
}

impl<S: FnMut(Remote, &[u8])> Handshaker<S> {
    fn run(mut self, queued_handshakes: &Receiver<GuestThreadMessage>) {
        let mut next_tick = clock::now();
        let mut next_second = clock::now();
        loop {
            let now = clock::now();
            if now >= next_second {
                self.budget = HANDSHAKES_PER_SECOND;
                self.guests.handshake_limiter.renew();
                next_second = now + 2 * TICK;
            }
            if now >= next_tick {
                self.tick();
                next_tick = now + TICK;
            }
            match self.wait(queued_handshakes, next_tick) {
                Ok(GuestThreadMessage::Message(message, remote)) => self.take(&message, remote),
                Ok(GuestThreadMessage::Changed) | Err(RecvTimeoutError::Timeout) => {}
                Ok(GuestThreadMessage::Stop) | Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn begin(&mut self, places: &[(GuestKey, Candidate)]) {
        for (key, place) in places {
            if let Some(guest) = self.guests.by_key(&key.0) {
                guest.begin(
                    Remote::udp(place.socket_address()),
                    &mut self.buffer,
                    &mut self.send,
                );
            }
        }
    }

    /// Waits for the next message or tick. Without guests there are no timers to run.
    fn wait(
        &self,
        queued_handshakes: &Receiver<GuestThreadMessage>,
        until: Instant,
    ) -> Result<GuestThreadMessage, RecvTimeoutError> {
        if self.guests.table.load().is_empty() {
            return queued_handshakes
                .recv()
                .map_err(|_| RecvTimeoutError::Disconnected);
        }
        queued_handshakes.recv_timeout(until.saturating_duration_since(clock::now()))
    }

    fn tick(&mut self) {
        for guest in self.guests.table.load().iter().flatten() {
            guest.tick(&mut self.buffer, &mut self.send);
        }
    }

    fn take(&mut self, message: &[u8], remote: Remote) {
        let is_within = self.budget > 0;
        self.budget = self.budget.saturating_sub(1);
        let guest = if is_within {
            self.guest_of(message)
        } else {
            None
        };
        let ip = remote.address().map(|address| address.ip());
        let is_taken = guest.is_some_and(|g| {
            g.process_handshake(message, remote, ip, &mut self.buffer, &mut self.send)
        });
        if !is_taken {
            self.guests.drops.count(DropReason::Guest);
        }
    }

    /// The guest that sent an initiation, or whose handshake the message continues.
    fn guest_of(&self, message: &[u8]) -> Option<Arc<Guest>> {
        match Tunn::parse_incoming_packet(message).ok()? {
            Packet::HandshakeInit(initiation) => {
                let half =
                    parse_handshake_anon(&self.guests.secret, &self.guests.public, &initiation)
                        .ok()?;
                self.guests.by_key(&half.peer_static_public)
            }
            Packet::HandshakeResponse(response) => self.guests.at(response.receiver_idx >> 8),
            Packet::PacketCookieReply(reply) => self.guests.at(reply.receiver_idx >> 8),
            Packet::PacketData(_) => None,
        }
    }
}
