//! The process at the other end of a unix connection.
//!
//! The kernel reports the process's user. A certificate must name the same user, so a stolen key alone is
//! useless.

use std::io;
use std::sync::Arc;

use api::{DescriptorStream, Descriptors};
use nix::errno::Errno;
use nix::sys::socket::{getsockopt, sockopt::PeerPidfd};
use rustix::process::{Pid, PidfdFlags, geteuid, pidfd_open};
use sdk::Accounts;
use tokio::net::{UnixStream, unix::pipe::Receiver};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tonic::{Request, Status};

use crate::Authority;
use crate::limits::{OPERATOR, UNPRIVILEGED, UserLimits};
use crate::token::{Claims, PUBLIC_KEY_LENGTH};

/// A caller, or a server that we have dialled. It does not keep the connection open.
#[derive(Debug, Clone)]
pub struct Peer {
    /// Its user.
    pub uid: u32,
    /// Its primary group.
    pub gid: u32,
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
    /// Becomes readable when the process ends. It is never read; tokio's `AsyncFd` would need unsafe code.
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

    pub(crate) fn identify(stream: &UnixStream, authority: Option<&Arc<Authority>>) -> io::Result<Self> {
        let user = stream.peer_cred()?;
        let uid = user.uid();
        let gid = user.gid();
        let pid = user.pid().filter(|pid| *pid > 0);
        let pidfd = match getsockopt(stream, PeerPidfd) {
            Err(Errno::ENOPROTOOPT) => {
                pid.and_then(Pid::from_raw).map(|pid| pidfd_open(pid, PidfdFlags::empty())).transpose()?
            }
            result => Some(result?),
        };
        Ok(Self {
            uid,
            gid,
            pid,
            spiffe_id: authority.map(|authority| authority.id_of(uid)).unwrap_or_default(),
            certificate: None,
            is_operator: [0, geteuid().as_raw()].contains(&uid) || is_in_operator_group(uid, gid),
            descriptors: Descriptors::default(),
            pidfd: pidfd.map(|pidfd| Receiver::from_owned_fd_unchecked(pidfd).map(Arc::new)).transpose()?,
            authority: authority.cloned(),
        })
    }

    pub(crate) fn user_limits(&self) -> UserLimits {
        if self.is_operator { OPERATOR } else { UNPRIVILEGED }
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
        let key = webpki::EndEntityCert::try_from(self.certificate.as_ref()?).ok()?.subject_public_key_info();
        Claims::verify(token, key.last_chunk::<PUBLIC_KEY_LENGTH>()?)
            .filter(|claims| claims.sub == self.spiffe_id)
    }
}

fn is_in_operator_group(uid: u32, gid: u32) -> bool {
    let accounts = Accounts::read();
    accounts.group_id("hopmesh").is_some_and(|group| group == gid || accounts.groups_of(uid).contains(&group))
}
