//! The state of the node and its connectivity. `status` and `netcheck` convert the Node's views to messages.

mod netcheck;
mod status;

use std::time::Duration;

use overlay::{CommandError, PathView, Remote, Selected, View};
use tonic::{Request, Response, Status};

use self::status::Inputs;
pub(super) use self::status::{Reachability, addresses, roles};
use super::control_thread::{ControlThread, ReplySender};
use super::driver::Driver;
use super::parse::parse_node;
use super::refusal::{CallError, CallErrorKind, invalid, refusal};
use crate::control;
use platform::clock;

/// Maximum timeout of a ping.
const PING_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// A ping that waits for its result.
pub(super) struct WaitingPing {
    selected: Selected,
    reply: ReplySender<api::PingReply>,
}

#[tonic::async_trait]
impl api::diagnosis_server::Diagnosis for ControlThread {
    async fn status(&self, call: Request<api::StatusRequest>) -> Result<Response<api::StatusReply>, Status> {
        let api::StatusRequest { former_members } = call.into_inner();
        self.run(move |driver| Ok(driver.status(former_members))).await.map(Response::new)
    }

    async fn metrics(&self, _: Request<api::MetricsRequest>) -> Result<Response<api::MetricsReply>, Status> {
        let text = self.run(|driver| Ok(driver.metrics())).await?;
        Ok(Response::new(api::MetricsReply { text }))
    }

    async fn mesh(&self, _: Request<api::MeshRequest>) -> Result<Response<api::MeshReply>, Status> {
        self.run(|driver| Ok(netcheck::mesh(&driver.node.mesh()))).await.map(Response::new)
    }

    async fn netcheck(
        &self,
        _: Request<api::NetcheckRequest>,
    ) -> Result<Response<api::NetcheckReply>, Status> {
        self.run(|driver| Ok(driver.netcheck())).await.map(Response::new)
    }

    async fn why(&self, call: Request<api::WhyRequest>) -> Result<Response<api::WhyReply>, Status> {
        let node = parse_node(call.into_inner().node)?;
        self.run(move |driver| driver.why(&node).map_err(|error| refusal(&error))).await.map(Response::new)
    }

    async fn ping(&self, call: Request<api::PingRequest>) -> Result<Response<api::PingReply>, Status> {
        let (node, timeout) = parse_ping(call.into_inner())?;
        self.ask(move |driver, answer| driver.ping(&node, timeout, answer)).await.map(Response::new)
    }
}

fn parse_ping(request: api::PingRequest) -> Result<(String, Duration), CallError> {
    let timeout = Duration::from_millis(request.timeout_ms.into());
    if timeout.is_zero() || timeout > PING_TIMEOUT_MAX {
        return Err(invalid("the timeout must be between 1 ms and 60 s"));
    }
    Ok((parse_node(request.node)?, timeout))
}

impl Driver {
    /// The status of this node and its peers, including revoked ones if `former_members` is set.
    fn status(&self, former_members: bool) -> api::StatusReply {
        let now = clock::now();
        let view = self.node.view(now);
        let around = Inputs {
            admission: self.admission_state(),
            interface: self.host.name(),
            mtu: self.host.mtu(),
            listen: self.shared.udp.local_addresses().iter().map(ToString::to_string).collect(),
            uptime: self.telemetry.uptime(now),
            drops: &self.shared.drops,
            reachability: &self.reachability(),
            problems: self.problems(&view),
            names: self.host.name_service().map(status::names),
            guests: self.guest_views(),
            wires: self.wires.groups(),
            proxied_services: self.services.proxy_views().map(status::proxied_service).collect(),
            exits: super::exit::exits(&self.node, &self.host),
        };
        let mut status = status::status(&view, around);
        if let Some(node) = &mut status.node {
            // Programs listen at and connect to these, so a ceded address is left out.
            node.addresses = self.host.own_ips().iter().map(ToString::to_string).collect();
        }
        status.peers.retain(|peer| former_members || peer.state() != api::PeerState::Revoked);
        status
    }

    /// One sentence per problem that the Node does not know about.
    pub(super) fn problems(&self, view: &View) -> Vec<String> {
        let here = [self.files.problem(), self.discovery.dht_problem(view)];
        here.into_iter()
            .flatten()
            .chain(self.services.problems())
            .chain(self.host.problems())
            .chain(self.telemetry.problem())
            .chain(self.reload.problem())
            .chain(control::problems())
            .collect()
    }

    fn netcheck(&self) -> api::NetcheckReply {
        netcheck::netcheck(&self.node.netcheck(clock::now()), &self.reachability())
    }

    fn ping(&mut self, node: &str, timeout: Duration, reply: ReplySender<api::PingReply>) {
        match self.node.ping(node, timeout, clock::now()) {
            Ok((ticket, selected)) => self.pending.add_ping(ticket, WaitingPing { selected, reply }),
            // The caller may have disconnected, so a failed send is ignored.
            Err(error) => drop(reply.send(Err(refusal(&error)))),
        }
    }

    /// Answers the call that waits for this ping.
    pub(super) fn ping_done(&mut self, ticket: u64, outcome: Option<(Duration, Remote)>) {
        let Some(WaitingPing { selected, reply }) = self.pending.take_ping(ticket) else { return };
        let answer = match outcome {
            Some((round_trip, remote)) => {
                let path = self.path_of_answer(&selected, remote);
                Ok(api::PingReply {
                    node: selected.name.to_string(),
                    id: selected.node.to_string(),
                    address: self.address_of(&selected),
                    rtt_ms: round_trip.as_secs_f64() * 1000.0,
                    path: Some(status::path(&path, Some(round_trip), None, None, &self.reachability())),
                })
            }
            None => Err(CallError::new(CallErrorKind::Timeout, format!("{} does not answer", selected.name))),
        };
        let _gone = reply.send(answer);
    }

    /// Reachability information that the Node does not track.
    pub(super) fn reachability(&self) -> Reachability {
        Reachability {
            port_mapping: self.reach.port_mapping().clone(),
            dht: Some(self.discovery.dht_view(&self.node)),
            streams: self.reach.stream_remotes().clone(),
        }
    }

    fn why(&self, selector: &str) -> Result<api::WhyReply, CommandError> {
        let Selected { node, name } = self.node.select(selector)?;
        // Every node that can be selected, except this one, is a peer.
        let why = self.node.why(&node, clock::now()).ok_or(CommandError::Oneself(name))?;
        Ok(netcheck::why(&why, &self.reachability()))
    }

    /// The path on which an answer arrived. For a circuit, the peer's view contains the hops.
    fn path_of_answer(&self, selected: &Selected, remote: Remote) -> PathView {
        if remote.is_direct() {
            return PathView::Direct { remote };
        }
        let view = self.node.view(clock::now());
        view.peers
            .into_iter()
            .find(|peer| peer.node == selected.node)
            .map_or(PathView::None, |peer| peer.path)
    }

    fn address_of(&self, selected: &Selected) -> String {
        let view = self.node.view(clock::now());
        let peer = view.peers.iter().find(|peer| peer.node == selected.node);
        peer.and_then(|peer| peer.addresses.first()).map_or_else(String::new, ToString::to_string)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ping_has_a_timeout_of_up_to_a_minute() {
        let ping = |timeout_ms| parse_ping(api::PingRequest { node: "b".to_owned(), timeout_ms });
        assert_eq!(ping(1500).unwrap(), ("b".to_owned(), Duration::from_millis(1500)));
        for timeout_ms in [0, 60_001] {
            assert_eq!(ping(timeout_ms).unwrap_err().kind, CallErrorKind::InvalidArgument, "{timeout_ms}");
        }
    }
}
