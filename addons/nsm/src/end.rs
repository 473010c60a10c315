//! One end of a vwire on this machine, and the process that owns it.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use api::{OpenWireRequest, WireRole};
use nsm_protocol::Peer;
use nsm_protocol::connection::Connection;
use prost::Message;
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, geteuid, pidfd_open};
use sdk::Permit;
use tokio::net::unix::pipe::Receiver;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::metadata::MetadataValue;
use tonic::{Request, Status};

use crate::limits::LEASE;
use crate::message::{EndState, excerpt};

/// The role of a client whose vwire belongs to the manager of another network. Our node does not
/// know such an end.
pub(crate) const GATEWAY: WireRole = WireRole::Unspecified;
/// The header with which the manager of another network names its caller.
const HEADER: &str = "hopmesh-owner-bin";

pub(crate) struct End {
    /// The request that opens this end in the node.
    pub(crate) vwire: OpenWireRequest,
    /// The key under which requests find and lock this end.
    pub(crate) key: Key,
    pub(crate) state: RefCell<EndState>,
    /// When the other end's manager last confirmed the vwire.
    confirmed: Cell<Instant>,
    /// When the local program last refreshed the vwire.
    refreshed: Cell<Instant>,
    /// Tasks that run until the next refresh, or until the end closes.
    watchers: RefCell<JoinSet<()>>,
    _permit: Permit,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    /// The ID of our segment, which is also that of the end in the node.
    Id(String),
    /// The ID that a client has chosen, and its user.
    Client(String, u32),
    /// The role, the other node and the number of the vwire.
    Number(WireRole, String, u32),
}

/// Why an end closes.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum CloseReason {
    ByClient,
    /// Our own clients do not request the vwire again after this reason.
    ByOperator,
    /// A request has replaced the vwire. Its client must not heal it as well.
    Replaced,
    OwnerExited,
    TokenExpired,
    LeaseExpired,
    Forbidden,
    Deselected,
    Unregistered,
    ClientEndClosed,
    EndpointEndClosed,
    ByEndpoint,
    DeviceLost,
    /// The text of the node, another manager or an endpoint.
    Reported(String),
}

impl CloseReason {
    /// The reason that an endpoint or another manager has sent, which may be hostile.
    pub(crate) fn untrusted(text: &str) -> Self {
        Self::Reported(excerpt(text))
    }

    /// The text for the log and for the programs at both ends.
    pub(crate) fn text(&self) -> &str {
        match self {
            Self::ByClient => "the client has closed the wire",
            Self::ByOperator => "operator",
            Self::Replaced => "the client has requested another wire",
            Self::OwnerExited => "the process at one end has exited",
            Self::TokenExpired => "its token has expired",
            Self::LeaseExpired => "the other machine does not answer",
            Self::Forbidden => "the access policy no longer permits it",
            Self::Deselected => "the service now selects other endpoints",
            Self::Unregistered => "the endpoint is no longer registered",
            Self::ClientEndClosed => "the client's end has closed",
            Self::EndpointEndClosed => "the endpoint's end has closed",
            Self::ByEndpoint => "the endpoint has closed the wire",
            Self::DeviceLost => "the node has lost the device",
            Self::Reported(text) => text,
        }
    }
}

impl End {
    pub(crate) fn new(vwire: OpenWireRequest, state: EndState, permit: Permit) -> Self {
        let key = if vwire.role() == WireRole::Endpoint {
            Key::Number(WireRole::Endpoint, vwire.peer_id.clone(), vwire.number)
        } else {
            Key::Client(client_id(&state.connection), state.owner.uid)
        };
        Self {
            vwire,
            key,
            state: state.into(),
            confirmed: Instant::now().into(),
            refreshed: Instant::now().into(),
            watchers: RefCell::default(),
            _permit: permit,
        }
    }

    /// All keys of this end.
    pub(crate) fn keys(&self) -> impl Iterator<Item = Key> {
        let number = Key::Number(
            WireRole::Client,
            self.vwire.peer_id.clone(),
            self.vwire.number,
        );
        [Key::Id(self.vwire.id.clone()), self.key.clone()]
            .into_iter()
            .chain((self.role() == WireRole::Client).then_some(number))
    }

    pub(crate) fn role(&self) -> WireRole {
        self.vwire.role()
    }

    pub(crate) fn owner(&self) -> Owner {
        self.state.borrow().owner
    }

    pub(crate) fn connection(&self) -> Connection {
        self.state.borrow().connection.clone()
    }

    /// Records that the other end's manager still has the vwire.
    pub(crate) fn confirm(&self) {
        self.confirmed.set(Instant::now());
    }

    /// Whether the other end's manager has been silent for a whole lease.
    pub(crate) fn is_lease_expired(&self) -> bool {
        !self.vwire.peer_id.is_empty() && self.confirmed.get().elapsed() > LEASE
    }

    /// Records a refresh by the local program, and cancels the watchers from before it.
    pub(crate) fn mark_refreshed(&self) {
        self.refreshed.set(Instant::now());
        self.cancel_watchers();
    }

    pub(crate) fn since_refresh(&self) -> Duration {
        self.refreshed.get().elapsed()
    }

    /// Runs a task until the next refresh, or until the end closes.
    pub(crate) fn spawn_watcher(&self, task: impl Future<Output = ()> + 'static) {
        self.watchers.borrow_mut().spawn_local(task);
    }

    pub(crate) fn cancel_watchers(&self) {
        self.watchers.take();
    }
}

/// A request for a new end, still without a peer.
pub(crate) fn new_vwire(id: String, role: WireRole, service: &str) -> OpenWireRequest {
    OpenWireRequest {
        id,
        role: role.into(),
        service: service.into(),
        lease_s: LEASE.as_secs() as u32,
        ..Default::default()
    }
}

/// The ID in the segment before ours.
pub(crate) fn client_id(connection: &Connection) -> String {
    let segment = connection
        .path
        .as_ref()
        .and_then(|path| path.path_segments.iter().nth_back(1));
    segment
        .map(|segment| segment.id.clone())
        .unwrap_or_default()
}

/// The local process to which an end or a registration belongs.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Owner {
    #[prost(uint32, tag = "1")]
    pub(crate) uid: u32,
    /// Absent if the process is outside our PID namespace.
    #[prost(int32, optional, tag = "2")]
    pub(crate) pid: Option<i32>,
    #[prost(bool, tag = "3")]
    pub(crate) is_operator: bool,
}

impl From<&Peer> for Owner {
    fn from(peer: &Peer) -> Self {
        Self {
            uid: peer.uid,
            pid: peer.pid,
            is_operator: peer.is_operator,
        }
    }
}

impl Owner {
    /// The process for which a request is made. Only root and the user of the managers may name
    /// another one.
    pub(crate) fn of<T>(request: &Request<T>) -> Result<Self, Status> {
        let peer = Peer::of(request)?;
        let Some(named) = request.metadata().get_bin(HEADER) else {
            return Ok((&peer).into());
        };
        let named = named
            .to_bytes()
            .ok()
            .and_then(|bytes| Self::decode(bytes).ok());
        named
            .filter(|_| [0, geteuid().as_raw()].contains(&peer.uid))
            .ok_or_else(nsm_protocol::denied)
    }

    /// Whether this process may close an end that belongs to `owner`.
    pub(crate) fn may_close(self, owner: Self) -> bool {
        self.is_operator || self.uid == owner.uid
    }

    /// The user who must own a namespace before the helper changes it for this process. Root owns
    /// all.
    pub(crate) fn acting_uid(self) -> u32 {
        if self.is_operator { 0 } else { self.uid }
    }

    /// A request to another manager for this process.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let value = MetadataValue::from_bytes(&self.encode_to_vec());
        let mut request = Request::new(message);
        request.metadata_mut().insert_bin(HEADER, value);
        request
    }

    /// Waits for the end of the process. If that cannot be observed, its ends and records stay
    /// until their leases expire.
    pub(crate) async fn exited(&self) {
        match self
            .pid
            .and_then(Pid::from_raw)
            .map(|pid| pidfd_open(pid, PidfdFlags::empty()))
        {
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
