//! Streams carry datagrams in a WebSocket over TCP, for networks that block UDP.
//!
//! One binary message is one datagram. For networks that allow only the web, the WebSocket can be
//! inside TLS (`tls`) and a tunnel through an HTTP proxy (`proxy`).
//! [`Streams`] owns all connections in both directions, on the control thread's runtime. Workers
//! send through a [`StreamSender`]. This module does not authenticate the other end. Until the Node
//! has done so, the number, rate, duration and memory of connections are limited (`limits`). If a
//! queue is full, the datagram is dropped and counted, as with UDP.

mod admission;
mod connection;
mod dial;
pub(crate) mod fuzz;
mod limits;
mod outbound;
mod proxy;
mod server;
mod tls;
mod upgrade;
mod web;

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use node::StreamAddress;
use platform::sync::lock;
use tokio::sync::mpsc;

use crate::reach::uplinks::Uplinks;
use crate::sync::Task;
use admission::ConnectionLimiter;
use dial::Dial;
use limits::{EVENTS_MAX, Timing};

pub(crate) use dial::DialError;
use outbound::StreamSender;
pub(crate) use proxy::Proxy;
pub(crate) use server::StreamServer;
pub use web::WebConnector;

/// An event on a stream. Each number has one `Opened`, then datagrams, then one `Closed`. If
/// dialling fails, there is only `Closed`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StreamEvent {
    /// The stream can carry datagrams in both directions.
    Opened {
        /// The stream's number, for `Remote::Stream`.
        number: u32,
        /// The other end, which is never an IPv4-mapped IPv6 address. Behind a reverse proxy, it is
        /// that proxy.
        remote: StreamAddress,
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
        reason: CloseReason,
    },
}

/// The reason why a stream has closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CloseReason {
    /// The other end has closed it.
    #[error("the other end closed the stream")]
    Ended,
    /// Nothing has arrived for too long, not even the answer to a ping.
    #[error("nothing was received for too long")]
    Idle,
    /// The other end has accepted no data for too long.
    #[error("the other end does not read")]
    Stuck,
    /// The other end has sent something other than datagrams: text, an oversized message, or an
    /// invalid WebSocket frame.
    #[error("the received data is not a datagram")]
    NoDatagrams,
    /// Dialled, but no node has answered in time.
    #[error("no answer")]
    NoAnswer,
    /// Dialled, but the server is not a node that accepts streams.
    #[error("the server is not a Hopmesh node, and does not forward WebSockets to one")]
    NoNode,
    /// Dialled, but the name in the URL has no address.
    #[error("the name cannot be resolved; if this network needs a proxy, set `stream.proxy`")]
    NoAddress,
    /// Not dialled, because the route leads through an interface that must not be used.
    #[error("the route leads through an interface that is excluded or metered; see `[uplinks]`")]
    Excluded,
    /// Dialled, but the TLS handshake has failed.
    #[error(
        "the TLS handshake failed; a firewall may block this name, or the web server does not \
         know it"
    )]
    NoTls,
    /// The proxy cannot be reached, or does not speak HTTP.
    #[error("the proxy does not answer; check its address in `stream.proxy` or HTTPS_PROXY")]
    NoProxy,
    /// The proxy has answered with this HTTP status, because our credentials are missing or wrong.
    #[error(
        "the proxy requires a valid user and password (HTTP {0}); put them into its URL in \
         `stream.proxy` or HTTPS_PROXY"
    )]
    ProxyPassword(u16),
    /// The proxy has refused the tunnel with this HTTP status.
    #[error(
        "the proxy forbids the connection (HTTP {0}); ask its operator to allow this host and port"
    )]
    ProxyForbids(u16),
    /// The proxy has failed with this HTTP status.
    #[error("the proxy cannot reach the server (HTTP {0})")]
    ProxyFails(u16),
    /// A system error.
    #[error("{0}")]
    Os(io::ErrorKind),
}

/// The state that the tasks of all connections share.
struct Shared {
    outbound: Arc<StreamSender>,
    limiter: Mutex<ConnectionLimiter>,
    /// Why dialling has failed since the last success.
    dial_error: Mutex<Option<DialError>>,
    /// The interfaces that new streams may use.
    uplinks: ArcSwap<Uplinks>,
    events: mpsc::Sender<StreamEvent>,
    timing: Timing,
}

impl Shared {
    /// Sends an event to the owner, and waits if the queue is full. The event is lost if there is
    /// no owner.
    async fn emit(&self, event: StreamEvent) {
        let _no_owner = self.events.send(event).await;
    }
}

/// All streams of this node. Requires a tokio runtime. Dropping this closes all streams.
pub(crate) struct Streams {
    shared: Arc<Shared>,
    /// When this is dropped, the tasks of the streams end by themselves.
    events: mpsc::Receiver<StreamEvent>,
    accepting: Option<Task>,
    port: Option<u16>,
    proxy: Option<Proxy>,
}

impl Streams {
    /// Starts without streams. Other nodes can open some if there is a `server`.
    #[must_use]
    pub(crate) fn new(server: Option<StreamServer>) -> Self {
        Self::with_timing(server, Timing::default())
    }

    fn with_timing(server: Option<StreamServer>, timing: Timing) -> Self {
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let shared = Arc::new(Shared {
            outbound: Arc::default(),
            limiter: Mutex::default(),
            dial_error: Mutex::default(),
            uplinks: ArcSwap::default(),
            events: sender,
            timing,
        });
        let mut streams = Self {
            shared,
            events,
            accepting: None,
            port: None,
            proxy: None,
        };
        streams.listen(server);
        streams
    }

    /// Accepts streams from `server` from now on. Open streams continue.
    pub(crate) fn listen(&mut self, server: Option<StreamServer>) {
        self.port = server.as_ref().map(StreamServer::port);
        self.accepting =
            server.map(|server| Task(tokio::spawn(server.serve(Arc::clone(&self.shared)))));
    }

    /// Stops accepting streams, and waits until the port is free. Open streams continue.
    pub(crate) async fn stop_listening(&mut self) {
        self.port = None;
        if let Some(mut accepting) = self.accepting.take() {
            accepting.0.abort();
            let _cancelled = (&mut accepting.0).await;
        }
    }

    /// Whether streams are dialled through a proxy.
    pub(crate) fn has_proxy(&self) -> bool {
        self.proxy.is_some()
    }

    /// Sets the proxy for the streams that are dialled from now on.
    pub(crate) fn set_proxy(&mut self, proxy: Option<Proxy>) {
        self.proxy = proxy;
    }

    /// Sets the interfaces that new streams may use, in either direction.
    pub(crate) fn set_uplinks(&self, uplinks: Arc<Uplinks>) {
        self.shared.uplinks.store(uplinks);
    }

    /// Waits for the next event. Cancel-safe.
    pub(crate) async fn next_event(&mut self) -> StreamEvent {
        self.events
            .recv()
            .await
            .expect("`shared` holds a sender as long as this lives")
    }

    /// Dials `to` and immediately returns the stream's number. Datagrams that are sent before the
    /// stream is open wait in its queue. Returns `None` if there are [`DIALLED_MAX`] dialled
    /// streams already.
    #[must_use]
    pub(crate) fn dial(&self, to: impl Into<StreamAddress>) -> Option<u32> {
        self.start(self.request(to.into()))
    }

    /// Like [`Streams::dial`], for an address that a member has published. `fallback` is tried if
    /// the name in a URL cannot be resolved. `needs_mesh` tells whether the system's resolver would
    /// need the mesh for a name.
    #[must_use]
    pub(crate) fn dial_member(
        &self,
        to: StreamAddress,
        fallback: Vec<IpAddr>,
        needs_mesh: impl Fn(&str) -> bool,
    ) -> Option<u32> {
        let proxy = self.proxy.iter().map(|proxy| proxy.url.server.clone());
        let resolved_locally = proxy
            .chain([to.server()])
            .filter(|server| needs_mesh(&server.host))
            .collect();
        self.start(Dial {
            fallback,
            resolved_locally,
            is_from_member: true,
            ..self.request(to)
        })
    }

    fn request(&self, to: StreamAddress) -> Dial {
        Dial {
            to,
            fallback: vec![],
            resolved_locally: vec![],
            is_from_member: false,
            proxy: self.proxy.clone(),
            uplinks: self.shared.uplinks.load_full(),
            timing: self.shared.timing,
        }
    }

    fn start(&self, dial: Dial) -> Option<u32> {
        let permit = lock(&self.shared.limiter).dial()?;
        let stream = self.shared.outbound.register();
        let number = stream.number;
        tokio::spawn(connection::dial(
            Arc::clone(&self.shared),
            permit,
            stream,
            dial,
        ));
        Some(number)
    }

    /// Why a URL or the proxy has failed, unless a dial has succeeded since.
    #[must_use]
    pub(crate) fn dial_error(&self) -> Option<DialError> {
        lock(&self.shared.dial_error).clone()
    }

    /// Closes a stream at once. Its queue is lost, and there is no `Closed` event, but earlier
    /// events may still arrive. Does nothing if the stream is closed already.
    pub(crate) fn close(&self, number: u32) {
        self.shared.outbound.close(number);
    }

    /// Returns a handle with which any thread can send datagrams.
    #[must_use]
    pub(crate) fn sender(&self) -> Arc<StreamSender> {
        Arc::clone(&self.shared.outbound)
    }

    /// The TCP port on which streams are accepted, if any.
    #[must_use]
    pub(crate) fn port(&self) -> Option<u16> {
        self.port
    }

    /// The numbers of accepted and of dialled streams, including those that are not open yet.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn counts(&self) -> (usize, usize) {
        lock(&self.shared.limiter).counts()
    }
}

#[cfg(test)]
mod tests;
