//! The parts of the decisions about users.

use std::net::Ipv6Addr;

use minicbor::{Decode, Encode};
use wire::{GuestKey, Name, NodeId};

/// The content of [`Decision::User`](super::Decision::User).
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum UserChange {
    /// Adds the user.
    #[n(0)]
    Add,
    /// Removes the user. A later user of the same name inherits nothing.
    #[n(1)]
    Remove,
    /// Blocks the user's devices and invites.
    #[n(2)]
    Suspend,
    /// Ends the suspensions in the past of this entry.
    #[n(3)]
    Resume,
    /// Sets how many devices the user may add without an admin's command.
    #[n(4)]
    Limit(#[n(0)] u16),
    /// Adds the user to a group.
    #[n(5)]
    JoinGroup(#[n(0)] Name),
    /// Removes the user from a group.
    #[n(6)]
    LeaveGroup(#[n(0)] Name),
    /// The identity provider has vouched for this account of the user.
    #[n(7)]
    LogIn(#[n(0)] Account),
    /// Ends the logins in the past of this entry. That blocks the user until the next one.
    #[n(8)]
    LogOut,
    /// Forgets the user's account and logins. The next account with this verified address, if one
    /// is given, becomes the user's.
    #[n(9)]
    Link(#[n(0)] Option<String>),
}

/// An account at an identity provider.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Account {
    /// Its identity.
    #[n(0)]
    pub id: AccountId,
    /// Its e-mail address at the time of the login. It identifies nothing, because it can change.
    #[n(1)]
    pub address: String,
}

/// A digest of an account's issuer and subject (OpenID Connect Core, section 5.7).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct AccountId(#[cbor(n(0), with = "minicbor::bytes")] [u8; 32]);

impl AccountId {
    /// The id of the account with these claims.
    #[must_use]
    pub fn new(issuer: &str, subject: &str) -> Self {
        Self(wire::secret::sha256(&[&wire::cbor::encode(&(
            issuer, subject,
        ))]))
    }
}

impl UserChange {
    /// Whether it takes access away.
    #[must_use]
    pub fn is_removal(&self) -> bool {
        matches!(
            self,
            Self::Remove | Self::Suspend | Self::LeaveGroup(_) | Self::LogOut
        )
    }
}

/// Something that can belong to a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Device {
    /// A machine, by the id of its first keys.
    #[n(0)]
    Machine(#[n(0)] NodeId),
    /// A guest, by the IPv6 mesh address of its host and its own key.
    #[n(1)]
    Guest(#[n(0)] Ipv6Addr, #[n(1)] GuestKey),
}
