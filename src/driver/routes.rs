//! Routes to the mesh and to subnets: the ones that this machine advertises and accepts, and their configuration in
//! the kernel.

mod view;

use std::net::IpAddr;

use ipnet::IpNet;
use overlay::state::Network;
use overlay::{HostRoutes, Selected};
use tonic::{Request, Response, Status};
use wire::NetworkId;
use wire::credential::{PREFIXES_MAX, is_routable};
use wire::record::AdvertisedRoute;

use super::consent::{host_networks, invited_ranges};
use super::control_thread::ControlThread;
use super::driver::Driver;
use super::parse::parse_node;
use super::refusal::{CallError, CallErrorKind, invalid, refusal};
use super::state;
use crate::store::StateDirectory;
use platform::clock;
use platform::forwarding::{self, Forwarding, ForwardingError, ForwardingPlan};
use platform::host::PortRedirect;
use platform::mark::MARK;
use platform::netlink::{Netlink, NetlinkError, Table, everything};

#[tonic::async_trait]
impl api::routes_server::Routes for ControlThread {
    async fn advertise(
        &self,
        call: Request<api::AdvertiseRouteRequest>,
    ) -> Result<Response<api::AdvertiseRouteReply>, Status> {
        let offer = parse_offer(&call.into_inner())?;
        self.run(move |driver| driver.advertise_route(offer)).await.map(Response::new)
    }

    async fn withdraw(
        &self,
        call: Request<api::WithdrawRouteRequest>,
    ) -> Result<Response<api::WithdrawRouteReply>, Status> {
        let prefix = parse_prefix(&call.into_inner().prefix)?;
        self.run(move |driver| driver.withdraw_route(prefix)).await?;
        Ok(Response::new(api::WithdrawRouteReply {}))
    }

    async fn approve(
        &self,
        call: Request<api::ApproveRouteRequest>,
    ) -> Result<Response<api::ApproveRouteReply>, Status> {
        let api::ApproveRouteRequest { node, prefix } = call.into_inner();
        let (node, prefix) = (parse_node(node)?, parse_prefix(&prefix)?);
        let approved = self.run(move |driver| driver.approve_route(&node, prefix, true)).await?;
        let (node, id) = (approved.name.to_string(), approved.node.to_string());
        Ok(Response::new(api::ApproveRouteReply { node, id }))
    }

    async fn reject(
        &self,
        call: Request<api::RejectRouteRequest>,
    ) -> Result<Response<api::RejectRouteReply>, Status> {
        let api::RejectRouteRequest { node, prefix } = call.into_inner();
        let (node, prefix) = (parse_node(node)?, parse_prefix(&prefix)?);
        let rejected = self.run(move |driver| driver.approve_route(&node, prefix, false)).await?;
        let (node, id) = (rejected.name.to_string(), rejected.node.to_string());
        Ok(Response::new(api::RejectRouteReply { node, id }))
    }

    async fn list(
        &self,
        _: Request<api::ListRoutesRequest>,
    ) -> Result<Response<api::ListRoutesReply>, Status> {
        self.run(|driver| Ok(view::routes(&driver.node.routes()))).await.map(Response::new)
    }
}

fn parse_offer(request: &api::AdvertiseRouteRequest) -> Result<AdvertisedRoute, CallError> {
    let prefix = parse_prefix(&request.prefix)?;
    let behind = request.behind.as_deref().map(parse_prefix).transpose()?;
    let offer = AdvertisedRoute { prefix, behind, is_masqueraded: !request.no_snat };
    if let Some(behind) = behind.filter(|_| is_routable(&prefix) && !offer.is_valid()) {
        return Err(invalid(format!(
            "{behind} cannot be advertised as {prefix}: they must be different subnets of the same address family and length"
        )));
    }
    Ok(offer)
}

fn parse_prefix(text: &str) -> Result<IpNet, CallError> {
    text.parse().map_err(|_| invalid(format!("{text:?} is not a prefix: expected one like 192.168.1.0/24")))
}

/// Routing state that the Node does not track.
pub(super) struct Routes {
    network: String,
    /// The number of our routing table.
    table: u32,
    /// The content of our routing table.
    content: Table,
    /// The routes that this machine advertises, as chosen by the user.
    offers: Vec<AdvertisedRoute>,
    /// Subnet routes of other members are accepted within these prefixes, if the configuration sets any.
    accept: Option<Vec<IpNet>>,
    /// The routes to apply next, if any.
    wanted: Option<HostRoutes>,
    /// The routes that were applied last.
    applied: HostRoutes,
    /// Prefixes that bypass the exit. `None` if no exit is in use.
    way_out: Option<Vec<IpNet>>,
    forwarding: Forwarding,
    /// DNS queries to redirect to our server: those of this machine and of `askers`.
    port_redirects: Vec<PortRedirect>,
    askers: Vec<IpNet>,
    /// One sentence, if the routes could not be applied.
    problem: Option<String>,
}

impl Routes {
    pub(super) fn new(network: &Network, offers: &[AdvertisedRoute], settings: &config::Routes) -> Self {
        Self {
            network: network.name.to_string(),
            table: table(&network.id()),
            content: Table::default(),
            offers: offers.to_vec(),
            accept: settings.accept.clone(),
            wanted: None,
            applied: HostRoutes::default(),
            way_out: None,
            forwarding: Forwarding::default(),
            port_redirects: vec![],
            askers: vec![],
            problem: None,
        }
    }

    /// Restores the machine's routing. If the node is about to start again, packets for the mesh are still dropped
    /// until then.
    pub(super) async fn close(&mut self, netlink: &Netlink, directory: &StateDirectory, is_restart: bool) {
        let mut closed = vec![self.forwarding.revert(directory).await];
        if !is_restart {
            closed.push(netlink.undivert(self.table).await.map_err(ForwardingError::from));
            closed.push(self.forwarding.note_table(None, directory));
        }
        for error in closed.into_iter().filter_map(Result::err) {
            tracing::warn!("{error}");
        }
    }

    /// Whether this machine advertises itself as an exit.
    pub(super) fn is_exit(&self) -> bool {
        self.offers.iter().any(AdvertisedRoute::is_exit)
    }

    /// Routes all traffic into the mesh, except to the prefixes in `way_out`. With `None`, only the Node's routes
    /// apply.
    pub(super) fn lead(&mut self, way_out: Option<Vec<IpNet>>) {
        if self.way_out != way_out {
            self.way_out = way_out;
            self.reapply();
        }
    }

    /// Redirects DNS queries from this machine and from `askers` to our server.
    pub(super) fn lead_questions(&mut self, port_redirects: Vec<PortRedirect>, askers: Vec<IpNet>) {
        if (&self.port_redirects, &self.askers) != (&port_redirects, &askers) {
            (self.port_redirects, self.askers) = (port_redirects, askers);
            self.reapply();
        }
    }

    /// Applies the routes again, because something that they depend on has changed.
    pub(super) fn reapply(&mut self) {
        self.wanted.get_or_insert_with(|| self.applied.clone());
    }

    /// Applies the Node's routes to the kernel.
    async fn update(
        &mut self,
        wanted: HostRoutes,
        netlink: &Netlink,
        interface: &str,
        own: Vec<IpAddr>,
        port: u16,
        directory: &StateDirectory,
    ) -> Result<(), ForwardingError> {
        // Peers may have addresses in prefixes that are routed into the mesh. A strict reverse-path filter would drop
        // their datagrams, unless these are marked.
        let routes_outside_mesh = !wanted.taken.is_empty() || self.way_out.is_some();
        self.content = content(&wanted, self.way_out.as_deref());
        let plan = ForwardingPlan {
            network: self.network.clone(),
            interface: interface.to_owned(),
            own,
            port_redirects: self.port_redirects.clone(),
            askers: self.askers.clone(),
            marked_port: (routes_outside_mesh && forwarding::is_strict()).then_some(port),
            served: wanted.served.clone(),
            confined: [&wanted.mesh[..], &wanted.taken, &wanted.blocked].concat(),
            beside: self.content.beside.clone(),
        };
        self.applied = wanted;
        // Try every step even if another one fails. Traffic must not leave unencrypted, even without a disk or
        // nftables.
        let done = [
            self.forwarding.note_table(Some(self.table), directory),
            self.forwarding.apply(plan, directory).await,
            self.hold(netlink, interface).await.map(drop).map_err(ForwardingError::from),
        ];
        done.into_iter().collect()
    }

    /// Restores missing routes in our table, and the rule that selects the table. Returns whether anything was
    /// missing.
    pub(super) async fn hold(&self, netlink: &Netlink, interface: &str) -> Result<bool, NetlinkError> {
        // Fill the table before the rule selects it.
        let is_filled = netlink.fill_table(self.table, interface, &self.content).await?;
        Ok(netlink.divert(self.table, MARK).await? | is_filled)
    }

    /// The prefixes that our table leaves to the machine's other tables.
    pub(super) fn beside(&self) -> &[IpNet] {
        &self.content.beside
    }

    /// The routes that this machine advertises.
    pub(super) fn offers(&self) -> &[AdvertisedRoute] {
        &self.offers
    }

    pub(super) fn apply_settings(&mut self, settings: &config::Routes) {
        self.accept.clone_from(&settings.accept);
    }

    /// Sets the routes for the next [`Driver::apply_routes`].
    pub(super) fn request(&mut self, routes: HostRoutes) {
        self.wanted = Some(routes);
    }

    /// Restores our nftables rules. Returns whether another program had changed them.
    pub(super) async fn hold_rules(&self) -> Result<bool, ForwardingError> {
        self.forwarding.hold_rules().await
    }

    /// Restores IP forwarding. Returns whether another program had switched it off.
    pub(super) fn hold_switches(&self) -> Result<bool, ForwardingError> {
        self.forwarding.hold_switches()
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.problem.clone()
    }
}

/// The content of our routing table. With `way_out`, all traffic uses the exit, except to these prefixes.
fn content(wanted: &HostRoutes, way_out: Option<&[IpNet]>) -> Table {
    let through = || wanted.members.iter().chain(&wanted.taken);
    // Mesh prefixes never bypass the exit: a route from a DHCP server must not divert their packets, which would
    // leave unencrypted.
    let is_ours = |prefix: &IpNet| {
        through().chain(&wanted.mesh).chain(&wanted.blocked).any(|ours| ours.contains(prefix))
    };
    let beside = way_out.into_iter().flatten().filter(|prefix| !is_ours(prefix));
    Table {
        beside: wanted.local.iter().chain(beside).copied().collect(),
        blocked: wanted.blocked.clone(),
        mesh: wanted.mesh.clone(),
        through: through().copied().chain(way_out.into_iter().flat_map(|_| everything())).collect(),
    }
}

/// The number of a network's routing table: "HM" and two bytes of the network's id, which keeps several networks on
/// one machine apart.
pub(super) fn table(network: &NetworkId) -> u32 {
    u32::from_be_bytes([b'H', b'M', network.0[0], network.0[1]])
}

/// Undoes changes to forwarding that a killed node left behind.
pub(super) async fn restore_host(state: &StateDirectory) {
    match forwarding::restore_rules(state).await {
        Ok(true) => tracing::info!("restored the host's forwarding settings after the last run"),
        Ok(false) => {}
        Err(error) => tracing::warn!("{error}"),
    }
}

impl Driver {
    /// Updates the Node with the prefixes that this machine reaches without the mesh.
    pub(super) async fn refresh_prefixes(&mut self) {
        match self.underlay.reached_beside(self.host.name()).await {
            Ok(reached) => {
                self.exit.see_networks(&reached);
                let mut networks = host_networks(reached, &self.node.claims().network);
                if self.node.claims().roles.is_public() {
                    networks.routed.extend(invited_ranges(self.files.directory().path()));
                }
                self.node.handle_host_networks(networks, self.routes.accept.clone());
                self.host.note_new_addresses();
            }
            Err(error) => tracing::warn!("{error}; using the previous list of routes"),
        }
    }

    /// Applies changed routes to the kernel.
    pub(super) async fn apply_routes(&mut self, netlink: &Netlink) {
        let Some(wanted) = self.routes.wanted.take() else { return };
        let own = self.host.own_ips();
        let (interface, port) = (self.host.name(), self.shared.udp.port());
        let directory = self.files.directory();
        let followed = self.routes.update(wanted, netlink, interface, own, port, directory).await;
        let blocked = self.exit.hold_routes(netlink, self.routes.beside()).await;
        let followed = followed.and(blocked.map(drop).map_err(ForwardingError::from));
        if !self.routes.forwarding.has_rules() {
            self.dns.answer_at_own_ports(&self.own(), self.files.directory()).await;
            self.routes.port_redirects.clear();
        }
        self.routes.problem = followed.err().map(|error| {
            let problem = format!("Cannot configure all routes: {error}.");
            tracing::error!("{problem}");
            problem
        });
    }

    fn advertise_route(&mut self, offer: AdvertisedRoute) -> Result<api::AdvertiseRouteReply, CallError> {
        self.node.check_prefix(offer.prefix).map_err(|error| refusal(&error))?;
        let mut offers = self.routes.offers.clone();
        offers.retain(|other| other.prefix != offer.prefix);
        if offers.iter().filter(|offer| !offer.is_exit()).count() >= PREFIXES_MAX {
            let message =
                format!("this machine already advertises {PREFIXES_MAX} subnets: withdraw one first");
            return Err(CallError::new(CallErrorKind::Precondition, message));
        }
        if let Some(other) = offers.iter().find(|other| other.subnet() == offer.subnet()) {
            let message =
                format!("{} is already advertised as {}: withdraw that first", offer.subnet(), other.prefix);
            return Err(CallError::new(CallErrorKind::Precondition, message));
        }
        offers.push(offer);
        self.offer_routes(offers)?;
        let own = self.own();
        let is_approved = own.prefixes.contains(&offer.prefix);
        let (node, prefix) = (own.name.to_string(), offer.prefix.to_string());
        Ok(api::AdvertiseRouteReply { node, prefix, is_approved })
    }

    fn withdraw_route(&mut self, prefix: IpNet) -> Result<(), CallError> {
        let mut offers = self.routes.offers.clone();
        offers.retain(|offer| offer.prefix != prefix || offer.is_exit());
        if offers.len() == self.routes.offers.len() {
            let message =
                format!("this machine does not advertise {prefix}: `hopmesh route list` shows its routes");
            return Err(CallError::new(CallErrorKind::NotFound, message));
        }
        self.offer_routes(offers)
    }

    fn approve_route(&mut self, node: &str, prefix: IpNet, is_approved: bool) -> Result<Selected, CallError> {
        let now = clock::now();
        let outcome = match is_approved {
            true => self.node.approve_route(node, prefix, now),
            false => self.node.reject_route(node, prefix, now),
        };
        self.answer_written(outcome, |selected| selected)
    }

    /// Saves the routes that this machine advertises before the Node advertises them.
    pub(super) fn offer_routes(&mut self, offers: Vec<AdvertisedRoute>) -> Result<(), CallError> {
        if !offers.is_empty() {
            self.node.must_be_invited().map_err(|error| refusal(&error))?;
        }
        state::save_offers(self.files.directory(), &offers)
            .map_err(|error| CallError::new(CallErrorKind::Internal, error.to_string()))?;
        self.routes.offers.clone_from(&offers);
        self.node.handle_offers(offers, clock::now());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_may_translate_a_subnet_of_the_same_length() {
        let offer = |prefix: &str, behind: Option<&str>| {
            let behind = behind.map(str::to_owned);
            parse_offer(&api::AdvertiseRouteRequest { prefix: prefix.to_owned(), behind, no_snat: true })
        };
        let (prefix, behind) = ("10.50.1.0/24", "192.168.1.0/24");
        let expected = AdvertisedRoute {
            prefix: prefix.parse().unwrap(),
            behind: behind.parse().ok(),
            is_masqueraded: false,
        };
        assert_eq!(offer(prefix, Some(behind)).unwrap(), expected);
        for (prefix, behind) in [("nonsense", None), (prefix, Some("10.0.0.0/8")), (prefix, Some(prefix))] {
            let refused = offer(prefix, behind).unwrap_err();
            assert_eq!(refused.kind, CallErrorKind::InvalidArgument, "{prefix} {behind:?}");
        }
    }

    #[test]
    fn local_prefixes_beside_an_exit_do_not_shadow_the_mesh() {
        let net = |text: &str| text.parse::<IpNet>().unwrap();
        let wanted = HostRoutes {
            mesh: vec![net("10.77.0.0/16")],
            taken: vec![net("192.168.9.0/24")],
            ..HostRoutes::default()
        };
        let lan = ["10.77.0.2/32", "10.0.0.0/8", "192.168.9.5/32", "192.168.1.0/24"].map(net);
        let table = content(&wanted, Some(&lan));
        assert_eq!(table.beside, ["10.0.0.0/8", "192.168.1.0/24"].map(net));
        assert_eq!((table.mesh.len(), table.through.len()), (1, 3));
        assert_eq!(content(&wanted, None).through, [net("192.168.9.0/24")]);
    }

    #[test]
    fn networks_have_tables_of_their_own_beside_those_that_the_kernel_knows() {
        let of = |first: u8| table(&NetworkId([first; 16]));
        assert_ne!(of(1), of(2));
        assert!(of(0) > 255 && of(255) > 255);
    }
}
