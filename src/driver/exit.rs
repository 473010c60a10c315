//! Exit nodes: applies the user's choice to the host, the Node and the DNS server.

use std::net::{IpAddr, SocketAddr};

use anyhow::Result;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use overlay::{ExitState, ExitView, Selected};
use tonic::{Request, Response, Status};
use wire::NodeId;
use wire::record::AdvertisedRoute;

use super::control_thread::{ControlThread, ReplySender};
use super::driver::Driver;
use super::parse::parse_node;
use super::refusal::{CallError, CallErrorKind, refusal};
use crate::exit::{Choice, ExitError, KillSwitch, KillSwitchPlan};
use crate::store::StateDirectory;
use platform::clock;
use platform::forwarding;
use platform::netlink::{Netlink, NetlinkError, everything};
use platform::underlay::{Reached, Underlay};

/// The port on which an exit answers DNS queries.
const DNS_PORT: u16 = 53;
/// The problem of a kill switch whose saved choice cannot be read.
const CHOICE_LOST: &str = "The kill switch blocks all traffic outside the mesh, because exit.state is damaged or cannot \
    be read: run `hopmesh exit use NODE`, or `hopmesh exit use none`.";
/// Private and link-local ranges (RFC 1918, RFC 3927, RFC 4193). A route outside them may lead to the internet, even
/// if a router calls it local.
const LAN_V4: [Ipv4Net; 4] = [
    Ipv4Net::new_assert(std::net::Ipv4Addr::new(10, 0, 0, 0), 8),
    Ipv4Net::new_assert(std::net::Ipv4Addr::new(172, 16, 0, 0), 12),
    Ipv4Net::new_assert(std::net::Ipv4Addr::new(192, 168, 0, 0), 16),
    Ipv4Net::new_assert(std::net::Ipv4Addr::new(169, 254, 0, 0), 16),
];
const LAN_V6: Ipv6Net = Ipv6Net::new_assert(std::net::Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0), 7);

#[tonic::async_trait]
impl api::exits_server::Exits for ControlThread {
    async fn offer(
        &self,
        call: Request<api::OfferExitRequest>,
    ) -> Result<Response<api::OfferExitReply>, Status> {
        let api::OfferExitRequest { withdraw } = call.into_inner();
        self.run(move |driver| driver.offer_exit(!withdraw)).await?;
        Ok(Response::new(api::OfferExitReply {}))
    }

    async fn select(
        &self,
        call: Request<api::SelectExitRequest>,
    ) -> Result<Response<api::SelectExitReply>, Status> {
        let api::SelectExitRequest { node, allow_lan } = call.into_inner();
        let node = node.map(parse_node).transpose()?;
        let selected = self.ask(move |driver, answer| driver.use_exit(node.as_deref(), allow_lan, answer));
        selected.await.map(Response::new)
    }

    async fn list(&self, _: Request<api::ListExitsRequest>) -> Result<Response<api::ListExitsReply>, Status> {
        self.run(|driver| Ok(driver.exits())).await.map(Response::new)
    }
}

/// The exit that this machine uses, and the kill switch.
pub(super) struct Exit {
    kill_switch: KillSwitch,
    /// Prefixes of local networks.
    lan: Vec<IpNet>,
    /// Addresses of the default gateways.
    gateways: Vec<IpNet>,
    /// The change that the user requested, and where to send the answer.
    pending_change: Option<(ExitChange, ReplySender<api::SelectExitReply>)>,
    /// Whether the local networks have changed and the kill switch must be updated.
    is_old: bool,
    /// One sentence, if something is wrong.
    problem: Option<String>,
}

/// A requested change of exit.
enum ExitChange {
    Use(Selected, bool),
    None,
}

impl Exit {
    /// Closes the kill switch if it was closed before the start. Runs before the node sends anything.
    pub(super) async fn start(
        directory: &StateDirectory,
        underlay: &dyn Underlay,
        interface: &str,
        network: &str,
    ) -> Result<Self> {
        let kill_switch = KillSwitch::load(directory, network);
        let reached = match kill_switch.is_closed() {
            true => underlay.reached_beside(interface).await?,
            false => Reached::default(),
        };
        let lan = lan(&reached.routes);
        let gateways = reached.gateways;
        let mut exit =
            Self { kill_switch, lan, gateways, pending_change: None, is_old: false, problem: None };
        exit.update(interface).await;
        Ok(exit)
    }

    /// Adapts the kill switch to the interface and the local networks. A failure must not stop the node, which may be
    /// the only way to this machine.
    async fn update(&mut self, interface: &str) {
        let plan = self.plan(self.choice().is_some_and(|choice| choice.allow_lan), interface);
        let updated = self.kill_switch.update(plan).await;
        self.problem = updated.err().map(|error| format!("The kill switch is not up to date: {error}."));
    }

    /// The user's choice, if an exit is in use.
    pub(super) fn choice(&self) -> Option<Choice> {
        self.kill_switch.choice()
    }

    /// Updates the local networks from the prefixes that this machine reaches without the mesh.
    pub(super) fn see_networks(&mut self, reached: &Reached) {
        let lan = lan(&reached.routes);
        self.is_old |= lan != self.lan || reached.gateways != self.gateways;
        self.gateways.clone_from(&reached.gateways);
        self.lan = lan;
    }

    /// Opens the kill switch, because this machine is no longer a member.
    pub(super) async fn leave(&mut self, directory: &StateDirectory) {
        if self.kill_switch.is_closed()
            && let Err(error) = self.kill_switch.open(directory).await
        {
            tracing::error!("{error}");
        }
    }

    fn plan(&self, allow_lan: bool, interface: &str) -> KillSwitchPlan {
        let lan = allow_lan.then(|| self.lan.clone());
        KillSwitchPlan { interface: Some(interface.to_owned()), lan }
    }

    /// The prefixes that keep their routes, or `None` if the kill switch is open. They include the gateways, although
    /// nftables blocks them: with `rp_filter`, the kernel answers ARP requests only from addresses that it can route to.
    fn way_out(&self) -> Option<Vec<IpNet>> {
        let allow_lan = self.choice().is_some_and(|choice| choice.allow_lan);
        let lan = if allow_lan { &self.lan[..] } else { &[] };
        self.kill_switch.is_closed().then(|| [lan, &self.gateways].concat())
    }

    /// Restores the kill switch. Returns whether another program had changed it.
    pub(super) async fn hold(&self) -> Result<bool, ExitError> {
        self.kill_switch.hold().await
    }

    /// Sets the routes of the kill switch, with the same exceptions as the table of the mesh. Returns whether any was
    /// missing.
    pub(super) async fn hold_routes(
        &self,
        netlink: &Netlink,
        beside: &[IpNet],
    ) -> Result<bool, NetlinkError> {
        self.kill_switch.hold_routes(netlink, beside).await
    }

    pub(super) fn problem(&self) -> Option<String> {
        if self.kill_switch.is_closed() && self.choice().is_none() {
            return Some(CHOICE_LOST.to_owned());
        }
        self.problem.clone()
    }
}

/// The prefixes that belong to local networks.
fn lan(prefixes: &[IpNet]) -> Vec<IpNet> {
    let is_local = |prefix: &&IpNet| match prefix {
        IpNet::V4(prefix) => LAN_V4.iter().any(|local| local.contains(prefix)),
        IpNet::V6(prefix) => LAN_V6.contains(prefix),
    };
    prefixes.iter().filter(is_local).copied().collect()
}

impl Driver {
    /// Starts or stops advertising this machine as an exit.
    fn offer_exit(&mut self, is_offered: bool) -> Result<(), CallError> {
        let refuse = |message: &str| Err(CallError::new(CallErrorKind::Precondition, message.to_owned()));
        if is_offered && self.exit.kill_switch.is_closed() {
            return refuse("this machine uses an exit itself: run `hopmesh exit use none` first");
        }
        if is_offered && !self.answers_members() {
            return refuse(
                "an exit must answer DNS queries at its mesh addresses: in the configuration, set `dns.enabled = true` and remove `dns.listen`",
            );
        }
        let mut offers = self.routes.offers().to_vec();
        offers.retain(|offer| !offer.is_exit());
        if is_offered {
            let has_ipv6 = forwarding::has_ipv6();
            let families = everything().into_iter().filter(|any| any.addr().is_ipv4() || has_ipv6);
            offers.extend(families.map(AdvertisedRoute::exit));
        }
        self.offer_routes(offers)?;
        self.permit_names();
        Ok(())
    }

    /// Requests a change of exit. The caller gets its answer after the change.
    fn use_exit(&mut self, node: Option<&str>, allow_lan: bool, reply: ReplySender<api::SelectExitReply>) {
        let pending_change = match node {
            None => Ok(ExitChange::None),
            Some(_) if self.routes.is_exit() => Err(CallError::new(
                CallErrorKind::Precondition,
                "this machine is an exit itself: run `hopmesh exit withdraw` first".to_owned(),
            )),
            Some(node) => match self.node.select_exit(node) {
                Ok(selected) => Ok(ExitChange::Use(selected, allow_lan)),
                Err(error) => Err(refusal(&error)),
            },
        };
        match pending_change {
            Ok(pending_change) => self.exit.pending_change = Some((pending_change, reply)),
            // The caller may have disconnected, so a failed send is ignored.
            Err(refusal) => drop(reply.send(Err(refusal))),
        }
    }

    /// Carries out a requested change of exit, and updates the kill switch if the local networks have changed.
    pub(super) async fn apply_exit(&mut self, netlink: &Netlink) {
        if let Some((pending_change, reply)) = self.exit.pending_change.take() {
            let outcome = match &pending_change {
                ExitChange::Use(selected, allow_lan) => {
                    self.close_kill_switch(Choice { node: selected.node, allow_lan: *allow_lan }, netlink)
                        .await
                }
                ExitChange::None => self.open_kill_switch(netlink).await,
            };
            let answer = match outcome {
                Ok(()) => Ok(used(&pending_change)),
                Err(error) => Err(CallError::new(CallErrorKind::Internal, error.to_string())),
            };
            let _gone = reply.send(answer);
        }
        if std::mem::take(&mut self.exit.is_old) {
            self.exit.update(self.host.name()).await;
            self.routes.lead(self.exit.way_out());
        }
    }

    /// Closes the kill switch first, so that nothing leaks if a later step fails.
    async fn close_kill_switch(&mut self, choice: Choice, netlink: &Netlink) -> Result<(), ExitError> {
        let plan = self.exit.plan(choice.allow_lan, self.host.name());
        self.exit.kill_switch.close(choice, plan, self.files.directory()).await?;
        self.exit.problem = None;
        self.routes.lead(self.exit.way_out());
        self.node.handle_exit(Some(choice.node));
        self.drain_outputs();
        self.apply_routes(netlink).await;
        self.route_dns_to_exit();
        self.dns.resolve_all_names(true, &self.own(), self.files.directory()).await;
        Ok(())
    }

    async fn open_kill_switch(&mut self, netlink: &Netlink) -> Result<(), ExitError> {
        self.exit.problem = None;
        self.dns.set_upstreams(None);
        self.dns.resolve_all_names(false, &self.own(), self.files.directory()).await;
        self.node.handle_exit(None);
        self.routes.lead(None);
        self.drain_outputs();
        self.apply_routes(netlink).await;
        self.exit.kill_switch.open(self.files.directory()).await
    }

    /// Resumes the use of the exit that was chosen before the start.
    pub(super) fn resume_exit(&mut self) {
        self.node.handle_exit(self.exit.choice().map(|choice| choice.node));
        self.routes.lead(self.exit.way_out());
        self.route_dns_to_exit();
    }

    /// Sends DNS queries for all names to the exit, at its current addresses.
    pub(super) fn route_dns_to_exit(&self) {
        let Some(choice) = self.exit.choice() else { return };
        self.dns.set_upstreams(Some(self.servers_of(&choice.node)));
    }

    fn servers_of(&self, exit: &NodeId) -> Vec<SocketAddr> {
        let view = self.node.view(clock::now());
        let peer = view.peers.iter().find(|peer| peer.node == *exit);
        let addresses = peer.into_iter().flat_map(|peer| &peer.addresses);
        addresses.map(|address| SocketAddr::new(*address, DNS_PORT)).collect()
    }

    /// Forwards DNS queries for names outside the mesh: for our guests, which may know no other server, and for all
    /// members while this machine is an exit.
    pub(super) fn permit_names(&mut self) {
        let hosted = self.node.hosted_guests();
        let guests = hosted.values().flat_map(|guest| {
            guest.v4.map(IpAddr::V4).into_iter().chain([IpAddr::V6(guest.v6)]).map(IpNet::from)
        });
        let members = self.own().network_prefixes().into_iter().filter(|_| self.routes.is_exit());
        let askers = guests.chain(members).collect::<Vec<_>>();
        self.dns.permit(&askers);
        self.routes.lead_questions(self.dns.port_redirects(), askers);
    }

    /// Whether this machine can route a guest's internet traffic: through an exit, or because it is one.
    pub(super) fn leads_out(&self) -> bool {
        self.exit.choice().is_some() || self.routes.is_exit()
    }

    /// Whether our DNS server listens where members expect an exit's.
    fn answers_members(&self) -> bool {
        let at = SocketAddr::new(IpAddr::V4(self.own().ipv4.addr()), DNS_PORT).to_string();
        self.dns.view().is_some_and(|names| names.listen.contains(&at))
    }

    pub(super) fn exits(&self) -> api::ListExitsReply {
        api::ListExitsReply {
            exits: self.node.exits().iter().map(exit).collect(),
            allow_lan: self.exit.choice().is_some_and(|choice| choice.allow_lan),
            is_exit: self.routes.is_exit(),
        }
    }
}

fn used(pending_change: &ExitChange) -> api::SelectExitReply {
    match pending_change {
        ExitChange::Use(selected, allow_lan) => api::SelectExitReply {
            node: selected.name.to_string(),
            id: selected.node.to_string(),
            allow_lan: *allow_lan,
        },
        ExitChange::None => api::SelectExitReply::default(),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_routers_local_prefixes_count_only_in_private_ranges() {
        let prefixes =
            |text: &[&str]| -> Vec<IpNet> { text.iter().map(|text| text.parse().unwrap()).collect() };
        let told = [
            "0.0.0.0/1",
            "128.0.0.0/1",
            "8.8.8.0/24",
            "192.168.1.0/24",
            "10.0.0.0/7",
            "10.1.0.0/16",
            "fd00:9::/64",
            "2a00::/16",
        ];
        assert_eq!(lan(&prefixes(&told)), prefixes(&["192.168.1.0/24", "10.1.0.0/16", "fd00:9::/64"]));
    }
}
