//! The process at the other end of a unix connection, and the connection to its gRPC server.
//!
//! The kernel reports the process's user. A certificate must name the same user, so a stolen key
//! alone is useless.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use api::{DescriptorStream, Descriptors};
use hyper_util::rt::TokioIo;
use nix::errno::Errno;
use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::PeerPidfd;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::net::UnixStream;
use tokio::net::unix::pipe::Receiver;
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::limits::{HANDSHAKE_TIMEOUT, OPERATOR, UNPRIVILEGED, UserLimits};
use crate::tls::{Stream, leaf};
use crate::token::{Claims, PUBLIC_KEY_LENGTH};
use crate::{Authority, relay};

/// A caller, or a server that we have dialled. It does not keep the connection open.
#[derive(Clone)]
pub struct Peer {
    /// Its user.
    pub uid: u32,
    /// Its process ID, if it is visible in our PID namespace.
    pub pid: Option<i32>,
    /// The SPIFFE ID of its user. It is empty in a program without an [`Authority`].
    pub spiffe_id: String,
    /// Its verified certificate, unless the connection is in plaintext.
    pub certificate: Option<CertificateDer<'static>>,
    /// Whether the process runs as root, as our own user or as a member of the group `hopmesh`.
    pub is_operator: bool,
    /// The descriptors of the connection; see [`crate::inode`].
    pub descriptors: Descriptors,
    /// Becomes readable when the process ends. It is never read; tokio's `AsyncFd` would need
    /// unsafe code.
    pidfd: Option<Arc<Receiver>>,
    authority: Option<Arc<Authority>>,
}

/// The error for a rejected identity or token, with the text that NSM's programs expect.
#[must_use]
pub fn denied() -> Status {
    Status::permission_denied("no sufficient privileges")
}

impl Peer {
    /// The sender of a request.
    ///
    /// # Errors
    /// If the request did not come through [`crate::serve`].
    pub fn of<T>(request: &Request<T>) -> Result<Self, Status> {
        request.extensions().get().cloned().ok_or_else(denied)
    }

    /// Waits for the end of the process. Before Linux 6.5, waits for ever if `pid` is `None`.
    pub async fn exited(&self) {
        match &self.pidfd {
            Some(pidfd) => drop(pidfd.readable().await),
            None => std::future::pending().await,
        }
    }

    pub(crate) fn identify(
        stream: &UnixStream,
        authority: Option<&Arc<Authority>>,
    ) -> io::Result<Self> {
        let user = stream.peer_cred()?;
        let uid = user.uid();
        let pid = user.pid().filter(|pid| *pid > 0);
        let pidfd = match getsockopt(stream, PeerPidfd) {
            Err(Errno::ENOPROTOOPT) => pid
                .and_then(Pid::from_raw)
                .map(|pid| pidfd_open(pid, PidfdFlags::empty()))
                .transpose()?,
            result => Some(result?),
        };
        Ok(Self {
            uid,
            pid,
            spiffe_id: authority
                .map(|authority| authority.id_of(uid))
                .unwrap_or_default(),
            certificate: None,
            is_operator: sdk::control::is_operator(uid, user.gid()),
            descriptors: Descriptors::default(),
            pidfd: pidfd
                .map(|pidfd| Receiver::from_owned_fd_unchecked(pidfd).map(Arc::new))
                .transpose()?,
            authority: authority.cloned(),
        })
    }

    pub(crate) fn user_limits(&self) -> UserLimits {
        if self.is_operator {
            OPERATOR
        } else {
            UNPRIVILEGED
        }
    }

    /// Moves the connection to a [`relay`], unless the peer is an operator.
    pub(crate) fn isolate(&self, stream: UnixStream) -> io::Result<UnixStream> {
        if self.is_operator {
            Ok(stream)
        } else {
            relay::start(stream, self.uid)
        }
    }

    pub(crate) fn pass_descriptors(&mut self, stream: UnixStream) -> DescriptorStream {
        let stream = DescriptorStream::new(stream, self.user_limits().descriptors);
        self.descriptors = stream.descriptors();
        stream
    }

    /// Our authority, if this peer uses TLS and tokens.
    pub(crate) fn tls_authority(&self) -> Option<&Arc<Authority>> {
        self.certificate.as_ref().and(self.authority.as_ref())
    }

    /// Whether the peer has presented the certificate of another user.
    pub(crate) fn is_impostor(&self) -> bool {
        self.certificate.as_ref().is_some_and(|certificate| {
            let leaf = webpki::EndEntityCert::try_from(certificate);
            !leaf.is_ok_and(|leaf| leaf.valid_uri_names().eq([self.spiffe_id.as_str()]))
        })
    }

    /// The claims of an unexpired token that this peer has signed in its own name.
    pub(crate) fn verify(&self, token: &str) -> Option<Claims> {
        let key = webpki::EndEntityCert::try_from(self.certificate.as_ref()?)
            .ok()?
            .subject_public_key_info();
        Claims::verify(token, key.last_chunk::<PUBLIC_KEY_LENGTH>()?)
            .filter(|claims| claims.sub == self.spiffe_id)
    }
}

/// One connection. It never reconnects, because descriptors and tokens belong to a connection.
#[derive(Clone)]
pub struct Dialled {
    /// The channel for generated clients.
    pub channel: Channel,
    /// The server, with the connection's descriptors.
    pub peer: Peer,
}

/// Connects to a manager in plaintext.
///
/// # Errors
/// If no server accepts the connection.
pub async fn dial(path: &Path) -> io::Result<Dialled> {
    let stream = UnixStream::connect(path).await?;
    let mut peer = Peer::identify(&stream, None)?;
    open_channel(Box::new(peer.pass_descriptors(stream)), peer).await
}

/// Connects to the socket file of an endpoint that `owner` has registered, with TLS if `owner` has
/// used TLS.
///
/// # Errors
/// If no server accepts the connection, or the server runs as another user than `owner`. Otherwise
/// a user could make us call other servers with our privileges.
pub async fn dial_descriptor(socket_file: impl AsFd, owner: &Peer) -> Result<Dialled> {
    let socket_file = socket_file.as_fd().try_clone_to_owned()?;
    // Other users can use up the relays, so operators must not need one.
    let stream = if owner.is_operator {
        UnixStream::connect(relay::path_of(&socket_file)).await?
    } else {
        relay::connect(socket_file, owner.uid).await?
    };
    let mut peer = match Peer::identify(&stream, owner.tls_authority()) {
        Ok(peer) if peer.uid == owner.uid => peer,
        other => {
            relay::refuse(stream);
            other?;
            bail!("the endpoint's socket belongs to another user");
        }
    };
    peer.spiffe_id.clone_from(&owner.spiffe_id);
    let stream = peer.pass_descriptors(peer.isolate(stream)?);
    let Some(authority) = owner.tls_authority() else {
        return Ok(open_channel(Box::new(stream), peer).await?);
    };
    let handshake = authority
        .tls()?
        .connector
        .connect("localhost".try_into()?, stream);
    let stream = timeout(HANDSHAKE_TIMEOUT, handshake)
        .await
        .context("the endpoint does not answer")??;
    peer.certificate = Some(leaf(stream.get_ref().1).context("the endpoint has no certificate")?);
    ensure!(
        !peer.is_impostor(),
        "the endpoint has the certificate of another user"
    );
    Ok(open_channel(Box::new(stream), peer).await?)
}

async fn open_channel(stream: Box<dyn Stream>, peer: Peer) -> io::Result<Dialled> {
    let mut once = Some(TokioIo::new(stream));
    let connector = tower::service_fn(move |_| {
        std::future::ready(
            once.take()
                .ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)),
        )
    });
    let channel = Endpoint::from_static("http://localhost")
        .connect_with_connector(connector)
        .await;
    Ok(Dialled {
        channel: channel.map_err(io::Error::other)?,
        peer,
    })
}
