//! Keeps one HTTP/2 connection to each other hub.
//!
//! Each engine has its own stream, opened with CONNECT (RFC 9113, section 8.5), so back-pressure on one does not stop
//! the other. [`Peers`] authenticates the connection. A message on a stream is a 32-bit big-endian
//! length and the engine's bytes. An idle link sends nothing, so only one end may notice a failure: both ends dial.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use http_body_util::Empty;
use hub_engine::{Bytes, Identity, LINK_MESSAGE_MAX};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use hyper::upgrade::Upgraded;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use sdk::{LocalExecutor, Peer, Peers};
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};
use tokio_util::codec::LengthDelimitedCodec;

use crate::access::Subject;
use crate::limits::{
    DIAL_STAGGER, HANDSHAKE_TIMEOUT, LINK_PORT, LINK_TIMEOUT, REDIAL_MAX, REDIAL_MIN, STREAM_WINDOW,
};
use crate::service::Hub;

/// The authorities of the two streams. The port is the version of the engine's protocol.
const TOPICS: &str = "topics:1";
const CHANNELS: &str = "channels:1";
const STREAMS: u32 = 2;

pub(crate) struct Links {
    pub(crate) peers: Peers,
    links: watch::Sender<BTreeMap<Peer, Link>>,
}

#[derive(Clone, Default)]
pub(crate) struct Link {
    streams: u32,
    /// Why the last attempt to open it has failed.
    pub(crate) error: Option<String>,
}

impl Link {
    pub(crate) fn is_open(&self) -> bool {
        self.streams >= STREAMS
    }
}

impl Links {
    pub(crate) fn new(peers: Peers) -> Self {
        Self { peers, links: watch::Sender::default() }
    }

    pub(crate) fn link(&self, peer: &Peer) -> Link {
        self.links.borrow().get(peer).cloned().unwrap_or_default()
    }

    fn update(&self, peer: &Peer, change: impl FnOnce(&mut Link)) {
        let peers = self.peers.all();
        self.links.send_modify(|links| {
            change(links.entry(peer.clone()).or_default());
            links.retain(|peer, link| link.streams > 0 || peers.contains(peer));
        });
    }
}

/// Dials every hub that the records announce.
pub(crate) async fn dial_all(hub: Rc<Hub>) {
    let mut tasks = BTreeMap::<Peer, JoinHandle<()>>::new();
    let mut changes = hub.links.peers.changes();
    loop {
        tasks.retain(|_, task| !task.is_finished());
        for peer in hub.links.peers.all() {
            tasks.entry(peer.clone()).or_insert_with(|| spawn_local(keep_linked(hub.clone(), peer)));
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// An open link outlives the peer's record, which is missing for a moment when a daemon restarts.
async fn keep_linked(hub: Rc<Hub>, peer: Peer) {
    let (mut links, mut pause) = (hub.links.links.subscribe(), REDIAL_MIN);
    loop {
        drop(links.wait_for(|links| !links.get(&peer).is_some_and(Link::is_open)).await);
        if hub.node.id > peer.id {
            sleep(DIAL_STAGGER).await;
        }
        if !hub.links.peers.all().contains(&peer) {
            return;
        }
        let began = Instant::now();
        if !hub.links.link(&peer).is_open() {
            let error = dial(&hub, &peer).await.err().map(|error| format!("{error:#}"));
            hub.links.update(&peer, |link| link.error = error);
        }
        pause = if began.elapsed() > REDIAL_MAX { REDIAL_MIN } else { REDIAL_MAX.min(pause * 2) };
        sleep(pause).await;
    }
}

/// Opens a link and serves it until one of its streams ends.
async fn dial(hub: &Hub, peer: &Peer) -> Result<()> {
    let stream = timeout(HANDSHAKE_TIMEOUT, hub.links.peers.connect(peer, LINK_PORT))
        .await
        .ok()
        .context("no answer")??;
    if hub.links.link(peer).is_open() {
        return Ok(());
    }
    SockRef::from(&stream).set_tcp_user_timeout(Some(LINK_TIMEOUT))?;
    let (sender, connection) = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size((STREAMS + 1) * STREAM_WINDOW)
        .handshake(TokioIo::new(stream))
        .await?;
    let run = async |authority| {
        let opened = timeout(HANDSHAKE_TIMEOUT, open_stream(sender.clone(), authority)).await;
        serve_stream(hub, peer, authority, opened.ok().context("the hub does not answer")??).await;
        Ok(())
    };
    tokio::select! {
        result = run(TOPICS) => result,
        result = run(CHANNELS) => result,
        result = connection => Ok(result?),
    }
}

async fn open_stream(mut sender: SendRequest<Empty<Bytes>>, authority: &str) -> Result<Upgraded> {
    let response = sender.send_request(Request::connect(authority).body(Empty::new())?).await?;
    ensure!(response.status().is_success(), "the hub has another version");
    Ok(hyper::upgrade::on(response).await?)
}

/// Serves a connection to the link port.
pub(crate) async fn accept(hub: &Rc<Hub>, mut stream: TcpStream) {
    let Some((peer, _permit)) = hub.links.peers.accept(&mut stream).await else { return };
    let _closed = SockRef::from(&stream).set_tcp_user_timeout(Some(LINK_TIMEOUT));
    // Each stream holds a receiver. A connection without one is closed.
    let streams = watch::Sender::new(());
    let service = hyper::service::service_fn(|request| {
        accept_stream(hub.clone(), peer.clone(), request, streams.clone())
    });
    let connection = hyper::server::conn::http2::Builder::new(LocalExecutor)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size((STREAMS + 1) * STREAM_WINDOW)
        .max_concurrent_streams(STREAMS)
        .serve_connection(TokioIo::new(stream), service);
    let unused = async {
        sleep(HANDSHAKE_TIMEOUT).await;
        streams.closed().await;
    };
    tokio::select! {
        _ = connection => {}
        () = unused => {}
    }
}

async fn accept_stream(
    hub: Rc<Hub>,
    peer: Peer,
    request: Request<Incoming>,
    streams: watch::Sender<()>,
) -> hyper::http::Result<Response<Empty<Bytes>>> {
    let is_requested = |known: &&str| request.uri().authority().is_some_and(|authority| authority == *known);
    let (&Method::CONNECT, Some(authority)) =
        (request.method(), [TOPICS, CHANNELS].into_iter().find(is_requested))
    else {
        return Response::builder().status(StatusCode::NOT_IMPLEMENTED).body(Empty::new());
    };
    let in_use = streams.subscribe();
    spawn_local(async move {
        if let Ok(stream) = hyper::upgrade::on(request).await {
            serve_stream(&hub, &peer, authority, stream).await;
        }
        drop(in_use);
    });
    Ok(Response::new(Empty::new()))
}

async fn serve_stream(hub: &Hub, peer: &Peer, authority: &str, stream: Upgraded) {
    let socket =
        LengthDelimitedCodec::builder().max_frame_length(LINK_MESSAGE_MAX).new_framed(TokioIo::new(stream));
    let (identity, subject) = (Identity::Hub(peer.id.clone()), Subject::Hub(peer.id.clone()));
    let _counted = CountedStream::new(&hub.links, peer);
    if authority == TOPICS {
        hub.topics.serve(identity, &subject, socket).await;
    } else {
        hub.channels.serve(identity, &subject, socket).await;
    }
}

struct CountedStream<'a>(&'a Links, &'a Peer);

impl<'a> CountedStream<'a> {
    fn new(links: &'a Links, peer: &'a Peer) -> Self {
        links.update(peer, |link| *link = Link { streams: link.streams + 1, error: None });
        if links.link(peer).streams == STREAMS {
            tracing::info!("linked to the hub of {}", peer.name);
        }
        Self(links, peer)
    }
}

impl Drop for CountedStream<'_> {
    fn drop(&mut self) {
        if self.0.link(self.1).streams == STREAMS {
            tracing::info!("the link to the hub of {} has closed", self.1.name);
        }
        self.0.update(self.1, |link| link.streams -= 1);
    }
}
