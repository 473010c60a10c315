//! Users and their devices: what a user's machine asks of an admin or of a guest's host.
//!
//! The session proves the machine, and the ledger names its user. So no request contains a user.

use crate::{GuestKey, Invite, InviteId, Name, NodeId};
use minicbor::{Decode, Encode};

/// The user to whom a machine or a guest belongs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    /// The user's name.
    pub user: Name,
    /// The user's groups, in ascending order.
    pub groups: Vec<Name>,
}

/// A message about the devices of a user.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum DeviceMessage {
    /// A request. Its sender repeats it until it has an answer.
    #[n(0)]
    Request {
        /// Identifies the request, so that a repetition has no second effect.
        #[n(0)]
        nonce: u64,
        /// The request.
        #[n(1)]
        request: DeviceRequest,
    },
    /// The answer to a request.
    #[n(1)]
    Answer {
        /// The nonce of the request.
        #[n(0)]
        nonce: u64,
        /// The answer.
        #[n(1)]
        answer: DeviceAnswer,
    },
}

/// What a user asks for.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum DeviceRequest {
    /// Asks an admin for an invite that adds one machine of the user.
    #[n(0)]
    Invite {
        /// How long it shall be valid, in seconds.
        #[n(0)]
        life_s: u64,
        /// The name of the machine; if absent, the joiner chooses it.
        #[n(1)]
        name: Option<Name>,
    },
    /// Asks an admin to cancel an invite of the user.
    #[n(1)]
    CancelInvite(#[n(0)] InviteId),
    /// Asks an admin to rename a machine of the user.
    #[n(2)]
    Rename(#[n(0)] NodeId, #[n(1)] Name),
    /// Asks an admin to revoke a machine of the user.
    #[n(3)]
    Revoke(#[n(0)] NodeId),
    /// Asks an admin to give the user a guest that does not exist yet.
    #[n(4)]
    ClaimGuest(#[n(0)] GuestId),
    /// Asks an admin to remove a guest of the user.
    #[n(5)]
    RemoveGuest(#[n(0)] GuestId),
    /// Asks a host to add a guest that the user has claimed.
    #[n(6)]
    HostGuest {
        /// The guest.
        #[n(0)]
        guest: GuestId,
        /// Its name.
        #[n(1)]
        name: Name,
        /// Whether it sends its internet traffic through the host.
        #[n(2)]
        is_full_tunnel: bool,
    },
    /// Asks a host to rename a guest of the user.
    #[n(7)]
    RenameGuest(#[n(0)] GuestId, #[n(1)] Name),
}

impl DeviceRequest {
    /// The host that answers it; `None` if any admin does.
    #[must_use]
    pub fn host(&self) -> Option<NodeId> {
        match self {
            Self::HostGuest { guest, .. } | Self::RenameGuest(guest, _) => Some(guest.host),
            Self::Invite { .. }
            | Self::CancelInvite(_)
            | Self::Rename(..)
            | Self::Revoke(_)
            | Self::ClaimGuest(_)
            | Self::RemoveGuest(_) => None,
        }
    }
}

/// Identifies a guest. Its key alone does not, because any host can claim any key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct GuestId {
    /// Its host.
    #[n(0)]
    pub host: NodeId,
    /// Its WireGuard public key.
    #[n(1)]
    pub key: GuestKey,
}

/// The result of a [`DeviceRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum DeviceAnswer {
    /// It is done, and saved.
    #[n(0)]
    Done,
    /// Answers [`DeviceRequest::Invite`].
    #[n(1)]
    Invited {
        /// The invite, with its secret.
        #[n(0)]
        invite: Box<Invite>,
        /// Its [endpoints](Invite::endpoints), as text.
        #[n(1)]
        endpoints: Vec<String>,
    },
    /// Answers [`DeviceRequest::HostGuest`].
    #[n(2)]
    Hosted(#[n(0)] Hosting),
    /// Nothing has changed.
    #[n(3)]
    Refused(#[n(0)] DeviceRefusal),
}

/// What a guest's configuration needs to know about its host.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Hosting {
    /// The host's WireGuard public key.
    #[n(0)]
    pub key: GuestKey,
    /// Where the host may be reached, as `HOST:PORT`, best first. The receiver must parse them.
    #[n(1)]
    pub endpoints: Vec<String>,
    /// Whether the host answers DNS queries at its IPv4 mesh address.
    #[n(2)]
    pub answers_dns: bool,
}

/// Why a [`DeviceRequest`] is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, thiserror::Error)]
pub enum DeviceRefusal {
    /// The device or the invite belongs to another user, or to none.
    #[n(0)]
    #[error("it does not belong to the user of this machine")]
    NotOwned,
    /// The user has this many devices and open invites, or more.
    #[n(1)]
    #[error("the user has reached the limit of {0} devices, including open invites")]
    LimitReached(#[n(0)] u16),
    /// The user has caused too many entries in the ledger.
    #[n(2)]
    #[error("the user has made too many changes in the last 30 days: ask an admin")]
    TooManyChanges,
    /// The name is in use.
    #[n(3)]
    #[error("the name is taken in this network: choose another")]
    NameTaken,
    /// Rules of the access policy name the old or the new name.
    #[n(4)]
    #[error("the access policy or a service depends on the name: ask an admin")]
    NameInUse,
    /// The machine is an admin.
    #[n(5)]
    #[error("it is an admin, so only the root key can change it")]
    IsAdmin,
    /// A guest with this key exists, or was removed.
    #[n(6)]
    #[error("another guest has or had this key: every device needs its own key")]
    KeyTaken,
    /// The host's owner has not agreed to host the guests of users.
    #[n(7)]
    #[error("the host does not accept the guests of users")]
    NotHosting,
    /// The host neither is nor uses an exit.
    #[n(8)]
    #[error("the host cannot route a guest's internet traffic")]
    NoInternet,
    /// The machine was renamed a moment ago.
    #[n(9)]
    #[error("the machine has just been renamed: try again in a minute")]
    RenamedRecently,
    /// The receiver has reached one of its own limits, or has failed.
    #[n(10)]
    #[error("the machine that was asked cannot do this now: ask an admin")]
    Unable,
}
