//! Calls to other agents. All calls to one agent share a link, which closes when it is idle.
//!
//! A call is a stream of [`sdk::link`]. The request and its reply are each a 32-bit big-endian length and JSON. After
//! that, the stream may carry frames.

use anyhow::{Context, Result};
use sdk::control::{read, write};
use sdk::link::{self, Keepalive, LinkOptions, StreamOptions, Timeouts};
use sdk::{Peer, Peers};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{Duration, Instant, timeout, timeout_at};
use work_model::{Error, Stream};

use crate::calls::{Answer, Call};
use crate::limits::{
    CALL_MAX, CALL_TIMEOUT, DIAL_TIMEOUT, LINK_IDLE, LINK_PORT, LINK_STREAMS_MAX, REPLY_MAX, STREAM_WINDOW,
};

const PROTOCOL: &str = "work:1";
const LINK: LinkOptions = LinkOptions {
    port: LINK_PORT,
    ack_timeout: LINK_IDLE.saturating_mul(2),
    // A quiet `logs -f` must end when the other machine is gone.
    keepalive: Some(Keepalive { idle: LINK_IDLE, interval: DIAL_TIMEOUT }),
    stream_window: Some(STREAM_WINDOW),
    connection_window: Some(LINK_STREAMS_MAX * STREAM_WINDOW),
};
const STREAMS: StreamOptions<&str> = StreamOptions {
    protocols: &[PROTOCOL],
    streams_max: LINK_STREAMS_MAX,
    grace: Duration::ZERO,
    idle_timeout: LINK_IDLE,
};

pub(crate) struct Links(link::Links);

impl Links {
    pub(crate) fn new(peers: Peers) -> Self {
        Self(link::Links::new(peers, LINK))
    }

    pub(crate) fn peers(&self) -> &Peers {
        self.0.peers()
    }

    /// Returns the reply, and the stream for frames.
    pub(crate) async fn call(&self, peer: &Peer, call: &Call) -> Result<(String, Stream), Error> {
        let dial_deadline = Instant::now() + DIAL_TIMEOUT;
        let exchange = async |sender| {
            let opened = timeout_at(dial_deadline, link::open_stream(sender, PROTOCOL)).await??;
            let mut stream: Stream = Box::new(opened.context("it has another version")?);
            write(&mut stream, call).await?;
            let reply: Result<String, Error> = read(&mut stream, REPLY_MAX).await?;
            Ok(reply.map(|reply| (reply, stream)))
        };
        let timeouts = Timeouts { dial: DIAL_TIMEOUT, call: CALL_TIMEOUT };
        self.0.call(&peer.id, timeouts, exchange).await.map_err(|error| {
            self.0.close(&peer.id);
            Error::Unavailable(format!(
                "the agent of {0} does not answer ({error}): try `hopmesh ping {0}`",
                peer.name
            ))
        })?
    }

    /// Serves a connection to the link port. `answer` receives the caller's node ID and the call.
    pub(crate) async fn serve(
        &self,
        socket: TcpStream,
        answer: impl AsyncFn(&str, Call) -> Answer + Clone + 'static,
    ) {
        let serve = move |peer, _protocol, stream| serve_call(peer, Box::new(stream), answer.clone());
        let _closed = self.0.serve_streams(socket, &STREAMS, serve).await;
    }
}

async fn serve_call(
    peer: Peer,
    mut stream: Stream,
    answer: impl AsyncFn(&str, Call) -> Answer,
) -> Result<()> {
    let exchange = async {
        let answer = answer(&peer.id, read(&mut stream, CALL_MAX).await?).await;
        write(&mut stream, &answer.as_ref().map(|(reply, _)| reply)).await?;
        anyhow::Ok(answer.ok().and_then(|(_, replica)| replica))
    };
    let replica = timeout(CALL_TIMEOUT, exchange).await??;
    splice(stream, replica.unwrap_or_else(|| Box::new(tokio::io::empty()))).await;
    Ok(())
}

/// Copies both ways until the caller closes. Closing first could discard output that the caller has not read
/// yet.
pub(crate) async fn splice(caller: Stream, replica: Stream) {
    let (mut from_caller, mut to_caller) = tokio::io::split(caller);
    let (mut from_replica, mut to_replica) = tokio::io::split(replica);
    let input = async {
        let _unread = tokio::io::copy(&mut from_caller, &mut to_replica).await;
        tokio::io::copy(&mut from_caller, &mut tokio::io::sink()).await
    };
    let output = async {
        let _ended = tokio::io::copy(&mut from_replica, &mut to_caller).await;
        to_caller.shutdown().await
    };
    tokio::select! {
        _ = input => {}
        Err(_) = output => {}
    }
}
