//! The processes of one machine.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::{Container, Resolver, Restart};

/// Bytes in one [`Frame`].
pub const FRAME_MAX: usize = u16::MAX as usize;

/// The processes of a replica or an etcd member, in a network namespace of their own.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pod {
    /// One DNS label, such as `web-0`. It also names the guest and the persistent volumes.
    pub name: String,
    /// The containers, with their imports resolved.
    pub containers: Vec<Container>,
    /// The DNS servers.
    pub dns: Vec<IpAddr>,
    /// The search domain.
    pub domain: String,
    /// If set, the processes are killed at this time on `CLOCK_BOOTTIME`, even if the agent hangs.
    /// The agent can extend the time.
    pub fence_ms: Option<u64>,
    /// Data that the runtime stores for the agent, which has no other record of its pods.
    pub context: String,
    /// The host name. If it is empty, `name` is used.
    pub hostname: String,
    /// [`crate::Template::subdomain`].
    pub subdomain: Option<String>,
    /// The Kubernetes namespace.
    pub namespace: String,
    /// [`crate::Template::resolver`].
    pub resolver: Resolver,
    /// When a main container starts again.
    pub restart: Restart,
    /// [`crate::Template::stop_grace_s`].
    pub stop_grace_s: Option<u32>,
    /// A pod without a readiness probe becomes ready when this TCP port accepts a connection, or
    /// else after a few seconds.
    pub awaited_port: Option<u16>,
    /// The contents of [`crate::Template::pull_secrets`], as JSON.
    pub logins: Vec<String>,
}

/// The status of a pod in a runtime.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct PodStatus {
    /// [`Pod::name`].
    pub name: String,
    /// [`Pod::context`].
    pub context: String,
    /// Whether all of the pod's main containers and sidecars run.
    pub is_running: bool,
    /// Why a running pod is not ready: a probe has not passed yet, or fails.
    #[serde(default)]
    pub unready: Option<String>,
    /// Set once the pod has ended for good: 0, or the exit code of the first container that has
    /// failed.
    #[serde(default)]
    pub exit_code: Option<u8>,
    /// How often the pod's processes have ended.
    pub restarts: u32,
    /// Why a process does not run, as a sentence.
    pub problem: Option<String>,
}

/// The persistent volumes of a pod, or the directory of a claim.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeUse {
    /// [`Pod::name`], or the label in [`crate::Volume::claim`].
    pub name: String,
    /// The size on disk.
    pub bytes: u64,
    /// Whether a started pod uses it, so that it cannot be deleted.
    pub is_used: bool,
}

/// A request for a [`Stream`] to a container. The default is the first container.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Attach {
    /// The container's log, as [`Frame::Output`].
    Logs {
        container: Option<String>,
        /// Whether the stream waits for more output.
        follow: bool,
        /// Start with this many of the last lines.
        tail: Option<u32>,
        /// Whether each line starts with its time in RFC 3339, and a space.
        #[serde(default)]
        timestamps: bool,
    },
    /// A command with the container's user, files, network and limits. It is killed when the stream
    /// closes.
    Exec {
        container: Option<String>,
        /// The program and its arguments.
        command: Vec<String>,
        /// Whether the command gets a terminal.
        terminal: bool,
    },
    /// The input and the further output of the container's main process, and then its exit code.
    Main { container: Option<String> },
    /// A TCP connection to this port on the replica's loopback interface, as [`Frame::Input`] and
    /// [`Frame::Output`].
    Port(u16),
}

/// A connection that carries [`Frame`]s.
pub type Stream = Box<dyn Duplex>;

/// Any connection.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Duplex for T {}

/// A message on a [`Stream`]: a type, a 16-bit big-endian length, and the content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// Standard input. An empty frame closes it.
    Input(Vec<u8>),
    /// Standard output.
    Output(Vec<u8>),
    /// Standard error.
    Error(Vec<u8>),
    /// The exit code. It is the last frame.
    Exit(u8),
    /// The columns and rows of the terminal.
    Resize(u16, u16),
}

impl Frame {
    /// Reads the next frame. Not cancel-safe: cancelling loses part of the frame.
    ///
    /// # Errors
    /// If the stream fails or ends, or the frame is malformed.
    pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> std::io::Result<Self> {
        let kind = stream.read_u8().await?;
        let mut content = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut content).await?;
        match (kind, &content[..]) {
            (0, _) => Ok(Self::Input(content)),
            (1, _) => Ok(Self::Output(content)),
            (2, _) => Ok(Self::Error(content)),
            (3, &[code]) => Ok(Self::Exit(code)),
            (4, &[a, b, c, d]) => Ok(Self::Resize(
                u16::from_be_bytes([a, b]),
                u16::from_be_bytes([c, d]),
            )),
            _ => Err(std::io::ErrorKind::InvalidData.into()),
        }
    }

    /// Writes the frame.
    ///
    /// # Errors
    /// If the stream fails, or the content exceeds [`FRAME_MAX`].
    pub async fn write(self, stream: &mut (impl AsyncWrite + Unpin)) -> std::io::Result<()> {
        let (kind, content) = match self {
            Self::Input(bytes) => (0, bytes),
            Self::Output(bytes) => (1, bytes),
            Self::Error(bytes) => (2, bytes),
            Self::Exit(code) => (3, vec![code]),
            Self::Resize(columns, rows) => {
                (4, [columns.to_be_bytes(), rows.to_be_bytes()].concat())
            }
        };
        let length = u16::try_from(content.len()).map_err(std::io::Error::other)?;
        stream
            .write_all(&[&[kind][..], &length.to_be_bytes(), &content].concat())
            .await?;
        stream.flush().await
    }
}
