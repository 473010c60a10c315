//! The state that all parts of the broker need: the clock, the timer, counters, and outputs that
//! wait to be polled.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;

use hub_engine::{ConnectionId, Output, Report, encode};
use minicbor::Encode;

use crate::Settings;
use crate::clock::Clock;
use crate::limits::{BATCH, SOCKET_WINDOW, TIMER_STEP, Time};
use crate::peer::PeerId;
use crate::session::SessionId;
use crate::store::Key;

#[derive(Default)]
pub(crate) struct Context {
    pub settings: Settings,
    /// The time for deadlines. See [`crate::clock`].
    pub now: Time,
    pub clock: Clock,
    /// The queues whose search for retained messages continues in the next round.
    pub deferred: BTreeSet<Receiver>,
    /// The connected receivers of the current message that are not slow.
    pub fast_receivers: usize,
    pub deadline: Option<Time>,
    pub outputs: VecDeque<Output>,
    pub counters: BTreeMap<&'static str, u64>,
    pub sockets: BTreeMap<ConnectionId, Socket>,
    /// The connection whose input is being handled. A full queue pauses it.
    pub source: Option<ConnectionId>,
    /// The queues that may have data to send.
    pub ready: BTreeSet<Receiver>,
    /// The size of all queues.
    pub queued: usize,
    /// Their size when the last commit started.
    pub queued_at_commit: usize,
    /// The size of the queues of each owner's sessions.
    pub owner_queued: BTreeMap<String, usize>,
    /// The owners that have just exceeded their share of the queues.
    pub crowded_owners: BTreeSet<String>,
    /// The size of all queues for which the disk has room, once that is known.
    pub disk_room: Option<usize>,
    pub next_disk_probe: Time,
    /// The last result of [`Context::next_serial`].
    pub serial: u64,
    /// Whether this round has a change that must be on disk before anything more is sent.
    pub needs_sync: bool,
    /// Whether the wills of the last run wait for other hubs.
    pub defers_wills: bool,
    pub received: Traffic,
    pub sent: Traffic,
    /// The reports of this round, by text. Giving up a queue may repeat one a million times.
    reports: BTreeMap<String, Report>,
    written: Vec<ConnectionId>,
}

/// The packets from or to all clients.
#[derive(Default)]
pub(crate) struct Traffic {
    pub packets: u64,
    pub bytes: u64,
}

/// The owner of a queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Receiver {
    Session(SessionId),
    Peer(PeerId),
}

#[derive(Default)]
pub(crate) struct Socket {
    /// `None` until a client has sent CONNECT.
    pub receiver: Option<Receiver>,
    /// The bytes of [`Output::Send`] that the socket has not accepted yet.
    pub unsent: usize,
    /// The number of queues that this connection waits for.
    pub pauses: usize,
    /// The time of the last change of `pauses`.
    pub pauses_changed: Time,
    buffer: Vec<u8>,
}

impl Context {
    /// The time for retained messages and for other hubs.
    pub(crate) fn mesh_time(&self) -> Time {
        self.clock.mesh(self.now)
    }

    /// A number that is higher than all earlier and all stored ones.
    pub(crate) fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Whether a deadline has passed. If not, the timer is set for it.
    pub(crate) fn is_due(&mut self, deadline: Time) -> bool {
        if deadline > self.now {
            self.wake_after(deadline - self.now);
        }
        deadline <= self.now
    }

    /// Sets the timer, and returns the deadline.
    pub(crate) fn wake_after(&mut self, delay: Time) -> Time {
        let rounded = (self.now + delay).next_multiple_of(TIMER_STEP);
        self.deadline = Some(
            self.deadline
                .map_or(rounded, |earlier| earlier.min(rounded)),
        );
        self.now + delay
    }

    pub(crate) fn count(&mut self, counter: &'static str) {
        *self.counters.entry(counter).or_default() += 1;
    }

    /// Reports a problem that the operator should solve.
    pub(crate) fn warn(&mut self, text: String, detail: String) {
        self.report(Report::new(text, detail, true));
    }

    /// Reports an event that needs no action.
    pub(crate) fn inform(&mut self, text: String, detail: String) {
        self.report(Report::new(text, detail, false));
    }

    fn report(&mut self, report: Report) {
        match self.reports.get_mut(&report.text) {
            Some(earlier) => earlier.count += 1,
            None => drop(self.reports.insert(report.text.clone(), report)),
        }
    }

    /// Stores a value before anything more is sent.
    pub(crate) fn store(&mut self, key: Key<'_>, value: impl Encode<()>) {
        self.needs_sync = true;
        self.store_later(key, value);
    }

    /// Stores a value that a crash may lose.
    pub(crate) fn store_later(&mut self, key: Key<'_>, value: impl Encode<()>) {
        self.outputs.push_back(Output::Store {
            key: encode(key),
            value: Some(encode(value)),
        });
    }

    pub(crate) fn store_clock(&mut self) {
        let readings = self.clock.take_readings(self.now);
        self.store(Key::Clock, readings);
    }

    /// Deletes a value before anything more is sent.
    pub(crate) fn delete(&mut self, key: Key<'_>) {
        self.needs_sync = true;
        self.delete_later(key);
    }

    /// Deletes a value that a crash may bring back.
    pub(crate) fn delete_later(&mut self, key: Key<'_>) {
        self.outputs.push_back(Output::Store {
            key: encode(key),
            value: None,
        });
    }

    pub(crate) fn has_room(&self, id: ConnectionId) -> bool {
        self.unsent(id) < SOCKET_WINDOW
    }

    pub(crate) fn unsent(&self, id: ConnectionId) -> usize {
        self.sockets
            .get(&id)
            .map_or(0, |socket| socket.unsent + socket.buffer.len())
    }

    /// The next write to an open connection. The caller adds one packet or frame.
    pub(crate) fn buffer(&mut self, id: ConnectionId) -> &mut Vec<u8> {
        let socket = self
            .sockets
            .get_mut(&id)
            .expect("sessions and peers are detached before their socket closes");
        self.sent.packets += u64::from(!matches!(socket.receiver, Some(Receiver::Peer(_))));
        if socket.buffer.len() >= BATCH {
            self.outputs.extend(socket.flush(id));
        } else if socket.buffer.is_empty() {
            self.written.push(id);
        }
        &mut socket.buffer
    }

    pub(crate) fn flush(&mut self) {
        if self.clock.needs_storing(self.now) {
            self.store_clock();
        }
        self.outputs
            .extend(take(&mut self.reports).into_values().map(Output::Report));
        self.outputs
            .extend(take(&mut self.needs_sync).then_some(Output::Sync));
        self.outputs.extend(
            self.written
                .drain(..)
                .filter_map(|id| self.sockets.get_mut(&id)?.flush(id)),
        );
    }

    pub(crate) fn close(&mut self, id: ConnectionId) {
        if let Some(mut socket) = self.sockets.remove(&id) {
            self.outputs
                .extend(socket.flush(id).into_iter().chain([Output::Close(id)]));
        }
    }
}

impl Socket {
    fn flush(&mut self, id: ConnectionId) -> Option<Output> {
        self.unsent += self.buffer.len();
        (!self.buffer.is_empty()).then(|| Output::Send(id, take(&mut self.buffer).into()))
    }
}
