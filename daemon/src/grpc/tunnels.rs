//! The `Tunnels` service of the API.

use std::future::ready;
use std::net::SocketAddr;

use futures_util::StreamExt;
use futures_util::stream::{once, poll_fn};
use tonic::{Request, Response, Status};
use wire::service::Protocol;

use super::convert::{invalid, shutting_down};
use super::{Replies, Reply};
use crate::control_thread::ControlThread;
use crate::local_proxy::Tunnels;

/// The service, for one user.
pub(super) struct TunnelService {
    pub(super) thread: ControlThread,
    pub(super) caller: Option<u32>,
}

#[tonic::async_trait]
impl api::tunnels_server::Tunnels for TunnelService {
    type ForwardStream = Replies<api::ForwardReply>;

    async fn forward(&self, call: Request<api::ForwardRequest>) -> Reply<Self::ForwardStream> {
        let request = call.into_inner();
        let protocol = if request.protocol() == api::Protocol::Udp { Protocol::Udp } else { Protocol::Tcp };
        let listen: SocketAddr = request.listen.parse().map_err(invalid)?;
        let to = request.to.parse().map_err(invalid)?;
        if !listen.ip().is_loopback() && !request.allow.iter().any(|user| user == config::Proxy::EVERYONE) {
            return Err(invalid(format!(
                "other machines can reach {listen}: add `--allow everyone` if they should"
            )));
        }
        let opened = self.tunnels(request.allow).await?.forward(listen, to, protocol).await;
        let (listen, mut problems) = opened.map_err(failed)?;
        let replies = once(ready(String::new()))
            .chain(poll_fn(move |context| problems.poll_recv(context)))
            .map(move |problem| Ok(api::ForwardReply { listen: listen.to_string(), problem }))
            .chain(once(ready(Err(shutting_down()))));
        Ok(Response::new(Box::pin(replies)))
    }

    async fn dial(&self, call: Request<api::DialRequest>) -> Reply<api::DialReply> {
        let to = call.into_inner().to.parse().map_err(invalid)?;
        let address = self.tunnels(vec![]).await?.dial(to).await.map_err(failed)?;
        Ok(Response::new(api::DialReply { address: address.to_string() }))
    }
}

impl TunnelService {
    async fn tunnels(&self, allow: Vec<String>) -> Result<Tunnels, Status> {
        let caller = self.caller;
        self.thread
            .with_daemon(move |daemon| Ok(daemon.local_proxy.tunnels(&daemon.driver, caller, allow)?))
            .await
    }
}

fn failed(error: anyhow::Error) -> Status {
    Status::failed_precondition(format!("{error:#}"))
}
