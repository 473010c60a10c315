//! Takes the inputs of the desired state, and decides in which order its changes reach the host.

mod apply;
mod commands;
mod views;

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use node::{HostAddresses, HostRoutes, Node};
use platform::clock;
use platform::host::{ClosedPort, Ending, Host, HostError, ServerPort, ServiceRedirect};
use platform::underlay::{Bridge, Underlay};
use tokio::sync::{mpsc, oneshot};
use wire::record::AdvertisedRoute;
use wire::{Claims, NodeId};

use super::RequestError;
use super::consent::{host_networks, ignore_own_network, invited_prefixes};
use super::desired::{Desired, MeshInterface, Stage};
use super::dns_entries::underlay_hosts;
use super::exit::Choice;
use super::name_service::{self, NameService, NameSources};
use super::offline::GuardedHost;
use super::routes::{Offers, Routes};
use crate::dns::RouteRequest;
use crate::driver::state;
use crate::store::StateDirectory;

/// DNS responses that may wait for the control loop. Further ones wait for a place.
const ROUTE_REQUESTS_MAX: usize = 64;

/// The parameters of a [`HostManager`].
pub(crate) struct HostParams<'a> {
    pub(crate) network_name: String,
    /// The routes that this machine advertises.
    pub(crate) offers: Vec<AdvertisedRoute>,
    pub(crate) settings: &'a config::Settings,
    pub(crate) interface_index: u32,
    /// The node's UDP port.
    pub(crate) port: u16,
    pub(crate) names: NameSources,
}

/// Work for the caller of [`HostManager::apply`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HostOutput {
    /// The Node has another exit. Its outputs must be carried out before the routes change.
    ExitChanged,
    /// The interface has other addresses.
    Readdressed,
}

/// A requested change of exit.
struct ExitChange {
    choice: Option<Choice>,
    /// Whether the Node knows about it, so that the routes are next.
    is_announced: bool,
    done: oneshot::Sender<Result<(), RequestError>>,
}

/// Owns this node's settings on the machine.
pub struct HostManager {
    host: Box<dyn Host>,
    desired: Desired,
    /// Whether `desired` may differ from the state that the host was last given.
    is_outdated: bool,
    /// Whether the Node may have other addresses by now.
    has_new_addresses: bool,
    /// Whether the admins' DNS entries, or the machines and routes that they refer to, may have
    /// changed.
    has_new_dns_entries: bool,
    /// Whether the Node was told that IPv6 is switched off on this machine.
    is_ipv4_only: bool,
    redirects_ports: bool,
    closes_ports: bool,
    /// The footprint that was last saved.
    footprint: state::Footprint,
    /// The routes that this machine advertises.
    pub offers: Offers,
    settings: config::Routes,
    exit_change: Option<ExitChange>,
    /// The exit whose servers get our DNS queries.
    dns_exit: Option<NodeId>,
    /// DNS responses that wait for the routes of a split tunnel, and those that were taken from
    /// that channel.
    route_requests: (mpsc::Sender<RouteRequest>, mpsc::Receiver<RouteRequest>),
    waiting_responses: Vec<RouteRequest>,
}

/// Start, inputs and shutdown.
impl HostManager {
    pub(crate) fn new(guarded: GuardedHost, own: &Claims, params: HostParams<'_>) -> Self {
        let HostParams {
            network_name,
            offers,
            settings,
            interface_index,
            port,
            names,
        } = params;

        let interface = MeshInterface {
            name: guarded.interface,
            index: interface_index,
            is_public_member: own.roles.is_public(),
            configured_mtu: settings.interface.mtu,
            path_mtu: node::MTU_ASSUMED,
            addresses: HostAddresses::default(),
        };

        let mut desired = Desired {
            stage: Stage::Claiming,
            interface,
            routes: Routes::new(network_name, &own.network, port),
            exit: guarded.exit,
            names: NameService::new(settings.dns.clone(), names),
        };
        desired.routes.takes_groups = settings.broadcast.default_route;
        desired.names.underlay_hosts = underlay_hosts(settings);

        Self {
            host: guarded.host,
            desired,
            is_outdated: true,
            has_new_addresses: false,
            has_new_dns_entries: true,
            is_ipv4_only: false,
            redirects_ports: false,
            closes_ports: false,
            footprint: state::Footprint::default(),
            offers: Offers(offers),
            settings: settings.routes.clone(),
            exit_change: None,
            dns_exit: None,
            route_requests: mpsc::channel(ROUTE_REQUESTS_MAX),
            waiting_responses: vec![],
        }
    }

    /// Gives the interface those of its addresses that do not belong to another network of this
    /// machine, resumes the use of an exit, and starts the DNS server. The first [`Self::apply`]
    /// does the rest.
    pub(crate) async fn start(
        &mut self,
        underlay: &dyn Underlay,
        node: &mut Node,
        directory: &StateDirectory,
    ) -> Result<(), HostError> {
        // The label of the interface decides which of the machine's other meshes count.
        self.set_up_interface(directory).await?;
        self.footprint = state::peek_footprint(directory.path());
        let saved = state::load_inherited(directory);
        let inherited = node.naming_mut().inherit_subnets(saved.clone());
        if saved.is_none() {
            state::save_inherited(directory, &inherited);
        }
        self.refresh_networks(underlay, node, directory).await;
        self.desired.interface.addresses = node.naming().host_addresses();
        self.desired.stage = Stage::Addressed;
        self.set_up_interface(directory).await?;
        self.report_ipv6(node);
        self.resume_exit(node);
        self.start_names(node);
        Ok(())
    }

    async fn set_up_interface(&mut self, directory: &StateDirectory) -> Result<(), HostError> {
        match self.host.apply(&self.desired.state(), directory).await {
            Ok(()) | Err(HostError::KillSwitch(_)) => Ok(()),
            Err(error @ HostError::Interface(_)) => Err(error),
        }
    }

    /// Updates the Node and the kill switch with the networks that this machine reaches without the
    /// mesh.
    pub(crate) async fn refresh_networks(
        &mut self,
        underlay: &dyn Underlay,
        node: &mut Node,
        directory: &StateDirectory,
    ) {
        let mut reached = match underlay.reached_beside(&self.desired.interface.name).await {
            Ok(reached) => reached,
            Err(error) => return tracing::warn!("{error}; using the previous list of routes"),
        };

        if self.desired.exit.handle_networks(&reached) {
            self.desired
                .names
                .forwarding
                .serve_containers(Bridge::all_containers(&reached.bridges));
            self.desired.routes.bridges.clone_from(&reached.bridges);
            self.desired.routes.exit_bypass = self.desired.exit.bypass();
            self.is_outdated = true;
        }

        if self.desired.names.is_userspace() {
            ignore_own_network(&mut reached, node.membership().claims());
        }
        let mut networks = host_networks(reached, &node.membership().claims().network);
        if node.membership().claims().roles.is_public() {
            networks.routed.extend(invited_prefixes(directory.path()));
        }

        networks.direct.clone_from(&self.settings.direct);
        node.naming_mut()
            .handle_host_networks(networks, self.settings.accept.clone());
        self.has_new_addresses = true;
    }

    /// Whether [`Self::refresh_networks`] is needed at regular intervals: changes of name servers
    /// and of routes via a gateway are not reported.
    pub(crate) fn polls_networks(&self, node: &Node) -> bool {
        let wanted = &self.desired.routes.wanted;
        let blocked = [&wanted.blocked, &wanted.essential, &wanted.unaccepted];
        let is_blocking = blocked.iter().any(|prefixes| !prefixes.is_empty());
        node.membership().claims().roles.is_public()
            || self.desired.exit.allows_lan()
            || is_blocking
    }

    /// Saves the zone and the subnets of this network, if they have changed.
    fn save_footprint(&mut self, node: &Node, directory: &StateDirectory) {
        let dns = &self.desired.names.settings;
        let is_resolved = dns.enabled && dns.host == config::DnsHost::Auto;
        let HostRoutes { taken, blocked, .. } = &self.desired.routes.wanted;
        let mut subnets = [&taken[..], blocked].concat();
        // A subnet moves between the two lists when its router comes and goes.
        subnets.sort_unstable();
        let footprint = state::Footprint {
            zone: is_resolved.then(|| dns.zone(node.naming().zone().network.as_str())),
            subnets,
        };
        if footprint != self.footprint {
            state::save_footprint(directory, &footprint);
            self.footprint = footprint;
        }
    }

    pub(crate) fn handle_routes(&mut self, routes: HostRoutes) {
        self.desired.routes.wanted = routes;
        self.is_outdated = true;
    }

    /// Whether changes wait to be applied to the host.
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    pub(crate) fn handle_service_redirects(&mut self, redirects: Vec<ServiceRedirect>) {
        self.is_outdated |= redirects != self.desired.routes.service_redirects;
        self.desired.routes.service_redirects = redirects;
    }

    /// Notes the bridges whose DNS queries the machine's firewall drops.
    pub(crate) fn handle_closed_bridges(&mut self, bridges: &[String]) {
        if bridges != self.desired.names.closed_bridges {
            self.desired.names.closed_bridges = bridges.to_vec();
            self.is_outdated = true;
        }
    }

    pub(crate) fn handle_servers(&mut self, servers: Vec<ServerPort>, closed: Vec<ClosedPort>) {
        let routes = &mut self.desired.routes;
        self.is_outdated |= servers != routes.servers || closed != routes.closed_ports;
        routes.servers = servers;
        routes.closed_ports = closed;
    }

    /// The ports that the host has closed; `None` if it cannot close any, as without nftables.
    pub(crate) fn closed_ports(&self) -> Option<&[ClosedPort]> {
        self.closes_ports
            .then_some(&self.desired.routes.closed_ports)
    }

    /// Whether the host has redirected ports as requested. It cannot without nftables.
    pub(crate) fn redirects_ports(&self) -> bool {
        self.redirects_ports
    }

    pub(crate) fn handle_path_mtu(&mut self, mtu: u16) {
        self.desired.interface.path_mtu = mtu;
        self.is_outdated = true;
    }

    pub(crate) fn handle_new_addresses(&mut self) {
        self.has_new_addresses = true;
    }

    /// Notes a new zone or new tables, after which other DNS entries may apply.
    pub(crate) fn handle_new_names(&mut self) {
        self.has_new_dns_entries = true;
    }

    /// Notes the hosts through which the node finds the mesh.
    pub(crate) fn handle_underlay_settings(&mut self, settings: &config::Settings) {
        self.desired.names.underlay_hosts = underlay_hosts(settings);
        self.has_new_dns_entries = true;
    }

    /// Whether this machine's lookups of a name would go to an exit that is lost, or follow an
    /// admin's DNS entry.
    pub(crate) fn resolves_through_mesh(&self, name: &str, node: &Node) -> bool {
        if self.desired.names.is_userspace() {
            return false;
        }
        // Even with a split tunnel, the machine's name servers may be behind the exit.
        let is_lost = |exit: node::ExitView| exit.state != node::ExitState::Reached;
        let exit = &self.desired.exit;
        if exit.is_closed() && node.naming().exit().is_none_or(is_lost) {
            return true;
        }
        !exit.confines_dns() && self.desired.names.forwarding.has_entry_for(name)
    }

    /// Whether the local network may see the lookup of a name. Only the names that the owner has
    /// chosen pass the kill switch: those in the configuration, and those of the exit.
    pub(crate) fn may_resolve_locally(&self, name: &str, node: &Node) -> bool {
        let is_configured = self
            .desired
            .names
            .underlay_hosts
            .iter()
            .any(|it| it == name);
        let is_of_exit = |exit: &node::ExitView| {
            (exit.is_chosen || exit.is_standby) && node.peering().advertises_host(exit.node, name)
        };
        !self.desired.exit.confines_dns()
            || is_configured
            || node.naming().exits().iter().any(is_of_exit)
    }

    /// Takes effect with the next [`Self::refresh_networks`].
    pub(crate) fn handle_route_settings(&mut self, settings: &config::Routes) {
        self.settings = settings.clone();
    }

    /// Adds or removes the routes for broadcast and multicast.
    pub(crate) fn handle_broadcast_settings(&mut self, settings: &config::Broadcast) {
        self.desired.routes.takes_groups = settings.default_route;
        self.is_outdated = true;
    }

    /// Restarts the DNS server with these settings.
    pub(crate) async fn handle_dns_settings(
        &mut self,
        settings: &config::Dns,
        node: &Node,
        directory: &StateDirectory,
    ) {
        self.stop_names(directory).await;
        self.desired.names.settings = settings.clone();
        self.start_names(node);
        self.reconcile(node, directory).await;
    }

    /// Replaces the names that only this machine's replicas see.
    pub(crate) fn set_dns_view(&self, names: crate::dns::DnsView) {
        self.desired.names.forwarding.set_dns_view(names);
    }

    /// Forwards DNS queries for names outside the mesh: for our guests, which may know no other
    /// server, and for all members while this machine is an exit.
    pub(crate) fn refresh_dns_clients(&mut self, node: &Node) {
        let hosted = node.naming().hosted_guests();
        let addresses = |guest: &node::HostedGuest| {
            guest
                .v4
                .map(IpAddr::V4)
                .into_iter()
                .chain([IpAddr::V6(guest.v6)])
        };

        let replicas = hosted
            .values()
            .filter(|guest| guest.is_transient && policy::is_replica(&guest.name));
        self.desired
            .names
            .forwarding
            .set_replicas(replicas.flat_map(addresses).collect());

        let guests = hosted.values().flat_map(addresses).map(IpNet::from);
        let mut clients: Vec<IpNet> = guests.collect();
        if self.is_exit() {
            clients.extend(node.membership().claims().network_prefixes());
        }
        self.desired.names.forwarding.permit(&clients);

        self.desired.routes.dns_clients = clients;
        self.desired.routes.port_redirects = self.desired.names.port_redirects();
        self.is_outdated = true;
    }

    /// Replaces the guests whose DNS queries must not reach the internet.
    pub(crate) fn keep_dns_from_internet(&self, guests: Vec<IpAddr>) {
        self.desired.names.forwarding.set_offline(guests);
    }

    /// The system's index of the mesh interface.
    pub(crate) fn index(&self) -> u32 {
        self.desired.interface.index
    }

    /// Sends DNS queries to the exit in use, at its current addresses.
    pub(crate) fn refresh_exit_servers(&mut self, node: &Node) {
        let Some(choice) = self.desired.exit.choice() else {
            return;
        };
        self.dns_exit = node.naming().exit_id();
        let servers = self.dns_exit.map(|exit| dns_servers_of(&exit, node));

        let forwarding = &self.desired.names.forwarding;
        if choice.split.is_only() {
            forwarding.set_split_servers(servers.unwrap_or_default());
            forwarding.set_exit_servers(None);
        } else {
            forwarding.set_exit_servers(Some(servers.unwrap_or_default()));
        }
    }

    /// Forgets the old addresses of a split tunnel's domains.
    pub(crate) fn expire_addresses(&mut self, directory: &StateDirectory) {
        self.learn_addresses(&[], directory);
    }

    fn learn_addresses(&mut self, addresses: &[IpAddr], directory: &StateDirectory) {
        let exit = &mut self.desired.exit;
        if exit.handle_addresses(addresses, directory, clock::unix_s()) {
            self.desired.routes.exit_bypass = exit.bypass();
            self.is_outdated = true;
        }
    }

    /// Undoes the changes to the machine, except for the kill switch and those that `ending` keeps.
    pub(crate) async fn stop(&mut self, ending: Ending, directory: &StateDirectory) {
        // The DNS server must not outlive the rules that keep other networks away from it.
        self.stop_names(directory).await;
        self.host.undo(ending, directory).await;
    }

    /// Opens the fence and the kill switch, because this machine is no longer a member.
    pub(crate) async fn leave(&mut self, directory: &StateDirectory) {
        let network = &self.desired.routes.network;
        if let Err(error) = self.host.open_fence(network, Some(directory)).await {
            tracing::error!("{error}");
        }
        if self.desired.exit.is_closed()
            && let Err(error) = self.desired.exit.open(&mut *self.host, directory).await
        {
            tracing::error!("{error}");
        }
    }
}

fn dns_servers_of(exit: &NodeId, node: &Node) -> Vec<SocketAddr> {
    let peer = node.peering().peer(exit, clock::now());
    let addresses = peer.iter().flat_map(|peer| &peer.addresses);
    addresses
        .map(|address| SocketAddr::new(*address, name_service::PORT))
        .collect()
}
