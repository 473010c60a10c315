//! An end in the node, and its device from the root helper.

use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;

use api::{AttachWireRequest, Descriptors, Wire};
use futures_util::TryStreamExt;
use nsm_helper::Plan;
use nsm_protocol::connection::{Connection, Mechanism};
use nsm_protocol::inode;
use prost::Message;
use ring::digest::{SHA256, digest};
use sdk::Node;
use tokio::time::sleep;
use tonic::{Code, Result, Status};

use crate::end::{End, Owner};
use crate::limits::{CONNECTION_MAX, NAME_ATTEMPTS, RENEW_BATCH, RETRY};
use crate::message::EndState;

pub(crate) const KERNEL: &str = "KERNEL";

/// The descriptor of the namespace that a mechanism names, or why it is missing. A refresh that
/// changes nothing needs none.
pub(crate) type Namespace = Result<OwnedFd>;

/// Takes the namespace of the first KERNEL mechanism, and closes all others, which would keep their
/// namespaces alive.
pub(crate) fn receive<'a>(
    descriptors: &Descriptors,
    mechanisms: impl IntoIterator<Item = &'a Mechanism>,
) -> Result<(Mechanism, Namespace)> {
    let mut mechanisms: Vec<_> = mechanisms.into_iter().collect();
    mechanisms.sort_by_key(|mechanism| mechanism.r#type != KERNEL);
    let url = |mechanism: &'a Mechanism| {
        mechanism
            .parameters
            .get(inode::PARAMETER)
            .map_or("", String::as_str)
    };
    // A sender passes each file once, and a second copy belongs to a concurrent request.
    mechanisms.dedup_by_key(|mechanism| url(mechanism));
    let received: Vec<_> = mechanisms
        .into_iter()
        .map(|mechanism| {
            (
                mechanism.clone(),
                inode::receive(descriptors, url(mechanism)),
            )
        })
        .collect();
    let first = received
        .into_iter()
        .find(|(mechanism, _)| mechanism.r#type == KERNEL);
    first.ok_or_else(|| Status::invalid_argument("cannot support any of the requested mechanism"))
}

pub(crate) fn check_size(connection: &Connection) -> Result<()> {
    let too_long = || {
        Status::invalid_argument(format!(
            "the connection has more than {CONNECTION_MAX} bytes: use fewer routes or labels"
        ))
    };
    (connection.encoded_len() <= CONNECTION_MAX)
        .then_some(())
        .ok_or_else(too_long)
}

/// Writes the counters of an end into our segment.
pub(crate) fn add_metrics(connection: &mut Connection, vwire: &Wire) {
    let counters = [
        ("rx_bytes", vwire.rx_bytes),
        ("tx_bytes", vwire.tx_bytes),
        ("rx_packets", vwire.rx_packets),
        ("tx_packets", vwire.tx_packets),
    ];
    if let Some(own) = connection
        .path
        .as_mut()
        .and_then(|path| path.path_segments.get_mut(path.index as usize))
    {
        own.metrics = counters
            .map(|(name, count)| (name.into(), count.to_string()))
            .into();
    }
}

/// Calls the node and the root helper.
pub(crate) struct Devices {
    pub(crate) node: Node,
    /// The socket of the root helper.
    pub(crate) helper: PathBuf,
}

impl Devices {
    /// Opens an end in the node, still without a device.
    pub(crate) async fn open(&self, end: &End) -> Result<Wire> {
        Ok(self
            .node
            .client()?
            .wires()
            .open(end.vwire.clone())
            .await?
            .into_inner())
    }

    /// Closes an end in the node, which deletes its device.
    pub(crate) async fn close(&self, end: &End) -> Result<()> {
        self.node
            .client()?
            .wires()
            .close(api::CloseWireRequest {
                id: end.vwire.id.clone(),
            })
            .await
            .map(drop)
    }

    /// The end with this ID as the node knows it, or all ends for an empty ID.
    pub(crate) async fn list(&self, id: &str) -> Result<Vec<Wire>> {
        let request = api::ListWiresRequest { id: id.into() };
        self.node
            .client()?
            .wires()
            .list(request)
            .await?
            .into_inner()
            .try_collect()
            .await
    }

    /// Renews the leases of ends in the node. Returns the IDs that the node does not know.
    pub(crate) async fn renew(&self, ids: Vec<String>) -> Result<Vec<String>> {
        let mut unknown = vec![];
        for ids in ids.chunks(RENEW_BATCH) {
            let request = api::RenewWiresRequest { ids: ids.into() };
            unknown.extend(
                self.node
                    .client()?
                    .wires()
                    .renew(request)
                    .await?
                    .into_inner()
                    .unknown,
            );
        }
        Ok(unknown)
    }

    /// Gives an end a new state and the device for it. An existing device stays unless its plan or
    /// namespace has changed.
    pub(crate) async fn configure(
        &self,
        end: &End,
        mut state: EndState,
        plan: anyhow::Result<Plan>,
        namespace: &Namespace,
    ) -> Result<()> {
        check_size(&state.connection)?;
        let plan = plan.map_err(|error| {
            Status::failed_precondition(format!("the endpoint's answer is unusable: {error:#}"))
        })?;
        let plan = complete_plan(end, &mut state, plan);
        let is_kept = state.device == end.state.borrow().device;
        let device = if is_kept {
            None
        } else {
            Some(self.create(end, &plan, namespace).await?)
        };
        match self.attach(end, &state, device).await {
            Ok(vwire) => add_metrics(&mut state.connection, &vwire),
            // A refresh must not fail because the daemon is restarting.
            Err(error) if is_kept && error.code() != Code::NotFound => {}
            Err(error) => return Err(error),
        }
        end.state.replace(state);
        Ok(())
    }

    /// Removes the routing rules of a closed end. If that fails, the rules only lead to empty
    /// tables.
    pub(crate) async fn remove_rules(&self, end: &End, caller: Owner, namespace: Namespace) {
        let ip = end
            .connection()
            .context
            .and_then(|context| context.ip_context);
        if ip.is_some_and(|ip| !ip.policies.is_empty())
            && let Ok(namespace) = namespace
        {
            let _harmless =
                nsm_helper::remove_rules(&self.helper, namespace.as_fd(), caller.acting_uid())
                    .await;
        }
    }

    async fn create(&self, end: &End, plan: &Plan, namespace: &Namespace) -> Result<OwnedFd> {
        let namespace = namespace.as_ref().map_err(Clone::clone)?.as_fd();
        let is_with_node =
            inode::url(namespace)? == inode::url(std::fs::File::open("/proc/self/ns/net")?)?;
        if is_with_node && crate::plan::would_capture_node(plan) {
            return Err(Status::failed_precondition(
                "the service's routes would cut off this node: use --netns or --container, or \
                 `hopmesh exit use`",
            ));
        }
        // An advertised default route would capture the node's packets too.
        let ignores_advertisements =
            plan.ignores_advertisements || (is_with_node && plan.is_bare());
        let plan = &Plan {
            ignores_advertisements,
            ..plan.clone()
        };
        if !end.state.borrow().device.is_empty() {
            // The new device needs the name of the old one.
            self.close(end).await?;
            self.open(end).await?;
        }
        let mut attempts = 1..NAME_ATTEMPTS;
        loop {
            match nsm_helper::create(&self.helper, namespace, plan).await {
                Err(error) if nsm_helper::is_name_in_use(&error) && attempts.next().is_some() => {
                    sleep(RETRY).await
                }
                result => {
                    return result
                        .map_err(|error| Status::failed_precondition(format!("{error:#}")));
                }
            }
        }
    }

    /// Passes the state to the node, and the device if it is new.
    async fn attach(&self, end: &End, state: &EndState, device: Option<OwnedFd>) -> Result<Wire> {
        let node = self.node.client()?;
        let descriptor = device.map(|device| node.send_descriptor(device));
        let id = end.vwire.id.clone();
        let request = AttachWireRequest {
            id,
            descriptor,
            context: state.encode_to_vec(),
            ..Default::default()
        };
        Ok(node.wires().attach(request).await?.into_inner())
    }
}

/// Adds the local program's choices to a plan. Writes the device's name and digest into `state`.
fn complete_plan(end: &End, state: &mut EndState, plan: Plan) -> Plan {
    let parameters = &mut state
        .connection
        .mechanism
        .get_or_insert_default()
        .parameters;
    let name = parameters.entry("name".into()).or_default();
    if name.is_empty() {
        *name = format!("nsm-{:.10}", end.vwire.id);
    }
    let mut plan = Plan {
        name: name.clone(),
        uid: state.owner.acting_uid(),
        is_ethernet: end.vwire.is_ethernet,
        bridge: parameters.get("bridge").cloned(),
        ..plan
    };
    // A pass-through endpoint forwards packets for these addresses, so they must not be its own.
    if parameters.contains_key("unaddressed") {
        plan = Plan {
            addresses: vec![],
            routes: vec![],
            rules: vec![],
            neighbours: vec![],
            mac: None,
            ..plan
        };
        plan.ignores_advertisements = true;
    }
    // Without a needless flag, the digest is that of earlier versions, so an upgrade keeps the
    // device.
    plan.ignores_advertisements &= plan.is_bare();
    let description = serde_json::json!([parameters.get(inode::PARAMETER), plan]).to_string();
    state.device = digest(&SHA256, description.as_bytes()).as_ref().into();
    plan
}
