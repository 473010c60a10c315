//! Guests of a node: WireGuard clients that use the network through it. The Node does not handle
//! their tunnels; its caller does.

use membership::Members;
use minicbor::{Decode, Encode};
use policy::files::guest_tags;
use registry::ZoneGuest;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use wire::policy::PolicyFiles;
use wire::user::Owner;
use wire::{GuestKey, Name};

/// Guests of a node by their position, which never changes while a guest exists.
pub type HostedGuests = BTreeMap<u32, HostedGuest>;

/// A user's request to add a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestRequest {
    pub name: Name,
    /// Its public key.
    pub key: GuestKey,
    /// Its IPv4 mesh address; `None` selects a free one.
    pub address: Option<IpAddr>,
}

/// A guest, as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Guest {
    #[n(0)]
    pub name: Name,
    /// Its public key.
    #[n(1)]
    pub key: GuestKey,
    /// Its assigned or requested IPv4 mesh address, as a number.
    #[n(2)]
    pub ipv4: Option<u32>,
}

impl Guest {
    /// Its assigned or requested IPv4 mesh address.
    #[must_use]
    pub fn address(&self) -> Option<Ipv4Addr> {
        self.ipv4.map(Ipv4Addr::from)
    }
}

/// A guest of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostedGuest {
    pub name: Name,
    /// Its public key.
    pub key: GuestKey,
    /// Its IPv4 mesh address, once an admin has assigned one.
    pub v4: Option<Ipv4Addr>,
    /// Its IPv6 mesh address.
    pub v6: Ipv6Addr,
    /// Whether it ends with this node. Such a guest is a virtual wire, and has a device instead of
    /// a tunnel.
    pub is_transient: bool,
}

/// The tags of a guest, and its user. If concurrent decisions have given it both, it has no tags.
pub fn tags_or_owner(
    guest: &ZoneGuest,
    members: &Members,
    files: &PolicyFiles,
) -> (Vec<Name>, Option<Owner>) {
    match members.user_of_guest(&guest.host, guest.key) {
        Some(owner) => (vec![], Some(owner)),
        None => (guest_tags(files, &guest.name, &guest.addresses()), None),
    }
}
