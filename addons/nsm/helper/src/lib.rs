//! The root helper that creates the device of a wire in another network namespace, and its client.
//!
//! The client connects, sends a namespace descriptor and a [`Plan`] as JSON, and closes its
//! direction. The helper replies with the device's descriptor and a `Result` as JSON. It keeps no
//! state, runs no program, and never sees a packet.

mod check;
mod device;
mod limits;
mod routes;
mod server;

use std::net::IpAddr;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use api::DescriptorStream;
use ipnet::IpNet;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::timeout;

pub use check::require_owner;
pub use device::{inside, replace};
pub use server::serve;

use crate::limits::{MESSAGE_MAX, TIMEOUT};

/// The start of the error from [`create`] for a name that is in use.
const NAME_IN_USE: &str = "the namespace already has an interface";

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Request {
    Create(Plan),
    RemoveRules(Cleanup),
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Cleanup {
    /// As in a [`Plan`].
    uid: u32,
}

/// A device and its configuration. The helper also brings up `lo`, and allows ping without root if
/// no group may use it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The requesting user, or 0 for an operator. Any other user must own the namespace, as with a
    /// rootless container.
    pub uid: u32,
    /// Name of the interface, of at most 15 bytes. It must be free.
    pub name: String,
    /// A TAP device instead of a TUN device.
    pub is_ethernet: bool,
    /// The MTU in bytes.
    pub mtu: u16,
    /// The address of a TAP device; random if absent.
    pub mac: Option<[u8; 6]>,
    /// The bridge in the namespace that a TAP device joins.
    pub bridge: Option<String>,
    /// Addresses with the length of their subnets.
    pub addresses: Vec<IpNet>,
    /// Routes in the main table. Several devices may have the same one.
    pub routes: Vec<Route>,
    /// Permanent neighbours of a TAP device.
    pub neighbours: Vec<(IpAddr, [u8; 6])>,
    /// At most 64 routing rules.
    pub rules: Vec<Rule>,
    /// Ignore IPv6 router advertisements even if the device [is bare](Self::is_bare). All other
    /// devices ignore them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ignores_advertisements: bool,
}

impl Plan {
    /// Whether this is a TAP device without addresses and bridge, such as that of a client on a
    /// LAN.
    #[must_use]
    pub fn is_bare(&self) -> bool {
        self.is_ethernet && self.addresses.is_empty() && self.bridge.is_none()
    }
}

/// A route through the device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Route {
    pub prefix: IpNet,
    /// The next hop, which counts as on the link. A TUN device needs none.
    pub via: Option<IpAddr>,
}

/// A routing rule with its own table (ip-rule(8)).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// The sources; `0.0.0.0/0` or `::/0` for all of one family.
    pub from: IpNet,
    /// An IANA protocol number.
    pub protocol: Option<u8>,
    /// The first and the last port.
    pub source_ports: Option<(u16, u16)>,
    /// The first and the last port.
    pub destination_ports: Option<(u16, u16)>,
    /// The routes in the rule's table.
    pub routes: Vec<Route>,
}

/// The helper's socket: that of its unit, or one in the state directory of a daemon that does not
/// run as a service.
#[must_use]
pub fn socket(state_dir: Option<&Path>) -> PathBuf {
    state_dir.map_or("/run/hopmesh-wire-helper.socket".into(), |directory| {
        directory.join("wire-helper.sock")
    })
}

/// Creates a device with offload in a namespace, whose descriptor may be an `O_PATH` one. The
/// device disappears with its last descriptor, or with the namespace, which it does not keep alive.
///
/// # Errors
/// A sentence for the user. The device does not exist then.
pub async fn create(socket: &Path, namespace: BorrowedFd<'_>, plan: &Plan) -> Result<OwnedFd> {
    call(socket, namespace, Request::Create(plan.clone()))
        .await?
        .context("the wire helper has returned no device")
}

/// Whether [`create`] has failed because the namespace already has an interface with that name.
#[must_use]
pub fn is_name_in_use(error: &anyhow::Error) -> bool {
    // The helper's reply has only a text, and a helper may be older than its client.
    error.to_string().starts_with(NAME_IN_USE)
}

/// Removes the [`Rule`]s of devices that no longer exist. The kernel removes everything else with
/// the device. `uid` is the requesting user, as in a [`Plan`].
///
/// # Errors
/// A sentence for the user.
pub async fn remove_rules(socket: &Path, namespace: BorrowedFd<'_>, uid: u32) -> Result<()> {
    call(socket, namespace, Request::RemoveRules(Cleanup { uid }))
        .await
        .map(drop)
}

async fn call(
    socket: &Path,
    namespace: BorrowedFd<'_>,
    request: Request,
) -> Result<Option<OwnedFd>> {
    let exchange = async {
        let mut stream = DescriptorStream::new(UnixStream::connect(socket).await?, 1);
        send(&mut stream, &request, Some(namespace.try_clone_to_owned()?)).await?;
        receive::<Result<(), String>>(&mut stream).await
    };
    let silent = || {
        format!(
            "the wire helper at {} does not answer; check \
             `systemctl status hopmesh-wire-helper.socket`",
            socket.display()
        )
    };
    let (result, device) = timeout(TIMEOUT, exchange)
        .await
        .with_context(silent)?
        .with_context(silent)?;
    result
        .map(|()| device)
        .map_err(|sentence| anyhow!(sentence))
}

async fn send(
    stream: &mut DescriptorStream,
    message: &impl Serialize,
    descriptor: Option<OwnedFd>,
) -> Result<()> {
    if let Some(descriptor) = descriptor {
        stream.descriptors().send(descriptor);
    }
    stream.write_all(&serde_json::to_vec(message)?).await?;
    Ok(stream.shutdown().await?)
}

async fn receive<T: DeserializeOwned>(
    stream: &mut DescriptorStream,
) -> Result<(T, Option<OwnedFd>)> {
    let mut json = vec![];
    stream.take(MESSAGE_MAX).read_to_end(&mut json).await?;
    Ok((serde_json::from_slice(&json)?, stream.descriptors().take(0)))
}
