//! Mirrors the state of this machine's pods from the daemon and the runtime, and keeps the last
//! state while either restarts.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result};
use api::{ChangeKind, Instance};
use tokio::time::{interval, sleep};
use work_model::PodStatus;

use crate::agent::Agent;
use crate::catalog;
use crate::limits::{RETRY, VWIRE_LEASE_S};
use crate::names::GUEST_LABEL;

#[derive(Default)]
pub(crate) struct Mirror {
    /// Counts the connections to the daemon.
    pub(crate) epoch: u64,
    pub(crate) node_name: String,
    /// The domain of the names on the mesh.
    pub(crate) domain: String,
    /// The name of the mesh interface.
    pub(crate) interface: Option<String>,
    /// The wires, by ID.
    pub(crate) vwires: BTreeMap<String, api::Wire>,
    pub(crate) instances: Instances,
    pub(crate) pods: Vec<PodStatus>,
}

/// The instances of this node, by service and version.
type Instances = BTreeMap<(String, Option<String>), Instance>;

pub(crate) async fn follow_daemon(agent: Rc<Agent>) {
    while let Err(error) = copy_daemon(&agent).await {
        tracing::debug!("lost the daemon: {error:#}");
        sleep(RETRY).await;
    }
}

async fn copy_daemon(agent: &Agent) -> Result<()> {
    let client = agent.node.client()?;
    let status = client
        .diagnosis()
        .status(api::StatusRequest::default())
        .await?
        .into_inner();
    let node = status.node.unwrap_or_default();
    let interface = status
        .interface
        .map(|interface| interface.name)
        .filter(|name| !name.is_empty());
    let usual_domain = || format!("{}.internal", agent.options.network);
    let mut vwire_changes = client
        .wires()
        .watch(api::WatchWiresRequest {})
        .await?
        .into_inner();
    let mut service_changes = client
        .services()
        .watch(api::WatchRequest { name: None })
        .await?
        .into_inner();
    let mut first = Mirror {
        epoch: agent.mirror.borrow().epoch + 1,
        node_name: node.name,
        domain: status.dns.map_or_else(usual_domain, |dns| dns.domain),
        interface,
        ..Mirror::default()
    };
    let mut everywhere = catalog::Instances::new();
    while first.apply_vwire(vwire_changes.message().await?.context("ended")?) {}
    while let Some(change) = service_changes
        .message()
        .await?
        .filter(|change| change.change() != ChangeKind::Present)
    {
        apply_replica(&mut everywhere, &change);
        first.apply_instance(&node.id, change);
    }
    agent.services.instances.send_replace(everywhere);
    agent.mirror.send_modify(|mirror| {
        *mirror = Mirror {
            pods: std::mem::take(&mut mirror.pods),
            ..first
        }
    });
    let mut renewal = interval(Duration::from_secs(VWIRE_LEASE_S.into()) / 4);
    loop {
        tokio::select! {
            change = vwire_changes.message() => {
                let change = change?.context("ended")?;
                agent.mirror.send_if_modified(|mirror| mirror.apply_vwire(change));
            }
            change = service_changes.message() => {
                let change = change?.context("ended")?;
                agent.services.instances.send_if_modified(|all| apply_replica(all, &change));
                agent.mirror.send_if_modified(|mirror| mirror.apply_instance(&node.id, change));
            }
            _ = renewal.tick() => {
                let ids = agent.mirror.borrow().vwires.keys().filter(|id| crate::guest::pod_of(id).is_some()).cloned().collect();
                client.wires().renew(api::RenewWiresRequest { ids }).await?;
            }
        }
    }
}

impl Mirror {
    fn apply_vwire(&mut self, change: api::WireChange) -> bool {
        let Some(vwire) = change.wire else {
            return false;
        };
        let id = vwire.request.clone().unwrap_or_default().id;
        drop(if change.closed.is_some() {
            self.vwires.remove(&id)
        } else {
            self.vwires.insert(id, vwire)
        });
        true
    }

    fn apply_instance(&mut self, node: &str, change: api::WatchReply) -> bool {
        let is_removed = change.change() == ChangeKind::Removed;
        let Some(instance) = change.instance.filter(|instance| instance.id == node) else {
            return false;
        };
        let key = (change.service, instance.version.clone());
        drop(if is_removed {
            self.instances.remove(&key)
        } else {
            self.instances.insert(key, instance)
        });
        true
    }
}

/// Applies the change of an instance on a guest of any node. Returns whether it is such a change.
fn apply_replica(all: &mut catalog::Instances, change: &api::WatchReply) -> bool {
    let Some(instance) = change.instance.as_ref() else {
        return false;
    };
    let key = (instance.id.clone(), instance.version.clone());
    let instances = all.entry(change.service.clone()).or_default();
    let mut has_changed = instances.remove(&key).is_some();
    if change.change() != ChangeKind::Removed && instance.labels.contains_key(GUEST_LABEL) {
        instances.insert(key, instance.clone());
        has_changed = true;
    }
    if instances.is_empty() {
        all.remove(&change.service);
    }
    has_changed
}

/// A machine without an offer does not keep the runner alive.
pub(crate) async fn follow_runner(agent: Rc<Agent>) {
    drop(
        agent
            .settings
            .subscribe()
            .wait_for(|settings| settings.offer.is_some())
            .await,
    );
    loop {
        let _lost = agent
            .runner
            .watch(|pods| agent.mirror.send_modify(|mirror| mirror.pods = pods))
            .await;
        sleep(RETRY).await;
    }
}
