//! The `Tunnels` service of the API.

use std::future::ready;
use std::net::SocketAddr;
use std::ops::Range;

use futures_util::StreamExt;
use futures_util::stream::{once, poll_fn};
use platform::advice::{ROOT, USE_PRIVILEGES};
use tonic::{Request, Response, Status};
use wire::service::Protocol;

use super::convert::{invalid, notices, shutting_down};
use super::{Replies, Reply};
use crate::control_thread::ControlThread;
use crate::local_proxy::Tunnels;

/// Ports that need a privilege, which the daemon may have and its caller may lack.
const PRIVILEGED_PORTS: Range<u16> = 1..1024;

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
        let protocol = if request.protocol() == api::Protocol::Udp {
            Protocol::Udp
        } else {
            Protocol::Tcp
        };
        let listen: SocketAddr = request.listen.parse().map_err(invalid)?;
        let to = request.to.parse().map_err(invalid)?;

        let allows_everyone = request
            .allow
            .iter()
            .any(|user| user == config::Proxy::EVERYONE);
        if !listen.ip().is_loopback() && !allows_everyone {
            return Err(invalid(format!(
                "other machines can reach {listen}: add `--allow everyone` if they should"
            )));
        }
        if !may_listen(self.caller, listen.port()) {
            return Err(Status::permission_denied(format!(
                "only {ROOT} may forward this port: choose one above 1023, or {USE_PRIVILEGES}"
            )));
        }

        let opened = self
            .tunnels(request.allow)
            .await?
            .forward(listen, to, protocol)
            .await;
        let (listen, mut problems) = opened.map_err(failed)?;

        // The first reply has no problem, and only reports the address.
        let replies = once(ready(None))
            .chain(poll_fn(move |context| problems.poll_recv(context)).map(Some))
            .map(move |problem| {
                Ok(api::ForwardReply {
                    listen: listen.to_string(),
                    problem: problem
                        .as_ref()
                        .map(ToString::to_string)
                        .unwrap_or_default(),
                    warning_details: notices(&problem),
                })
            })
            .chain(once(ready(Err(shutting_down()))));
        Ok(Response::new(Box::pin(replies)))
    }

    async fn dial(&self, call: Request<api::DialRequest>) -> Reply<api::DialReply> {
        let to = call.into_inner().to.parse().map_err(invalid)?;
        let address = self.tunnels(vec![]).await?.dial(to).await.map_err(failed)?;
        Ok(Response::new(api::DialReply {
            address: address.to_string(),
        }))
    }
}

impl TunnelService {
    async fn tunnels(&self, allow: Vec<String>) -> Result<Tunnels, Status> {
        let caller = self.caller;
        self.thread
            .with_daemon(move |daemon, driver| {
                Ok(daemon.local_proxy.tunnels(driver, caller, allow)?)
            })
            .await
    }
}

fn may_listen(caller: Option<u32>, port: u16) -> bool {
    let is_owner = caller.is_some_and(|uid| uid == 0 || uid == platform::process::effective_uid());
    is_owner || !PRIVILEGED_PORTS.contains(&port)
}

fn failed(error: anyhow::Error) -> Status {
    Status::failed_precondition(format!("{error:#}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operator_cannot_borrow_the_daemons_right_to_low_ports() {
        let operator = Some(platform::process::effective_uid() + 1);
        assert_eq!(
            [0, 22, 1023, 1024].map(|port| may_listen(operator, port)),
            [true, false, false, true]
        );
        assert!(may_listen(Some(0), 22));
    }
}
