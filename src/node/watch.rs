//! Follows the instances of a service.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use node::Zone;
use tokio::sync::broadcast::error::RecvError;
use wire::Name;

use super::error::parse;
use super::{Control, Node, Result};
use crate::driver::ZoneWatch;

/// One node's offer of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Instance {
    /// The name of the node.
    pub node: String,
    /// The [id](super::Identity::id) of the node.
    pub id: String,
    /// Where it listens, for [`Node::connect`] or
    /// [`UdpSocket::send_to`](super::UdpSocket::send_to).
    pub address: SocketAddr,
    /// Its [version](super::Service::version).
    pub version: Option<String>,
    /// Its [labels](super::Service::label).
    pub labels: BTreeMap<String, String>,
    /// Whether this node publishes it.
    pub is_local: bool,
}

impl Node {
    /// Follows the instances of a service, which need not exist yet.
    pub async fn watch(&self, service: &str) -> Result<Watch> {
        let name: Name = parse(service)?;
        let mut zones = self
            .control
            .call(|driver| Ok(driver.subscribe_zones()))
            .await?;
        // The watch keeps asking, and reports the instances when an answer arrives.
        let _unanswered = zones.follow(name.clone()).await;
        Ok(Watch {
            name,
            zones,
            reported: None,
            control: self.control.clone(),
        })
    }
}

/// The healthy instances of a service, as they come and go.
///
/// ```no_run
/// # async fn example(node: hopmesh::Node) -> hopmesh::Result<()> {
/// let mut workers = node.watch("worker").await?;
/// loop {
///     println!("{} workers are running", workers.next().await?.len());
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Watch {
    name: Name,
    zones: ZoneWatch,
    reported: Option<Vec<Instance>>,
    control: Control,
}

impl Watch {
    /// Returns all healthy instances, the preferred one first: at once on the first call, and then
    /// as soon as they differ from the last result. A new order is no difference. A slow caller
    /// skips states. Cancel-safe.
    ///
    /// # Errors
    /// Only [`Stopped`](super::Error::Stopped) and [`Revoked`](super::Error::Revoked).
    pub async fn next(&mut self) -> Result<Vec<Instance>> {
        loop {
            if !self.zones.is_behind() {
                let current = instances(self.zones.zone(), &self.name);
                let is_same = |old: &Vec<_>| {
                    old.len() == current.len() && current.iter().all(|it| old.contains(it))
                };
                if !self.reported.as_ref().is_some_and(is_same) {
                    self.reported = Some(current.clone());
                    return Ok(current);
                }
            }
            if let Err(RecvError::Closed) = self.zones.advance().await {
                return Err(self.control.stop_error());
            }
        }
    }
}

fn instances(zone: &Zone, name: &Name) -> Vec<Instance> {
    let healthy = zone
        .services
        .get(name)
        .into_iter()
        .flat_map(|service| service.healthy());
    let instance = |instance: &node::Instance| Instance {
        node: instance.node_name.to_string(),
        id: instance.node.to_string(),
        address: (instance.v4, instance.port).into(),
        version: instance.version.as_ref().map(ToString::to_string),
        labels: instance.labels.clone(),
        is_local: instance.node == zone.own,
    };
    healthy.map(instance).collect()
}
