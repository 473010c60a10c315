//! The stack as a [`Device`]: takes the packets of peers to their sockets, and gives the worker the
//! packets to send.

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Instant;

use platform::clock;
use platform::device::{Device, Offloads};
use platform::poll::Readiness;
use wire::offload::{OFFLOAD_LENGTH, Offload};
use wire::packet::{Packet, protocol};
use wire::transport::{Transport, TransportKind};

use super::icmp::{self, Message};
use super::{Ends, Stack, State};
use crate::sync::Task;

/// The node's end of a [`Stack`].
#[derive(Debug)]
pub(crate) struct StackDevice {
    stack: Stack,
    /// Joins the parts of a superpacket.
    joined: RefCell<Vec<u8>>,
    _timers: Task,
}

impl Device for StackDevice {
    /// No interface can have this name, so the node never mistakes one for its own.
    fn name(&self) -> &str {
        "user space"
    }

    fn offloads(&self) -> Offloads {
        Offloads::Tcp
    }

    fn readiness(&self) -> Readiness<'_> {
        self.stack.0.wake.readiness()
    }

    fn recv(&self, buffer: &mut [u8]) -> io::Result<(Offload, usize)> {
        let buffer = &mut buffer[OFFLOAD_LENGTH..];
        let now = clock::now();
        self.stack.change(|state| {
            let Some((offload, length)) = state.poll_packet(buffer, now) else {
                // The wake may have been set late, after the worker had already done its work.
                state.is_woken = false;
                self.stack.0.wake.clear();
                return Err(ErrorKind::WouldBlock.into());
            };
            let packet = &mut buffer[..length];
            if Packet::parse(packet)
                .is_ok_and(|parsed| state.settings.addresses.contains(&parsed.destination))
            {
                let _dropped = self.receive(state, offload, packet, now);
                // The worker is still woken, and returns after its other inputs have had their
                // turn.
                return Err(ErrorKind::Interrupted.into());
            }
            Ok((offload, length))
        })
    }

    fn send(&self, offload: Offload, parts: &mut dyn Iterator<Item = &[u8]>) -> io::Result<usize> {
        let mut joined = self.joined.borrow_mut();
        joined.clear();
        parts.for_each(|part| joined.extend_from_slice(part));
        let received = self
            .stack
            .change(|state| self.receive(state, offload, &mut joined, clock::now()));
        received
            .map(|()| joined.len())
            .ok_or_else(|| ErrorKind::InvalidInput.into())
    }
}

impl StackDevice {
    pub(super) fn new(stack: Stack, timers: Task) -> Self {
        Self {
            stack,
            joined: RefCell::default(),
            _timers: timers,
        }
    }

    /// Handles a packet for this node. `None` if it is malformed, or finds no room.
    fn receive(
        &self,
        state: &mut State,
        offload: Offload,
        bytes: &mut [u8],
        now: Instant,
    ) -> Option<()> {
        let packet = Packet::parse(bytes).ok()?;
        if state.settings.binding(packet.destination, 0).is_none() || packet.forbidden().is_some() {
            // A broadcast, or a packet that was sent before our addresses changed.
            return Some(());
        }

        if packet.is_fragment {
            let whole = state.reassembly.add(&packet, bytes, now);
            return whole.map_or(Some(()), |mut whole| {
                self.receive(state, Offload::NONE, &mut whole, now)
            });
        }

        let Some(transport) = Transport::of(&packet, bytes) else {
            self.receive_icmp(state, &packet, bytes);
            return Some(());
        };

        let word = |at: usize| {
            u16::from_be_bytes([bytes[transport.start + at], bytes[transport.start + at + 1]])
        };
        // A member may have forwarded the packet from a network that has damaged it.
        let has_checksum =
            offload.checksum.is_none() && (transport.kind == TransportKind::Tcp || word(6) != 0);
        if has_checksum && !transport.verifies(&packet, bytes) {
            return None;
        }

        let remote = SocketAddr::new(packet.source, word(0));
        let ends = Ends {
            remote,
            local: SocketAddr::new(packet.destination, word(2)),
        };
        let binding = state
            .settings
            .binding(packet.destination, ends.local.port())?;

        let answer = match (transport.kind, state.udp.0.get(&binding)) {
            (TransportKind::Tcp, _) => {
                state
                    .tcp
                    .receive(ends, binding, &mut bytes[..packet.length], now)
            }
            (TransportKind::Udp, None) => icmp::port_unreachable(&packet, bytes),
            (TransportKind::Udp, Some(inbox)) => {
                return inbox
                    .deliver(ends, &bytes[transport.headers..packet.length])
                    .then_some(());
            }
        };
        self.stack.answer(state, answer);
        Some(())
    }

    fn receive_icmp(&self, state: &mut State, packet: &Packet, bytes: &[u8]) {
        match icmp::parse(packet, bytes) {
            // A reply in the name of a host behind this router would claim that it is up.
            Some(Message::Echo) if state.settings.addresses.contains(&packet.destination) => {
                for fragment in icmp::echo_reply(packet, bytes, state.settings.mtu) {
                    self.stack.answer(state, Some(fragment));
                }
            }
            Some(Message::Error {
                protocol: protocol::TCP,
                ends,
                error,
            }) => state.tcp.handle_error(ends, error),
            Some(Message::Error {
                error: icmp::Error::TooBig(mtu),
                ..
            }) => {
                state.settings.reported_mtu = Some(mtu.min(state.settings.mtu));
            }
            Some(Message::Echo | Message::Error { .. }) | None => {}
        }
    }
}

impl State {
    /// Writes the next packet into `buffer`. Returns its offload information and its length in
    /// bytes.
    fn poll_packet(&mut self, buffer: &mut [u8], now: Instant) -> Option<(Offload, usize)> {
        // The two take turns, so that neither starves the other.
        self.is_turn_of_tcp = !self.is_turn_of_tcp;
        if (self.is_turn_of_tcp || self.queued.is_empty())
            && let Some(segment) = self.tcp.poll_segment(buffer, now)
        {
            return Some(segment);
        }
        let (packet, _room) = self.queued.pop_front()?;
        buffer[..packet.len()].copy_from_slice(&packet);
        Some((Offload::NONE, packet.len()))
    }
}

impl Drop for StackDevice {
    fn drop(&mut self) {
        self.stack.0.queue_room.close();
        let mut state = self.stack.lock();
        state.is_stopped = true;
        state.udp.0.clear();
        state.tcp.stop();
    }
}
