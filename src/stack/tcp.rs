//! TCP: finds the connection or the listener of a segment, and knows which connections have
//! something to send.
//!
//! smoltcp searches all of its sockets for each packet and each timer. So each connection has its
//! own instance of it, and this table does the searching.

mod buffers;
mod connection;
mod stream;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use tokio::sync::mpsc;
use wire::offload::Offload;

use super::limits::{CONNECTIONS_MAX, INCOMING_MAX, POLL_INTERVAL_MIN};
use super::ports::{self, Binding, Ports};
use super::{Ends, icmp};
use connection::{Connection, is_opening, refuse};

pub(crate) use stream::{Incoming, TcpListener, TcpStream};

/// Bytes that are kept of a SYN: the longest headers of IPv4 and TCP. Data in a SYN needs TCP Fast
/// Open.
const SYN_LENGTH_MAX: usize = 120;

/// All connections and listeners.
#[derive(Default)]
pub(super) struct Table {
    /// A connection stays while its stream exists.
    connections: BTreeMap<Ends, Entry>,
    /// The SYNs that a listener has not yet accepted or refused.
    unanswered: BTreeMap<Ends, Vec<u8>>,
    /// `unanswered` bounds the channels.
    listeners: Ports<mpsc::UnboundedSender<Ends>>,
    /// The connections that may have something to send, in the order of their turns.
    ready: VecDeque<Ends>,
    timers: BTreeSet<(Instant, Ends)>,
    /// The part of [`Table::lost`] whose connections were removed.
    lost_by_removed: u64,
    /// The part of that which the program has not learned of.
    lost_unnoticed: u64,
}

struct Entry {
    connection: Connection,
    /// Whether it is in [`Table::ready`].
    is_ready: bool,
    /// Its entry in [`Table::timers`]. It may be earlier than necessary, so that it does not move
    /// with each segment.
    timer: Option<Instant>,
}

/// The side of the worker.
impl Table {
    /// Handles a segment, and returns an immediate answer.
    pub(super) fn receive(
        &mut self,
        ends: Ends,
        binding: Binding,
        packet: &mut [u8],
        now: Instant,
    ) -> Option<Vec<u8>> {
        if let Some(connection) = self.touch(ends) {
            return connection.receive(packet, now);
        }
        if self.unanswered.contains_key(&ends) {
            return None;
        }

        let Some(listener) = self.listeners.0.get(&binding) else {
            return refuse(packet);
        };
        if !is_opening(packet) || !self.has_room_for(ends.remote.ip()) {
            return refuse(packet);
        }

        if packet.len() <= SYN_LENGTH_MAX && listener.send(ends).is_ok() {
            self.unanswered.insert(ends, packet.to_vec());
        }
        None
    }

    /// An address gets at most half of the room that the others leave, so that no member can lock
    /// them out.
    fn has_room_for(&self, source: IpAddr) -> bool {
        let count = self.connections.len() + self.unanswered.len();
        let room = INCOMING_MAX.saturating_sub(count);
        let all = self.connections.keys().chain(self.unanswered.keys());
        count < room || all.filter(|ends| ends.remote.ip() == source).count() < room
    }

    pub(super) fn handle_error(&mut self, ends: Ends, error: icmp::Error) {
        if let Some(connection) = self.touch(ends) {
            connection.handle_error(error);
        }
    }

    /// Whether [`Table::poll_segment`] has work.
    pub(super) fn has_output(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Writes the next segment or superpacket into `buffer`. Returns its offload information and
    /// its length in bytes.
    pub(super) fn poll_segment(
        &mut self,
        buffer: &mut [u8],
        now: Instant,
    ) -> Option<(Offload, usize)> {
        loop {
            let ends = self.ready.pop_front()?;
            let Some(entry) = self.connections.get_mut(&ends) else {
                continue;
            };
            if let Some(segment) = entry.connection.transmit(buffer, now) {
                // Connections take turns, so that none can starve the others.
                self.ready.push_back(ends);
                return Some(segment);
            }

            // The connection has nothing to send, and waits for its next event or its timer.
            entry.is_ready = false;
            let is_finished = entry.connection.is_finished();
            let deadline = entry
                .connection
                .deadline()
                .map(|deadline| deadline.max(now + POLL_INTERVAL_MIN));
            let timer = if is_finished {
                None
            } else {
                // An earlier timer stays, so that it does not move with each segment.
                deadline.into_iter().chain(entry.timer).min()
            };

            let before = std::mem::replace(&mut entry.timer, timer);
            if before != timer {
                if let Some(before) = before {
                    self.timers.remove(&(before, ends));
                }
                self.timers.extend(timer.map(|timer| (timer, ends)));
            }

            if is_finished {
                self.lost_by_removed += entry.connection.lost;
                if entry.connection.has_failed_unnoticed {
                    self.lost_unnoticed += entry.connection.lost;
                }
                self.connections.remove(&ends);
            }
        }
    }

    /// When to call [`Table::handle_timeout`].
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.timers.first().map(|(deadline, _)| *deadline)
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        while let Some(&(deadline, ends)) = self.timers.first()
            && deadline <= now
        {
            self.timers.pop_first();
            self.connections
                .entry(ends)
                .and_modify(|entry| entry.timer = None);
            self.touch(ends);
        }
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.connections.is_empty() && self.timers.is_empty()
    }

    /// Whether the peers have acknowledged everything that was written.
    pub(super) fn is_delivered(&mut self) -> bool {
        self.connections
            .values_mut()
            .all(|entry| entry.connection.is_delivered())
    }

    /// The bytes that were written to each connection so far.
    pub(super) fn written(&self) -> Vec<(Ends, u64)> {
        self.connections
            .iter()
            .map(|(ends, entry)| (*ends, entry.connection.usage.sent))
            .collect()
    }

    /// How many bytes of an earlier [`Table::written`] the peers have yet to acknowledge.
    pub(super) fn unacknowledged(&mut self, written: &[(Ends, u64)]) -> u64 {
        let of_connection = |(ends, length): &(Ends, u64)| {
            Some(
                self.connections
                    .get_mut(ends)?
                    .connection
                    .unacknowledged(*length),
            )
        };
        written.iter().filter_map(of_connection).sum()
    }

    /// The bytes that failed connections have never sent, since the start.
    pub(super) fn lost(&self) -> u64 {
        self.lost_by_removed
            + self
                .connections
                .values()
                .map(|entry| entry.connection.lost)
                .sum::<u64>()
    }

    /// The part of [`Table::lost`] that no stream and no earlier call has reported. Clients of a
    /// server come and go, so only outgoing connections count.
    pub(super) fn take_unnoticed_loss(&mut self) -> u64 {
        let mut lost = std::mem::take(&mut self.lost_unnoticed);
        for Entry { connection, .. } in self.connections.values_mut() {
            if std::mem::take(&mut connection.has_failed_unnoticed) {
                lost += connection.lost;
            }
        }
        lost
    }

    /// Resets the connections whose end the peer has not seen.
    pub(super) fn reset_open(&mut self) {
        for ends in self.connections.keys().copied().collect::<Vec<_>>() {
            if let Some(connection) = self.touch(ends)
                && !connection.has_ended_in_order()
            {
                connection.fail(ErrorKind::NotConnected);
            }
        }
    }

    /// Resets the connections that still wait for an address that `is_gone`.
    pub(super) fn reset_to(&mut self, is_gone: impl Fn(IpAddr) -> bool) {
        let all = self.connections.keys().copied();
        let cut: Vec<Ends> = all.filter(|ends| is_gone(ends.remote.ip())).collect();
        for ends in cut {
            if let Some(connection) = self.touch(ends)
                && connection.awaits_peer()
            {
                connection.fail(ErrorKind::ConnectionReset);
            }
        }
    }

    pub(super) fn server_ports(&self) -> Vec<u16> {
        let port = |binding: &Binding| match binding {
            Binding::Port(port) => Some(*port),
            Binding::Forwarded => None,
        };
        self.listeners.0.keys().filter_map(port).collect()
    }

    /// Wakes all tasks with an error.
    pub(super) fn stop(&mut self) {
        self.connections
            .values_mut()
            .for_each(|entry| entry.connection.fail(ErrorKind::NotConnected));
        self.listeners.0.clear();
    }
}

/// The side of the streams.
impl Table {
    /// The connection, for a change after which it may have something to send.
    fn touch(&mut self, ends: Ends) -> Option<&mut Connection> {
        let entry = self.connections.get_mut(&ends)?;
        if !std::mem::replace(&mut entry.is_ready, true) {
            self.ready.push_back(ends);
        }
        Some(&mut entry.connection)
    }

    /// Opens a connection from a free port of `source`. `mtu` is in bytes.
    fn connect(
        &mut self,
        source: IpAddr,
        remote: SocketAddr,
        mtu: u16,
        now: Instant,
    ) -> io::Result<Ends> {
        if self.connections.len() >= CONNECTIONS_MAX {
            let message = format!("this node already has {CONNECTIONS_MAX} connections");
            return Err(io::Error::new(ErrorKind::QuotaExceeded, message));
        }
        let from = |port| Ends {
            remote,
            local: SocketAddr::new(source, port),
        };
        let port = ports::ephemeral(|port| {
            let is_known = self.connections.contains_key(&from(port))
                || self.unanswered.contains_key(&from(port));
            !is_known
                && !self.listeners.0.contains_key(&Binding::Port(port))
                && from(port).local != remote
        })?;
        let ends = from(port);
        self.add(ends, mtu, now)?.connect(ends)?;
        Ok(ends)
    }

    /// Answers a SYN with a connection.
    fn accept(&mut self, ends: Ends, mtu: u16, now: Instant) -> io::Result<()> {
        let mut syn = self
            .unanswered
            .get(&ends)
            .ok_or(ErrorKind::ConnectionAborted)?
            .clone();
        self.add(ends, mtu, now)?.accept(ends, &mut syn, now);
        self.unanswered.remove(&ends);
        Ok(())
    }

    /// The reset for a SYN, unless it was accepted.
    fn refuse(&mut self, ends: Ends) -> Option<Vec<u8>> {
        refuse(&self.unanswered.remove(&ends)?)
    }

    fn add(&mut self, ends: Ends, mtu: u16, now: Instant) -> io::Result<&mut Connection> {
        let used = self
            .connections
            .values()
            .map(|entry| entry.connection.usage.cost())
            .sum();
        let connection = Connection::new(buffers::Usage::for_new(used), mtu, now)?;
        self.ready.push_back(ends);
        let entry = Entry {
            connection,
            is_ready: true,
            timer: None,
        };
        Ok(&mut self
            .connections
            .entry(ends)
            .insert_entry(entry)
            .into_mut()
            .connection)
    }
}
