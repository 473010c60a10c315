//! A pod on the mesh: its guest wire, its names, and the ports of the services that select it.

use anyhow::Result;
use api::{OpenWireRequest, Protocol, PublishRequest, Sharing, Wire, WireRole};
use tonic::Code;
use work_model::{Content, Port};
use work_placement::Exposure;
use work_runtime::{Action, Redirect};

use crate::agent::Agent;
use crate::limits::{PROBE_LEASE_S, VWIRE_LEASE_S};
use crate::pod::Pod;

/// This label places an instance at the addresses of a guest.
const GUEST_LABEL: &str = "hopmesh.guest";
/// Marks our wires, because an agent that runs as root also sees the wires of other programs.
const VWIRE_PREFIX: &str = "work.";
/// A name needs a port, so a replica without a port publishes the discard port.
const NO_PORT: Port = Port { number: 9, is_udp: false };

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
    Ok(mirror.wait_for(|mirror| mirror.vwires.get(&id).is_some_and(is_attached)).await?.vwires[&id].clone())
}

/// Restores the wire and the names whenever the daemon lacks them. Returns only after a failure.
pub(crate) async fn keep(agent: &Agent, pod: &Pod, succeeded: impl Fn()) -> Result<()> {
    let mut mirror = agent.mirror.subscribe();
    let mut store = agent.store.subscribe();
    let mut state = pod.exposure.subscribe();
    let mut published = vec![];
    let mut epoch = 0;
    // The redirects of a pod that already runs are unknown.
    let mut redirected = (*state.borrow() == Exposure::Hidden).then(Vec::new);
    loop {
        let is_missing =
            mirror.borrow().vwires.get(&vwire_id(&pod.name)).is_none_or(|vwire| vwire.interface.is_empty());
        if is_missing || epoch != mirror.borrow().epoch {
            published = vec![];
            epoch = mirror.borrow().epoch;
            connect(agent, &pod.name).await?;
        }
        let (instances, redirects) = names(agent, pod);
        if redirected.as_ref() != Some(&redirects) {
            agent.runner.act(&pod.name, Action::Redirect(redirected.insert(redirects).clone())).await?;
        }
        for instance in instances.iter().filter(|instance| !published.contains(*instance)) {
            match agent.node.client()?.services().publish(instance.clone()).await {
                // A service whose name is taken must not make the replica unready.
                Err(error)
                    if instance.name != pod.context.slot.workload
                        && error.code() == Code::FailedPrecondition =>
                {
                    tracing::warn!("cannot publish the service {}: {}", instance.name, error.message());
                }
                result => drop(result?),
            }
        }
        withdraw(agent, &pod.name, &instances).await?;
        published = instances;
        succeeded();
        tokio::select! {
            _ = mirror.changed() => {}
            _ = store.changed() => {}
            _ = state.changed() => {}
        }
    }
}

async fn connect(agent: &Agent, pod: &str) -> Result<()> {
    let _permit = agent.vwire_calls.acquire().await;
    let client = agent.node.client()?;
    let id = vwire_id(pod);
    let known =
        client.wires().list(api::ListWiresRequest { id: id.clone() }).await?.into_inner().message().await?;
    let vwire = match known {
        Some(vwire) if !vwire.interface.is_empty() => return Ok(()),
        Some(vwire) if !vwire.addresses.is_empty() => vwire,
        _ => agent.open_guest(pod, VWIRE_LEASE_S).await?,
    };
    let descriptor = Some(client.send_descriptor(agent.runner.connect(pod, (&vwire).into()).await?));
    client.wires().attach(api::AttachWireRequest { id, descriptor, context: vec![] }).await?;
    Ok(())
}

/// A started pod has its workload's name. While it is ready, it also has the names of the services that select it.
fn names(agent: &Agent, pod: &Pod) -> (Vec<PublishRequest>, Vec<Redirect>) {
    let context = &pod.context;
    let state = *pod.exposure.borrow();
    let workload = &pod.context.slot.workload;
    if state == Exposure::Hidden {
        return Default::default();
    }
    let instance = |name: &str, version: String, port: Option<Port>, health: Option<&str>| PublishRequest {
        name: name.into(),
        version: Some(version),
        protocol: if port.unwrap_or(NO_PORT).is_udp { Protocol::Udp } else { Protocol::Tcp }.into(),
        port: port.unwrap_or(NO_PORT).number.into(),
        labels: [(GUEST_LABEL.into(), pod.name.clone())].into(),
        health: health.unwrap_or("none").into(),
        sharing: Sharing::Members.into(),
        ..PublishRequest::default()
    };
    let mut instances =
        vec![instance(workload, context.slot.ordinal.to_string(), context.port, context.health.as_deref())];
    let mut redirects = vec![];
    for (key, version) in &agent.store.borrow().versions {
        let Content::Service { selector, ports, .. } = &version.manifest.content else { continue };
        let is_selected = !selector.is_empty()
            && selector.iter().all(|(label, value)| context.labels.get(label) == Some(value));
        if is_selected && namespace(&key.name) == namespace(workload) {
            redirects.extend(
                ports.iter().filter(|(port, target)| port.number != *target && Some(*port) != context.port),
            );
            if state == Exposure::Ready && key.name != *workload {
                // A service may select replicas of several workloads that have the same ordinal.
                let version = format!("{}-{:.8}", context.slot.ordinal, crate::store::digest(workload));
                instances.push(instance(&key.name, version, ports.first().map(|(port, _)| *port), None));
            }
        }
    }
    (instances, redirects)
}

fn namespace(name: &str) -> Option<&str> {
    name.rsplit_once("--").map(|(_, namespace)| namespace)
}

/// Withdraws the instances of a pod, except for `kept`.
pub(crate) async fn withdraw(agent: &Agent, pod: &str, kept: &[PublishRequest]) -> Result<()> {
    let mut outdated = vec![];
    for (key @ (name, _), instance) in &agent.mirror.borrow().instances {
        let is_ours = instance.labels.get(GUEST_LABEL).is_some_and(|guest| guest == pod);
        if is_ours && kept.iter().all(|one| one.name != *name) {
            outdated.push(key.clone());
        }
    }
    for (name, version) in outdated {
        match agent.node.client()?.services().unpublish(api::UnpublishRequest { name, version }).await {
            Err(error) if error.code() != Code::NotFound => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

impl Agent {
    /// Reserves a block of guest addresses early. An admin must assign the block, and may be offline when a
    /// replica arrives.
    pub(crate) async fn reserve_addresses(&self) -> Result<()> {
        self.open_guest("work-offer", PROBE_LEASE_S).await?;
        self.close_guest("work-offer").await
    }

    async fn open_guest(&self, name: &str, lease_s: u32) -> Result<Wire> {
        self.close_guest(name).await?;
        let id = vwire_id(name);
        let role = WireRole::Guest.into();
        let request =
            OpenWireRequest { id, role, service: name.into(), lease_s, ..OpenWireRequest::default() };
        Ok(self.node.client()?.wires().open(request).await?.into_inner())
    }

    pub(crate) async fn close_guest(&self, name: &str) -> Result<()> {
        self.node.client()?.wires().close(api::CloseWireRequest { id: vwire_id(name) }).await?;
        Ok(())
    }
}
