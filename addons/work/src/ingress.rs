//! An Ingress becomes names with HTTPS, through the node's proxy.
//!
//! 1. A change is refused if it would give a name to two objects.
//! 2. The deployers reserve each name for the hosts of the workloads behind its service.
//! 3. Each machine with an endpoint of that service publishes the name, with that pod as its
//!    target.
//!
//! The node saves these instances. So they keep working while the agent is down, and the next agent
//! withdraws those that are outdated.

mod ownership;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use api::{PublishRequest, Sharing, UnpublishRequest};
use sdk::report::Problem;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::{Code, Status};
use work_model::{Backend, BackendPort, Key, Port, Site};

use self::ownership::{all_sites, describe, owner, sites_in_force};
use crate::agent::Agent;
use crate::catalog::Service;
use crate::limits::{INGRESS_CALLS_MAX, INGRESS_TTL_S, RETRY, RETRY_MAX};
use crate::mirror::Mirror;

/// The version of our instances. Without one, they would replace a user's instance of that name.
const VERSION: &str = "ingress";
/// Marks our instances, because a user may choose the same version.
const LABEL: &str = "hopmesh.ingress";
const HTTPS_PORT: u32 = 443;

/// The state of this machine's instances.
pub(crate) struct Ingresses {
    /// Why the node does not serve a name that it should.
    failures: RefCell<BTreeMap<String, String>>,
    calls: Semaphore,
}

/// Where the requests for a name go.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Target {
    pod: SocketAddrV4,
    names_callers: bool,
}

/// A name that this machine serves. Dropping it ends its task, but does not withdraw the name.
struct Publication {
    target: Target,
    /// The connection to the daemon. A restarted one may have lost port 443.
    epoch: u64,
    _task: JoinSet<()>,
}

impl Ingresses {
    pub(crate) fn new() -> Self {
        Self {
            failures: RefCell::default(),
            calls: Semaphore::new(INGRESS_CALLS_MAX),
        }
    }
}

/// Keeps this machine's instances equal to the Ingresses whose pods it runs.
pub(crate) async fn serve(agent: Rc<Agent>) {
    let mut catalog = agent.services.changes();
    let mut store = agent.store.subscribe();
    let mut mirror = agent.mirror.subscribe();
    let mut publications = BTreeMap::new();
    loop {
        let wanted = wanted_targets(&agent, &agent.services.current().await);
        let outdated = outdated_names(&agent, &publications, &wanted);
        update_publications(&agent, &mut publications, wanted);
        let withdrawn = withdraw(&agent, outdated).await;

        tokio::select! {
            _ = catalog.changed() => {}
            _ = store.changed() => {}
            _ = mirror.changed() => {}
            () = sleep(RETRY), if withdrawn.is_err() => {}
        }
    }
}

/// The reasons for which names of Ingresses do not work, as far as this machine knows them.
pub(crate) fn problems(agent: &Agent) -> Vec<Problem> {
    let Some(services) = agent.services.changes().borrow().clone() else {
        return vec![];
    };
    let store = agent.store.borrow();
    let mut problems = vec![];
    for (ingress, site) in all_sites(&store) {
        if let Some(reason) = obstacle(agent, &services, ingress, site) {
            let (ingress, name) = (&ingress.name, &site.name);
            let text = format!("The Ingress {ingress} does not answer at {name}: {reason}.");
            problems.push(Problem::new("ingress-unpublished", text));
        }
    }
    problems.dedup();
    problems
}

/// Why this machine does not serve a site. It is no problem that the pods run elsewhere.
fn obstacle(agent: &Agent, services: &[Service], ingress: &Key, site: &Site) -> Option<String> {
    let owner = owner(&agent.store.borrow(), &site.name)?;
    if owner != *ingress {
        let owner = describe(&owner);
        return Some(format!("{owner} has that name, so choose another host"));
    }
    match local_targets(agent, services, &site.backend) {
        Ok(_) => agent.ingresses.failures.borrow().get(&site.name).cloned(),
        Err(error) => Some(error.to_string()),
    }
}

/// The names that this machine should serve, each with the pods that it may use.
fn wanted_targets(agent: &Agent, services: &[Service]) -> BTreeMap<String, Vec<Target>> {
    let store = agent.store.borrow();
    let mut wanted = BTreeMap::new();
    for (name, (_, site)) in sites_in_force(&store) {
        let targets = local_targets(agent, services, &site.backend).unwrap_or_default();
        if !targets.is_empty() {
            let names_callers = site.names_callers;
            let targets = targets.into_iter().map(|pod| Target { pod, names_callers });
            wanted.insert(name.to_owned(), targets.collect());
        }
    }
    wanted
}

/// The endpoints of a backend on this machine. Fails if the backend does not exist, or if network
/// policies close all of them.
fn local_targets(
    agent: &Agent,
    services: &[Service],
    Backend { service, port }: &Backend,
) -> Result<Vec<SocketAddrV4>> {
    let found = services.iter().find(|one| one.name == *service);
    let found = found.filter(|one| one.options.external_name.is_none());
    let found = found.with_context(|| format!("create the service {service}, with a selector"))?;
    let index = port_index(found, port)
        .with_context(|| format!("add the TCP port {port} to the service {service}"))?;

    let mut has_pods = false;
    let mut targets = vec![];
    for target in found.targets(index) {
        if let Some(pod) = agent.local_pod(*target.ip()) {
            has_pods = true;
            let port = Port {
                number: target.port(),
                is_udp: false,
            };
            targets.extend(
                agent
                    .is_open(&pod.context, services, port)
                    .then_some(target),
            );
        }
    }
    ensure!(
        !has_pods || !targets.is_empty(),
        "a NetworkPolicy closes the port of the pods behind {service}, so list that port there"
    );
    Ok(targets)
}

fn port_index(service: &Service, wanted: &BackendPort) -> Option<usize> {
    (0..service.ports.len()).find(|index| {
        let (port, _) = service.ports[*index];
        let options = service.options.ports.get(*index);
        !port.is_udp
            && match wanted {
                BackendPort::Number(number) => port.number == *number,
                BackendPort::Name(name) => options.is_some_and(|options| options.name == *name),
            }
    })
}

/// The names that this agent or an earlier one has published, and that are no longer wanted.
fn outdated_names(
    agent: &Agent,
    publications: &BTreeMap<String, Publication>,
    wanted: &BTreeMap<String, Vec<Target>>,
) -> BTreeSet<String> {
    let mirror = agent.mirror.borrow();
    let listed = mirror.instances.keys().map(|(name, _)| name);
    listed
        .filter(|name| instance(&mirror, name).is_some())
        .chain(publications.keys())
        .filter(|name| !wanted.contains_key(*name))
        .cloned()
        .collect()
}

/// A name keeps its pod for as long as it can, because a new target ends all connections.
fn update_publications(
    agent: &Rc<Agent>,
    publications: &mut BTreeMap<String, Publication>,
    wanted: BTreeMap<String, Vec<Target>>,
) {
    let epoch = agent.mirror.borrow().epoch;
    publications.retain(|name, old| {
        let is_usable = |targets: &Vec<_>| targets.contains(&old.target);
        old.epoch == epoch && wanted.get(name).is_some_and(is_usable)
    });
    let mut failures = agent.ingresses.failures.borrow_mut();
    failures.retain(|name, _| publications.contains_key(name));

    for (name, targets) in wanted {
        publications.entry(name.clone()).or_insert_with(|| {
            let target = targets[0];
            let mut task = JoinSet::new();
            task.spawn_local(keep_published(agent.clone(), name, target));
            Publication {
                target,
                epoch,
                _task: task,
            }
        });
    }
}

/// Publishes a name, and does so again after a failure or when the instance disappears.
async fn keep_published(agent: Rc<Agent>, name: String, target: Target) {
    let mut mirror = agent.mirror.subscribe();
    let is_healthy = |mirror: &Mirror| instance(mirror, &name).is_some_and(|one| one.is_healthy);
    let is_gone = |mirror: &Mirror| instance(mirror, &name).is_none();
    let mut pause = RETRY;
    loop {
        match publish(&agent, &name, target).await {
            Ok(warning) => {
                // The instance is unhealthy until it has its certificate.
                note_failure(&agent, &name, warning);
                drop(mirror.wait_for(is_healthy).await);
                note_failure(&agent, &name, None);
                drop(mirror.wait_for(is_gone).await);
                pause = RETRY;
            }
            Err(error) => {
                note_failure(&agent, &name, Some(explain(&error)));
                sleep(pause).await;
                pause = RETRY_MAX.min(pause * 2);
            }
        }
    }
}

/// Returns a reason if the name has no certificate yet.
async fn publish(agent: &Agent, name: &str, target: Target) -> Result<Option<String>, Status> {
    let request = PublishRequest {
        name: name.into(),
        version: Some(VERSION.into()),
        labels: [(LABEL.into(), "true".into())].into(),
        port: target.pod.port().into(),
        to: Some(target.pod.to_string()),
        identity_headers: target.names_callers,
        https_port: Some(HTTPS_PORT),
        // After a reboot, the node restores the instance before its pod exists.
        health: "tcp".into(),
        ttl_s: INGRESS_TTL_S,
        sharing: Sharing::Members.into(),
        ..PublishRequest::default()
    };
    let _permit = agent.ingresses.calls.acquire().await;
    let reply = agent.node.client()?.services().publish(request).await?;
    let mut warnings = reply.into_inner().warning_details.into_iter();
    let pending = warnings.find(|warning| warning.code == "certificate-pending");
    Ok(pending.map(|it| {
        it.text
            .trim_end_matches('.')
            .replacen("It has", "it has", 1)
    }))
}

/// The node's own advice for a taken port names an option that an Ingress lacks.
fn explain(error: &Status) -> String {
    if error.message().contains("--https-port") {
        format!(
            "the node cannot serve it on port {HTTPS_PORT}, so free that port (see `ss -tlnp`), or \
             move the pods to another machine"
        )
    } else {
        error.message().into()
    }
}

fn note_failure(agent: &Agent, name: &str, reason: Option<String>) {
    let mut failures = agent.ingresses.failures.borrow_mut();
    let earlier = failures.remove(name);
    let Some(reason) = reason else { return };
    if earlier.as_ref() != Some(&reason) {
        tracing::warn!("cannot serve the name {name} of an Ingress yet: {reason}");
    }
    failures.insert(name.into(), reason);
}

async fn withdraw(agent: &Agent, names: BTreeSet<String>) -> Result<(), Status> {
    for name in names {
        let version = Some(VERSION.into());
        let mut services = agent.node.client()?.services();
        match services.unpublish(UnpublishRequest { name, version }).await {
            Err(error) if error.code() != Code::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// This machine's instance for the name of an Ingress.
fn instance<'a>(mirror: &'a Mirror, name: &str) -> Option<&'a api::Instance> {
    let instance = mirror.instances.get(&(name.into(), Some(VERSION.into())))?;
    instance.labels.contains_key(LABEL).then_some(instance)
}
