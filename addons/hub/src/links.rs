//! Keeps one link to each other hub that the access policy lets this one reach.
//!
//! Each engine has its own stream of [`sdk::link`]. A message on a stream is a 32-bit big-endian
//! length and the engine's bytes. An idle link sends nothing, so possibly only one end notices a
//! failure. For that reason, both ends dial.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use hub_engine::{Identity, LINK_MESSAGE_MAX};
use sdk::link::{self, LinkOptions, StreamOptions};
use sdk::{Node, Peer, Peers};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};
use tokio_util::codec::LengthDelimitedCodec;
use tonic::Code;

use crate::access::{Access, Subject};
use crate::limits::{
    DIAL_STAGGER, HANDSHAKE_TIMEOUT, LINK_PORT, LINK_TIMEOUT, MEMBER_CHECK_INTERVAL, REDIAL_MAX,
    REDIAL_MIN, STREAM_WINDOW,
};
use crate::runner::Engines;

const TOPICS: &str = "topics:1";
const CHANNELS: &str = "channels:1";
const STREAM_COUNT: u32 = 2;
const LINK: LinkOptions = LinkOptions {
    port: LINK_PORT,
    ack_timeout: LINK_TIMEOUT,
    keepalive: None,
    stream_window: Some(STREAM_WINDOW),
    connection_window: Some((STREAM_COUNT + 1) * STREAM_WINDOW),
};
const STREAMS: StreamOptions<&str> = StreamOptions {
    protocols: &[TOPICS, CHANNELS],
    streams_max: STREAM_COUNT,
    grace: HANDSHAKE_TIMEOUT,
    idle_timeout: Duration::ZERO,
};

/// Connects the engines to those of other hubs.
pub(crate) struct Links {
    node: Node,
    transport: link::Links,
    engines: Rc<Engines>,
    states: watch::Sender<BTreeMap<Peer, LinkState>>,
}

#[derive(Clone, Default)]
pub(crate) struct LinkState {
    streams: u32,
    /// Why the last attempt to open the link has failed.
    pub(crate) error: Option<String>,
}

impl LinkState {
    pub(crate) fn is_open(&self) -> bool {
        self.streams >= STREAM_COUNT
    }
}

impl Links {
    pub(crate) fn new(node: Node, peers: Peers, engines: Rc<Engines>) -> Self {
        Self {
            node,
            transport: link::Links::new(peers, LINK),
            engines,
            states: watch::Sender::default(),
        }
    }

    pub(crate) fn peers(&self) -> &Peers {
        self.transport.peers()
    }

    pub(crate) fn state(&self, peer: &Peer) -> LinkState {
        self.states.borrow().get(peer).cloned().unwrap_or_default()
    }

    /// Dials every hub that the records announce.
    pub(crate) async fn dial_all(self: Rc<Self>) {
        let mut tasks = BTreeMap::<Peer, JoinHandle<()>>::new();
        let mut changes = self.peers().changes();
        loop {
            tasks.retain(|_, task| !task.is_finished());
            for peer in self.peers().all() {
                tasks
                    .entry(peer.clone())
                    .or_insert_with(|| spawn_local(self.clone().keep_linked(peer)));
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Stops queueing messages for the hubs of machines that were revoked or have left, or that the
    /// policy no longer links to this one.
    pub(crate) async fn forget_former_members(&self, access: &Access) -> ! {
        let mut suspects = vec![];
        loop {
            sleep(MEMBER_CHECK_INTERVAL).await;
            let earlier = std::mem::take(&mut suspects);
            for node in self.engines.topics.with(|broker, _| broker.absent_hubs()) {
                let grants = access.grants(&Subject::Hub(node.clone())).await;
                let is_member = !grants.is_err_and(|error| error.code() == Code::NotFound);
                if is_member && !self.is_forbidden(&node).await {
                    continue;
                }
                if earlier.contains(&node) {
                    self.engines
                        .topics
                        .with(|broker, now| broker.remove_hub(&node, now));
                }
                suspects.push(node);
            }
        }
    }

    /// Serves a connection to the link port.
    pub(crate) async fn accept(self: &Rc<Self>, socket: TcpStream) {
        let links = self.clone();
        let serve = move |peer, protocol: &'static str, stream| {
            let links = links.clone();
            async move { links.serve_stream(&peer, protocol, stream).await }
        };
        let _closed = self.transport.serve_streams(socket, &STREAMS, serve).await;
    }

    /// An open link outlives the peer's record, which is missing for a moment when a daemon
    /// restarts.
    async fn keep_linked(self: Rc<Self>, peer: Peer) {
        let mut states = self.states.subscribe();
        let mut pause = REDIAL_MIN;
        loop {
            drop(
                states
                    .wait_for(|states| !states.get(&peer).is_some_and(LinkState::is_open))
                    .await,
            );
            if self.node.id > peer.id {
                sleep(DIAL_STAGGER).await;
            }
            if !self.peers().all().contains(&peer) {
                return;
            }
            let mut changes = self.node.changes();
            if self.is_forbidden(&peer.id).await {
                self.update(&peer, |state| state.error = None);
                let _unchanged = timeout(MEMBER_CHECK_INTERVAL, changes.changed()).await;
                continue;
            }
            let began = Instant::now();
            if !self.state(&peer).is_open() {
                let error = self
                    .dial(&peer)
                    .await
                    .err()
                    .map(|error| format!("{error:#}"));
                self.update(&peer, |state| state.error = error);
            }
            pause = if began.elapsed() > REDIAL_MAX {
                REDIAL_MIN
            } else {
                REDIAL_MAX.min(pause * 2)
            };
            sleep(pause).await;
        }
    }

    /// Whether the policy certainly closes the link port of a node, because none of our grants
    /// meets one of its own.
    async fn is_forbidden(&self, node: &str) -> bool {
        let is_allowed = async {
            let request = api::AllowedRequest {
                source: String::new(),
                destination: self.node.grants(node).await.ok()?.addresses.pop()?,
                port: LINK_PORT.to_string(),
            };
            let reply = self.node.client().ok()?.policy().allowed(request).await;
            Some(reply.ok()?.into_inner().is_allowed)
        };
        is_allowed.await == Some(false)
    }

    /// Opens a link and serves it until one of its streams ends.
    async fn dial(&self, peer: &Peer) -> Result<()> {
        let connected = timeout(HANDSHAKE_TIMEOUT, self.transport.connect(peer)).await;
        let (sender, connection) = connected.ok().context("no answer")??;
        if self.state(peer).is_open() {
            return Ok(());
        }
        let run = async |protocol: &str| {
            let opened = timeout(
                HANDSHAKE_TIMEOUT,
                link::open_stream(sender.clone(), protocol),
            )
            .await;
            let stream = opened.ok().context("the hub does not answer")??;
            self.serve_stream(
                peer,
                protocol,
                stream.context("the hub has another version")?,
            )
            .await;
            Ok(())
        };
        tokio::select! {
            result = run(TOPICS) => result,
            result = run(CHANNELS) => result,
            result = connection => Ok(result?),
        }
    }

    async fn serve_stream(&self, peer: &Peer, protocol: &str, stream: link::Stream) {
        let socket = LengthDelimitedCodec::builder()
            .max_frame_length(LINK_MESSAGE_MAX)
            .new_framed(stream);
        let identity = Identity::Hub(peer.id.clone());
        let subject = Subject::Hub(peer.id.clone());
        self.update(peer, |state| {
            *state = LinkState {
                streams: state.streams + 1,
                error: None,
            }
        });
        if self.state(peer).streams == STREAM_COUNT {
            tracing::info!("linked to the hub of {}", peer.name);
        }
        // The task of this stream may be cancelled.
        let _uncount_on_drop = scopeguard::guard(peer, |peer| {
            if self.state(peer).streams == STREAM_COUNT {
                tracing::info!("the link to the hub of {} has closed", peer.name);
            }
            self.update(peer, |state| state.streams -= 1);
        });
        match protocol {
            TOPICS => {
                self.engines
                    .topics
                    .with(|broker, now| broker.name_hub(&peer.id, &peer.name, now));
                self.engines.topics.serve(identity, &subject, socket).await;
            }
            _ => {
                self.engines
                    .channels
                    .serve(identity, &subject, socket)
                    .await
            }
        }
    }

    fn update(&self, peer: &Peer, change: impl FnOnce(&mut LinkState)) {
        let peers = self.peers().all();
        self.states.send_modify(|states| {
            change(states.entry(peer.clone()).or_default());
            states.retain(|peer, state| state.streams > 0 || peers.contains(peer));
        });
    }
}
