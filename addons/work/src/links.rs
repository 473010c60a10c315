//! Calls to other agents. All calls to one agent share an HTTP/2 connection, which closes when it is idle.
//!
//! A call is a stream that CONNECT opens (RFC 9113, section 8.5), on a connection that [`Peers`] authenticates. The
//! request and its reply follow, each as a 32-bit big-endian length and JSON. After that, it may carry frames.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::{Result, ensure};
use bytes::Bytes;
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use sdk::control::{read, write};
use sdk::{LocalExecutor, Peer, Peers};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use work_model::{Error, Stream};

use crate::agent::Agent;
use crate::calls::Call;
use crate::limits::{
    CALL_MAX, CALL_TIMEOUT, DIAL_TIMEOUT, LINK_IDLE, LINK_PORT, LINK_STREAMS_MAX, REPLY_MAX, STREAM_WINDOW,
};

/// The port is the version of the protocol.
const AUTHORITY: &str = "work:1";

type Sender = SendRequest<Empty<Bytes>>;

pub(crate) struct Links {
    pub(crate) peers: Peers,
    dialed: RefCell<BTreeMap<Peer, Rc<Mutex<Option<Sender>>>>>,
}

impl Links {
    pub(crate) fn new(peers: Peers) -> Self {
        Self { peers, dialed: RefCell::default() }
    }

    /// Returns the reply, and the stream for frames.
    pub(crate) async fn call(&self, peer: &Peer, call: &Call) -> Result<(String, Stream), Error> {
        let exchange = async {
            let mut stream = timeout(DIAL_TIMEOUT, self.open(peer)).await??;
            write(&mut stream, call).await?;
            let reply: Result<String, Error> = read(&mut stream, REPLY_MAX).await?;
            anyhow::Ok(reply.map(|reply| (reply, stream)))
        };
        let result = async { timeout(CALL_TIMEOUT, exchange).await? }.await;
        result.map_err(|error| {
            self.dialed.borrow_mut().remove(peer);
            Error::Unavailable(format!(
                "the agent of {0} does not answer ({error}): try `hopmesh ping {0}`",
                peer.name
            ))
        })?
    }

    async fn open(&self, peer: &Peer) -> Result<Stream> {
        let response =
            self.dial(peer).await?.send_request(Request::connect(AUTHORITY).body(Empty::new())?).await?;
        Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await?)))
    }

    async fn dial(&self, peer: &Peer) -> Result<Sender> {
        let peers = self.peers.all();
        self.dialed.borrow_mut().retain(|peer, _| peers.contains(peer));
        let link = self.dialed.borrow_mut().entry(peer.clone()).or_default().clone();
        let mut link = link.lock().await;
        if let Some(sender) = link.clone().filter(|sender| !sender.is_closed()) {
            return Ok(sender);
        }
        let (sender, connection) = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(LINK_STREAMS_MAX * STREAM_WINDOW)
            .handshake(monitored(self.peers.connect(peer, LINK_PORT).await?))
            .await?;
        spawn_local(connection);
        Ok(link.insert(sender).clone())
    }
}

/// Serves a connection to the link port.
pub(crate) async fn accept(agent: &Rc<Agent>, mut stream: TcpStream) {
    let Some((peer, _permit)) = agent.links.peers.accept(&mut stream).await else { return };
    // Counts the calls. Each holds a receiver.
    let calls = watch::Sender::new(0_u64);
    let service = hyper::service::service_fn(|request| {
        accept_call(agent.clone(), peer.clone(), request, calls.clone())
    });
    let connection = hyper::server::conn::http2::Builder::new(LocalExecutor)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(LINK_STREAMS_MAX * STREAM_WINDOW)
        .max_concurrent_streams(LINK_STREAMS_MAX)
        .serve_connection(monitored(stream), service);
    let idle = async {
        let mut seen = None;
        while seen != Some(*calls.borrow()) {
            calls.closed().await;
            seen = Some(*calls.borrow());
            sleep(LINK_IDLE).await;
        }
    };
    tokio::select! {
        _ = connection => {}
        () = idle => {}
    }
}

async fn accept_call(
    agent: Rc<Agent>,
    peer: Peer,
    request: Request<Incoming>,
    calls: watch::Sender<u64>,
) -> Result<Response<Empty<Bytes>>> {
    ensure!(request.uri() == AUTHORITY && calls.receiver_count() < LINK_STREAMS_MAX as usize);
    let in_use = calls.subscribe();
    calls.send_modify(|count| *count += 1);
    spawn_local(async move {
        let _caller_is_gone = serve_call(&agent, &peer, request).await;
        drop(in_use);
    });
    Ok(Response::new(Empty::new()))
}

async fn serve_call(agent: &Agent, peer: &Peer, request: Request<Incoming>) -> Result<()> {
    let mut stream: Stream = Box::new(TokioIo::new(hyper::upgrade::on(request).await?));
    let exchange = async {
        let answer = agent.answer_call(&peer.id, read(&mut stream, CALL_MAX).await?).await;
        write(&mut stream, &answer.as_ref().map(|(reply, _)| reply)).await?;
        anyhow::Ok(answer.ok().and_then(|(_, replica)| replica))
    };
    let replica = timeout(CALL_TIMEOUT, exchange).await??;
    splice(stream, replica.unwrap_or_else(|| Box::new(tokio::io::empty()))).await;
    Ok(())
}

/// Copies both ways until the caller closes. Closing first could discard output that it has not read yet.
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

/// A quiet `logs -f` must end when the other machine is gone.
fn monitored(stream: TcpStream) -> TokioIo<TcpStream> {
    let (socket, keepalive) =
        (SockRef::from(&stream), TcpKeepalive::new().with_time(LINK_IDLE).with_interval(DIAL_TIMEOUT));
    let _closed = socket.set_tcp_keepalive(&keepalive).and(socket.set_tcp_user_timeout(Some(2 * LINK_IDLE)));
    TokioIo::new(stream)
}
