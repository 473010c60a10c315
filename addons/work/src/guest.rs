//! A pod on the mesh: its guest wire, its names, and the ports of the services that select it.

use std::net::Ipv4Addr;
use std::rc::Rc;

use anyhow::Result;
use api::{OpenWireRequest, PublishRequest, Wire, WireRole};
use tokio::time::sleep;
use tonic::Code;
use work_compose::project_of;
use work_runtime::{Action, Isolation, Redirect, Route};

use crate::account::ApiServer;
use crate::agent::Agent;
use crate::catalog::Service;
use crate::limits::{PROBE_LEASE_S, RETRY, RETRY_MAX, VWIRE_LEASE_S};
use crate::names::{self, GUEST_LABEL};
use crate::pod::Pod;

/// Marks our wires, because an agent that runs as root also sees the wires of other programs.
const VWIRE_PREFIX: &str = "work.";

/// The rules that the runner has applied. Those of a pod that already runs are unknown.
#[derive(Default)]
struct Firewall {
    services: Option<Rc<[Service]>>,
    redirects: Option<Vec<Redirect>>,
    routes: Option<Vec<Route>>,
    isolation: Option<Option<Isolation>>,
}

pub(crate) fn vwire_id(pod: &str) -> String {
    format!("{VWIRE_PREFIX}{pod}")
}

pub(crate) fn pod_of(vwire_id: &str) -> Option<&str> {
    vwire_id.strip_prefix(VWIRE_PREFIX)
}

/// Waits until the pod has its device.
pub(crate) async fn attached(agent: &Agent, pod: &str) -> Result<Wire> {
    let id = vwire_id(pod);
    let is_attached = |vwire: &Wire| !vwire.interface.is_empty() && !vwire.addresses.is_empty();
    let mut mirror = agent.mirror.subscribe();
    Ok(mirror
        .wait_for(|mirror| mirror.vwires.get(&id).is_some_and(is_attached))
        .await?
        .vwires[&id]
        .clone())
}

/// Restores the wire, the firewall and the names whenever they are missing or outdated. Returns
/// only after a failure.
pub(crate) async fn keep(
    agent: &Agent,
    pod: &Pod,
    server: &ApiServer,
    succeeded: impl Fn(),
) -> Result<()> {
    let guest = pod.context.guest.as_ref().unwrap_or(&pod.name);
    let mut mirror = agent.mirror.subscribe();
    let mut catalog = agent.services.changes();
    let mut store = agent.store.subscribe();
    // The firewall of a Compose service follows the other replicas of its project.
    let has_project = project_of(&pod.context.slot.workload, &pod.context.labels).is_some();
    let mut network = agent.network.subscribe();
    let mut exposure = pod.exposure.subscribe();
    let mut firewall = Firewall::default();
    let mut published = vec![];
    let mut epoch = 0;
    let mut pause = RETRY;
    loop {
        let is_missing = mirror
            .borrow()
            .vwires
            .get(&vwire_id(&pod.name))
            .is_none_or(|vwire| vwire.interface.is_empty());
        if is_missing || epoch != mirror.borrow().epoch {
            published = vec![];
            epoch = mirror.borrow().epoch;
            connect(agent, pod, guest, &mut firewall, server).await?;
        }
        server.start(agent, pod).await?;
        let services = firewall.update(agent, pod).await?;
        let instances = names::instances(
            &pod.context,
            guest,
            *exposure.borrow_and_update(),
            &services,
        );
        let new = instances.iter().filter(|it| !published.contains(*it));
        let refused = publish(agent, pod, new, pause == RETRY).await?;
        withdraw(agent, &pod.name, &instances).await?;
        published = instances;
        published.retain(|instance| !refused.contains(instance));
        pause = if refused.is_empty() {
            RETRY
        } else {
            RETRY_MAX.min(pause * 2)
        };
        succeeded();
        tokio::select! {
            _ = mirror.changed() => {}
            _ = catalog.changed() => {}
            _ = store.changed() => {}
            _ = network.changed(), if has_project => {}
            _ = exposure.changed() => {}
            () = sleep(pause), if !refused.is_empty() => {}
        }
    }
}

/// Returns the instances of services whose names are not available.
async fn publish(
    agent: &Agent,
    pod: &Pod,
    instances: impl Iterator<Item = &PublishRequest>,
    is_first_attempt: bool,
) -> Result<Vec<PublishRequest>> {
    let mut refused = vec![];
    for instance in instances {
        let mut services = agent.node.client()?.services();
        match services.publish(instance.clone()).await {
            // A service whose name is taken must not make the replica unready. The request that
            // lists its workload may also be on its way.
            Err(error)
                if instance.name != pod.context.slot.workload
                    && error.code() == Code::FailedPrecondition =>
            {
                if is_first_attempt {
                    tracing::warn!(
                        "cannot publish the service {} yet: {}",
                        instance.name,
                        error.message()
                    );
                }
                refused.push(instance.clone());
            }
            result => drop(result?),
        }
    }
    Ok(refused)
}

async fn connect(
    agent: &Agent,
    pod: &Pod,
    guest: &str,
    firewall: &mut Firewall,
    server: &ApiServer,
) -> Result<()> {
    let _permit = agent.vwire_calls.acquire().await;
    let client = agent.node.client()?;
    let id = vwire_id(&pod.name);
    let known = client
        .wires()
        .list(api::ListWiresRequest { id: id.clone() })
        .await?
        .into_inner()
        .message()
        .await?;
    let vwire = match known {
        Some(vwire) if !vwire.interface.is_empty() => return Ok(()),
        Some(vwire) if !vwire.addresses.is_empty() => vwire,
        _ => agent.open_guest(&pod.name, guest, VWIRE_LEASE_S).await?,
    };
    let device = agent.runner.connect(&pod.name, (&vwire).into()).await?;
    // The processes start when the device is attached, and may use a service at once.
    firewall.update(agent, pod).await?;
    server.start(agent, pod).await?;
    let descriptor = Some(client.send_descriptor(device));
    let internet = crate::internet::access(agent, pod);
    client
        .wires()
        .attach(api::AttachWireRequest {
            id,
            descriptor,
            context: vec![],
            internet,
        })
        .await?;
    Ok(())
}

impl Firewall {
    /// Applies the current policies and services, and returns the services that lead to the pod.
    async fn update(&mut self, agent: &Agent, pod: &Pod) -> Result<Vec<Service>> {
        let services = agent.services.current().await;
        let isolation = agent.isolation(&pod.context, &services);
        if self.isolation.as_ref() != Some(&isolation) {
            agent
                .change_firewall(&pod.name, Action::Isolate(isolation.clone()))
                .await?;
            self.isolation = Some(isolation);
        }
        let own = agent.services_of(&pod.context, &services);
        let redirects = names::redirects(&pod.context, &own);
        if self.redirects.as_ref() != Some(&redirects) {
            agent
                .change_firewall(&pod.name, Action::Redirect(redirects.clone()))
                .await?;
            self.redirects = Some(redirects);
        }
        if self
            .services
            .as_ref()
            .is_some_and(|applied| Rc::ptr_eq(applied, &services))
        {
            return Ok(own);
        }
        let routes = agent.routes(pod, &services);
        if self.routes.as_ref() != Some(&routes) {
            agent
                .change_firewall(&pod.name, Action::Route(routes.clone()))
                .await?;
            self.routes = Some(routes);
        }
        self.services = Some(services);
        Ok(own)
    }
}

/// Withdraws the instances of a pod, except for `kept`.
pub(crate) async fn withdraw(agent: &Agent, pod: &str, kept: &[PublishRequest]) -> Result<()> {
    let mut outdated = vec![];
    let request = agent
        .mirror
        .borrow()
        .vwires
        .get(&vwire_id(pod))
        .and_then(|vwire| vwire.request.clone());
    // Instances end with their guest.
    let Some(guest) = request.map(|request| request.service) else {
        return Ok(());
    };
    for (key @ (name, version), instance) in &agent.mirror.borrow().instances {
        let is_ours = instance.labels.get(GUEST_LABEL) == Some(&guest);
        if is_ours
            && kept
                .iter()
                .all(|one| (&one.name, &one.version) != (name, version))
        {
            outdated.push(key.clone());
        }
    }
    for (name, version) in outdated {
        match agent
            .node
            .client()?
            .services()
            .unpublish(api::UnpublishRequest { name, version })
            .await
        {
            Err(error) if error.code() != Code::NotFound => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

impl Agent {
    /// The pod of this machine that has an address.
    pub(crate) fn local_pod(&self, address: Ipv4Addr) -> Option<Rc<Pod>> {
        let address = address.to_string();
        let mirror = self.mirror.borrow();
        let mut vwires = mirror.vwires.iter();
        let (id, _) = vwires.find(|(_, vwire)| vwire.addresses.contains(&address))?;
        self.pods.borrow().get(pod_of(id)?).cloned()
    }

    /// Reserves a block of guest addresses early. An admin must assign the block, and may be
    /// offline when a replica arrives.
    pub(crate) async fn reserve_addresses(&self) -> Result<()> {
        self.open_guest("work-offer", "work-offer", PROBE_LEASE_S)
            .await?;
        self.close_guest("work-offer").await
    }

    async fn open_guest(&self, name: &str, guest: &str, lease_s: u32) -> Result<Wire> {
        self.close_guest(name).await?;
        let id = vwire_id(name);
        let role = WireRole::Guest.into();
        let request = OpenWireRequest {
            id,
            role,
            service: guest.into(),
            lease_s,
            ..OpenWireRequest::default()
        };
        Ok(self
            .node
            .client()?
            .wires()
            .open(request)
            .await?
            .into_inner())
    }

    pub(crate) async fn close_guest(&self, name: &str) -> Result<()> {
        self.node
            .client()?
            .wires()
            .close(api::CloseWireRequest { id: vwire_id(name) })
            .await?;
        Ok(())
    }
}
