//! Keeps the catalog of services current, and gives it to the node's DNS server and to each pod's
//! firewall.
//!
//! Both keep their last state while the agent is down, so names and cluster addresses keep working.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::rc::Rc;

use anyhow::{Result, ensure};
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;
use work_model::{Content, Error, Key, NODE_PORTS, Port, PortRange, ServiceOptions};
use work_runtime::limits::TARGETS_MAX;
use work_runtime::{Action, Route};

use crate::account;
use crate::agent::{Agent, update};
use crate::catalog::{self, Instances, Service};
use crate::limits::{
    AFFINITIES_MAX, DNS_NAME_MAX, FIREWALL_CALLS_MAX, PLAN_PAUSE, PORTS_MAX, RETRY, RETRY_MAX,
};
use crate::pod::Pod;
use crate::store::digest;

pub(crate) struct Services {
    /// `mirror.rs` copies them from the daemon.
    pub(crate) instances: watch::Sender<Instances>,
    /// `None` until the daemon has listed the instances.
    catalog: watch::Sender<Option<Rc<[Service]>>>,
    /// The endpoint of each client and service with affinity.
    affinities: RefCell<BTreeMap<(String, String), Ipv4Addr>>,
    firewall_calls: Semaphore,
    /// Why a LAN port is closed, by its number and whether it is UDP.
    pub(crate) port_failures: RefCell<BTreeMap<(u16, bool), String>>,
    /// The machine's LANs, while it offers a port there.
    pub(crate) survey: RefCell<hub::Survey>,
}

impl Services {
    pub(crate) fn new() -> Self {
        Self {
            instances: watch::Sender::default(),
            catalog: watch::Sender::default(),
            affinities: RefCell::default(),
            port_failures: RefCell::default(),
            survey: RefCell::default(),
            firewall_calls: Semaphore::new(FIREWALL_CALLS_MAX),
        }
    }

    pub(crate) fn changes(&self) -> watch::Receiver<Option<Rc<[Service]>>> {
        self.catalog.subscribe()
    }

    /// Waits for the first catalog. An empty one would cut off the pods that already run.
    pub(crate) async fn current(&self) -> Rc<[Service]> {
        drop(self.changes().wait_for(Option::is_some).await);
        self.catalog.borrow().clone().unwrap_or_default()
    }

    /// The targets that a client may use. With affinity, it keeps one endpoint for as long as that
    /// is ready.
    pub(crate) fn choose(
        &self,
        client: &str,
        service: &Service,
        targets: &[SocketAddrV4],
    ) -> Vec<SocketAddrV4> {
        if !service.options.has_affinity {
            return targets.to_vec();
        }
        let mut affinities = self.affinities.borrow_mut();
        let key = (client.to_owned(), service.name.clone());
        let earlier = affinities.remove(&key);
        // The hash gives the same result on other machines and after a restart.
        let rank = |target: &&SocketAddrV4| {
            (
                Some(*target.ip()) == earlier,
                digest(&format!("{client} {}", target.ip())),
            )
        };
        let chosen = targets.iter().max_by_key(rank).copied();
        if affinities.len() >= AFFINITIES_MAX {
            affinities.pop_first();
        }
        affinities.extend(chosen.map(|target| (key, *target.ip())));
        chosen.into_iter().collect()
    }
}

pub(crate) async fn follow(agent: Rc<Agent>) {
    drop(
        agent
            .mirror
            .subscribe()
            .wait_for(|mirror| mirror.epoch > 0)
            .await,
    );
    tokio::join!(
        keep_catalog(&agent),
        keep_names(&agent),
        crate::lan::follow(&agent),
        crate::node_ports::serve(&agent)
    );
}

async fn keep_catalog(agent: &Agent) {
    let mut store = agent.store.subscribe();
    let mut instances = agent.services.instances.subscribe();
    loop {
        let services = {
            let store = store.borrow_and_update();
            let objects = store
                .versions
                .iter()
                .map(|(key, version)| (key, &version.manifest.content));
            catalog::build(objects, &instances.borrow_and_update())
        };
        update(&agent.services.catalog, Some(services.into()));
        tokio::select! {
            _ = store.changed() => {}
            _ = instances.changed() => {}
        }
        // The daemon reports the removal of one endpoint and the addition of its successor
        // separately.
        sleep(PLAN_PAUSE).await;
    }
}

async fn keep_names(agent: &Agent) {
    let mut changes = agent.services.changes();
    let mut mirror = agent.mirror.subscribe();
    let mut pause = RETRY;
    loop {
        let epoch = mirror.borrow().epoch;
        changes.mark_unchanged();
        let request = api::SetDnsViewRequest {
            records: catalog::records(&agent.services.current().await),
            search_domain: Some(catalog::search_domain()),
        };
        let set = set_dns_view(agent, request).await;
        match &set {
            Err(error) if agent.node.is_running() && pause == RETRY => {
                tracing::warn!(
                    "replicas cannot resolve services: {}; upgrade the node",
                    error.message()
                );
            }
            _ => {}
        }
        pause = if set.is_ok() {
            RETRY
        } else {
            RETRY_MAX.min(pause * 2)
        };
        tokio::select! {
            _ = changes.changed() => {}
            _ = mirror.wait_for(|mirror| mirror.epoch != epoch) => {}
            () = sleep(pause), if set.is_err() => {}
        }
    }
}

async fn set_dns_view(agent: &Agent, request: api::SetDnsViewRequest) -> Result<(), tonic::Status> {
    let mut wires = agent.node.client()?.wires();
    wires.set_dns_view(request).await?;
    Ok(())
}

impl Agent {
    /// The routes to the cluster addresses, for one pod.
    pub(crate) fn routes(&self, pod: &Pod, services: &[Service]) -> Vec<Route> {
        let mut routes = if pod.context.credentials.is_some() {
            account::routes()
        } else {
            vec![]
        };
        let mut room = TARGETS_MAX - routes.len();
        for service in services {
            for mut route in service.routes() {
                route.targets = self.services.choose(&pod.name, service, &route.targets);
                let Some(rest) = room.checked_sub(route.targets.len().max(1)) else {
                    tracing::warn!(
                        "the services have more than {TARGETS_MAX} ports of endpoints: delete some"
                    );
                    return routes;
                };
                room = rest;
                routes.push(route);
            }
        }
        routes
    }

    /// Sends an action for a pod's firewall to the runner.
    pub(crate) async fn change_firewall(&self, pod: &str, action: Action) -> Result<()> {
        let _permit = self.services.firewall_calls.acquire().await;
        self.runner.act(pod, action).await
    }

    /// Variables such as `REDIS_SERVICE_HOST`, for the services that a namespace has now.
    pub(crate) fn service_variables(&self, namespace: &str) -> BTreeMap<String, String> {
        catalog::variables(
            self.services
                .catalog
                .borrow()
                .as_deref()
                .unwrap_or_default(),
            namespace,
        )
    }

    /// Checks that no other service has the cluster address or a node port of an object.
    pub(crate) fn require_free_ports(&self, key: &Key, content: &Content) -> Result<(), Error> {
        let Some(service) = Service::new(key, content) else {
            return Ok(());
        };
        let store = self.store.borrow();
        let others = store.versions.iter().filter(|(other, _)| *other != key);
        let others =
            others.filter_map(|(key, version)| Service::new(key, &version.manifest.content));
        let conflict = others
            .chain([Service::api()])
            .find_map(|other| service.conflict(&other));
        conflict.map_or(Ok(()), |text| Err(Error::Invalid(text)))
    }
}

/// Checks the options of a service. One invalid name would make the node refuse the records of all
/// services.
pub(crate) fn check(ports: &[(Port, u16)], options: &ServiceOptions) -> Result<()> {
    ensure!(
        [0, ports.len()].contains(&options.ports.len()),
        "each port of a service needs its options"
    );
    let is_valid = |range: &PortRange| !range.numbers.is_empty() && *range.numbers.start() > 0;
    ensure!(
        options.ranges.len() <= PORTS_MAX && options.ranges.iter().all(is_valid),
        "a service has up to {PORTS_MAX} ranges of ports from 1 to 65535"
    );
    for port in &options.ports {
        if !port.name.is_empty() {
            // The name gets an underscore in SRV records.
            work_runtime::check::label(&format!("x{}", port.name))?;
        }
        ensure!(
            port.node_port
                .is_none_or(|number| NODE_PORTS.contains(&number)),
            "a node port is a number from {} to {}",
            NODE_PORTS.start(),
            NODE_PORTS.end()
        );
    }
    if let Some(name) = &options.external_name {
        let mut labels = name.strip_suffix('.').unwrap_or(name).split('.');
        let is_valid = name.len() <= DNS_NAME_MAX
            && name.parse::<IpAddr>().is_err()
            && labels.all(|label| work_runtime::check::label(label).is_ok());
        ensure!(
            is_valid,
            "{name:?} is not a DNS name such as db.example.org"
        );
    }
    Ok(())
}
