//! Runs pods with systemd or podman. The agent uses [`Runner`], the client of the root program
//! `hopmesh-work-runner`.
//!
//! Each connection carries one request and its reply, as JSON with a 32-bit length. Pods outlive
//! both programs.

pub mod channel;
pub mod check;
pub mod limits;
pub mod transfer;
pub mod wire;

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use api::DescriptorStream;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::{TcpListener, UnixStream};
use work_model::{Attach, Container, Offer, Pod, PodStatus, Port, Pull, Share, Stream};

use crate::channel::Channel;
use crate::transfer::{Restic, Transfer};

/// The socket of the Kubernetes API in a pod. Servers and the kernel's ephemeral ports normally lie
/// below it.
pub const API_ADDRESS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 64_439);

const SOCKET: &str = "/run/hopmesh-work-runner.socket";
/// Time for a request. Pulling an image takes longest.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(900);
/// Bytes of a message: a pod with several config maps of a MiB each.
const MESSAGE_MAX: u32 = 16 << 20;

/// The pods of one network on this machine. Calls may run concurrently, and complete even if they
/// are dropped.
#[derive(Debug, Clone)]
pub struct Runner {
    /// The name of the network.
    pub network: String,
}

impl Runner {
    /// Sends a request, and returns its reply. Every error is a sentence for the user.
    pub async fn call<T: DeserializeOwned>(&self, request: Request) -> Result<T> {
        Ok(self.open(request).await?.0)
    }

    /// Applies an action to a pod.
    pub async fn act(&self, pod: &str, action: Action) -> Result<()> {
        self.call(Request::Pod(pod.into(), action)).await
    }

    /// Passes the pods to `update`, and again after each change, until the connection fails. The
    /// list may lag behind the other calls.
    pub async fn watch(&self, update: impl Fn(Vec<PodStatus>)) -> Result<()> {
        let (pods, mut stream) = self.open(Request::Watch).await?;
        update(pods);
        while let Ok(pods) = receive::<Result<_, String>>(&mut stream).await? {
            update(pods);
        }
        Ok(())
    }

    /// Creates the pod's network namespace if necessary, and returns a TUN device in it, which
    /// replaces any earlier one.
    pub async fn connect(&self, pod: &str, link: Link) -> Result<OwnedFd> {
        let request = Request::Pod(pod.into(), Action::Connect(link));
        Ok(self.open_with_descriptor(request).await?.0)
    }

    /// Returns a socket that listens at [`API_ADDRESS`] in the network namespace of a connected
    /// pod.
    pub async fn listen(&self, pod: &str) -> Result<TcpListener> {
        let request = Request::Pod(pod.into(), Action::Listen);
        listener(self.open_with_descriptor(request).await?.0)
    }

    /// Returns the socket of a [`Share::LanPort`] that root has offered, in the machine's network.
    pub async fn listen_on_lan(&self, port: Share) -> Result<OwnedFd> {
        let request = Request::ListenOnLan(port);
        Ok(self.open_with_descriptor(request).await?.0)
    }

    /// Starts a transfer. It is cancelled when the channel is dropped.
    pub async fn transfer(&self, transfer: Transfer) -> Result<Channel> {
        let ((), stream) = self.open(Request::Transfer(transfer)).await?;
        Ok(Channel::over(stream))
    }

    /// Starts restic. The channel carries its output. Each connection to the listener must lead to
    /// the repository.
    pub async fn restic(&self, restic: Restic) -> Result<(Channel, TcpListener)> {
        let (socket, stream) = self.open_with_descriptor(Request::Restic(restic)).await?;
        Ok((Channel::over(stream), listener(socket)?))
    }

    /// Reads the log, or runs a command.
    pub async fn attach(&self, pod: &str, request: Attach) -> Result<Stream> {
        let ((), stream) = self
            .open(Request::Pod(pod.into(), Action::Attach(request)))
            .await?;
        Ok(Box::new(stream))
    }

    async fn open_with_descriptor(&self, request: Request) -> Result<(OwnedFd, DescriptorStream)> {
        let ((), stream) = self.open(request).await?;
        let descriptor = stream.descriptors().take(0);
        Ok((
            descriptor.context("the runner has returned no descriptor")?,
            stream,
        ))
    }

    async fn open<T: DeserializeOwned>(&self, request: Request) -> Result<(T, DescriptorStream)> {
        let exchange = async {
            let mut stream = DescriptorStream::new(UnixStream::connect(SOCKET).await?, 1);
            sdk::control::write(&mut stream, &(&self.network, request)).await?;
            anyhow::Ok((receive::<Result<T, String>>(&mut stream).await?, stream))
        };
        let silent =
            "the runner does not answer; check `systemctl status hopmesh-work-runner.socket`";
        let (reply, stream) = tokio::time::timeout(REQUEST_TIMEOUT, exchange)
            .await
            .context(silent)?
            .context(silent)?;
        Ok((reply.map_err(|sentence| anyhow!(sentence))?, stream))
    }
}

fn listener(socket: OwnedFd) -> Result<TcpListener> {
    let listener = std::net::TcpListener::from(socket);
    listener.set_nonblocking(true)?;
    Ok(listener.try_into()?)
}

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
        // The node decides where a packet can go, so new subnets and exits need no change in the
        // pod.
        let default = |address: &String| {
            if address.contains(':') {
                "::/0"
            } else {
                "0.0.0.0/0"
            }
            .to_owned()
        };
        Self {
            addresses: wire.addresses.clone(),
            mtu: wire.mtu,
            routes: wire.addresses.iter().map(default).collect(),
        }
    }
}

/// A port at the pod's addresses, and the port of the pod that it forwards to.
pub type Redirect = (Port, u16);

/// The connections from the mesh that a pod still accepts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Isolation {
    /// These ports are open to all clients.
    pub ports: Vec<work_model::PortRange>,
    /// All ports are open to these addresses.
    pub clients: Vec<std::net::IpAddr>,
}

/// One port, or all ports, at the cluster address of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The cluster address.
    pub address: Ipv4Addr,
    /// The port of the service. With `None`, a packet keeps its port, and the ports of `targets` are
    /// ignored.
    pub port: Option<Port>,
    /// Each connection goes to one of these, at random. Without any, it is refused.
    pub targets: Vec<SocketAddrV4>,
}

/// A request. It is sent after the name of the network.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "a connection carries only one")]
pub enum Request {
    /// Limits all pods together, until the next boot.
    Limit(Offer),
    /// Moves the volumes into a file system of this many bytes, which caps all that pods write.
    /// `None` moves them back. While the network has a pod, the file system can only grow.
    Reserve(Option<u64>),
    /// Like [`Self::Reserve`], but a machine that cannot do it is no error. Returns a
    /// `Result<u64, String>` with the size, or with the obstacle.
    TryReserve {
        /// The wanted size.
        bytes: u64,
        /// Whether the size shrinks to half of the free space if that is less.
        may_shrink: bool,
    },
    /// Checks that this machine can run these containers. The error names the reason, such as a
    /// missing program.
    Check(Vec<Container>),
    /// Puts an image into the machine's store. Returns the digest by which machines of any
    /// architecture can pull it, as `sha256:…`, or `None` if the image is not from a registry.
    Pull {
        /// Its name with a tag, or with `@sha256:…`.
        image: String,
        /// When the registry is asked.
        policy: Pull,
        /// [`Pod::logins`].
        logins: Vec<String>,
    },
    /// Returns the paths that the image of a container declares as volumes, and that none of its
    /// mounts covers. Their data ends with each run of the container.
    ImageVolumes {
        /// The container, whose image is in the machine's store.
        container: Container,
        /// [`Pod::logins`].
        logins: Vec<String>,
    },
    /// Returns the [`PodStatus`] of each pod from its `Connect` until its `Stop`. The context is
    /// empty before `Start`.
    List,
    /// Like `List`, with another reply after each change.
    Watch,
    /// Returns the names of the pods, running or not, that have persistent volumes.
    Volumes,
    /// Measures the same volumes, and returns a [`work_model::VolumeUse`] for each name.
    VolumeUse,
    /// Returns the [`Share`]s that root has offered.
    Shares,
    /// Replaces them, and kills the pods that use another one. Only root may send this.
    SetShares(BTreeSet<Share>),
    /// See [`Runner::listen_on_lan`].
    ListenOnLan(Share),
    /// See [`Runner::transfer`].
    Transfer(Transfer),
    /// See [`Runner::restic`].
    Restic(Restic),
    /// Deletes all staged data. No transfer may run meanwhile.
    DiscardStaged,
    /// An action for the pod with this name.
    Pod(String, Action),
}

/// A request that concerns one pod. A pod's life is `Connect`, `Start` and `Stop`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "a connection carries only one")]
pub enum Action {
    /// See [`Runner::connect`].
    Connect(Link),
    /// See [`Runner::listen`].
    Listen,
    /// Starts the processes, and replaces any earlier ones. Returns after the first attempt, which
    /// may pull an image. If that fails, [`PodStatus::problem`] has the reason, and the runner
    /// retries. It does not wait for init containers.
    Start(Pod),
    /// Replaces [`Pod::context`].
    Context(String),
    /// Extends [`Pod::fence_ms`], also during a start or stop. Fails if the fence has passed: then
    /// only `Start` runs the pod again.
    Extend(u64),
    /// Replaces the pod's redirects.
    Redirect(Vec<Redirect>),
    /// Replaces the pod's routes to cluster addresses.
    Route(Vec<Route>),
    /// Replaces the pod's isolation. With `None`, all its ports are open.
    Isolate(Option<Isolation>),
    /// Opens the missing wires of this value of [`wire::ANNOTATION`], and returns when they are up.
    /// An empty value closes all.
    Wires(String),
    /// See [`Runner::attach`].
    Attach(Attach),
    /// Removes a pod, if it exists, except for its persistent volumes. Returns when its processes
    /// have ended.
    Stop,
    /// `Stop` without hooks and without the grace period.
    Kill,
    /// Deletes the persistent volumes of a pod that is not started, or a claim that no started pod
    /// uses.
    RemoveVolumes,
    /// Creates the directory of its persistent volumes, or of a claim, unless it exists.
    CreateVolumes,
    /// Replaces those volumes with the data that a transfer has staged, if there is any. No started
    /// pod may use them.
    InstallStaged,
}

/// Reads a message that [`sdk::control::write`] has written.
pub async fn receive<T: DeserializeOwned>(stream: &mut (impl AsyncRead + Unpin)) -> Result<T> {
    let length = stream.read_u32().await?;
    ensure!(
        length <= MESSAGE_MAX,
        "a replica and its files may have {MESSAGE_MAX} bytes"
    );
    let mut json = vec![0; length as usize];
    stream.read_exact(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}
