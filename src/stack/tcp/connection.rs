//! One TCP connection, on its own instance of smoltcp.

mod link;
mod segments;
mod sender;

use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use memmap2::MmapMut;
use self_cell::{MutBorrow, self_cell};
use smoltcp::iface::{Interface, SocketSet};
use smoltcp::socket::AnySocket;
use smoltcp::socket::tcp::{RecvError, Socket, SocketBuffer, State};
use tokio::io::ReadBuf;
use wire::offload::Offload;

use super::buffers::Usage;
use crate::stack::limits::{CONNECT_TIMEOUT, KEEPALIVE_INTERVAL, ORPHAN_TIMEOUT, SILENCE_TIMEOUT};
use crate::stack::{Ends, icmp};
use segments::Segments;

pub(super) use link::{is_opening, refuse};

self_cell!(
    /// A set with one socket, and the memory of its buffers. Unlike the allocator's, a mapping's
    /// pages stay unused until they are written, and return to the system at once.
    struct Sockets {
        owner: MutBorrow<MmapMut>,
        #[not_covariant]
        dependent: SocketSet,
    }
);

pub(super) struct Connection {
    sockets: Sockets,
    interface: Interface,
    pub(super) usage: Usage,
    /// smoltcp counts time from here.
    created: Instant,
    /// The time that smoltcp was last told.
    time: smoltcp::time::Instant,
    segments: Segments,
    /// Whether the handshake has finished.
    is_established: bool,
    /// Whether the FIN follows the data that was written.
    is_shut_down: bool,
    /// Whether its stream was dropped.
    is_orphan: bool,
    error: Option<ErrorKind>,
    /// Bytes that were written, and not yet sent when it failed. Those that were on their way may
    /// have arrived.
    pub(super) lost: u64,
    /// Whether our program has opened it.
    is_outgoing: bool,
    /// Whether it is outgoing, and has failed after its stream was dropped, so that no call could
    /// tell the program.
    pub(super) has_failed_unnoticed: bool,
    /// Whether smoltcp has panicked, and must not run again.
    is_broken: bool,
}

/// The side of the worker.
impl Connection {
    pub(super) fn new(usage: Usage, mtu: u16, now: Instant) -> io::Result<Self> {
        let memory = MmapMut::map_anon(2 * usage.length)?;
        let sockets = Sockets::new(MutBorrow::new(memory), |memory| {
            let (receiving, sending) = memory.borrow_mut().split_at_mut(usage.length);
            let mut socket = Socket::new(SocketBuffer::new(receiving), SocketBuffer::new(sending));
            socket.set_nagle_enabled(false);
            // The worker takes one acknowledgement after each batch of segments.
            socket.set_ack_delay(None);
            socket.set_timeout(Some(CONNECT_TIMEOUT.into()));
            socket.set_keep_alive(Some(KEEPALIVE_INTERVAL.into()));

            let mut set = SocketSet::new(Vec::with_capacity(1));
            set.add(socket);
            set
        });

        Ok(Self {
            sockets,
            interface: link::interface(),
            usage,
            created: now,
            time: smoltcp::time::Instant::ZERO,
            segments: Segments::new(mtu),
            is_established: false,
            is_shut_down: false,
            is_orphan: false,
            error: None,
            lost: 0,
            is_outgoing: false,
            has_failed_unnoticed: false,
            is_broken: false,
        })
    }

    pub(super) fn connect(&mut self, ends: Ends) -> io::Result<()> {
        let context = self.interface.context();
        let started = with_socket(&mut self.sockets, |socket| {
            socket.connect(context, ends.remote, ends.local)
        });
        self.is_outgoing = true;
        self.is_orphan = started.is_err();
        started.map_err(|_| {
            io::Error::new(
                ErrorKind::InvalidInput,
                format!("cannot connect to {}", ends.remote),
            )
        })
    }

    pub(super) fn accept(&mut self, ends: Ends, syn: &mut [u8], now: Instant) {
        // If the port is 0 or the SYN is malformed, the connection fails below.
        let _invalid = self.socket(|socket| socket.listen(ends.local));
        self.receive(syn, now);
    }

    /// Handles a segment, and returns an immediate answer.
    pub(super) fn receive(&mut self, packet: &mut [u8], now: Instant) -> Option<Vec<u8>> {
        if self.is_established && is_opening(packet) && self.socket(|socket| socket.is_open()) {
            return self.segments.challenge();
        }
        let queued = self.socket(|socket| socket.send_queue());
        self.segments
            .incoming(packet, queued, self.is_established, now);
        let failure = if self.is_established {
            ErrorKind::ConnectionReset
        } else {
            ErrorKind::ConnectionRefused
        };
        let fin = segments::split_fin(packet);
        let mut answer = None;
        for packet in [&*packet].into_iter().chain(fin.as_deref()) {
            let step = |interface: &mut _, sockets: &mut SocketSet<'_>, time| {
                link::receive(interface, sockets, packet, time)
            };
            answer = self.run(failure, now, step).or(answer);
        }
        self.segments.answer(answer?)
    }

    /// Writes the next segment or superpacket into `buffer`. Returns its offload information and
    /// its length in bytes.
    pub(super) fn transmit(&mut self, buffer: &mut [u8], now: Instant) -> Option<(Offload, usize)> {
        if self.socket(|socket| socket.is_open())
            && let Some(lost) = self.segments.poll_retransmission(buffer, now)
        {
            return Some(lost);
        }
        if self.socket(|socket| socket.send_queue()) == 0 {
            self.segments.sender.shrink();
        }
        let length = self.run(ErrorKind::TimedOut, now, |interface, sockets, time| {
            link::transmit(interface, sockets, buffer, time)
        })?;
        self.segments
            .outgoing(&mut buffer[..length], now)
            .or_else(|| {
                self.fail(ErrorKind::ConnectionAborted);
                self.transmit(buffer, now)
            })
    }

    /// Runs smoltcp. If that ends the connection without a handshake of FINs, the reason is
    /// `failure`.
    fn run<T>(
        &mut self,
        failure: ErrorKind,
        now: Instant,
        step: impl FnOnce(&mut Interface, &mut SocketSet<'_>, smoltcp::time::Instant) -> Option<T>,
    ) -> Option<T> {
        if self.is_broken {
            return None;
        }

        let before = self.state();
        // At the end of TIME-WAIT, smoltcp would discard the data that has not been read.
        if before != State::TimeWait {
            self.time =
                smoltcp::time::Instant::ZERO + now.saturating_duration_since(self.created).into();
        }

        // smoltcp panics on sequence numbers that it does not expect. A peer must not be able to
        // end the node.
        let step = || {
            self.sockets
                .with_dependent_mut(|_, sockets| step(&mut self.interface, sockets, self.time))
        };
        let result = catch_unwind(AssertUnwindSafe(step));
        self.is_broken = result.is_err();

        let after = self.state();
        let is_complete = before == State::LastAck;
        if self.is_broken
            || after == State::Listen
            || (after == State::Closed && before != after && !is_complete)
        {
            self.fail(failure);
        }

        self.settle();
        result.ok().flatten()
    }

    /// Carries out what had to wait for the handshake.
    fn settle(&mut self) {
        if !self.is_established && self.socket(|socket| socket.may_send()) {
            self.is_established = true;
            self.socket(|socket| socket.set_timeout(Some(SILENCE_TIMEOUT.into())));
        }
        let is_sent = self.socket(|socket| socket.send_queue()) == 0;
        // In LAST-ACK, smoltcp ignores window updates. So it must not get there with data.
        if self.is_established && self.is_shut_down && (is_sent || self.state() != State::CloseWait)
        {
            self.socket(|socket| socket.close());
        }
        if self.is_established && self.is_orphan && is_sent {
            self.socket(|socket| socket.set_keep_alive(None));
            self.socket(|socket| socket.set_timeout(Some(ORPHAN_TIMEOUT.into())));
        }
        // The peer must learn that nobody has read its data (RFC 2525 section 2.17).
        if self.is_orphan && self.socket(|socket| socket.can_recv() && socket.is_open()) {
            self.fail(ErrorKind::ConnectionAborted);
        }
    }

    pub(super) fn handle_error(&mut self, error: icmp::Error) {
        match error {
            icmp::Error::TooBig(mtu) => self.segments.mtu = self.segments.mtu.min(mtu),
            // Later errors may be temporary (RFC 5461).
            icmp::Error::Unreachable(kind) if self.state() == State::SynSent => self.fail(kind),
            icmp::Error::Unreachable(_) => {}
        }
    }

    /// When to call [`Connection::transmit`], if nothing else happens before.
    pub(super) fn deadline(&mut self) -> Option<Instant> {
        if !self.socket(|socket| socket.is_open()) {
            return None;
        }
        let time = self
            .sockets
            .with_dependent(|_, sockets| self.interface.poll_at(self.time, sockets));
        let own =
            time.map(|time| self.created + Duration::from(time - smoltcp::time::Instant::ZERO));
        own.into_iter().chain(self.segments.sender.deadline()).min()
    }

    /// Whether [`Connection::transmit`] has work now.
    pub(super) fn has_output(&mut self) -> bool {
        let last_run = self.created + Duration::from(self.time - smoltcp::time::Instant::ZERO);
        self.deadline().is_some_and(|deadline| deadline <= last_run)
    }

    /// Whether it can be removed once it has nothing to send. That skips TIME-WAIT, which would
    /// hold the buffers. Ports and sequence numbers are random, and the tunnel drops replays.
    pub(super) fn is_finished(&mut self) -> bool {
        self.is_orphan && !self.socket(|socket| socket.is_open())
    }

    /// Whether the peer has acknowledged all data, and the FIN if there is one.
    pub(super) fn is_delivered(&mut self) -> bool {
        let awaits_fin = matches!(
            self.state(),
            State::FinWait1 | State::Closing | State::LastAck
        );
        self.error.is_some() || (self.socket(|socket| socket.send_queue()) == 0 && !awaits_fin)
    }

    /// How many of the first `written` bytes the peer has yet to acknowledge. A failed connection
    /// waits for none.
    pub(super) fn unacknowledged(&mut self, written: u64) -> u64 {
        let queued = self.socket(|socket| socket.send_queue()) as u64;
        let later = self.usage.sent.saturating_sub(written);
        if self.error.is_some() {
            0
        } else {
            queued.saturating_sub(later)
        }
    }

    /// Whether this end is closed, and the peer knows it.
    pub(super) fn has_ended_in_order(&mut self) -> bool {
        self.is_shut_down && self.is_delivered()
    }

    /// Whether the peer has yet to end its data, or to acknowledge ours.
    pub(super) fn awaits_peer(&mut self) -> bool {
        let has_ended = matches!(
            self.state(),
            State::CloseWait | State::LastAck | State::Closing | State::TimeWait | State::Closed
        );
        !has_ended || !self.is_delivered()
    }

    /// Like [`Connection::reset`], but against the will of its program, which loses the data that
    /// it has written.
    pub(super) fn fail(&mut self, kind: ErrorKind) {
        if self.error.is_none() {
            let queued = self.socket(|socket| socket.send_queue());
            self.lost = queued.saturating_sub(self.segments.sender.sent()) as u64;
            self.has_failed_unnoticed = self.is_outgoing && self.is_orphan;
        }
        self.reset(kind);
    }

    /// Resets the connection, unless it has ended. Its stream then fails with `kind`.
    pub(super) fn reset(&mut self, kind: ErrorKind) {
        if self.state() != State::TimeWait || self.is_broken {
            self.error.get_or_insert(kind);
            self.socket(|socket| socket.abort());
        }
    }

    fn state(&mut self) -> State {
        self.socket(|socket| socket.state())
    }

    fn socket<T>(&mut self, access: impl for<'a> FnOnce(&mut Socket<'a>) -> T) -> T {
        with_socket(&mut self.sockets, access)
    }
}

/// The side of the stream.
impl Connection {
    /// Waits for the end of the handshake.
    pub(super) fn poll_established(&mut self, context: &Context<'_>) -> Poll<io::Result<()>> {
        if self.is_established {
            return Poll::Ready(Ok(()));
        }
        self.require_intact()?;
        self.socket(|socket| socket.register_send_waker(context.waker()));
        Poll::Pending
    }

    /// Moves received data into `buffer`. At the end of the stream, there is none.
    pub(super) fn poll_read(
        &mut self,
        context: &Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let take = |data: &mut [u8]| {
            let length = data.len().min(buffer.remaining());
            buffer.put_slice(&data[..length]);
            (length, length)
        };
        match self.socket(|socket| socket.recv(take)) {
            Err(RecvError::Finished) => Poll::Ready(Ok(())),
            Ok(length) if length > 0 || buffer.remaining() == 0 => {
                self.usage.received += length as u64;
                Poll::Ready(Ok(()))
            }
            Ok(_) | Err(RecvError::InvalidState) => {
                self.require_intact()?;
                self.socket(|socket| socket.register_recv_waker(context.waker()));
                Poll::Pending
            }
        }
    }

    /// Queues data, and returns the number of bytes for which there was room.
    pub(super) fn poll_write(
        &mut self,
        context: &Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.require_intact()?;
        if self.is_shut_down {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        let length = self.socket(|socket| socket.send_slice(data)).unwrap_or(0);
        if length == 0 && !data.is_empty() {
            self.socket(|socket| socket.register_send_waker(context.waker()));
            return Poll::Pending;
        }
        self.usage.sent += length as u64;
        Poll::Ready(Ok(length))
    }

    /// Sends a FIN after the data that was written.
    pub(super) fn shut_down(&mut self) -> io::Result<()> {
        self.is_shut_down = true;
        self.settle();
        self.require_intact()
    }

    /// Closes the connection without its stream.
    pub(super) fn orphan(&mut self) {
        self.is_orphan = true;
        if self.state() == State::SynSent {
            self.fail(ErrorKind::ConnectionAborted);
        }
        let _nobody_asks = self.shut_down();
    }

    fn require_intact(&self) -> io::Result<()> {
        match self.error {
            Some(ErrorKind::NotConnected) => Err(crate::stack::stopped()),
            Some(kind) => Err(kind.into()),
            None => Ok(()),
        }
    }
}

fn with_socket<T>(sockets: &mut Sockets, access: impl for<'a> FnOnce(&mut Socket<'a>) -> T) -> T {
    sockets.with_dependent_mut(|_, set| {
        let socket = set
            .iter_mut()
            .find_map(|(_, socket)| Socket::downcast_mut(socket));
        access(socket.expect("the set is created with a TCP socket"))
    })
}
