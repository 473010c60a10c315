//! The local process to which an end or a registration belongs.

use nsm_protocol::Peer;
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, geteuid, pidfd_open};
use tokio::net::unix::pipe::Receiver;
use tonic::metadata::MetadataValue;
use tonic::{Request, Status};

/// The header with which the manager of another network names its caller.
const HEADER: &str = "hopmesh-owner-bin";

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Owner {
    #[prost(uint32, tag = "1")]
    pub(crate) uid: u32,
    /// Absent if the process is outside our PID namespace.
    #[prost(int32, optional, tag = "2")]
    pid: Option<i32>,
    #[prost(bool, tag = "3")]
    pub(crate) is_operator: bool,
}

impl From<&Peer> for Owner {
    fn from(peer: &Peer) -> Self {
        Self { uid: peer.uid, pid: peer.pid, is_operator: peer.is_operator }
    }
}

impl Owner {
    /// The process for which a request is made. Only root and the user of the managers may name another one.
    pub(crate) fn of<T>(request: &Request<T>) -> Result<Self, Status> {
        let peer = Peer::of(request)?;
        let Some(named) = request.metadata().get_bin(HEADER) else { return Ok((&peer).into()) };
        let named = named.to_bytes().ok().and_then(|bytes| prost::Message::decode(bytes).ok());
        named.filter(|_| [0, geteuid().as_raw()].contains(&peer.uid)).ok_or_else(nsm_protocol::denied)
    }

    /// A request to another manager for this process.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request
            .metadata_mut()
            .insert_bin(HEADER, MetadataValue::from_bytes(&prost::Message::encode_to_vec(self)));
        request
    }

    /// Waits for the end of the process. If that cannot be observed, its ends and records stay until their leases expire.
    pub(crate) async fn exited(&self) {
        match self.pid.and_then(Pid::from_raw).map(|pid| pidfd_open(pid, PidfdFlags::empty())) {
            Some(Err(Errno::SRCH | Errno::INVAL)) => return,
            Some(Ok(process)) => {
                // This type waits for any descriptor without unsafe code.
                if let Ok(process) = Receiver::from_owned_fd_unchecked(process) {
                    return drop(process.readable().await);
                }
            }
            Some(Err(_)) | None => {}
        }
        std::future::pending().await
    }
}
