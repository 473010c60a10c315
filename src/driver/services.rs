//! Services that the user or the configuration publishes, their health, and the clients that watch the zone.
//!
//! Most answers are views of an [`overlay::Zone`], an immutable snapshot of all names: `zone` creates responses from it, and
//! `watch` a stream of changes.

mod configured;
mod request;
#[cfg(test)]
mod tests;
mod watch;
mod zone;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use arc_swap::ArcSwap;
use overlay::{
    HealthCheck, HostedGuest, HostedGuests, PublishError, PublishedService, Sharing, Target, Zone,
};
use tokio::sync::broadcast;
use tonic::{Request, Response, Status};
use wire::Name;
use wire::service::Version;

use self::request::{parse_publish, parse_unpublish};
use self::watch::{Changes, Watching};
use self::zone::Query;
use super::control_thread::ControlThread;
use super::driver::Driver;
use super::refusal::{CallError, CallErrorKind, invalid, refusal};
use crate::health::{Checker, Identity, Verdict};
use crate::metrics::ProxyCounts;
use crate::proxy::{DialError, ProxiedServiceView, ProxyError, ServiceProxy, UpstreamDialer};
use platform::clock;

/// Maximum number of concurrent watchers. Each keeps a connection open for a long time, and some must remain for other
/// commands.
const WATCHERS_MAX: usize = 16;
/// Number of zones that a watcher may lag behind. After that, its stream ends with an error. All watchers share the
/// same zones.
const ZONES_MAX: usize = 32;

#[tonic::async_trait]
impl api::services_server::Services for ControlThread {
    async fn publish(
        &self,
        call: Request<api::PublishRequest>,
    ) -> Result<Response<api::PublishReply>, Status> {
        let (definition, nodes) = parse_publish(call.into_inner())?;
        let published = self.ask(move |driver, answer| {
            if driver.node.zone().knows(&definition.name) {
                drop(answer.send(driver.publish(definition, &nodes)));
            } else {
                driver.publish_when_known(Box::new(definition), nodes, answer);
            }
        });
        published.await.map(Response::new)
    }

    async fn unpublish(
        &self,
        call: Request<api::UnpublishRequest>,
    ) -> Result<Response<api::UnpublishReply>, Status> {
        let (name, version) = parse_unpublish(&call.into_inner())?;
        self.run(move |driver| driver.unpublish(&name, version.as_ref())).await.map(Response::new)
    }

    async fn list(
        &self,
        _: Request<api::ListServicesRequest>,
    ) -> Result<Response<api::ListServicesReply>, Status> {
        self.run(|driver| Ok(driver.services_view())).await.map(Response::new)
    }

    async fn resolve(
        &self,
        call: Request<api::ResolveRequest>,
    ) -> Result<Response<api::ResolveReply>, Status> {
        let query = Query::parse(call.into_inner())?;
        let zone = self.run(|driver| Ok(driver.node.zone())).await?;
        let zone = complete(zone, query.name(), self.find(query.name().clone())).await?;
        Ok(Response::new(query.answer(&zone)?))
    }

    type WatchStream = Changes;

    async fn watch(&self, call: Request<api::WatchRequest>) -> Result<Response<Changes>, Status> {
        let name = call.into_inner().name.map(|name| name.parse::<Name>().map_err(invalid)).transpose()?;
        let mut watching = self.run(|driver| driver.watch()).await?;
        let unknown = name.as_ref().filter(|name| !watching.zone.knows(name));
        if let Some(name) = unknown {
            let found = self.find(name.clone()).await?;
            let mut zone = Zone::clone(&watching.zone);
            zone.services.extend(found.services.get(name).map(|service| (name.clone(), service.clone())));
            watching.zone = Arc::new(zone);
        }
        Ok(Response::new(watch::stream(watching, name, self.clone())))
    }
}

impl ControlThread {
    /// Looks up a service on other nodes.
    pub(super) async fn find(&self, name: Name) -> Result<Arc<Zone>, Status> {
        self.ask(move |driver, answer| driver.find_place(name, answer)).await
    }
}

/// `zone` if it is complete for this service name, otherwise the result of `lookup`.
async fn complete(
    zone: Arc<Zone>,
    name: &Name,
    lookup: impl Future<Output = Result<Arc<Zone>, Status>>,
) -> Result<Arc<Zone>, Status> {
    if zone.knows(name) { Ok(zone) } else { lookup.await }
}

/// Service state that the Node does not track.
pub(super) struct Services {
    /// Health checks of our published services.
    health: Checker,
    /// Proxies for services on other hosts.
    proxied_services: ServiceProxy,
    /// Published services that the configuration declares.
    configured: BTreeSet<Identity>,
    /// Declared services that could not be published, with the reason. They are retried.
    failed: Vec<(config::Service, String)>,
    /// The mesh addresses of our guests, by name.
    guests: BTreeMap<String, Vec<IpAddr>>,
    /// Sends each new zone to all watchers.
    zones: broadcast::Sender<Arc<Zone>>,
}

impl Services {
    pub(super) fn new(interface: &str, zone: Arc<ArcSwap<Zone>>) -> Self {
        let (zones, _nobody) = broadcast::channel(ZONES_MAX);
        let reach = UpstreamDialer::new(zone);
        let (health, proxied_services) = (Checker::new(reach.clone()), ServiceProxy::new(interface, reach));
        Self {
            health,
            proxied_services,
            configured: BTreeSet::new(),
            failed: vec![],
            guests: BTreeMap::new(),
            zones,
        }
    }

    /// The guest that a service names, if we do not host it.
    fn missing_guest<'s>(&self, service: &'s PublishedService) -> Option<&'s str> {
        service.guest().filter(|guest| !self.guests.contains_key(*guest))
    }

    /// Counters of the proxied services, for the metrics.
    pub(super) fn proxy_counts(&self) -> ProxyCounts {
        let (connections, clients) = self.proxied_services.taken();
        let proxied_services = self.proxied_services.views().count();
        ProxyCounts {
            proxied_services,
            connections: connections + clients,
            counted: self.proxied_services.counted(),
        }
    }

    /// Sends a new zone to all watchers, without waiting for slow ones.
    pub(super) fn handle_zone(&self, zone: Arc<Zone>) {
        let _nobody = self.zones.send(zone);
    }

    /// One sentence for each configured service that could not be published, and for each service that cannot be
    /// proxied. The Node reports names that belong to other members.
    pub(super) fn problems(&self) -> Vec<String> {
        let failed = self.failed.iter().map(|(_, problem)| problem.clone());
        let proxied_services = self.proxied_services.views().filter_map(|service| {
            let problem = service.problem?;
            Some(format!("Service {} cannot be proxied to {}: {problem}.", service.name, service.target))
        });
        failed.chain(proxied_services).collect()
    }

    pub(super) fn proxy_views(&self) -> impl Iterator<Item = ProxiedServiceView> {
        self.proxied_services.views()
    }

    /// Waits for the next result of a health check.
    pub(super) async fn next_verdict(&mut self) -> Verdict {
        self.health.next().await
    }
}

impl Driver {
    /// Publishes a service for the user.
    pub(super) fn publish(
        &mut self,
        definition: PublishedService,
        sharing_nodes: &[String],
    ) -> Result<api::PublishReply, CallError> {
        self.files.clear_failure();
        let (identity, port) = (identity(&definition), definition.port);
        let to = definition.target.as_ref().map(ToString::to_string);
        self.offer(definition, sharing_nodes, false)?;
        self.services.configured.remove(&identity);
        self.refresh_services();
        self.files.check_saved()?;
        let addresses = self.host.own_ips().into_iter().map(|address| SocketAddr::new(address, port));
        let (name, version) = identity;
        Ok(api::PublishReply {
            name: name.to_string(),
            version: version.map(|version| version.to_string()),
            addresses: addresses.map(|address| address.to_string()).collect(),
            to,
        })
    }

    /// Withdraws one version of a service, or all versions that this machine publishes.
    fn unpublish(
        &mut self,
        name: &Name,
        version: Option<&Version>,
    ) -> Result<api::UnpublishReply, CallError> {
        let is_meant = |ours: &Identity| {
            ours.0 == *name && version.is_none_or(|version| ours.1.as_ref() == Some(version))
        };
        let meant: Vec<Identity> = self.node.published_services().map(identity).filter(is_meant).collect();
        if meant.is_empty() {
            let what = version.map_or_else(String::new, |version| format!(" version {version}"));
            let message =
                format!("this machine does not publish {name}{what}: `hopmesh services` lists all services");
            return Err(CallError::new(CallErrorKind::NotFound, message));
        }
        self.files.clear_failure();
        let mut is_configured = false;
        for ours in &meant {
            self.node.unpublish(&ours.0, ours.1.as_ref(), clock::now()).map_err(|error| no(&error))?;
            is_configured |= self.services.configured.remove(ours);
        }
        self.refresh_services();
        self.files.check_saved()?;
        Ok(api::UnpublishReply {
            name: name.to_string(),
            withdrawn: u32::try_from(meant.len()).unwrap_or(u32::MAX),
            is_configured,
        })
    }

    /// Starts to watch the zone for a client.
    fn watch(&self) -> Result<Watching, CallError> {
        if self.services.zones.receiver_count() >= WATCHERS_MAX {
            let message = format!("{WATCHERS_MAX} watches are already open: close one of them first");
            return Err(CallError::new(CallErrorKind::Exhausted, message));
        }
        Ok(Watching { zone: self.node.zone(), zones: self.services.zones.subscribe() })
    }

    /// All services, with the targets of our proxied ones.
    fn services_view(&self) -> api::ListServicesReply {
        let targets = self
            .services
            .proxied_services
            .views()
            .map(|service| ((service.name, service.version), service.target));
        zone::services(&self.node.zone(), &targets.collect())
    }

    /// Starts the service's proxy if it needs one, then passes the service to the Node. A new service with a
    /// health check counts as unhealthy until the first check succeeds, so that its name never resolves to an
    /// untested instance.
    fn offer(
        &mut self,
        mut definition: PublishedService,
        sharing_nodes: &[String],
        is_configured: bool,
    ) -> Result<(), CallError> {
        if let Some(guest) = self.services.missing_guest(&definition) {
            let message = format!("this machine has no guest {guest}: `hopmesh guest list` shows all guests");
            return Err(CallError::new(CallErrorKind::NotFound, message));
        }
        if let Sharing::Nodes(ids) = &mut definition.sharing {
            for node in sharing_nodes {
                ids.push(self.node.select(node).map_err(|error| refusal(&error))?.node);
            }
            ids.sort_unstable();
            ids.dedup();
        }
        let (identity, is_checked) = (identity(&definition), definition.health != HealthCheck::None);
        let is_new = !self
            .node
            .published_services()
            .any(|ours| (&ours.name, &ours.version) == (&identity.0, &identity.1));
        let now = clock::now();
        let addresses = self.host.own_ips();
        let offered = match self.services.proxied_services.open(&definition, &addresses) {
            Err(error) => Err(cannot_proxy(&error)),
            Ok(()) if is_configured => {
                self.node.publish_configured(definition, now).map_err(|error| no(&error))
            }
            Ok(()) => self.node.publish(definition, now).map_err(|error| no(&error)),
        };
        if offered.is_err() {
            // An earlier service with this name and version is still valid, so restore its proxy.
            self.services.proxied_services.keep(self.node.published_services(), &addresses);
        }
        offered?;
        if is_new || !is_checked {
            self.node.handle_health(&identity.0, identity.1.as_ref(), !is_checked, now);
        }
        self.services.health.forget(&identity);
        Ok(())
    }

    /// Updates proxies and health checks after a change of services or addresses.
    pub(super) fn refresh_services(&mut self) {
        self.drain_outputs();
        let addresses = self.host.own_ips();
        self.services.proxied_services.keep(self.node.published_services(), &addresses);
        self.refresh_health_checks();
        self.refresh_proxy_health();
    }

    /// Withdraws the services of guests that are gone. The caller drains the Node's outputs.
    pub(super) fn refresh_guest_services(&mut self, hosted: &HostedGuests) {
        let addresses =
            |guest: &HostedGuest| guest.v4.map(IpAddr::V4).into_iter().chain([guest.v6.into()]).collect();
        self.services.guests =
            hosted.values().map(|guest| (guest.name.to_string(), addresses(guest))).collect();
        let orphans =
            self.node.published_services().filter(|ours| self.services.missing_guest(ours).is_some());
        for (name, version) in orphans.map(identity).collect::<Vec<_>>() {
            let _is_published = self.node.unpublish(&name, version.as_ref(), clock::now());
        }
        self.refresh_health_checks();
    }

    fn refresh_health_checks(&mut self) {
        let (own, Services { health, guests, .. }) = (self.host.own_ips(), &mut self.services);
        health.keep(self.node.published_services(), |ours| {
            ours.guest().and_then(|guest| guests.get(guest).cloned()).unwrap_or_else(|| own.clone())
        });
    }

    /// Retries proxies that could not listen: their port may be free now.
    pub(super) fn reopen_proxies(&mut self) {
        if self.services.proxied_services.views().any(|service| service.problem.is_some()) {
            self.refresh_services();
        }
    }

    /// A service is unhealthy while its proxy is not listening. Without a health check, a listening proxy is enough
    /// to be healthy.
    fn refresh_proxy_health(&mut self) {
        let judged = self.node.published_services().filter(|ours| ours.target.is_some()).filter_map(|ours| {
            let is_open = self.services.proxied_services.is_open(&identity(ours));
            (!is_open || ours.health == HealthCheck::None).then(|| (identity(ours), is_open))
        });
        for ((name, version), is_well) in judged.collect::<Vec<_>>() {
            self.node.handle_health(&name, version.as_ref(), is_well, clock::now());
        }
        self.drain_outputs();
    }

    /// Passes the result of a health check to the Node.
    pub(super) fn take_verdict(&mut self, verdict: &Verdict) {
        let Verdict { identity: ours @ (name, version), is_healthy } = verdict;
        let is_proxied = self.services.proxied_services.is_open(ours) || self.target(ours).is_none();
        self.node.handle_health(name, version.as_ref(), *is_healthy && is_proxied, clock::now());
        self.drain_outputs();
    }

    fn target(&self, (name, version): &Identity) -> Option<&Target> {
        let mut ours = self.node.published_services();
        ours.find(|ours| (&ours.name, &ours.version) == (name, version))?.target.as_ref()
    }
}

fn identity(definition: &PublishedService) -> Identity {
    (definition.name.clone(), definition.version.clone())
}

fn cannot_proxy(error: &ProxyError) -> CallError {
    let kind = match error {
        ProxyError::UpstreamDialer(DialError::Node(_)) => CallErrorKind::InvalidArgument,
        ProxyError::Thread(_) => CallErrorKind::Internal,
        ProxyError::UpstreamDialer(_)
        | ProxyError::InUse { .. }
        | ProxyError::NotPermitted { .. }
        | ProxyError::TooMany
        | ProxyError::Os { .. } => CallErrorKind::Precondition,
    };
    CallError::new(kind, error.to_string())
}

fn no(error: &PublishError) -> CallError {
    let kind = match error {
        PublishError::Port | PublishError::Ttl | PublishError::Label(_) | PublishError::TooLong => {
            CallErrorKind::InvalidArgument
        }
        PublishError::NotPublished(_) => CallErrorKind::NotFound,
        PublishError::Revoked
        | PublishError::NodeName(_)
        | PublishError::GuestName(_)
        | PublishError::WorkloadName(_)
        | PublishError::Taken { .. }
        | PublishError::TooManyShared
        | PublishError::NotShared(_)
        | PublishError::TooMany => CallErrorKind::Precondition,
    };
    CallError::new(kind, error.to_string())
}
