//! Publishes the services of the program, for as long as their listeners or sockets exist.

use std::collections::BTreeMap;

use node::{HealthCheck, NameStatus, PublishedService, Sharing};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use wire::Name;
use wire::service::Protocol;

use super::control::Withdrawal;
use super::error::parse;
use super::limits::{NAME_CHECK_INTERVAL, NAME_WAIT, SERVICE_TTL_S};
use super::{Control, Error, Node, Result};
use crate::stack::Stack;

/// A service to publish. Where one is expected, its name is enough.
///
/// ```no_run
/// # async fn example(node: hopmesh::Node) -> hopmesh::Result<()> {
/// let service = hopmesh::Service::new("search").shared().label("region", "eu");
/// let listener = node.publish(service, 9200).await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Service {
    name: String,
    version: Option<String>,
    labels: BTreeMap<String, String>,
    sharing: Sharing,
}

impl Service {
    /// A service with this name: one DNS label, which no machine has. The name belongs to the first
    /// node that publishes it.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            version: None,
            labels: BTreeMap::new(),
            sharing: Sharing::Owner,
        }
    }

    /// Lets every member publish further instances under this name, if this node owns it.
    pub fn shared(self) -> Self {
        Self {
            sharing: Sharing::Members,
            ..self
        }
    }

    /// Sets the version. A node can publish one instance of each version.
    pub fn version(self, version: impl Into<String>) -> Self {
        Self {
            version: Some(version.into()),
            ..self
        }
    }

    /// Adds a label, which others see in the [`Instance`](super::Instance).
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(key.into(), value.into());
        self
    }

    fn into_definition(self, protocol: Protocol) -> Result<PublishedService> {
        Ok(PublishedService {
            name: parse(&self.name)?,
            version: self.version.as_deref().map(parse).transpose()?,
            protocol,
            port: 0,
            labels: self.labels,
            ttl_s: SERVICE_TTL_S,
            sharing: self.sharing,
            health: HealthCheck::None,
            target: None,
            proxies_loopback: false,
            has_https_guard: false,
            sends_proxy_header: false,
            keeps_port_open: false,
            sends_identity: false,
        })
    }
}

impl<T: AsRef<str>> From<T> for Service {
    fn from(name: T) -> Self {
        Self::new(name.as_ref())
    }
}

/// A published service. Dropping it withdraws the service.
#[derive(Debug)]
pub(super) struct Publication {
    control: Control,
    withdrawal: Option<Withdrawal>,
}

impl Publication {
    /// Ends this task together with the service.
    pub(super) fn attach(&mut self, acceptor: JoinHandle<()>) {
        if let Some(withdrawal) = &mut self.withdrawal {
            withdrawal.acceptor = Some(acceptor);
        }
    }
}

impl Drop for Publication {
    fn drop(&mut self) {
        if let Some(withdrawal) = self.withdrawal.take() {
            self.control.withdraw(withdrawal);
        }
    }
}

impl Node {
    /// Publishes a service, and waits until its name is ours. On the control thread, `bind` opens a
    /// socket and returns it with its port, and `wrap` makes the result, which owns the publication
    /// even if the caller is gone.
    pub(super) async fn offer<S, T: Send + 'static>(
        &self,
        service: Service,
        protocol: Protocol,
        bind: impl FnOnce(&Stack) -> Result<(S, u16)> + Send + 'static,
        wrap: impl FnOnce(S, Publication) -> T + Send + 'static,
    ) -> Result<T> {
        let mut definition = service.into_definition(protocol)?;
        let name = definition.name.clone();
        let stack = self.stack.clone();
        let control = self.control.clone();

        let offered = self.control.call(move |driver| {
            let PublishedService { name, version, .. } = definition.clone();
            if driver
                .node
                .naming()
                .published_services()
                .any(|ours| ours.name == name && ours.version == version)
            {
                return Err(Error::InUse(format!("this node already publishes {name}")));
            }

            let (socket, port) = bind(&stack)?;
            definition.port = port;
            driver
                .services
                .publish_unsaved(&mut driver.node, definition)
                .map_err(Error::of_call)?;

            let withdrawal = Some(Withdrawal {
                name,
                version,
                acceptor: None,
            });
            Ok(wrap(
                socket,
                Publication {
                    control,
                    withdrawal,
                },
            ))
        });

        // If the wait fails or is cancelled, dropping `offered` withdraws the service.
        let offered = offered.await?;
        self.await_name(name).await?;
        Ok(offered)
    }

    /// A name that seems taken may just have been withdrawn or shared, so only the last check can
    /// fail.
    async fn await_name(&self, name: Name) -> Result<()> {
        let deadline = Instant::now() + NAME_WAIT;
        loop {
            let name = name.clone();
            match self
                .control
                .call(move |driver| Ok(check_name(&driver.node, &name)))
                .await?
            {
                Ok(true) => return Ok(()),
                outcome if Instant::now() >= deadline => return outcome.map(drop),
                Ok(false) | Err(_) => sleep(NAME_CHECK_INTERVAL).await,
            }
        }
    }
}

/// Whether our instance is listed under `name`. If it is not and there is no error, the node waits
/// for its peers.
fn check_name(node: &node::Node, name: &Name) -> Result<bool> {
    let zone = node.naming().zone();
    let mut instances = zone
        .services
        .get(name)
        .into_iter()
        .flat_map(|service| service.healthy());
    if instances.any(|instance| instance.node == zone.own) {
        return Ok(true);
    }

    match node.naming().name_status(name) {
        NameStatus::Taken(_) => Err(Error::InUse(format!(
            "the name {name} belongs to another machine, which does not share it: choose another"
        ))),
        NameStatus::NodeName(_) => Err(Error::InUse(format!(
            "{name} is the name of a machine: choose another for the service"
        ))),
        NameStatus::Waiting
            if node.naming().is_settled() && node.membership().claims().roles.is_public() =>
        {
            Err(Error::Denied(format!(
                "a node that has joined with the link can publish only shared services: ask an \
                 admin to share {name}"
            )))
        }
        NameStatus::Waiting if node.naming().is_settled() && zone.knows(name) => Err(Error::InUse(
            format!("the name {name} is reserved: choose another, or ask an admin to delegate it"),
        )),
        NameStatus::Waiting | NameStatus::Held | NameStatus::Shared(_) => Ok(false),
    }
}
