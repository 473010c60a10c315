//! The `Exits` service of the API.

use hopmesh::engine::{Driver, ExitSelection, Report, Split};
use node::limits::EXITS_MAX;
use node::{ExitChoice, ExitState, ExitView, Selected};
use platform::clock;
use tokio::sync::oneshot;
use tonic::{Request, Response, Status};

use super::Reply;
use super::convert::{invalid, parse_node, parse_nodes, shutting_down, status, texts};
use crate::control_thread::ControlThread;

#[tonic::async_trait]
impl api::exits_server::Exits for ControlThread {
    async fn offer(&self, call: Request<api::OfferExitRequest>) -> Reply<api::OfferExitReply> {
        let api::OfferExitRequest { withdraw } = call.into_inner();
        let offered = self.run(move |driver| {
            driver.offer_exit(!withdraw).map_err(status)?;
            let own = driver.membership().claims();
            Ok(api::OfferExitReply {
                needs_approval: !withdraw && !driver.naming().is_approved_exit(&own.node),
                node: own.name.to_string(),
            })
        });
        offered.await.map(Response::new)
    }

    async fn select(&self, call: Request<api::SelectExitRequest>) -> Reply<api::SelectExitReply> {
        let request = call.into_inner();
        let (done, outcome) = oneshot::channel();
        let requested = self.run(move |driver| {
            let before = driver.report().exit_choice;
            let is_forced = request.force;
            let choice = parse_choice(request, driver)?;
            let requested = driver.use_exit(choice, is_forced, done);
            requested.map(|()| before).map_err(status)
        });
        let before = requested.await?;

        // `use_exit` only requests the change. The control loop applies it afterwards.
        outcome
            .await
            .map_err(|_| shutting_down())?
            .map_err(status)?;
        let reply = self.run(move |driver| {
            driver.note_effect((driver.report().exit_choice != before).into());
            Ok(selection(driver))
        });
        reply.await.map(Response::new)
    }

    async fn list(&self, _: Request<api::ListExitsRequest>) -> Reply<api::ListExitsReply> {
        self.run(|driver| Ok(exits(driver, &driver.report())))
            .await
            .map(Response::new)
    }

    async fn require_approval(
        &self,
        call: Request<api::RequireExitApprovalRequest>,
    ) -> Reply<api::RequireExitApprovalReply> {
        let api::RequireExitApprovalRequest { is_required } = call.into_inner();
        let () = self
            .change(move |driver, now| driver.naming_mut().require_exit_approval(is_required, now))
            .await?;
        let unapproved = self.run(|driver| Ok(unapproved(driver))).await?;
        Ok(Response::new(api::RequireExitApprovalReply {
            unapproved,
            ..<_>::default()
        }))
    }

    async fn approve(
        &self,
        call: Request<api::ApproveExitRequest>,
    ) -> Reply<api::ApproveExitReply> {
        let api::ApproveExitRequest { node, reject } = call.into_inner();
        let exit = parse_node(node)?;
        let (Selected { name, node }, requires_approval) = self
            .change(move |driver, now| {
                let exit = driver.naming_mut().approve_exit(&exit, !reject, now)?;
                Ok((exit, driver.naming().requires_exit_approval()))
            })
            .await?;
        Ok(Response::new(api::ApproveExitReply {
            node: name.to_string(),
            id: node.to_string(),
            requires_approval,
            ..<_>::default()
        }))
    }
}

/// The choice in a request; `None` for no exit.
fn parse_choice(
    request: api::SelectExitRequest,
    driver: &Driver,
) -> Result<Option<ExitSelection>, Status> {
    let split = Split::parse(&request.only, &request.except).map_err(status)?;
    let named = request.node.into_iter().chain(request.fallbacks).collect();
    let selectors = parse_nodes(named, EXITS_MAX)?;
    match (request.fastest, selectors.is_empty()) {
        (true, false) => return Err(invalid("name exits or ask for the fastest, but not both")),
        (false, true) => return Ok(None),
        (true, true) | (false, false) => {}
    }

    let select =
        |selector: &String| Ok(driver.naming().select_exit(selector).map_err(status)?.node);
    let exits = selectors
        .iter()
        .map(select)
        .collect::<Result<Vec<_>, Status>>()?;
    Ok(Some(ExitSelection::new(&exits, request.allow_lan, split)))
}

/// The exit in use. The reply is empty if there is none.
fn selection(driver: &Driver) -> api::SelectExitReply {
    let api::ListExitsReply {
        exits, allow_lan, ..
    } = exits(driver, &driver.report());
    let standbys = exits
        .iter()
        .filter(|it| it.is_standby)
        .map(|it| it.node.clone())
        .collect();
    let Some(exit) = exits.into_iter().find(|it| it.is_selected) else {
        return api::SelectExitReply::default();
    };
    let problem = driver.naming().exit_obstacle(clock::now());
    api::SelectExitReply {
        node: exit.node,
        id: exit.id,
        allow_lan,
        problem: texts(&problem).concat(),
        problem_detail: problem.as_ref().map(Into::into),
        is_userspace: driver.is_userspace(),
        standbys,
        only: exit.only,
        except: exit.except,
    }
}

/// The names of the exits that lack approval, including this machine.
fn unapproved(driver: &Driver) -> Vec<String> {
    let (naming, own) = (driver.naming(), driver.membership().claims());
    let others = naming.exits().into_iter();
    let others = others.filter(|exit| exit.state == ExitState::NotApproved);
    let is_unapproved = driver.report().is_exit && !naming.is_approved_exit(&own.node);
    let names = others
        .map(|exit| exit.name)
        .chain(is_unapproved.then(|| own.name.clone()));
    names.map(|name| name.to_string()).collect()
}

/// The exits of the network, and this machine's use of them.
pub(super) fn exits(driver: &Driver, report: &Report) -> api::ListExitsReply {
    let choice = report.exit_choice.as_ref();
    let split = choice.map(|choice| &choice.split);
    api::ListExitsReply {
        exits: driver
            .naming()
            .exits()
            .iter()
            .map(|view| exit(view, split))
            .collect(),
        allow_lan: choice.is_some_and(|choice| choice.allow_lan),
        is_exit: report.is_exit,
        requires_approval: driver.naming().requires_exit_approval(),
        needs_approval: report.is_exit
            && !driver
                .naming()
                .is_approved_exit(&driver.membership().claims().node),
        is_automatic: choice.is_some_and(|choice| choice.exits() == ExitChoice::Fastest),
    }
}

/// An exit node, as a message of the API.
fn exit(view: &ExitView, split: Option<&Split>) -> api::Exit {
    let split = if view.is_chosen { split } else { None };
    let state = match view.state {
        ExitState::Reached => api::ExitState::Reachable,
        ExitState::Idle => api::ExitState::Idle,
        ExitState::Silent => api::ExitState::Unreachable,
        ExitState::NotOffered => api::ExitState::NotAnExit,
        ExitState::NotApproved => api::ExitState::NotApproved,
        ExitState::Gone => api::ExitState::Removed,
    };
    api::Exit {
        node: view.name.to_string(),
        id: view.node.to_string(),
        state: state.into(),
        ipv4: view.families.v4,
        ipv6: view.families.v6,
        is_selected: view.is_chosen,
        is_standby: view.is_standby,
        is_in_use: view.is_in_use,
        only: split.map(Split::only).unwrap_or_default().to_vec(),
        except: split.map(Split::except).unwrap_or_default().to_vec(),
        problem: view
            .problem
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        problem_detail: view.problem.as_ref().map(Into::into),
    }
}
