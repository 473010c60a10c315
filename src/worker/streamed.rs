//! Datagrams that arrive over TCP. The control thread runs the fast path for them, and the first
//! worker writes their packets.

use fastpath::{Inbound, SlowInput, inbound};
use node::{DropReason, Remote};

use super::{Shared, ToWorker};

impl Shared {
    /// Processes a datagram as a worker does for UDP. Returns the input for the Node, if there is
    /// one.
    pub(crate) fn receive_streamed(
        &self,
        remote: Remote,
        mut bytes: Vec<u8>,
    ) -> Option<(SlowInput, Remote)> {
        let received = |(opened, bytes)| ToWorker::Received(opened, bytes);
        let (message, notice) = match inbound(&self.tables.load_full(), &mut bytes, remote) {
            Inbound::Packet(opened, notice) => (Some(received((opened, bytes))), notice),
            Inbound::Fragment(packet, notice) => (packet.map(received), notice),
            Inbound::Shaped(arrival, notice) => (Some(ToWorker::Shaped(arrival)), notice),
            Inbound::Slow(input, remote) => return Some((input, remote)),
            Inbound::Forward(to, notice) => {
                self.send(to, &bytes);
                return notice.map(|notice| (notice, remote));
            }
            Inbound::Answer(bytes) => {
                self.send(remote, &bytes);
                return None;
            }
            // Guests use only UDP.
            Inbound::WireGuard => {
                self.drops.count(DropReason::Guest);
                return None;
            }
            Inbound::Drop(reason) => {
                self.drops.count(reason);
                return None;
            }
        };

        if let Some(message) = message {
            self.queue(message);
            self.wake_first();
        }
        notice
    }
}
