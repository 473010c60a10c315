//! Takes the inputs of the desired state, and decides in which order its changes reach the host.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use overlay::{HostAddresses, HostRoutes, Node, Selected};
use platform::clock;
use platform::firewall::Needs;
use platform::host::{Feature, Host, HostError, HostState, ServiceRedirect, everything};
use platform::listeners::{self, IncomingConnection};
use platform::underlay::{Bridge, Underlay};
use problem::Problem;
use tokio::sync::oneshot;
use wire::record::AdvertisedRoute;
use wire::{Claims, NodeId};

use super::RequestError;
use super::consent::{host_networks, ignore_own_network, invited_ranges};
use super::desired::{Desired, MeshInterface, Stage};
use super::dns_entries::{DnsEntryView, underlay_hosts};
use super::exit::Choice;
use super::name_service::{self, NameService, NameServiceView, NameSources};
use super::offline::GuardedHost;
use super::routes::{Offers, Routes};
use crate::dial::Dialer;
use crate::dns::Counters;
use crate::driver::state;
use crate::store::StateDirectory;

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
    /// Whether the admins' DNS entries, or the machines and routes that they refer to, may have changed.
    has_new_dns_entries: bool,
    /// Whether the Node was told that IPv6 is switched off on this machine.
    is_ipv4_only: bool,
    redirects_ports: bool,
    /// The routes that this machine advertises.
    pub offers: Offers,
    /// Subnet routes of other members are accepted within these prefixes, if the configuration sets any.
    accept: Option<Vec<IpNet>>,
    exit_change: Option<ExitChange>,
}

/// Start, inputs and shutdown.
impl HostManager {
    pub(crate) fn new(guarded: GuardedHost, own: &Claims, params: HostParams<'_>) -> Self {
        let HostParams { network_name, offers, settings, interface_index, port, names } = params;
        let interface = MeshInterface {
            name: guarded.interface,
            index: interface_index,
            is_public_member: own.roles.is_public(),
            configured_mtu: settings.interface.mtu,
            path_mtu: overlay::MTU_ASSUMED,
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
            offers: Offers(offers),
            accept: settings.routes.accept.clone(),
            exit_change: None,
        }
    }

    /// Gives the interface those of its addresses that do not belong to another network of this machine, resumes the use
    /// of an exit, and starts the DNS server. The first [`Self::apply`] does the rest.
    pub(crate) async fn start(
        &mut self,
        underlay: &dyn Underlay,
        node: &mut Node,
        directory: &StateDirectory,
    ) -> Result<(), HostError> {
        // The label of the interface decides which of the machine's other meshes count.
        self.set_up_interface(directory).await?;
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

    /// Updates the Node and the kill switch with the networks that this machine reaches without the mesh.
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
            self.desired.names.forwarding.serve_containers(Bridge::all_containers(&reached.bridges));
            self.desired.routes.bridges.clone_from(&reached.bridges);
            self.desired.routes.exit_bypass = self.desired.exit.bypass();
            self.is_outdated = true;
        }
        if self.desired.names.is_userspace() {
            ignore_own_network(&mut reached, node.claims());
        }
        let mut networks = host_networks(reached, &node.claims().network);
        if node.claims().roles.is_public() {
            networks.routed.extend(invited_ranges(directory.path()));
        }
        node.naming_mut().handle_host_networks(networks, self.accept.clone());
        self.has_new_addresses = true;
    }

    /// Whether [`Self::refresh_networks`] is needed at regular intervals: changes of name servers and of routes via a
    /// gateway are not reported.
    pub(crate) fn polls_networks(&self, node: &Node) -> bool {
        node.claims().roles.is_public() || self.desired.exit.allows_lan()
    }

    pub(crate) fn handle_routes(&mut self, routes: HostRoutes) {
        self.desired.routes.wanted = routes;
        self.is_outdated = true;
    }

    pub(crate) fn handle_service_redirects(&mut self, redirects: Vec<ServiceRedirect>) {
        self.is_outdated |= redirects != self.desired.routes.service_redirects;
        self.desired.routes.service_redirects = redirects;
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

    /// Whether this machine's lookups of a name would go to an exit that is lost, or follow an admin's DNS entry.
    pub(crate) fn resolves_through_mesh(&self, name: &str, node: &Node) -> bool {
        if self.desired.names.is_userspace() {
            return false;
        }
        if self.desired.exit.is_closed() {
            return node.naming().exit().is_none_or(|exit| exit.state != overlay::ExitState::Reached);
        }
        self.desired.names.forwarding.has_entry_for(name)
    }

    /// Takes effect with the next [`Self::refresh_networks`].
    pub(crate) fn handle_route_settings(&mut self, settings: &config::Routes) {
        self.accept.clone_from(&settings.accept);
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

    /// Forwards DNS queries for names outside the mesh: for our guests, which may know no other server, and for all
    /// members while this machine is an exit.
    pub(crate) fn refresh_dns_clients(&mut self, node: &Node) {
        let hosted = node.naming().hosted_guests();
        let addresses =
            |guest: &overlay::HostedGuest| guest.v4.map(IpAddr::V4).into_iter().chain([IpAddr::V6(guest.v6)]);
        let replicas = hosted.values().filter(|guest| guest.is_transient && policy::is_replica(&guest.name));
        self.desired.names.forwarding.set_replicas(replicas.flat_map(addresses).collect());
        let guests = hosted.values().flat_map(addresses).map(IpNet::from);
        let members = node.claims().network_prefixes().into_iter().filter(|_| self.is_exit());
        let clients: Vec<IpNet> = guests.chain(members).collect();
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

    /// Sends DNS queries for all names to the exit, at its current addresses.
    pub(crate) fn refresh_exit_servers(&self, node: &Node) {
        if let Some(choice) = self.desired.exit.choice() {
            self.desired.names.forwarding.set_exit_servers(Some(dns_servers_of(&choice.node, node)));
        }
    }

    /// Undoes the changes to the machine, except for the kill switch. With `is_restart`, packets for the mesh are still
    /// dropped afterwards.
    pub(crate) async fn stop(&mut self, is_restart: bool, directory: &StateDirectory) {
        // The DNS server must not outlive the rules that keep other networks away from it.
        self.stop_names(directory).await;
        self.host.undo(is_restart, directory).await;
    }

    /// Opens the kill switch, because this machine is no longer a member.
    pub(crate) async fn leave(&mut self, directory: &StateDirectory) {
        if self.desired.exit.is_closed()
            && let Err(error) = self.desired.exit.open(&mut *self.host, directory).await
        {
            tracing::error!("{error}");
        }
    }
}

/// Changes to the host.
impl HostManager {
    /// Carries out the changes that the inputs have caused. Call it after every event, until it returns `None`.
    pub(crate) async fn apply(&mut self, node: &mut Node, directory: &StateDirectory) -> Option<HostOutput> {
        self.desired.stage = Stage::Running;
        if let Some(change) = self.exit_change.take() {
            let outcome = match change.is_announced {
                false => self.begin_exit_change(change.choice, node, directory).await,
                true => self.finish_exit_change(change.choice, node, directory).await,
            };
            if outcome.is_ok() && !change.is_announced {
                self.exit_change = Some(ExitChange { is_announced: true, ..change });
                return Some(HostOutput::ExitChanged);
            }
            let is_half_done = change.is_announced && outcome.is_err();
            let _caller_may_be_gone = change.done.send(outcome);
            self.is_outdated = true;
            if is_half_done {
                self.resume_exit(node);
                return Some(HostOutput::ExitChanged);
            }
        }
        if std::mem::take(&mut self.has_new_dns_entries) {
            self.is_outdated |= self.desired.names.refresh_entries(node);
        }
        if self.is_outdated {
            self.reconcile(node, directory).await;
        }
        let addresses = std::mem::take(&mut self.has_new_addresses).then(|| node.naming().host_addresses());
        let addresses = addresses.filter(|addresses| *addresses != self.desired.interface.addresses)?;
        self.readdress(addresses, node, directory).await;
        Some(HostOutput::Readdressed)
    }

    /// Waits until [`Self::repair`] may have work. Cancel-safe.
    pub(crate) async fn changed(&mut self) {
        self.host.changed().await;
    }

    /// Restores the settings that other programs have changed.
    pub(crate) async fn repair(&mut self, node: &mut Node, directory: &StateDirectory) {
        self.host.repair(directory).await;
        let status = self.host.status();
        // Without the redirects, the DNS server must move to port 53.
        self.is_outdated |= self.redirects_ports && !status.redirects_ports;
        self.redirects_ports = status.redirects_ports;
        self.desired.names.forwarding.serve_host(status.sends_all_queries);
        self.desired.names.forwarding.set_confines_names(status.confines_names);
        self.report_ipv6(node);
    }

    /// Gives the host the desired state.
    async fn reconcile(&mut self, node: &Node, directory: &StateDirectory) {
        self.is_outdated = false;
        self.desired.names.refresh_entries(node);
        loop {
            let _shown_in_status = self.host.apply(&self.desired.state(), directory).await;
            let status = self.host.status();
            self.redirects_ports = status.redirects_ports;
            let Desired { names, interface, routes, .. } = &mut self.desired;
            names.forwarding.serve_host(status.sends_all_queries);
            names.forwarding.set_confines_names(status.confines_names);
            // The server gives up its redirects only once, so there are at most two rounds.
            if status.redirects_ports || !names.bind_directly(node.claims(), &interface.addresses) {
                return;
            }
            routes.port_redirects.clear();
        }
    }

    /// Closes the kill switch first, so that nothing leaks if a later step fails. Without a choice, restores DNS first.
    async fn begin_exit_change(
        &mut self,
        choice: Option<Choice>,
        node: &mut Node,
        directory: &StateDirectory,
    ) -> Result<(), RequestError> {
        if let Some(choice) = choice {
            let state = self.desired.state();
            self.desired.exit.close(choice, state, &mut *self.host, directory).await?;
        } else {
            self.desired.names.forwarding.set_exit_servers(None);
            self.desired.names.resolves_all_names = false;
            self.reconcile(node, directory).await;
        }
        node.naming_mut().handle_exit(choice.map(|choice| choice.node));
        Ok(())
    }

    /// Changes the routes. Then sends DNS queries to the exit or, without a choice, opens the kill switch.
    async fn finish_exit_change(
        &mut self,
        choice: Option<Choice>,
        node: &Node,
        directory: &StateDirectory,
    ) -> Result<(), RequestError> {
        self.desired.routes.exit_bypass = choice.and(self.desired.exit.bypass());
        self.reconcile(node, directory).await;
        if choice.is_none() {
            // If this fails, the desired state still has the kill switch, so it closes again.
            return self.desired.exit.open(&mut *self.host, directory).await;
        }
        self.refresh_exit_servers(node);
        self.desired.names.resolves_all_names = true;
        self.reconcile(node, directory).await;
        Ok(())
    }

    /// Makes the Node, the routes and DNS follow the saved choice of an exit.
    fn resume_exit(&mut self, node: &mut Node) {
        let choice = self.desired.exit.choice();
        node.naming_mut().handle_exit(choice.map(|choice| choice.node));
        self.desired.routes.exit_bypass = self.desired.exit.bypass();
        self.desired.names.resolves_all_names = choice.is_some();
        self.refresh_exit_servers(node);
    }

    /// Follows a change of the mesh addresses, by an admin or because this machine's other networks have changed.
    async fn readdress(&mut self, addresses: HostAddresses, node: &Node, directory: &StateDirectory) {
        let has_other_zones = addresses.ceded != self.desired.interface.addresses.ceded;
        self.desired.interface.addresses = addresses;
        // The DNS server can bind only addresses that the interface has.
        self.reconcile(node, directory).await;
        if has_other_zones {
            self.stop_names(directory).await;
            self.start_names(node);
        } else {
            self.desired.names.rebind(node.claims(), &self.desired.interface.addresses);
            self.refresh_dns_clients(node);
        }
        self.reconcile(node, directory).await;
    }

    fn start_names(&mut self, node: &Node) {
        self.desired.names.start(node.claims(), &self.desired.interface.addresses);
        self.refresh_dns_clients(node);
    }

    /// Restores the host's resolver while the server still answers, then stops the server.
    async fn stop_names(&mut self, directory: &StateDirectory) {
        let state = HostState { dns: None, ..self.desired.state() };
        let _shown_in_status = self.host.apply(&state, directory).await;
        self.desired.names.stop();
    }

    /// Without IPv6, the Node tells its peers to use only its IPv4 mesh address.
    fn report_ipv6(&mut self, node: &mut Node) {
        let is_ipv4_only = self.host.status().is_ipv4_only;
        if std::mem::replace(&mut self.is_ipv4_only, is_ipv4_only) != is_ipv4_only {
            node.peering_mut().handle_ipv4_only(is_ipv4_only, clock::now());
            let state = if is_ipv4_only { "off" } else { "on" };
            tracing::info!("IPv6 is switched {state} on this machine");
        }
    }
}

/// Requests and questions of the user.
impl HostManager {
    /// Advertises a subnet, if this machine can forward to it.
    pub fn advertise(
        &mut self,
        offer: AdvertisedRoute,
        node: &mut Node,
        directory: &StateDirectory,
    ) -> Result<(), RequestError> {
        self.require(Feature::Forwarding)?;
        self.offers.advertise(offer, node, directory)
    }

    /// Starts or stops advertising this machine as an exit.
    pub fn offer_exit(
        &mut self,
        is_offered: bool,
        node: &mut Node,
        directory: &StateDirectory,
    ) -> Result<(), RequestError> {
        if is_offered {
            self.require(Feature::Forwarding)?;
        }
        if is_offered && self.desired.exit.is_closed() {
            return Err(RequestError::UsesExit);
        }
        let expected = SocketAddr::new(node.claims().ipv4.addr().into(), name_service::PORT);
        if is_offered && !self.name_service().is_some_and(|names| names.listen.contains(&expected)) {
            return Err(RequestError::NoDnsServer);
        }
        let has_ipv6 = self.host.status().can_forward_ipv6;
        let families =
            everything().into_iter().filter(|any| is_offered && (any.addr().is_ipv4() || has_ipv6));
        self.offers.set_exit(families, node, directory)?;
        self.refresh_dns_clients(node);
        Ok(())
    }

    /// Requests a change to the exit that `selector` names, or to none. Returns that exit. `done` receives the outcome
    /// after the change.
    pub fn use_exit(
        &mut self,
        selector: Option<&str>,
        allow_lan: bool,
        done: oneshot::Sender<Result<(), RequestError>>,
        node: &Node,
    ) -> Result<Option<Selected>, RequestError> {
        if selector.is_some() {
            self.require(Feature::KillSwitch)?;
        }
        if selector.is_some() && self.is_exit() {
            return Err(RequestError::IsExit);
        }
        let selected = selector.map(|selector| node.naming().select_exit(selector)).transpose()?;
        let choice = selected.as_ref().map(|selected| Choice { node: selected.node, allow_lan });
        self.exit_change = Some(ExitChange { choice, is_announced: false, done });
        Ok(selected)
    }

    fn require(&self, feature: Feature) -> Result<(), RequestError> {
        self.host.refusal(feature).map_or(Ok(()), |reason| Err(RequestError::Unsupported(reason)))
    }

    /// Checks that an exit would cut no connection that has come in from outside the mesh, such as the owner's login.
    ///
    /// # Errors
    /// [`RequestError::CutsConnection`], which names one of them.
    pub fn check_incoming(&self, allow_lan: bool) -> Result<(), RequestError> {
        if self.desired.names.is_userspace() {
            return Ok(());
        }
        let own = &self.desired.interface.addresses.own;
        let exit = &self.desired.exit;
        let is_cut = |IncomingConnection { local, remote }: &IncomingConnection| {
            let uses_mesh = own.iter().any(|own| own.addr() == local.ip() || own.contains(&remote.ip()));
            let is_internal = local.ip().is_loopback() || remote.ip() == local.ip();
            !uses_mesh && !is_internal && exit.would_cut(remote.ip(), allow_lan)
        };
        // A system that cannot list its sockets can still use an exit.
        let incoming = listeners::incoming().unwrap_or_default();
        let Some(cut) = incoming.into_iter().filter(is_cut).min_by_key(|it| it.local.port()) else {
            return Ok(());
        };
        let is_on_lan = !exit.would_cut(cut.remote.ip(), true);
        Err(RequestError::CutsConnection { from: cut.remote.ip(), port: cut.local.port(), is_on_lan })
    }

    /// The admins' DNS entries, and their effect on this machine.
    pub fn dns_entries(&mut self, node: &Node) -> Vec<DnsEntryView> {
        self.is_outdated |= self.desired.names.refresh_entries(node);
        self.desired.names.entries()
    }

    /// Whether this machine advertises itself as an exit.
    pub(crate) fn is_exit(&self) -> bool {
        self.offers.has_exit()
    }

    /// Whether an exit is in use, and local networks bypass it.
    pub(crate) fn allows_lan(&self) -> bool {
        self.desired.exit.allows_lan()
    }

    /// Whether this machine can route a guest's internet traffic: through an exit, or because it is one.
    pub(crate) fn routes_to_internet(&self) -> bool {
        self.desired.exit.choice().is_some() || self.is_exit()
    }

    pub(crate) fn dialer(&self) -> Dialer {
        self.desired.names.dialer()
    }

    /// Name of the mesh interface.
    pub(crate) fn name(&self) -> &str {
        &self.desired.interface.name
    }

    /// MTU of the mesh interface, in bytes.
    pub(crate) fn mtu(&self) -> u32 {
        self.host.status().mtu
    }

    /// The mesh addresses that this machine uses, IPv4 first.
    pub(crate) fn own_ips(&self) -> Vec<IpAddr> {
        self.desired.interface.addresses.own.iter().map(IpNet::addr).collect()
    }

    /// `None` if the DNS server is not running.
    pub(crate) fn name_service(&self) -> Option<NameServiceView> {
        self.desired.names.view(self.host.status().resolver)
    }

    /// `None` if the DNS server is not running.
    pub(crate) fn dns_counters(&self) -> Option<Counters> {
        self.desired.names.counters()
    }

    /// The traffic that the machine's firewall must accept, for a node with these ports.
    pub(crate) fn firewall_needs(&self, port: u16, stream_port: Option<u16>) -> Needs {
        let ranges = self.desired.interface.addresses.own.iter().map(IpNet::trunc);
        let served = self.desired.routes.wanted.served.iter();
        Needs {
            interface: self.name().to_owned(),
            ranges: ranges.filter(|range| range.addr().is_ipv4() || !self.is_ipv4_only).collect(),
            port,
            stream_port,
            two_way: served.clone().filter(|route| !route.is_masqueraded).map(|route| route.prefix).collect(),
            routes: served.map(|route| (route.prefix, route.subnet())).collect(),
        }
    }

    /// The prefixes that this machine should forward, but for which it has refused a setting.
    pub(crate) fn refused_routes(&self) -> Vec<IpNet> {
        if self.desired.routes.wanted.served.is_empty() { vec![] } else { self.host.status().refused_routes }
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        self.desired.names.problems().chain(self.host.status().problems).chain(self.desired.exit.problem())
    }
}

fn dns_servers_of(exit: &NodeId, node: &Node) -> Vec<SocketAddr> {
    let view = node.status().view(clock::now());
    let peer = view.peers.iter().find(|peer| peer.node == *exit);
    let addresses = peer.into_iter().flat_map(|peer| &peer.addresses);
    addresses.map(|address| SocketAddr::new(*address, name_service::PORT)).collect()
}
