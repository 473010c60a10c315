//! To which user a member or a guest belongs.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;

use ledger::{Device, Ownership};
use wire::address::guest_ipv6_address;
use wire::user::Owner;
use wire::{Claims, GuestKey, NodeId};

use super::{Members, Property};

impl Members {
    /// The user to whom a node was given, whatever has become of that user. A provisional member
    /// belongs to the user of its invite.
    pub fn ownership_of(&self, node: &NodeId) -> Option<Ownership> {
        if self.ledger.has_machine(node) {
            return self.ledger.ownership(&self.device_of(node)).cloned();
        }
        Some(Ownership {
            user: self.chain(node)?.terms()?.owner.clone()?,
            has_lapsed: false,
        })
    }

    /// Whether a node belongs to a user, who chooses its names, and is not an admin.
    pub fn is_user_device(&self, node: &NodeId) -> bool {
        self.ownership_of(node).is_some() && !self.is_admin(node)
    }

    /// The user whose access a node has. `None` also if that user is suspended or removed.
    pub fn user_of(&self, node: &NodeId) -> Option<Owner> {
        let ownership = self.ownership_of(node).filter(|it| !it.has_lapsed)?;
        self.ledger.active_user(&ownership.user)
    }

    /// Whether a node may exchange no packets because of its user.
    pub fn is_suspended(&self, node: &NodeId) -> bool {
        let has_inactive_user = self.ownership_of(node).is_some() && self.user_of(node).is_none();
        has_inactive_user && !self.ledger.is_admin(node) && !self.is_removed(node)
    }

    /// The machines that are suspended, in the order of their ids.
    pub fn suspended(&self) -> impl Iterator<Item = &Claims> {
        let suspended = self.known_with(Property::Suspended);
        suspended.filter(|claims| self.ledger.has_machine(&claims.node))
    }

    /// The device that a node is for its user, also after new keys.
    pub fn device_of(&self, node: &NodeId) -> Device {
        Device::Machine(self.machine_id(node))
    }

    /// A guest as a device; `None` if we do not know its host.
    pub fn device_of_guest(&self, host: &NodeId, key: GuestKey) -> Option<Device> {
        Some(Device::Guest(self.claims_of(host)?.ipv6(), key))
    }

    /// Like [`Members::user_of`] for a guest. It never inherits the user of its host.
    pub fn user_of_guest(&self, host: &NodeId, key: GuestKey) -> Option<Owner> {
        self.ledger.owner_of(&self.device_of_guest(host, key)?)
    }

    /// Whether a guest may exchange no packets because of its user.
    pub fn is_guest_suspended(&self, host: &NodeId, key: GuestKey) -> bool {
        let device = self.device_of_guest(host, key);
        device.is_some_and(|it| self.ledger.has_inactive_owner(&it))
    }

    /// The users of all members and guests, by the IPv6 mesh addresses of these.
    pub fn users_by_address(&self) -> BTreeMap<Ipv6Addr, Owner> {
        let verdict = self.ledger.verdict();
        if verdict.users.is_empty() {
            return BTreeMap::new();
        }

        let of_member = |claims: &Claims| Some((claims.ipv6(), self.user_of(&claims.node)?));
        let of_guest = |device: &Device| match device {
            Device::Guest(host, key) => {
                let address = guest_ipv6_address(&self.id(), *host, key);
                Some((address, self.ledger.owner_of(device)?))
            }
            Device::Machine(_) => None,
        };
        let guests = verdict.owners.keys().filter_map(of_guest);
        guests.chain(self.iter().filter_map(of_member)).collect()
    }
}
