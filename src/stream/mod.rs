//! Streams carry datagrams in a WebSocket over TCP, for networks that block UDP.
//!
//! One binary message is one datagram. Datagrams are already encrypted end to end, so there is no TLS: a plain
//! WebSocket on port 443 passes a firewall that filters by port, but not one that inspects the traffic for TLS.
//! [`Streams`] owns all connections in both directions, on the control thread's runtime. Workers send through a
//! [`StreamSender`]. This module does not authenticate the other end. Until the Node has done so, the number, rate,
//! duration and memory of connections are limited (`limits`). If a queue is full, the datagram is dropped and
//! counted, as with UDP.

mod admission;
mod connection;
mod limits;
mod outbound;
mod server;
mod upgrade;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::sync::mpsc;

use crate::sync::{Task, lock};
use admission::Ledger;
use limits::{EVENTS_MAX, Timing};

pub use limits::{ACCEPTED_MAX, ACCEPTED_PER_PREFIX_MAX, DATAGRAM_LENGTH_MAX, DIALLED_MAX};
pub use outbound::{SendError, StreamSender};
pub use server::StreamServer;
pub use upgrade::PATH;

/// An event on a stream. Each number has one `Opened`, then datagrams, then one `Closed`. If dialling fails, there is
/// only `Closed`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StreamEvent {
    /// The stream can carry datagrams in both directions.
    Opened {
        /// The stream's number, for `Remote::Stream`.
        number: u32,
        /// The address of the other end. Never an IPv4-mapped IPv6 address.
        remote: SocketAddr,
        /// Whether this node dialled.
        dialled: bool,
    },
    /// A datagram has arrived.
    Datagram {
        /// The stream's number.
        number: u32,
        /// The datagram, of at most [`DATAGRAM_LENGTH_MAX`] bytes.
        bytes: Vec<u8>,
    },
    /// The stream has closed, but not through [`Streams::close`].
    Closed {
        /// The stream's number. It is not reused for a long time.
        number: u32,
        /// The reason.
        reason: CloseReason,
    },
}

/// The reason why a stream has closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CloseReason {
    /// The other end has closed it.
    #[error("the other end closed the stream")]
    Ended,
    /// Nothing has arrived for too long, not even the answer to a ping.
    #[error("nothing was received for too long")]
    Idle,
    /// The other end has accepted no data for too long.
    #[error("the other end does not read")]
    Stuck,
    /// The other end has sent something other than datagrams: text, an oversized message, or an invalid WebSocket
    /// frame.
    #[error("the received data is not a datagram")]
    NoDatagrams,
    /// Dialled, but no node has answered in time.
    #[error("no answer")]
    NoAnswer,
    /// Dialled, but the server is not a node that accepts streams.
    #[error("the server is not a Hopmesh node")]
    NoNode,
    /// A system error.
    #[error("{0}")]
    Os(io::ErrorKind),
}

/// The state that the tasks of all connections share.
struct Shared {
    outbound: Arc<StreamSender>,
    ledger: Mutex<Ledger>,
    events: mpsc::Sender<StreamEvent>,
    timing: Timing,
}

impl Shared {
    /// Sends an event to the owner, and waits if the queue is full. The event is lost if there is no owner.
    async fn emit(&self, event: StreamEvent) {
        let _no_owner = self.events.send(event).await;
    }
}

/// All streams of this node. Requires a tokio runtime. Dropping this closes all streams.
pub struct Streams {
    shared: Arc<Shared>,
    /// When this is dropped, the tasks of the streams end by themselves.
    events: mpsc::Receiver<StreamEvent>,
    _accepting: Option<Task>,
    port: Option<u16>,
}

impl Streams {
    /// Starts without streams. Other nodes can open some if there is a `server`.
    #[must_use]
    pub fn new(server: Option<StreamServer>) -> Self {
        Self::with_timing(server, Timing::default())
    }

    fn with_timing(server: Option<StreamServer>, timing: Timing) -> Self {
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let shared = Shared { outbound: Arc::default(), ledger: Mutex::default(), events: sender, timing };
        let shared = Arc::new(shared);
        let port = server.as_ref().map(StreamServer::port);
        let accepting = server.map(|server| Task(tokio::spawn(server.serve(Arc::clone(&shared)))));
        Self { shared, events, _accepting: accepting, port }
    }

    /// Waits for the next event. Cancel-safe.
    pub async fn next_event(&mut self) -> StreamEvent {
        self.events.recv().await.expect("`shared` holds a sender as long as this lives")
    }

    /// Dials `remote` and immediately returns the stream's number. Datagrams that are sent before the stream is open
    /// wait in its queue. Returns `None` if there are [`DIALLED_MAX`] dialled streams already.
    #[must_use]
    pub fn dial(&self, remote: SocketAddr) -> Option<u32> {
        let permit = lock(&self.shared.ledger).dial()?;
        let stream = self.shared.outbound.register();
        let number = stream.number;
        tokio::spawn(connection::dial(Arc::clone(&self.shared), permit, stream, remote));
        Some(number)
    }

    /// Closes a stream at once. Its queue is lost, and there is no `Closed` event, but earlier events may still
    /// arrive. Does nothing if the stream is closed already.
    pub fn close(&self, number: u32) {
        self.shared.outbound.close(number);
    }

    /// Returns a handle with which any thread can send datagrams.
    #[must_use]
    pub fn sender(&self) -> Arc<StreamSender> {
        Arc::clone(&self.shared.outbound)
    }

    /// The TCP port on which streams are accepted, if any.
    #[must_use]
    pub fn port(&self) -> Option<u16> {
        self.port
    }

    /// The numbers of accepted and of dialled streams, including those that are not open yet.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        lock(&self.shared.ledger).counts()
    }
}

#[cfg(test)]
mod tests;
