//! Datagrams over TCP. The control thread runs the fast path for those that arrive, and the first
//! worker writes their packets.

use fastpath::{Inbound, SlowInput, inbound};
use node::{DropReason, Remote};

use super::{Shared, ToWorker};

/// The outbound queues of the streams. No method ever waits.
pub trait StreamQueues: Send + Sync {
    /// Queues a datagram for the stream with this number. Returns false if it was dropped.
    fn queue(&self, number: u32, bytes: Vec<u8>) -> bool;

    /// Whether datagrams wait in the queue of a stream, so that a sender with its own queue should
    /// keep the next ones.
    fn has_backlog(&self, number: u32) -> bool;
}

impl Shared {
    /// Processes a datagram as a worker does for UDP. Returns the input for the Node, if there is
    /// one.
    pub fn receive_streamed(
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
