//! Identifies the machine behind a mesh address.

use crate::guest::tags_or_owner;
use crate::queries::NamingQueries;
use registry::ZoneGuest;
use std::net::IpAddr;
use wire::credential::Claims;
use wire::user::Owner;

/// The machine behind a mesh address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WhoIs {
    /// A member, with the claims in its credential, and its user.
    Node(Box<Claims>, Option<Owner>),
    /// A guest of a member, with its tags or its user.
    Guest(ZoneGuest, Vec<wire::Name>, Option<Owner>),
}

impl NamingQueries<'_> {
    /// The machine with a mesh address, or `None` if there is none. IPv4 addresses may be mapped to
    /// IPv6.
    ///
    /// The answer follows the same rule as the source check of the packet path: the owner of the
    /// longest prefix counts. An accepted packet with this source address is therefore from this
    /// machine.
    #[must_use]
    pub fn who_is(self, address: IpAddr) -> Option<WhoIs> {
        if self.membership.is_revoked() {
            return None;
        }

        let address = address.to_canonical();
        let owner = self.membership.members().owner_around(address);

        let owns_address = |claims: &&Claims| {
            [claims.ipv4.addr().into(), IpAddr::V6(claims.ipv6())].contains(&address)
        };
        if let Some(claims) = owner
            .and_then(|node| self.membership.members().credentials(&node))
            .filter(owns_address)
        {
            let user = self.membership.members().user_of(&claims.node);
            return Some(WhoIs::Node(Box::new(claims.clone()), user));
        }

        // Only IPv4 addresses of guests are in prefixes of their hosts.
        let is_it = |guest: &ZoneGuest| {
            guest.addresses().contains(&address) && owner.is_none_or(|owner| owner == guest.host)
        };
        let guest = self.guests().into_iter().find(is_it)?;
        let members = self.membership.members();
        if members.is_guest_suspended(&guest.host, guest.key) {
            return None;
        }

        let files = self.files.cloned();
        let (tags, user) = tags_or_owner(&guest, members, &files.unwrap_or_default());
        Some(WhoIs::Guest(guest, tags, user))
    }
}
