//! The `Exits` service of the API.

use overlay::{ExitState, ExitView, Node};
use tokio::sync::oneshot;
use tonic::{Request, Response, Status};

use super::control_thread::{ControlThread, going_down};
use super::parse::parse_node;
use super::refusal::CallError;
use crate::host::HostManager;

#[tonic::async_trait]
impl api::exits_server::Exits for ControlThread {
    async fn offer(
        &self,
        call: Request<api::OfferExitRequest>,
    ) -> Result<Response<api::OfferExitReply>, Status> {
        let api::OfferExitRequest { withdraw } = call.into_inner();
        self.run(move |driver| {
            Ok(driver.host.offer_exit(!withdraw, &mut driver.node, driver.files.directory())?)
        })
        .await?;
        Ok(Response::new(api::OfferExitReply {}))
    }

    async fn select(
        &self,
        call: Request<api::SelectExitRequest>,
    ) -> Result<Response<api::SelectExitReply>, Status> {
        let api::SelectExitRequest { node, allow_lan } = call.into_inner();
        let node = node.map(parse_node).transpose()?;
        let (done, outcome) = oneshot::channel();
        let selected = self
            .run(move |driver| Ok(driver.host.use_exit(node.as_deref(), allow_lan, done, &driver.node)?))
            .await?;
        outcome.await.map_err(|_| going_down())?.map_err(CallError::from)?;
        let reply = selected.map(|exit| api::SelectExitReply {
            node: exit.name.to_string(),
            id: exit.node.to_string(),
            allow_lan,
        });
        Ok(Response::new(reply.unwrap_or_default()))
    }

    async fn list(&self, _: Request<api::ListExitsRequest>) -> Result<Response<api::ListExitsReply>, Status> {
        self.run(|driver| Ok(exits(&driver.node, &driver.host))).await.map(Response::new)
    }
}

/// The exits of the network, and this machine's use of them.
pub(super) fn exits(node: &Node, host: &HostManager) -> api::ListExitsReply {
    api::ListExitsReply {
        exits: node.exits().iter().map(exit).collect(),
        allow_lan: host.allows_lan(),
        is_exit: host.is_exit(),
    }
}

/// An exit node, as a message of the API.
fn exit(view: &ExitView) -> api::Exit {
    let state = match view.state {
        ExitState::Reached => api::ExitState::Reachable,
        ExitState::Silent => api::ExitState::Unreachable,
        ExitState::NotOffered => api::ExitState::NotAnExit,
        ExitState::Gone => api::ExitState::Removed,
    };
    api::Exit {
        node: view.name.to_string(),
        id: view.node.to_string(),
        state: state.into(),
        ipv4: view.families.v4,
        ipv6: view.families.v6,
        is_selected: view.is_chosen,
    }
}
