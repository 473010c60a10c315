//! Links between the instances of an add-on: HTTP/2 on a TCP connection that [`Peers`] has
//! authenticated.
//!
//! A link carries either requests with a body, or byte streams that CONNECT opens (RFC 9113,
//! section 8.5). The add-on defines their content.
//!
//! | | client | server |
//! |---|---|---|
//! | requests | [`Links::call`] | [`Links::serve_requests`] |
//! | streams | [`Links::call`] or [`Links::connect`], then [`open_stream`] | [`Links::serve_streams`] |

mod stream;
mod transport;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::task::spawn_local;
use tokio::time::timeout;

pub use stream::{Stream, StreamOptions, open_stream};
pub use transport::{Connection, Keepalive, LinkOptions, Request, Response, Sender};

use crate::{Peer, Peers};

/// The links of this instance.
pub struct Links {
    peers: Peers,
    options: LinkOptions,
    /// The links of [`Self::call`], by node ID. Each unfinished call holds a reference.
    shared: RefCell<BTreeMap<String, Rc<SharedLink>>>,
}

#[derive(Default)]
struct SharedLink {
    /// Locked while the link opens.
    opened: Mutex<Option<(Peer, Sender)>>,
    has_failed: Cell<bool>,
}

/// The deadlines of [`Links::call`].
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// Time to open the link.
    pub dial: Duration,
    /// Time for the whole call, including `dial`.
    pub call: Duration,
}

impl Links {
    /// Links to and from `peers`. Pass each connection to the port of `options` to one of the
    /// `serve_*` methods.
    #[must_use]
    pub fn new(peers: Peers, options: LinkOptions) -> Self {
        Self {
            peers,
            options,
            shared: RefCell::default(),
        }
    }

    /// The other instances.
    #[must_use]
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// Opens a link that belongs to the caller, who sets the timeout and must poll the connection.
    ///
    /// # Errors
    /// The errors of [`Peers::connect`].
    pub async fn connect(&self, peer: &Peer) -> Result<(Sender, Connection)> {
        self.options
            .handshake(self.peers.connect(peer, self.options.port).await?)
            .await
    }

    /// Runs `exchange` on the link to the node with this ID. All calls share one link, which opens
    /// on demand.
    ///
    /// # Errors
    /// If the link does not open, `exchange` fails, or a deadline passes.
    pub async fn call<T>(
        &self,
        node: &str,
        timeouts: Timeouts,
        exchange: impl AsyncFnOnce(Sender) -> Result<T>,
    ) -> Result<T> {
        let link = self
            .shared
            .borrow_mut()
            .entry(node.into())
            .or_default()
            .clone();
        let call =
            async { exchange(timeout(timeouts.dial, self.sender(&link, node)).await??).await };
        let result = timeout(timeouts.call, call)
            .await
            .unwrap_or_else(|late| Err(late.into()));
        link.has_failed.set(result.is_err());
        result
    }

    /// Whether the latest call to a node has failed.
    #[must_use]
    pub fn has_failed(&self, node: &str) -> bool {
        self.shared
            .borrow()
            .get(node)
            .is_some_and(|link| link.has_failed.get())
    }

    /// Makes the next call to a node open a new link. Unfinished calls continue.
    pub fn close(&self, node: &str) {
        self.shared.borrow_mut().remove(node);
    }

    /// Closes the links without an unfinished call, and forgets their failures.
    pub fn close_idle(&self) {
        self.shared
            .borrow_mut()
            .retain(|_, link| Rc::strong_count(link) > 1);
    }

    /// Serves an accepted connection until it closes. An error of `respond` resets only its own
    /// request.
    ///
    /// # Errors
    /// If the client is not an instance of the add-on, or the connection fails.
    pub async fn serve_requests<F: Future<Output = Result<Response>> + 'static>(
        &self,
        mut socket: TcpStream,
        respond: impl Fn(&Peer, Request) -> F,
    ) -> Result<()> {
        let (peer, _permit) = self
            .peers
            .accept(&mut socket)
            .await
            .context(NOT_AN_INSTANCE)?;
        self.options
            .serve(socket, None, |request| respond(&peer, request))
            .await
    }

    /// Serves an accepted connection until it closes or is idle. Calls `serve` for each stream in a
    /// task of its own, with the stream's entry in [`StreamOptions::protocols`].
    ///
    /// # Errors
    /// If the client is not an instance of the add-on, or the connection fails.
    pub async fn serve_streams<P: AsRef<str> + Copy, F: Future + 'static>(
        &self,
        mut socket: TcpStream,
        streams: &StreamOptions<P>,
        serve: impl Fn(Peer, P, Stream) -> F + Clone + 'static,
    ) -> Result<()> {
        let (peer, _permit) = self
            .peers
            .accept(&mut socket)
            .await
            .context(NOT_AN_INSTANCE)?;
        streams
            .serve(&self.options, socket, move |protocol, stream| {
                serve(peer.clone(), protocol, stream)
            })
            .await
    }

    /// An open link outlives the peer's record, which is missing for a moment when a daemon
    /// restarts.
    async fn sender(&self, link: &SharedLink, node: &str) -> Result<Sender> {
        let mut opened = link.opened.lock().await;
        if let Some((peer, sender)) = &*opened
            && !sender.is_closed()
            && self.peers.find(node).is_none_or(|current| current == *peer)
        {
            return Ok(sender.clone());
        }
        self.forget_departed_peers();
        let (peer, (sender, connection)) = self.connect_to_latest(node).await?;
        spawn_local(connection);
        *opened = Some((peer, sender.clone()));
        Ok(sender)
    }

    /// A restarted instance has a new key, whose record may arrive during the attempt.
    async fn connect_to_latest(&self, node: &str) -> Result<(Peer, (Sender, Connection))> {
        let mut changes = self.peers.changes();
        loop {
            let peer = self.peers.find(node);
            let connect = async {
                let peer = peer.clone()?;
                Some(self.connect(&peer).await.map(|link| (peer, link)))
            };
            let replaced = async {
                while self.peers.find(node) == peer {
                    changes.changed().await?;
                }
                anyhow::Ok(())
            };
            tokio::select! {
                Some(connected) = connect => return connected,
                replaced = replaced => replaced?,
            }
        }
    }

    fn forget_departed_peers(&self) {
        let peers = self.peers.all();
        self.shared.borrow_mut().retain(|node, link| {
            Rc::strong_count(link) > 1
                || link.has_failed.get()
                || peers.iter().any(|peer| peer.id == *node)
        });
    }
}

const NOT_AN_INSTANCE: &str = "the client is not an instance of this program";
