//! Guests: `WireGuard` clients that a member hosts. The host signs a record for each of them. It must never give a
//! guest an IPv4 address outside the prefixes in its own credential. If its guests lack addresses, an admin adds
//! prefixes.

use super::{Naming, NamingContext, NamingOutput, Step};
use crate::guest::{Guest, GuestRequest, HostedGuest, HostedGuests};
use crate::limits::GRANT_PAUSE;
use crate::members::Members;
use crate::node::CommandError;
use crate::state::{self, StateFile};
use ipnet::{IpNet, Ipv4Net};
use registry::ZoneGuest;
use routing::allocate_block;
use routing::range::allocate_ipv4;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};
use wire::address::guest_ipv6_address;
use wire::credential::{Claims, PREFIXES_MAX};
use wire::record::{Content, GRANT_DELAY_S, GUESTS_MAX, key_of_guest};
use wire::{Name, NodeId};
use zeroize::Zeroizing;

/// The guests that we host, and the hosts that need addresses for theirs.
#[derive(Debug, Default)]
pub(super) struct Hosting {
    own: BTreeMap<u32, Guest>,
    /// Positions of the guests that are not stored.
    transient: BTreeSet<u32>,
    /// When we, as an admin, next check the guests of a host. The delay lets the responsible admin act first, and
    /// limits retries.
    looks: BTreeMap<NodeId, Instant>,
}

impl Hosting {
    /// Starts with the guests from the state file.
    pub(super) fn new(guests: Vec<Guest>) -> Self {
        Self { own: (0..).zip(guests.into_iter().take(GUESTS_MAX)).collect(), ..Self::default() }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.looks.values().min().copied()
    }
}

impl Naming {
    /// Adds a guest. It has no IPv4 address until an admin has granted us one for it.
    pub(crate) fn add_guest(
        &mut self,
        request: GuestRequest,
        around: NamingContext<'_>,
    ) -> Result<(), CommandError> {
        self.insert_guest(request, false, around)?;
        self.guests_changed(true, around);
        Ok(())
    }

    /// Adds a guest that is not stored, and returns its position.
    pub(crate) fn add_transient_guest(
        &mut self,
        request: GuestRequest,
        around: NamingContext<'_>,
    ) -> Result<u32, CommandError> {
        // A replica that moves has the same name on two hosts for a while.
        let is_moving = policy::is_replica(&request.name)
            && self.hosting.own.values().all(|own| own.name != request.name)
            && self.named_node(&request.name, around.members).is_none()
            && self.ownership(&request.name, around.members).is_none_or(|ownership| ownership.is_guest);
        let position = self.insert_guest(request, is_moving, around)?;
        self.hosting.transient.insert(position);
        self.guests_changed(false, around);
        Ok(position)
    }

    fn insert_guest(
        &mut self,
        request: GuestRequest,
        may_share_name: bool,
        around: NamingContext<'_>,
    ) -> Result<u32, CommandError> {
        let GuestRequest { name, key, address } = request;
        if around.is_revoked {
            return Err(CommandError::Revoked);
        }
        let position = (0..GUESTS_MAX as u32).find(|position| !self.hosting.own.contains_key(position));
        let position = position.ok_or(CommandError::TooManyGuests)?;
        if !may_share_name {
            self.must_be_free(&name, around.members, around.invites)?;
        }
        if let Some(guest) = self.hosting.own.values().find(|guest| guest.key == key) {
            return Err(CommandError::GuestKeyTaken(guest.name.clone()));
        }
        let requested = address.map(|address| self.requested_guest_address(address, around)).transpose()?;
        self.hosting.own.insert(position, Guest { name, key, ipv4: requested.map(u32::from) });
        Ok(position)
    }

    /// Removes a guest. It loses access to the whole network at once.
    pub(crate) fn remove_guest(
        &mut self,
        name: &Name,
        around: NamingContext<'_>,
    ) -> Result<(), CommandError> {
        let guest = self.hosting.own.iter().find(|(_, guest)| guest.name == *name);
        let Some(position) = guest.map(|(position, _)| *position) else {
            let host = self.guests.iter().find(|(_, known, _)| *known == name).map(|(host, ..)| host);
            let host = host.map(|host| around.members.name_of(&host));
            return Err(CommandError::NoSuchGuest(name.clone(), host));
        };
        self.hosting.own.remove(&position);
        let is_stored = !self.hosting.transient.remove(&position);
        self.guests_changed(is_stored, around);
        Ok(())
    }

    /// The guests that we host.
    pub(crate) fn hosted_guests(&self, around: NamingContext<'_>) -> HostedGuests {
        if around.is_revoked {
            return HostedGuests::new();
        }
        let claims = around.own();
        let hosted = |position: &u32, guest: &Guest| HostedGuest {
            name: guest.name.clone(),
            key: guest.key,
            v4: guest.address().filter(|address| is_given(claims, address)),
            v6: guest_ipv6_address(&claims.network, claims.ipv6(), &guest.key),
            is_transient: self.hosting.transient.contains(position),
        };
        self.hosting.own.iter().map(|(position, guest)| (*position, hosted(position, guest))).collect()
    }

    /// Whether one of our guests is a member of a workload's etcd.
    pub(crate) fn hosts_etcd(&self) -> bool {
        self.hosting.own.values().any(|guest| policy::is_etcd_member(&guest.name))
    }

    /// The guests of all members, sorted by name.
    pub(crate) fn guests(&self, members: &Members) -> Vec<ZoneGuest> {
        self.guests.by_name(|node| members.credentials(node)).into_values().flatten().collect()
    }

    /// The content of [`StateFile::Guests`].
    pub(crate) fn encode_guests(&self) -> Zeroizing<Vec<u8>> {
        let stored =
            self.hosting.own.iter().filter(|(position, _)| !self.hosting.transient.contains(position));
        state::encode(&stored.map(|(_, guest)| guest.clone()).collect::<Vec<_>>())
    }

    /// Stores and publishes our guests after a change.
    fn guests_changed(&mut self, must_store: bool, around: NamingContext<'_>) {
        self.give_addresses(around.own());
        self.outdate_routes();
        self.outputs.extend(must_store.then_some(NamingOutput::Write(StateFile::Guests)));
        self.outputs.push_back(NamingOutput::Guests(self.hosted_guests(around)));
        self.publish_guest_records(around);
    }

    /// Publishes records for new and changed guests, and withdraws those of removed ones.
    pub(crate) fn publish_guest_records(&mut self, around: NamingContext<'_>) {
        if around.is_revoked {
            return;
        }
        let host = around.own().node;
        let is_gone = |name: &Name| !self.hosting.own.values().any(|own| own.name == *name);
        let gone = self.guests.of_host(&host).map(|(name, _)| name).filter(|name| is_gone(name));
        self.outputs.extend(gone.map(|name| NamingOutput::Withdraw(key_of_guest(host, name))));
        let own: Vec<Guest> = self.hosting.own.values().cloned().collect();
        for Guest { name, key, ipv4 } in own {
            let record = key_of_guest(host, &name);
            let content = Content::Guest { host, name, key, ipv4: ipv4.map(Ipv4Addr::from) };
            let published = around
                .registry
                .get(&record)
                .and_then(|published| published.content(&around.members.id()).ok());
            if published.as_ref() != Some(&content) {
                self.publish_record(content, record, 0);
            }
        }
    }

    /// Assigns addresses to our guests again after a change of our credential.
    pub(crate) fn handle_own_credential(&mut self, around: NamingContext<'_>) {
        if !self.hosting.own.is_empty() {
            self.guests_changed(true, around);
        }
    }

    fn give_addresses(&mut self, claims: &Claims) {
        let mut free = free_in_blocks(claims, self.hosting.own.values().filter_map(Guest::address));
        for guest in self.hosting.own.values_mut().filter(|guest| guest.ipv4.is_none()) {
            guest.ipv4 = free.pop_first().map(u32::from);
        }
    }

    /// Checks the address that is requested for a guest. An admin may still have to grant it.
    fn requested_guest_address(
        &self,
        address: IpAddr,
        around: NamingContext<'_>,
    ) -> Result<Ipv4Addr, CommandError> {
        let IpAddr::V4(requested) = address else {
            return Err(CommandError::Ipv6(address, around.members.range()));
        };
        let claims = around.own();
        let is_taken = self.hosting.own.values().any(|guest| guest.address() == Some(requested));
        if is_given(claims, &requested) && !is_taken && routing::range::is_host(claims.ipv4, requested) {
            return Ok(requested);
        }
        Ok(allocate_ipv4(around.members.range(), &around.taken(), Some(requested))?)
    }

    /// Finds hosts that need addresses, after a change of guests or credentials.
    pub(crate) fn refresh_guest_hosts(&mut self, around: NamingContext<'_>, now: Instant) {
        self.outdate_routes();
        if !around.is_admin() {
            self.hosting.looks.clear();
            return;
        }
        let wanting: BTreeSet<NodeId> =
            self.guests.hosts().filter(|host| self.wants_block(host, around)).collect();
        self.hosting.looks.retain(|host, _| wanting.contains(host));
        for host in wanting {
            let is_ours = around.members.chain(&host).is_some_and(|chain| around.members.signs(chain));
            let wait = Duration::from_secs(if is_ours { 0 } else { GRANT_DELAY_S });
            self.hosting.looks.entry(host).or_insert(now + wait);
        }
    }

    /// Begins to assign addresses to the hosts that are due.
    pub(super) fn begin_grants(&mut self, now: Instant) {
        let due = self.hosting.looks.iter().filter(|(_, at)| **at <= now).map(|(host, _)| *host);
        let steps: Vec<Step> = due.flat_map(|host| [Step::Grant(host), Step::Hosts]).collect();
        self.do_next(steps);
    }

    /// Grants a host addresses for its guests, if we may and there are any.
    pub(super) fn grant(&mut self, host: NodeId, around: NamingContext<'_>, now: Instant) {
        self.hosting.looks.insert(host, now + GRANT_PAUSE);
        let Some(mut claims) = around.credentials(&host).cloned() else { return };
        let mut taken = around.taken();
        let requested_addresses: Vec<Ipv4Addr> = self.requested_addresses(&claims).collect();
        let mut given: Vec<Ipv4Net> = vec![];
        for requested in requested_addresses {
            if !taken.holds(&requested) && routing::range::is_host(claims.ipv4, requested) {
                given.push(requested.into());
                taken.blocks.push(requested.into());
            }
        }
        let own: Vec<Ipv4Net> = claims.guest_blocks().chain(given.iter().copied()).collect();
        if self.lacks_addresses(&claims) {
            given.extend(allocate_block(around.members.range(), &own, &taken, GUESTS_MAX as u32));
        }
        given.truncate(PREFIXES_MAX - claims.prefixes.len().min(PREFIXES_MAX));
        if !given.is_empty() {
            claims.prefixes.extend(given.into_iter().map(IpNet::V4));
            self.outputs.push_back(NamingOutput::Reissue(Box::new(claims)));
        }
    }

    fn wants_block(&self, host: &NodeId, around: NamingContext<'_>) -> bool {
        let Some(claims) = around.credentials(host) else { return false };
        let taken = around.taken();
        self.lacks_addresses(claims)
            || self.requested_addresses(claims).any(|requested| !taken.holds(&requested))
    }

    /// Addresses that a host's guests request, but that the host may not give yet.
    fn requested_addresses<'a>(&'a self, claims: &'a Claims) -> impl Iterator<Item = Ipv4Addr> + 'a {
        let requested_addresses = self.guests.of_host(&claims.node).filter_map(|(_, guest)| guest.ipv4);
        requested_addresses
            .filter(|requested| claims.ipv4.contains(requested) && !is_given(claims, requested))
    }

    /// Whether a host has more guests without an address than free addresses.
    fn lacks_addresses(&self, claims: &Claims) -> bool {
        let guests = || self.guests.of_host(&claims.node);
        let without = guests().filter(|(_, guest)| guest.ipv4.is_none()).count();
        without > free_in_blocks(claims, guests().filter_map(|(_, guest)| guest.ipv4)).len()
    }
}

/// Whether a node's credential permits it to give this address to a guest.
fn is_given(claims: &Claims, address: &Ipv4Addr) -> bool {
    claims.guest_blocks().any(|block| block.contains(address))
}

/// Addresses in a host's blocks that none of its guests uses.
fn free_in_blocks(claims: &Claims, used: impl Iterator<Item = Ipv4Addr>) -> BTreeSet<Ipv4Addr> {
    let all = claims
        .guest_blocks()
        .flat_map(|block| (u32::from(block.network())..=u32::from(block.broadcast())).map(Ipv4Addr::from));
    let hosts = all.filter(|address| routing::range::is_host(claims.ipv4, *address));
    // Admins never grant more. If a credential contains more anyway, this limits the memory for it.
    let mut free: BTreeSet<Ipv4Addr> = hosts.take(GUESTS_MAX).collect();
    for address in used {
        free.remove(&address);
    }
    free
}
