//! Links between managers. The client's manager opens one on demand, and makes all calls.
//!
//! Each side first sends its proof from [`Peers`]. HTTP/2 follows, with one [`Call`] in each request.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::{Context, Result, anyhow};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::TokioIo;
use prost::Message;
use sdk::{LocalExecutor, Peer, Peers, Quota};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::task::spawn_local;
use tokio::time::timeout;
use tonic::Status;

use crate::limits::{
    CALL_MAX, CALL_TIMEOUT, CALLS_MAX, LEASE, LINK_PORT, LINK_TIMEOUT, REPLY_MAX, SENTENCE_MAX,
};
use crate::manager::Manager;
use crate::message::{Call, Envelope, Reply};

type Sender = SendRequest<Full<Bytes>>;

pub(crate) struct Links {
    pub(crate) peers: Peers,
    outbound: RefCell<BTreeMap<String, Rc<Link>>>,
    calls: Quota<String>,
}

#[derive(Default)]
struct Link {
    sender: Mutex<Option<Sender>>,
    has_failed: Cell<bool>,
}

impl Manager {
    /// Calls the manager of a node, which may be this one. `UNAVAILABLE`: it has not answered.
    pub(crate) async fn call(self: &Rc<Self>, node: &str, call: Call) -> Result<Reply, Status> {
        if node == self.node.id {
            return Box::pin(self.answer(node, call)).await;
        }
        let link = self.links.outbound.borrow_mut().entry(node.into()).or_default().clone();
        let exchange = async {
            let mut sender = timeout(LINK_TIMEOUT, self.links.sender(&link, node)).await??;
            let body = Envelope { call: Some(call) }.encode_to_vec();
            let request = hyper::Request::post("http://nsm/v1").body(body.into())?;
            read::<Reply>(sender.send_request(request).await?.into_body(), REPLY_MAX).await
        };
        let reply = timeout(CALL_TIMEOUT, exchange).await.unwrap_or_else(|late| Err(late.into()));
        link.has_failed.set(reply.is_err());
        match reply {
            Ok(reply) if reply.code == 0 => Ok(reply),
            Ok(reply) => Err(Status::new(reply.code.into(), excerpt(&reply.error))),
            Err(error) => Err(Status::unavailable(format!(
                "hopmesh-nsm on the endpoint's machine does not answer: {error}"
            ))),
        }
    }

    /// Serves a link from another manager.
    pub(crate) async fn accept(self: &Rc<Self>, mut stream: TcpStream) -> Result<()> {
        let (peer, _permit) = self.links.peers.accept(&mut stream).await.context("not a manager")?;
        detect_silence(&stream)?;
        let service = hyper::service::service_fn(|request| self.clone().respond(peer.id.clone(), request));
        Ok(hyper::server::conn::http2::Builder::new(LocalExecutor)
            .serve_connection(TokioIo::new(stream), service)
            .await?)
    }

    async fn respond(
        self: Rc<Self>,
        node: String,
        request: hyper::Request<Incoming>,
    ) -> Result<hyper::Response<Full<Bytes>>> {
        let permit = self.links.calls.acquire(node.clone()).context("too many calls")?;
        let envelope: Envelope = timeout(CALL_TIMEOUT, read(request.into_body(), CALL_MAX)).await??;
        let reply = match envelope.call {
            None => Err(Status::unimplemented("upgrade hopmesh-nsm on the endpoint's machine")),
            // A poll ends with its link, and so takes no notices that it cannot deliver. Other calls must finish.
            Some(call @ Call::Poll(())) => self.answer(&node, call).await,
            Some(call) => {
                spawn_local(async move {
                    let _permit = permit;
                    self.answer(&node, call).await
                })
                .await?
            }
        };
        let refusal = |status: Status| Reply {
            code: status.code().into(),
            error: status.message().into(),
            ..Reply::default()
        };
        Ok(hyper::Response::new(reply.unwrap_or_else(refusal).encode_to_vec().into()))
    }
}

impl Links {
    pub(crate) fn new(peers: Peers) -> Self {
        Self { peers, outbound: RefCell::default(), calls: Quota::new(CALLS_MAX) }
    }

    /// Whether the latest call to a node got no answer.
    pub(crate) fn has_failed(&self, node: &str) -> bool {
        self.outbound.borrow().get(node).is_some_and(|link| link.has_failed.get())
    }

    /// Closes the links without a current call, and forgets their failures.
    pub(crate) fn close_idle(&self) {
        self.outbound.borrow_mut().retain(|_, link| Rc::strong_count(link) > 1);
    }

    async fn sender(&self, link: &Link, node: &str) -> Result<Sender> {
        let mut sender = link.sender.lock().await;
        if let Some(open) = sender.as_ref().filter(|sender| !sender.is_closed()) {
            return Ok(open.clone());
        }
        let (mut changes, find) =
            (self.peers.changes(), || self.peers.all().into_iter().find(|peer| peer.id == node));
        loop {
            // A restarted manager has a new key, whose record may arrive during the attempt.
            let peer = find();
            let replaced = async { while changes.changed().await.is_ok() && find() == peer {} };
            tokio::select! {
                Some(opened) = async { Some(self.dial(peer.as_ref()?).await) } => return Ok(sender.insert(opened?).clone()),
                () = replaced => {}
            }
        }
    }

    async fn dial(&self, peer: &Peer) -> Result<Sender> {
        let stream = self.peers.connect(peer, LINK_PORT).await?;
        detect_silence(&stream)?;
        let (sender, connection) = http2::handshake(LocalExecutor, TokioIo::new(stream)).await?;
        spawn_local(connection);
        Ok(sender)
    }
}

/// The start of a text from another machine, safe for logs and terminals.
pub(crate) fn excerpt(text: &str) -> String {
    sdk::printable(text).chars().take(SENTENCE_MAX).collect()
}

fn detect_silence(stream: &TcpStream) -> std::io::Result<()> {
    let socket = socket2::SockRef::from(stream);
    socket.set_tcp_keepalive(&socket2::TcpKeepalive::new().with_time(LEASE).with_interval(LINK_TIMEOUT))?;
    socket.set_tcp_user_timeout(Some(LINK_TIMEOUT))
}

async fn read<T: Message + Default>(body: Incoming, maximum: usize) -> Result<T> {
    Ok(T::decode(Limited::new(body, maximum).collect().await.map_err(|error| anyhow!(error))?.to_bytes())?)
}
