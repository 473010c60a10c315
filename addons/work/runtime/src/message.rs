//! The messages between the agent and the runner.

use anyhow::{Result, ensure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use work_model::{Attach, Container, Offer, Pod, Port};

/// Bytes of a message: a pod with several config maps of a MiB each.
const MESSAGE_MAX: u32 = 16 << 20;

/// The configuration of a pod's device. Create it from the guest's [`api::Wire`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The addresses, without prefix lengths.
    pub addresses: Vec<String>,
    /// The MTU in bytes.
    pub mtu: u32,
    /// The prefixes that the pod can reach.
    pub routes: Vec<String>,
}

impl From<&api::Wire> for Link {
    fn from(wire: &api::Wire) -> Self {
        // The node decides where a packet can go, so new subnets and exits need no change in the pod.
        let default = |address: &String| if address.contains(':') { "::/0" } else { "0.0.0.0/0" }.to_owned();
        Self {
            addresses: wire.addresses.clone(),
            mtu: wire.mtu,
            routes: wire.addresses.iter().map(default).collect(),
        }
    }
}

/// A port at the pod's addresses, and the port of the pod that it forwards to.
pub type Redirect = (Port, u16);

/// A request, with one variant for each method of [`crate::Runner`]. It is sent after the name of the
/// network.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the methods have the documentation")]
pub enum Request {
    Limit(Offer),
    Check(Vec<Container>),
    List,
    Watch,
    Volumes,
    Pod(String, Action),
}

/// A request that concerns one pod.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the methods have the documentation")]
pub enum Action {
    Connect(Link),
    Start(Pod),
    Context(String),
    Extend(u64),
    Redirect(Vec<Redirect>),
    Attach(Attach),
    Stop,
    Kill,
    RemoveVolumes,
}

/// Writes a message.
pub async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> Result<()> {
    let json = serde_json::to_vec(message)?;
    Ok(stream.write_all(&[&u32::try_from(json.len())?.to_be_bytes()[..], &json].concat()).await?)
}

/// Reads a message.
pub async fn receive<T: DeserializeOwned>(stream: &mut (impl AsyncRead + Unpin)) -> Result<T> {
    let length = stream.read_u32().await?;
    ensure!(length <= MESSAGE_MAX, "a replica and its files may have {MESSAGE_MAX} bytes");
    let mut json = vec![0; length as usize];
    stream.read_exact(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}
