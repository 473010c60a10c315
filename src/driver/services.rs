//! Services that the user or the configuration publishes: their proxies and health checks.

mod certificates;
mod declaration;
mod error;
mod following;
mod warning;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;
use node::{
    HealthCheck, HostedGuest, HostedGuests, Node, PublishError, PublishedService, Sharing, Zone,
};
use platform::clock;
use platform::host::{ClosedPort, ServerPort};
use platform::listeners::user_name;
use platform::underlay::Bridge;
use problem::Problem;
use wire::Name;
use wire::record::AdvertisedRoute;
use wire::service::Version;

use self::declaration::parse_declared;
use self::error::cannot_proxy;
use super::Driver;
use crate::error::{CallError, CallErrorKind};
use crate::health::{Checker, Listeners, Verdict};
use crate::net::Network;
use crate::proxy::{
    CertificateFiles, Identity, SavedOwners, ServiceProxy, UpstreamDialer, identity,
};

/// The result of withdrawing a service.
#[derive(Debug, Clone, Copy)]
pub struct Withdrawn {
    /// The number of versions that were withdrawn.
    pub versions: usize,
    /// Whether the configuration declares one of them, so that it returns at the next start.
    pub is_configured: bool,
}

/// An input for [`Services::handle_event`].
pub(super) enum ServiceEvent {
    /// A health check has ended.
    Verdict(Verdict),
    /// A server has started or stopped listening.
    Listeners,
}

/// Service state that the Node does not track.
pub struct Services {
    /// Health checks of our published services.
    health: Checker,
    /// Where the servers of our published services listen.
    listeners: Listeners,
    /// Proxies for services on other hosts, and for servers on loopback addresses.
    proxy: ServiceProxy,
    /// The certificates for the owner's own domains.
    certificate_files: CertificateFiles,
    /// The admins' DNS entries, as the proxy has last followed them.
    dns_entries: Arc<policy::dns::Entries>,
    /// Published services that the configuration declares.
    configured: BTreeSet<Identity>,
    /// Declared services that could not be published, with the reason. They are retried.
    failed: Vec<(config::Service, Problem)>,
    /// The declared services, until they are published at the start.
    expected: Vec<PublishedService>,
    /// The mesh addresses of this machine.
    addresses: Vec<IpAddr>,
    /// The mesh addresses of our guests, by name.
    guests: BTreeMap<String, Vec<IpAddr>>,
    /// Whether the node is on its own stack.
    is_on_stack: bool,
    /// The ports that the host has closed; `None` if it cannot close any.
    closed: Option<Vec<ClosedPort>>,
}

impl Driver {
    /// Publishes a service. `sharing_nodes` selects the nodes that may publish under the same name.
    /// `server_uid` is the local user who gets the port of its server.
    ///
    /// # Errors
    /// If the service is invalid, its name belongs to another machine, or its proxy cannot listen.
    pub fn publish(
        &mut self,
        definition: PublishedService,
        sharing_nodes: &[String],
        server_uid: Option<u32>,
    ) -> Result<(), CallError> {
        self.services
            .publish(&mut self.node, definition, sharing_nodes, server_uid)
    }

    /// Withdraws one version of a service, or all versions that this machine publishes.
    ///
    /// # Errors
    /// If this machine publishes none.
    pub fn unpublish(
        &mut self,
        name: &Name,
        version: Option<&Version>,
    ) -> Result<Withdrawn, CallError> {
        self.services.unpublish(&mut self.node, name, version)
    }

    /// One problem for each configured service that could not be published, and for each service
    /// that cannot be proxied or fails its health check. The Node reports names that belong to
    /// other members.
    #[must_use]
    pub fn service_problems(&self) -> Vec<Problem> {
        self.services.problems(&self.node)
    }
}

impl Services {
    pub(super) fn new(
        interface: &str,
        network: Network,
        zone: Arc<ArcSwap<Zone>>,
        owners: &SavedOwners,
    ) -> Self {
        let is_on_stack = network.is_userspace();
        let dialer = UpstreamDialer::new(network, zone);
        dialer.owners.restore(owners);
        Self {
            health: Checker::new(dialer.clone()),
            listeners: Listeners::new(is_on_stack, dialer.owners.clone()),
            proxy: ServiceProxy::new(interface, dialer),
            certificate_files: CertificateFiles::default(),
            dns_entries: Arc::default(),
            configured: BTreeSet::new(),
            failed: vec![],
            expected: vec![],
            addresses: vec![],
            guests: BTreeMap::new(),
            is_on_stack,
            closed: None,
        }
    }

    /// See [`Driver::publish`].
    pub(crate) fn publish(
        &mut self,
        node: &mut Node,
        definition: PublishedService,
        sharing_nodes: &[String],
        server_uid: Option<u32>,
    ) -> Result<(), CallError> {
        self.check_closed_ports(&definition)?;
        self.offer(
            node,
            definition.clone(),
            sharing_nodes,
            |node, service, now| node.naming_mut().publish(service, now),
        )?;
        self.assign_port(&definition, server_uid);
        self.configured.remove(&identity(&definition));
        self.refresh(node);
        Ok(())
    }

    /// Gives the port of a service's server to a local user, if one is named.
    fn assign_port(&self, service: &PublishedService, server_uid: Option<u32>) {
        let target = service.target.as_ref();
        let port = target.map_or(service.port, |target| target.port());
        if let Some(uid) = server_uid {
            self.listeners.assign((service.protocol, port), uid);
        }
    }

    /// Declares that the server of a service is another program. On the stack, members reach it
    /// only through the proxy.
    #[must_use]
    pub fn for_other_program(&self, mut service: PublishedService) -> PublishedService {
        service.proxies_loopback |=
            self.is_on_stack && service.target.is_none() && service.guest().is_none();
        service
    }

    /// Publishes a service until this node stops. If another machine has its name, the service
    /// waits for it.
    pub(crate) fn publish_unsaved(
        &mut self,
        node: &mut Node,
        definition: PublishedService,
    ) -> Result<(), CallError> {
        self.offer(node, definition, &[], publish_configured)?;
        self.refresh(node);
        Ok(())
    }

    /// Withdraws a service of [`Self::publish_unsaved`]. Other versions stay, even if this one has
    /// no version.
    pub(crate) fn withdraw_unsaved(
        &mut self,
        node: &mut Node,
        name: &Name,
        version: Option<&Version>,
    ) {
        let _not_there = node.naming_mut().unpublish(name, version, clock::now());
        self.refresh(node);
    }

    /// See [`Driver::unpublish`].
    pub(crate) fn unpublish(
        &mut self,
        node: &mut Node,
        name: &Name,
        version: Option<&Version>,
    ) -> Result<Withdrawn, CallError> {
        let is_selected = |ours: &Identity| {
            ours.0 == *name && version.is_none_or(|version| ours.1.as_ref() == Some(version))
        };
        let selected: Vec<Identity> = node
            .naming()
            .published_services()
            .map(identity)
            .filter(is_selected)
            .collect();

        if selected.is_empty() {
            let what = version.map_or_else(String::new, |version| format!(" version {version}"));
            let message = format!(
                "this machine does not publish {name}{what}: `hopmesh services` lists all services"
            );
            return Err(CallError::new(CallErrorKind::NotFound, message));
        }

        let mut is_configured = false;
        for ours in &selected {
            node.naming_mut()
                .unpublish(&ours.0, ours.1.as_ref(), clock::now())?;
            is_configured |= self.configured.remove(ours);
        }
        self.refresh(node);
        Ok(Withdrawn {
            versions: selected.len(),
            is_configured,
        })
    }

    /// The proxies of services on other hosts.
    #[must_use]
    pub fn proxy(&self) -> &ServiceProxy {
        &self.proxy
    }

    /// The ports that the host must keep for their users.
    pub(super) fn server_ports(&self) -> Vec<ServerPort> {
        self.listeners.server_ports()
    }

    /// The users of these ports, for the next start.
    #[must_use]
    pub fn owners(&self) -> SavedOwners {
        self.listeners.saved_owners()
    }

    /// Notes the services that [`Self::start`] will serve, so that the host's first rules keep their
    /// ports closed.
    pub(super) fn expect(&mut self, node: &Node, declared: &[config::Service]) {
        let parsed = declared.iter().filter_map(|it| parse_declared(it).ok());
        self.expected = parsed.map(|(definition, _)| definition).collect();
        self.keep_listeners(node);
        self.listeners.assume_local_targets(&self.proxy);
    }

    fn keep_listeners(&mut self, node: &Node) {
        let published = node.naming().published_services();
        self.listeners.keep(published.chain(&self.expected));
    }

    /// Publishes the declared services, in addition to those that were published before the
    /// restart. The Node does not save declared services, and withdraws those of the last run that
    /// are not declared again.
    pub(super) fn start(
        &mut self,
        node: &mut Node,
        addresses: Vec<IpAddr>,
        settings: &config::Settings,
    ) {
        self.addresses = addresses;
        self.expected.clear();
        self.set_certificate_files(&settings.https.certificates);
        let saved = node
            .naming()
            .published_services()
            .map(|ours| (identity(ours), ours.health == HealthCheck::None));
        for ((name, version), is_healthy) in saved.collect::<Vec<_>>() {
            node.naming_mut()
                .handle_health(&name, version.as_ref(), is_healthy, clock::now());
        }
        self.publish_declared(node, settings.service.clone());
    }

    /// Publishes the services that the configuration declares now, and withdraws those that it no
    /// longer declares.
    pub(super) fn reconfigure(&mut self, node: &mut Node, declared: Vec<config::Service>) {
        let parsed = declared
            .iter()
            .filter_map(|service| parse_declared(service).ok());
        let wanted: BTreeSet<Identity> = parsed
            .map(|(definition, _)| identity(&definition))
            .collect();
        for (name, version) in self
            .configured
            .extract_if(.., |ours| !wanted.contains(ours))
        {
            // The user may have withdrawn it already.
            let _not_there = node
                .naming_mut()
                .unpublish(&name, version.as_ref(), clock::now());
        }
        self.failed.clear();
        self.publish_declared(node, declared);
    }

    /// Retries declared services and proxies that have failed: a node may be known by now, or a
    /// port free. Also picks up renewed certificates.
    pub(super) fn retry(&mut self, node: &mut Node) {
        if self.certificate_files.read() {
            self.refresh(node);
        }
        if !self.failed.is_empty() || self.proxy.views().any(|service| service.problem.is_some()) {
            let failed = std::mem::take(&mut self.failed);
            self.publish_declared(
                node,
                failed.into_iter().map(|(service, _)| service).collect(),
            );
        }
    }

    /// Moves proxies and health checks to this machine's new mesh addresses.
    pub(super) fn handle_addresses(&mut self, node: &mut Node, addresses: Vec<IpAddr>) {
        self.addresses = addresses;
        self.refresh(node);
    }

    /// Notes the subnets that this machine is a router for, and whether it is an exit.
    pub(super) fn handle_served_routes(&mut self, routes: &[AdvertisedRoute]) {
        self.proxy.serve_routes(routes);
    }

    /// Notes whether the host redirects ports. [`Self::retry`] opens the proxies that have waited
    /// for it.
    pub(super) fn set_can_redirect(&mut self, can_redirect: bool) {
        self.proxy.can_redirect = can_redirect;
    }

    /// Lets the containers on the machine's bridges reach its HTTPS services.
    pub(super) fn handle_bridges(&mut self, node: &mut Node, bridges: &[Bridge]) {
        if self.proxy.set_bridges(bridges) && !self.addresses.is_empty() {
            self.apply_listeners(node);
        }
    }

    /// Starts to use the new certificate of a name.
    pub(super) fn handle_certificate(&mut self, node: &mut Node, name: &Name) {
        // A service that has waited for it must not also wait for its next health check.
        for ours in node
            .naming()
            .published_services()
            .filter(|ours| ours.is_https() && ours.name == *name)
        {
            self.health.forget(&identity(ours));
        }
        self.refresh(node);
    }

    /// Withdraws the services of guests that are gone.
    pub(super) fn handle_guests(&mut self, node: &mut Node, hosted: &HostedGuests) {
        let addresses = |guest: &HostedGuest| {
            guest
                .v4
                .map(IpAddr::V4)
                .into_iter()
                .chain([guest.v6.into()])
                .collect()
        };
        self.guests = hosted
            .values()
            .map(|guest| (guest.name.to_string(), addresses(guest)))
            .collect();

        let orphans = node
            .naming()
            .published_services()
            .filter(|ours| self.missing_guest(ours).is_some());
        for (name, version) in orphans.map(identity).collect::<Vec<_>>() {
            let _is_published = node
                .naming_mut()
                .unpublish(&name, version.as_ref(), clock::now());
        }
        self.refresh_health_checks(node);
    }

    /// When [`Self::poll`] must be called at the latest.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.listeners.deadline()
    }

    /// Looks where the servers listen, unless that has just been done.
    pub(super) fn poll(&mut self, node: &mut Node, now: Instant) {
        self.follow_dns_entries(node);
        if self.listeners.is_due(now) && self.listeners.scan(&self.addresses, &self.proxy) {
            self.apply_listeners(node);
        }
    }

    /// Starts the next health check of each service.
    pub(super) fn check_health(&self) {
        self.health.start_round();
    }

    /// Waits for the next result of a health check, or for a change of a listener. Cancel-safe.
    pub(super) async fn next(&mut self) -> ServiceEvent {
        loop {
            tokio::select! {
                verdict = self.health.next() => return ServiceEvent::Verdict(verdict),
                () = self.listeners.closed() => if self.listeners.scan(&self.addresses, &self.proxy) {
                    return ServiceEvent::Listeners;
                },
            }
        }
    }

    /// Updates the proxies, and passes the health of services to the Node.
    pub(super) fn handle_event(&mut self, node: &mut Node, event: ServiceEvent) {
        let ServiceEvent::Verdict(Verdict {
            identity: checked,
            is_healthy,
        }) = event
        else {
            return self.apply_listeners(node);
        };
        let service = node
            .naming()
            .published_services()
            .find(|ours| identity(ours) == checked);
        let is_reachable =
            service.is_some_and(|ours| self.is_reachable(&self.listeners.adapt(ours)));
        node.naming_mut().handle_health(
            &checked.0,
            checked.1.as_ref(),
            is_healthy && is_reachable,
            clock::now(),
        );
    }

    /// See [`Driver::service_problems`].
    pub(crate) fn problems(&self, node: &Node) -> Vec<Problem> {
        let taken = node.naming().published_services().filter_map(|ours| {
            let (port, uids) = self.listeners.taken_from(ours)?;
            let users: Vec<_> = uids.iter().copied().map(user_name).collect();
            Some(Problem::ServicePortTaken {
                service: ours.name.to_string(),
                port,
                user: users.join(" or "),
            })
        });
        let failed = self.failed.iter().map(|(_, problem)| problem.clone());
        let unproxied = self.proxy.views().filter_map(|service| {
            let reason = service.problem?;
            Some(Problem::ServiceNotProxied {
                service: service.name.to_string(),
                target: service.target.to_string(),
                reason,
            })
        });
        failed
            .chain(taken)
            .chain(unproxied)
            .chain(self.proxy.route_problems())
            .chain(self.certificate_files.problems(clock::unix_s()))
            .chain(self.health.problems())
            .collect()
    }

    fn publish_declared(&mut self, node: &mut Node, services: Vec<config::Service>) {
        for service in services {
            let published = parse_declared(&service).and_then(|(definition, nodes)| {
                let identity = identity(&definition);
                let definition = self.for_other_program(definition);
                self.offer(node, definition.clone(), &nodes, publish_configured)?;
                self.assign_port(&definition, service.server_uid);
                self.configured.insert(identity);
                Ok(())
            });
            if let Err(error) = published {
                let problem = Problem::ServiceNotPublished {
                    service: service.name.to_string(),
                    reason: error.to_string(),
                };
                tracing::warn!("{problem}");
                self.failed.push((service, problem));
            }
        }
        self.refresh(node);
    }

    /// Starts the service's proxy if it needs one, then passes the service to the Node with
    /// `publish`. A new service with a health check counts as unhealthy until the first check
    /// succeeds, so that its name never resolves to an untested instance.
    fn offer(
        &mut self,
        node: &mut Node,
        mut definition: PublishedService,
        sharing_nodes: &[String],
        publish: fn(&mut Node, PublishedService, Instant) -> Result<(), PublishError>,
    ) -> Result<(), CallError> {
        if let Some(guest) = self.missing_guest(&definition) {
            let message =
                format!("this machine has no guest {guest}: `hopmesh guest list` shows all guests");
            return Err(CallError::new(CallErrorKind::NotFound, message));
        }
        check_shared_server(node, &definition)?;

        if let Sharing::Nodes(ids) = &mut definition.sharing {
            for selector in sharing_nodes {
                ids.push(node.membership().select(selector)?.node);
            }
            ids.sort_unstable();
            ids.dedup();
        }

        let offered = identity(&definition);
        let is_checked = definition.health != HealthCheck::None;
        let is_new = !node
            .naming()
            .published_services()
            .any(|ours| identity(ours) == offered);
        let now = clock::now();

        let mut proxied = Ok(());
        if definition.target.is_some() {
            proxied = self
                .proxy
                .open(&definition, &self.addresses)
                .map_err(|error| cannot_proxy(&error));
        }
        let published = proxied.and_then(|()| Ok(publish(node, definition, now)?));
        // An earlier service with this name and version is still valid, so restore its proxy. A
        // `refresh` would release the ports of the declared services that are still to come.
        published.inspect_err(|_| self.apply_listeners(node))?;

        if is_new || !is_checked {
            node.naming_mut()
                .handle_health(&offered.0, offered.1.as_ref(), !is_checked, now);
        }
        self.health.forget(&offered);
        Ok(())
    }

    /// The guest that a service names, if we do not host it.
    fn missing_guest<'s>(&self, service: &'s PublishedService) -> Option<&'s str> {
        service
            .guest()
            .filter(|guest| !self.guests.contains_key(*guest))
    }

    /// Passes a new snapshot to the proxies.
    pub(super) fn handle_tables(&self, tables: &node::Tables) {
        self.proxy.handle_tables(tables);
    }

    /// Updates proxies and health checks after services, addresses or certificates have changed.
    pub(super) fn refresh(&mut self, node: &mut Node) {
        self.refresh_certificates(node);
        self.keep_listeners(node);
        // Before `start`, the declared services are still missing.
        if !self.addresses.is_empty() {
            self.listeners.release_ports();
        }
        self.listeners.scan(&self.addresses, &self.proxy);
        self.apply_listeners(node);
    }
}

/// Services with the same server share a proxy, so they must agree on the PROXY header. Without it,
/// callers could send their own.
fn check_shared_server(node: &Node, new: &PublishedService) -> Result<(), CallError> {
    let disagrees = |other: &&PublishedService| {
        (other.protocol, other.port) == (new.protocol, new.port)
            && other.proxies_loopback
            && new.proxies_loopback
            && other.sends_proxy_header != new.sends_proxy_header
            && identity(other) != identity(new)
    };
    let Some(other) = node.naming().published_services().find(disagrees) else {
        return Ok(());
    };
    let message = format!(
        "the service {} has the same server, so both need --proxy-protocol or neither: withdraw \
         it first",
        other.name
    );
    Err(CallError::new(CallErrorKind::Precondition, message))
}

fn publish_configured(
    node: &mut Node,
    service: PublishedService,
    now: Instant,
) -> Result<(), PublishError> {
    node.naming_mut().publish_configured(service, now)
}
