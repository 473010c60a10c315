//! An end in the node, and its device from the root helper.

use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;

use api::{AttachWireRequest, Descriptors, OpenWireRequest, Wire, WireRole};
use nsm_helper::Plan;
use nsm_protocol::connection::{Connection, Mechanism};
use nsm_protocol::{inode, path};
use prost::Message;
use ring::digest::{SHA256, digest};
use tokio::time::sleep;
use tonic::{Code, Result, Status};

use crate::end::End;
use crate::limits::{CONNECTION_MAX, HOST_ROUTE_LENGTH_MIN, LEASE, NAME_ATTEMPTS, RETRY};
use crate::manager::Manager;
use crate::message::State;

pub(crate) const KERNEL: &str = "KERNEL";

/// The descriptor that a mechanism names. A refresh that changes nothing needs none.
pub(crate) type Namespace = Result<OwnedFd>;

/// Takes the namespace of the first KERNEL mechanism, and closes all others, which would keep their namespaces alive.
pub(crate) fn receive<'a>(
    descriptors: &Descriptors,
    mechanisms: impl IntoIterator<Item = &'a Mechanism>,
) -> Result<(Mechanism, Namespace)> {
    let mut mechanisms: Vec<_> = mechanisms.into_iter().collect();
    mechanisms.sort_by_key(|mechanism| mechanism.r#type != KERNEL);
    let url =
        |mechanism: &'a Mechanism| mechanism.parameters.get(inode::PARAMETER).map_or("", String::as_str);
    // A sender passes each file once, and a second copy belongs to a concurrent request.
    mechanisms.dedup_by_key(|mechanism| url(mechanism));
    let received: Vec<_> =
        mechanisms.into_iter().map(|one| (one.clone(), inode::receive(descriptors, url(one)))).collect();
    let first = received.into_iter().find(|(mechanism, _)| mechanism.r#type == KERNEL);
    first.ok_or_else(|| Status::invalid_argument("cannot support any of the requested mechanism"))
}

/// A request for a new end, still without a peer.
pub(crate) fn new_wire(role: WireRole, service: &str) -> OpenWireRequest {
    OpenWireRequest {
        id: path::new_id(),
        role: role.into(),
        service: service.into(),
        lease_s: LEASE.as_secs() as u32,
        ..Default::default()
    }
}

pub(crate) fn check_size(connection: &Connection) -> Result<()> {
    let too_long = || {
        Status::invalid_argument(format!(
            "the connection has more than {CONNECTION_MAX} bytes: use fewer routes or labels"
        ))
    };
    (connection.encoded_len() <= CONNECTION_MAX).then_some(()).ok_or_else(too_long)
}

/// Writes the counters of an end into our segment.
pub(crate) fn add_metrics(connection: &mut Connection, wire: &Wire) {
    let counters = [
        ("rx_bytes", wire.rx_bytes),
        ("tx_bytes", wire.tx_bytes),
        ("rx_packets", wire.rx_packets),
        ("tx_packets", wire.tx_packets),
    ];
    if let Some(own) =
        connection.path.as_mut().and_then(|path| path.path_segments.get_mut(path.index as usize))
    {
        own.metrics = counters.map(|(name, count)| (name.into(), count.to_string())).into();
    }
}

impl Manager {
    pub(crate) async fn open_in_node(&self, end: &End) -> Result<Wire> {
        Ok(self.node.client()?.wires().open(end.wire.clone()).await?.into_inner())
    }

    pub(crate) async fn close_in_node(&self, end: &End) -> Result<()> {
        self.node.client()?.wires().close(api::CloseWireRequest { id: end.wire.id.clone() }).await.map(drop)
    }

    /// The end with this ID, or all for an empty one.
    pub(crate) async fn list_in_node(&self, id: &str) -> Result<Vec<Wire>> {
        let mut stream =
            self.node.client()?.wires().list(api::ListWiresRequest { id: id.into() }).await?.into_inner();
        let mut wires = vec![];
        while let Some(wire) = stream.message().await? {
            wires.push(wire);
        }
        Ok(wires)
    }

    /// Gives an end a new state and the device for it. An existing device stays unless its plan or namespace has changed.
    pub(crate) async fn configure(
        &self,
        end: &End,
        mut state: State,
        plan: anyhow::Result<Plan>,
        namespace: &Namespace,
    ) -> Result<()> {
        check_size(&state.connection)?;
        let parameters = &mut state.connection.mechanism.get_or_insert_default().parameters;
        let name = parameters.entry("name".into()).or_default();
        if name.is_empty() {
            *name = format!("nsm-{:.10}", end.wire.id);
        }
        let mut plan = Plan {
            name: name.clone(),
            uid: if state.owner.is_operator { 0 } else { state.owner.uid },
            is_ethernet: end.wire.is_ethernet,
            bridge: parameters.get("bridge").cloned(),
            ..plan.map_err(|error| {
                Status::failed_precondition(format!("the endpoint's answer is unusable: {error:#}"))
            })?
        };
        // A pass-through endpoint forwards packets for these addresses, so they must not be its own.
        if parameters.contains_key("unaddressed") {
            (plan.addresses, plan.routes, plan.rules, plan.neighbours, plan.mac) = Default::default();
        }
        let description = serde_json::json!([parameters.get(inode::PARAMETER), plan]).to_string();
        state.device = digest(&SHA256, description.as_bytes()).as_ref().into();
        let is_kept = state.device == end.state.borrow().device;
        let device = if is_kept { None } else { Some(self.create_device(end, &plan, namespace).await?) };
        let attach = async {
            let node = self.node.client()?;
            let descriptor = device.map(|device| node.send_descriptor(device));
            node.wires()
                .attach(AttachWireRequest {
                    id: end.wire.id.clone(),
                    descriptor,
                    context: state.encode_to_vec(),
                })
                .await
        };
        match attach.await {
            Ok(wire) => add_metrics(&mut state.connection, wire.get_ref()),
            // A refresh must not fail because the daemon is restarting.
            Err(error) if is_kept && error.code() != Code::NotFound => {}
            Err(error) => return Err(error),
        }
        end.state.replace(state);
        Ok(())
    }

    pub(crate) fn helper(&self) -> PathBuf {
        nsm_helper::socket(self.options.state_dir.as_deref())
    }

    async fn create_device(&self, end: &End, plan: &Plan, namespace: &Namespace) -> Result<OwnedFd> {
        let namespace = namespace.as_ref().map_err(Clone::clone)?.as_fd();
        if plan.routes.iter().any(|route| route.prefix.prefix_len() < HOST_ROUTE_LENGTH_MIN)
            && inode::url(namespace)? == inode::url(std::fs::File::open("/proc/self/ns/net")?)?
        {
            return Err(Status::failed_precondition(
                "the service's routes would cut off this node: use --netns or --container, or `hopmesh exit use`",
            ));
        }
        if !end.state.borrow().device.is_empty() {
            // The new device needs the name of the old one.
            self.close_in_node(end).await?;
            self.open_in_node(end).await?;
        }
        let mut attempts = 1..NAME_ATTEMPTS;
        loop {
            match nsm_helper::create(&self.helper(), namespace, plan).await {
                Err(error)
                    if error.to_string().starts_with(nsm_helper::NAME_IN_USE)
                        && attempts.next().is_some() =>
                {
                    sleep(RETRY).await
                }
                result => return result.map_err(|error| Status::failed_precondition(format!("{error:#}"))),
            }
        }
    }
}
