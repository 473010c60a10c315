//! Calls between managers. The client's manager opens a link on demand, and makes all calls.
//!
//! Each request of [`sdk::link`] carries one [`Call`], and its response carries the [`Reply`].

use std::rc::Rc;

use anyhow::{Context, Result, anyhow};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use prost::Message;
use sdk::link::{self, Keepalive, LinkOptions, Timeouts};
use sdk::{Peers, Quota};
use tokio::net::TcpStream;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::endpoint::Endpoints;
use crate::limits::{
    CALL_MAX, CALL_TIMEOUT, CALLS_MAX, LEASE, LINK_PORT, LINK_TIMEOUT, RECORD_TTL, REPLY_MAX,
};
use crate::message::{Call, Envelope, Reply, excerpt};

const LINK: LinkOptions = LinkOptions {
    port: LINK_PORT,
    ack_timeout: LINK_TIMEOUT,
    keepalive: Some(Keepalive {
        idle: LEASE,
        interval: LINK_TIMEOUT,
    }),
    stream_window: None,
    connection_window: None,
};

/// Carries calls to the [`Endpoints`] of any node, including this one.
pub(crate) struct Links {
    node_id: String,
    pub(crate) transport: link::Links,
    endpoints: Rc<Endpoints>,
    /// The unfinished calls from each node.
    inbound_calls: Quota<String>,
}

impl Links {
    pub(crate) fn new(node_id: String, peers: Peers, endpoints: Rc<Endpoints>) -> Self {
        let transport = link::Links::new(peers, LINK);
        Self {
            node_id,
            transport,
            endpoints,
            inbound_calls: Quota::new(CALLS_MAX),
        }
    }

    /// Announces this manager, and closes idle links.
    pub(crate) async fn run(&self) -> ! {
        let close_idle = async {
            loop {
                sleep(RECORD_TTL).await;
                self.transport.close_idle();
            }
        };
        tokio::select! {
            never = self.transport.peers().announce() => never,
            never = close_idle => never,
        }
    }

    /// Calls the manager of a node. Fails with `UNAVAILABLE` if that manager does not answer.
    pub(crate) async fn call(&self, node: &str, call: Call) -> Result<Reply, Status> {
        if node == self.node_id {
            return self.endpoints.answer(node, call).await;
        }
        let exchange = async |mut sender: link::Sender| {
            let body = Envelope { call: Some(call) }.encode_to_vec();
            let request = hyper::Request::post("http://nsm/v1").body(body.into())?;
            read::<Reply>(sender.send_request(request).await?.into_body(), REPLY_MAX).await
        };
        let timeouts = Timeouts {
            dial: LINK_TIMEOUT,
            call: CALL_TIMEOUT,
        };
        match self.transport.call(node, timeouts, exchange).await {
            Ok(reply) if reply.code == 0 => Ok(reply),
            Ok(reply) => Err(Status::new(reply.code.into(), excerpt(&reply.error))),
            Err(error) => Err(Status::unavailable(format!(
                "hopmesh-nsm on the endpoint's machine does not answer: {error}"
            ))),
        }
    }

    /// Serves a link from another manager.
    pub(crate) async fn accept(self: &Rc<Self>, socket: TcpStream) {
        let respond = |peer: &sdk::Peer, request| self.clone().respond(peer.id.clone(), request);
        if let Err(error) = self.transport.serve_requests(socket, respond).await {
            tracing::debug!("a link has ended: {error:#}");
        }
    }

    async fn respond(
        self: Rc<Self>,
        node: String,
        request: link::Request,
    ) -> Result<link::Response> {
        let permit = self
            .inbound_calls
            .acquire(node.clone())
            .context("too many calls")?;
        let envelope: Envelope =
            timeout(CALL_TIMEOUT, read(request.into_body(), CALL_MAX)).await??;
        let reply = match envelope.call {
            None => Err(Status::unimplemented(
                "upgrade hopmesh-nsm on the endpoint's machine",
            )),
            // A poll ends with its link, so it takes no notices that it cannot deliver. Other calls
            // must finish.
            Some(call @ Call::Poll(())) => self.endpoints.answer(&node, call).await,
            Some(call) => {
                spawn_local(async move {
                    let _permit = permit;
                    self.endpoints.answer(&node, call).await
                })
                .await?
            }
        };
        let refusal = |status: Status| Reply {
            code: status.code().into(),
            error: status.message().into(),
            ..Reply::default()
        };
        Ok(hyper::Response::new(
            reply.unwrap_or_else(refusal).encode_to_vec().into(),
        ))
    }
}

async fn read<T: Message + Default>(body: Incoming, maximum: usize) -> Result<T> {
    Ok(T::decode(
        Limited::new(body, maximum)
            .collect()
            .await
            .map_err(|error| anyhow!(error))?
            .to_bytes(),
    )?)
}
