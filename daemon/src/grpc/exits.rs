//! The `Exits` service of the API.

use hopmesh::engine::Report;
use overlay::{ExitState, ExitView, Node};
use tokio::sync::oneshot;
use tonic::{Request, Response};

use super::Reply;
use super::convert::{parse_node, shutting_down, status};
use crate::control_thread::ControlThread;

#[tonic::async_trait]
impl api::exits_server::Exits for ControlThread {
    async fn offer(&self, call: Request<api::OfferExitRequest>) -> Reply<api::OfferExitReply> {
        let api::OfferExitRequest { withdraw } = call.into_inner();
        self.run(move |driver| {
            driver
                .with_host(|host, node, directory| host.offer_exit(!withdraw, node, directory))
                .map_err(status)
        })
        .await?;
        Ok(Response::new(api::OfferExitReply {}))
    }

    async fn select(&self, call: Request<api::SelectExitRequest>) -> Reply<api::SelectExitReply> {
        let api::SelectExitRequest {
            node,
            allow_lan,
            force,
        } = call.into_inner();
        let node = node.map(parse_node).transpose()?;

        let (done, outcome) = oneshot::channel();
        let selected = self
            .run(move |driver| {
                driver
                    .with_host(|host, own, _| {
                        if !force && let Some(node) = node.as_deref() {
                            // Report a wrong name before any connection that the exit would cut.
                            own.naming().select_exit(node)?;
                            host.check_incoming(allow_lan)?;
                        }
                        host.use_exit(node.as_deref(), allow_lan, done, own)
                    })
                    .map_err(status)
            })
            .await?;
        // `use_exit` only requests the change. The control loop applies it afterwards.
        outcome
            .await
            .map_err(|_| shutting_down())?
            .map_err(status)?;

        let problem = self
            .run(|driver| Ok(driver.node.naming().exit().and_then(|exit| exit.problem)))
            .await?;
        let is_userspace = self.run(|driver| Ok(driver.is_userspace())).await?;

        let reply = selected.map(|exit| api::SelectExitReply {
            node: exit.name.to_string(),
            id: exit.node.to_string(),
            allow_lan,
            problem: problem
                .as_ref()
                .map(ToString::to_string)
                .unwrap_or_default(),
            problem_detail: problem.as_ref().map(Into::into),
            is_userspace,
        });
        // The reply is empty if the caller has asked for no exit.
        Ok(Response::new(reply.unwrap_or_default()))
    }

    async fn list(&self, _: Request<api::ListExitsRequest>) -> Reply<api::ListExitsReply> {
        self.run(|driver| Ok(exits(&driver.node, &driver.report())))
            .await
            .map(Response::new)
    }
}

/// The exits of the network, and this machine's use of them.
pub(super) fn exits(node: &Node, report: &Report) -> api::ListExitsReply {
    api::ListExitsReply {
        exits: node.naming().exits().iter().map(exit).collect(),
        allow_lan: report.allow_lan,
        is_exit: report.is_exit,
    }
}

/// An exit node, as a message of the API.
fn exit(view: &ExitView) -> api::Exit {
    let state = match view.state {
        ExitState::Reached => api::ExitState::Reachable,
        ExitState::Idle => api::ExitState::Idle,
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
        problem: view
            .problem
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        problem_detail: view.problem.as_ref().map(Into::into),
    }
}
