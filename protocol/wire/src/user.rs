//! Users and their devices: what a machine asks of an admin, of a guest's host or of an SSH server.
//!
//! The session proves the machine, and the ledger names its user. So no request contains a user.

use ed25519_dalek::{Signer, SigningKey};
use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::{Decode, Encode};

use crate::credential::verify_signature;
use crate::{GuestKey, Invite, InviteId, Name, NetworkId, NodeId};

/// The user to whom a machine or a guest belongs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    pub user: Name,
    /// The user's groups, in ascending order.
    pub groups: Vec<Name>,
    /// Whether an admin has chosen or approved the name. Otherwise it comes from a login.
    pub is_approved: bool,
}

/// A request on behalf of a user, or its answer.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum UserMessage {
    /// A request. Its sender repeats it until it has an answer.
    #[n(0)]
    Request {
        /// Identifies the request, so that a repetition has no second effect.
        #[n(0)]
        nonce: u64,
        #[n(1)]
        request: UserRequest,
    },
    /// The answer to a request.
    #[n(1)]
    Answer {
        /// The nonce of the request.
        #[n(0)]
        nonce: u64,
        #[n(1)]
        answer: UserAnswer,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum UserRequest {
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
    ClaimGuest(#[n(0)] GuestId, #[n(1)] Consent),
    /// Asks an admin to remove a guest of the user.
    #[n(5)]
    RemoveGuest(#[n(0)] GuestId),
    /// Asks a host to add a guest that the user has claimed.
    #[n(6)]
    HostGuest {
        #[n(0)]
        guest: GuestId,
        #[n(1)]
        name: Name,
        /// Whether it sends its internet traffic through the host.
        #[n(2)]
        is_full_tunnel: bool,
    },
    /// Asks a host to rename a guest of the user.
    #[n(7)]
    RenameGuest(#[n(0)] GuestId, #[n(1)] Name),
    /// Asks a host whether the user may claim a guest.
    #[n(8)]
    Consent(#[n(0)] GuestId),
    /// Asks an SSH server for a certificate. The sender need not have a user.
    #[n(9)]
    Ssh(#[n(0)] SshRequest),
    /// Confirms a machine that has logged in with a code. An admin may do so for any user.
    #[n(10)]
    ConfirmLogin(#[n(0)] Confirmation),
}

impl UserRequest {
    /// The host that answers it; `None` if any admin does.
    #[must_use]
    pub fn host(&self) -> Option<NodeId> {
        match self {
            Self::HostGuest { guest, .. } | Self::RenameGuest(guest, _) | Self::Consent(guest) => {
                Some(guest.host)
            }
            Self::Ssh(request) => Some(request.server),
            Self::ConfirmLogin(confirmation) => Some(confirmation.admin),
            Self::Invite { .. }
            | Self::CancelInvite(_)
            | Self::Rename(..)
            | Self::Revoke(_)
            | Self::ClaimGuest(..)
            | Self::RemoveGuest(_) => None,
        }
    }
}

/// The values that a person has read on a machine that has logged in with a code.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Confirmation {
    /// The user to whom the machine will belong.
    #[n(0)]
    pub user: Name,
    /// The admin that serves the login.
    #[n(1)]
    pub admin: NodeId,
    /// The [fingerprint](crate::login::fingerprint) of the new machine.
    #[n(2)]
    pub machine: String,
}

/// Identifies a guest. Its key alone does not, because any host can claim any key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct GuestId {
    #[n(0)]
    pub host: NodeId,
    /// Its WireGuard public key.
    #[n(1)]
    pub key: GuestKey,
}

/// A host's signature that it has no guest with a key, so that a user may claim that guest. The keys
/// of guests are public, and an admin may not have heard of a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Consent(#[n(0)] ByteArray<64>);

impl Consent {
    /// Signs with the host's key.
    #[must_use]
    pub fn sign(network: &NetworkId, key: GuestKey, user: &Name, host: &SigningKey) -> Self {
        let signature = host.sign(&consent_message(network, key, user));
        Self(signature.to_bytes().into())
    }

    /// Whether the guest's host has signed it for this user.
    #[must_use]
    pub fn is_for(&self, network: &NetworkId, guest: GuestId, user: &Name) -> bool {
        let message = consent_message(network, guest.key, user);
        verify_signature(&guest.host.0, &message, &self.0[..]).is_ok()
    }
}

fn consent_message(network: &NetworkId, key: GuestKey, user: &Name) -> Vec<u8> {
    let label = b"hopmesh guest consent ";
    [label, &network.0[..], &key.0, user.as_str().as_bytes()].concat()
}

/// A request for a certificate with which a local account of the sender logs in once.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SshRequest {
    #[n(0)]
    pub server: NodeId,
    /// The account on the server.
    #[n(1)]
    pub account: String,
    /// The local account that asks.
    #[n(2)]
    pub uid: u32,
    /// Whether that is the account of the sender's user.
    #[n(3)]
    pub is_owner: bool,
    /// The Ed25519 public key to certify.
    #[n(4)]
    pub key: ByteArray<32>,
}

/// The certificate and the host key for one login. The receiver must parse both.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SshCredentials {
    /// A user certificate, in the binary form of OpenSSH's PROTOCOL.certkeys.
    #[n(0)]
    pub certificate: ByteVec,
    /// A public key of the server's sshd, in the binary form of RFC 4253, section 6.6.
    #[n(1)]
    pub host_key: ByteVec,
}

/// The result of a [`UserRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum UserAnswer {
    /// It is done, and saved.
    #[n(0)]
    Done,
    /// Answers [`UserRequest::Invite`].
    #[n(1)]
    Invited {
        /// The invite, with its secret.
        #[n(0)]
        invite: Box<Invite>,
        /// Its [endpoints](Invite::endpoints), as text.
        #[n(1)]
        endpoints: Vec<String>,
    },
    /// Answers [`UserRequest::HostGuest`].
    #[n(2)]
    Hosted(#[n(0)] Hosting),
    /// Nothing has changed.
    #[n(3)]
    Refused(#[n(0)] UserRefusal),
    /// Answers [`UserRequest::Consent`].
    #[n(4)]
    Consented(#[n(0)] Consent),
    /// Answers [`UserRequest::Ssh`].
    #[n(5)]
    Certified(#[n(0)] SshCredentials),
}

/// The values about a host in a guest's configuration.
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

/// Why a [`UserRequest`] is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, thiserror::Error)]
pub enum UserRefusal {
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
    /// The server's owner has not enabled SSH by identity.
    #[n(11)]
    #[error("the server has not enabled SSH by identity")]
    SshDisabled,
    /// No rule grants the account.
    #[n(12)]
    #[error("no rule of the access policy grants this account on that server")]
    NoSshGrant,
    /// That machine has not logged in as that user.
    #[n(13)]
    #[error("no machine of this user waits for this confirmation: check the command that it shows")]
    NoSuchLogin,
}
