//! Guests: `WireGuard` clients that a member hosts. The host signs a record for each of them. It
//! must never give a guest an IPv4 address outside the prefixes in its own credential. If its
//! guests lack addresses, an admin adds prefixes.

use super::{Context, Naming, NamingOutput, Step};
use crate::guest::{Guest, GuestRequest, HostedGuest, HostedGuests};
use crate::limits::GRANT_PAUSE;
use component::CommandError;
use component::state::{self, StateFile};
use ipnet::Ipv4Net;
use membership::{Members, taken};
use registry::ZoneGuest;
use routing::allocate_block;
use routing::range::allocate_ipv4;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};
use wire::address::guest_ipv6_address;
use wire::credential::{Claims, PREFIXES_MAX};
use wire::record::{Content, GRANT_DELAY_S, GUESTS_MAX, key_of_guest};
use wire::{GuestKey, Kind, Name, NodeId};
use zeroize::Zeroizing;

/// The guests that we host, and the hosts that need addresses for theirs.
#[derive(Debug, Default)]
pub(super) struct Hosting {
    own: BTreeMap<u32, Guest>,
    /// Positions of the guests that are not stored.
    transient: BTreeSet<u32>,
    /// When we, as an admin, next check the guests of a host. The delay lets the responsible admin
    /// act first, and limits retries.
    pub(super) reviews: BTreeMap<NodeId, Instant>,
}

impl Hosting {
    /// Starts with the guests from the state file.
    pub(super) fn new(guests: Vec<Guest>) -> Self {
        Self {
            own: (0..).zip(guests.into_iter().take(GUESTS_MAX)).collect(),
            ..Self::default()
        }
    }
}

impl Naming {
    /// Adds a guest, and returns its position. A transient one is not stored.
    pub fn add_guest(
        &mut self,
        request: GuestRequest,
        is_transient: bool,
        context: Context<'_>,
    ) -> Result<u32, CommandError> {
        let GuestRequest { name, key, address } = request;
        self.must_accept_key(key, context)?;

        let position =
            (0..GUESTS_MAX as u32).find(|position| !self.hosting.own.contains_key(position));
        let position = position.ok_or(CommandError::TooManyGuests)?;

        // A replica that moves has the same name on two hosts for a while.
        let is_moving = is_transient
            && policy::is_replica(&name)
            && self.hosting.own.values().all(|own| own.name != name)
            && self.named_node(&name, context.members).is_none()
            && self
                .ownership(&name, context.members)
                .is_none_or(|ownership| ownership.is_guest);
        if !is_moving {
            self.must_be_free_for_guest(&name, context)?;
        }

        let requested = address
            .map(|address| self.requested_guest_address(address, context))
            .transpose()?;

        self.hosting.own.insert(
            position,
            Guest {
                name,
                key,
                ipv4: requested.map(u32::from),
            },
        );
        self.hosting
            .transient
            .extend(is_transient.then_some(position));
        self.guests_changed(!is_transient, context);
        Ok(position)
    }

    fn must_be_free_for_guest(
        &self,
        name: &Name,
        context: Context<'_>,
    ) -> Result<(), CommandError> {
        self.must_be_free(name, context.members)?;
        let is_reserved = self
            .services
            .excludes(name, &context.own().node, |node| context.credentials(node));
        if is_reserved {
            Err(CommandError::NameTaken(name.clone()))
        } else {
            Ok(())
        }
    }

    /// Gives one of our guests another key, unless it is transient.
    pub fn rekey_guest(
        &mut self,
        name: &Name,
        key: GuestKey,
        context: Context<'_>,
    ) -> Result<(), CommandError> {
        self.must_accept_key(key, context)?;
        let Hosting { own, transient, .. } = &mut self.hosting;
        let stored = own
            .iter_mut()
            .find(|(position, guest)| guest.name == *name && !transient.contains(*position));
        let (_, guest) = stored.ok_or_else(|| CommandError::NoSuchGuest(name.clone(), None))?;
        guest.key = key;
        self.guests_changed(true, context);
        Ok(())
    }

    fn must_accept_key(&self, key: GuestKey, context: Context<'_>) -> Result<(), CommandError> {
        if context.is_revoked {
            return Err(CommandError::Revoked);
        }
        if self.is_removed(context.own().ipv6(), key) {
            return Err(CommandError::GuestKeyRemoved);
        }
        match self.hosting.own.values().find(|guest| guest.key == key) {
            Some(guest) => Err(CommandError::GuestKeyTaken(guest.name.clone())),
            None => Ok(()),
        }
    }

    /// Renames one of our guests, unless it is transient: its program has chosen that name.
    pub fn rename_guest(
        &mut self,
        old: &Name,
        new: Name,
        context: Context<'_>,
    ) -> Result<(), CommandError> {
        self.must_be_free_for_guest(&new, context)?;
        let Hosting { own, transient, .. } = &mut self.hosting;
        let stored = own
            .iter_mut()
            .find(|(position, guest)| guest.name == *old && !transient.contains(*position));
        let (_, guest) = stored.ok_or_else(|| CommandError::TransientGuest(old.clone()))?;
        guest.name = new;
        self.guests_changed(true, context);
        Ok(())
    }

    /// Removes a guest of this node.
    pub fn remove_guest(&mut self, name: &Name, context: Context<'_>) -> Result<(), CommandError> {
        let guest = self
            .hosting
            .own
            .iter()
            .find(|(_, guest)| guest.name == *name);
        let Some(position) = guest.map(|(position, _)| *position) else {
            let host = self
                .guests
                .iter()
                .find(|(_, known, _)| *known == name)
                .map(|(host, ..)| host);
            let host = host.map(|host| context.members.name_of(&host));
            return Err(CommandError::NoSuchGuest(name.clone(), host));
        };
        self.hosting.own.remove(&position);
        let is_stored = !self.hosting.transient.remove(&position);
        self.guests_changed(is_stored, context);
        Ok(())
    }

    /// Deletes our guests that an admin has removed. A transient one keeps its position until its
    /// program closes it.
    pub fn drop_removed_guests(&mut self, context: Context<'_>) {
        // An unsaved removal may still be taken back.
        if self.removed_guests.is_empty() || context.members.ledger().has_unsaved() {
            return;
        }
        let own = context.own().ipv6();
        let removed = self
            .hosting
            .own
            .iter()
            .filter(|(_, guest)| self.is_removed(own, guest.key));
        let positions: Vec<u32> = removed.map(|(position, _)| *position).collect();
        if !positions.is_empty() {
            let Hosting { own, transient, .. } = &mut self.hosting;
            own.retain(|position, _| !positions.contains(position) || transient.contains(position));
            self.guests_changed(true, context);
        }
    }

    /// The guests of this node, by their positions.
    pub fn hosted_guests(&self, context: Context<'_>) -> HostedGuests {
        if context.is_revoked {
            return HostedGuests::new();
        }
        let claims = context.own();
        let hosted = |position: &u32, guest: &Guest| HostedGuest {
            name: guest.name.clone(),
            key: guest.key,
            v4: guest.address().filter(|address| is_given(claims, address)),
            v6: guest_ipv6_address(&claims.network, claims.ipv6(), &guest.key),
            is_transient: self.hosting.transient.contains(position),
        };
        let guests = self
            .hosting
            .own
            .iter()
            .filter(|(_, guest)| !self.is_removed(claims.ipv6(), guest.key))
            .filter(|(_, guest)| !context.members.is_guest_suspended(&claims.node, guest.key));
        guests
            .map(|(position, guest)| (*position, hosted(position, guest)))
            .collect()
    }

    /// Whether one of our guests has this key.
    pub fn hosts(&self, key: GuestKey) -> bool {
        self.hosting.own.values().any(|guest| guest.key == key)
    }

    /// Whether one of our guests is a private replica.
    pub fn hosts_private_replica(&self) -> bool {
        self.hosting
            .own
            .values()
            .any(|guest| policy::is_private_replica(&guest.name))
    }

    /// The guests of all members, ordered by name.
    pub fn guests(&self, members: &Members) -> Vec<ZoneGuest> {
        self.guests
            .by_name(|node| members.credentials(node))
            .into_values()
            .flatten()
            .collect()
    }

    /// The guests of a host, also of one that is suspended.
    pub(crate) fn guests_of(&self, host: &Claims) -> Vec<ZoneGuest> {
        let guests = self.guests.of_host(&host.node);
        Vec::from_iter(guests.map(|(name, guest)| guest.with_addresses(name, host)))
    }

    /// The guest of a host with this key.
    pub fn guest_with(&self, host: &Claims, key: GuestKey) -> Option<ZoneGuest> {
        let mut guests = self.guests.of_host(&host.node);
        let (name, guest) = guests.find(|(_, guest)| guest.key == key)?;
        Some(guest.with_addresses(name, host))
    }

    /// Handles a change of the users, which may block or unblock guests.
    pub fn handle_users(&mut self, context: Context<'_>) {
        self.reported_guests.clear();
        self.outdate_routes();
        self.outputs
            .push_back(NamingOutput::Guests(self.hosted_guests(context)));
    }

    /// The content of [`StateFile::Guests`].
    pub fn encode_guests(&self) -> Zeroizing<Vec<u8>> {
        let stored = self
            .hosting
            .own
            .iter()
            .filter(|(position, _)| !self.hosting.transient.contains(position));
        state::encode(&stored.map(|(_, guest)| guest.clone()).collect::<Vec<_>>())
    }

    /// Stores and publishes our guests after a change.
    fn guests_changed(&mut self, must_store: bool, context: Context<'_>) {
        self.give_addresses(context.own());
        self.outdate_routes();
        self.outputs
            .extend(must_store.then_some(NamingOutput::Write(StateFile::Guests)));
        self.outputs
            .push_back(NamingOutput::Guests(self.hosted_guests(context)));
        self.publish_guest_records(context);
    }

    /// Publishes records for new and changed guests, and withdraws those of removed ones.
    pub fn publish_guest_records(&mut self, context: Context<'_>) {
        if context.is_revoked {
            return;
        }

        let host = context.own().node;
        let is_hosted = |name: &str| {
            self.hosting
                .own
                .values()
                .any(|own| own.name.as_str() == name)
        };
        let published = context
            .registry
            .of_owner(Kind::Guest, host)
            .filter(|record| !record.is_tombstone());
        let gone = published.filter(|record| !is_hosted(&record.body().name));
        self.outputs
            .extend(gone.map(|record| NamingOutput::Withdraw(record.key())));

        let own: Vec<Guest> = self.hosting.own.values().cloned().collect();
        for Guest { name, key, ipv4 } in own {
            let record = key_of_guest(host, &name);
            let content = Content::Guest {
                host,
                name,
                key,
                ipv4: ipv4.map(Ipv4Addr::from),
            };
            if context.content_of(&record).as_ref() != Some(&content) {
                // The filter follows the zone, and a peer may connect as soon as it has the record.
                self.zone.end_pause();
                // A guest's record does not expire, so it has no TTL and needs no renewal.
                self.publish_record(content, record, 0);
            }
        }
    }

    /// Assigns addresses to our guests again after a change of our credential.
    pub fn handle_own_credential(&mut self, context: Context<'_>) {
        if !self.hosting.own.is_empty() {
            self.guests_changed(true, context);
        }
    }

    fn give_addresses(&mut self, claims: &Claims) {
        let mut free = free_in_blocks(claims, self.hosting.own.values().filter_map(Guest::address));
        for guest in self
            .hosting
            .own
            .values_mut()
            .filter(|guest| guest.ipv4.is_none())
        {
            guest.ipv4 = free.pop_first().map(u32::from);
        }
    }

    /// Checks the address that is requested for a guest. An admin may still have to grant it.
    fn requested_guest_address(
        &self,
        address: IpAddr,
        context: Context<'_>,
    ) -> Result<Ipv4Addr, CommandError> {
        let IpAddr::V4(requested) = address else {
            return Err(CommandError::Ipv6(address, context.members.range()));
        };
        let claims = context.own();
        let is_taken = self
            .hosting
            .own
            .values()
            .any(|guest| guest.address() == Some(requested));
        if is_given(claims, &requested)
            && !is_taken
            && routing::range::is_host(claims.ipv4, requested)
        {
            return Ok(requested);
        }
        Ok(allocate_ipv4(
            context.members.range(),
            &taken(context.members, None),
            Some(requested),
        )?)
    }

    /// Finds hosts that need addresses, after a change of guests or credentials.
    pub fn refresh_guest_hosts(&mut self, context: Context<'_>, now: Instant) {
        if !context.is_admin() {
            self.hosting.reviews.clear();
            return;
        }
        let wanting: BTreeSet<NodeId> = self
            .guests
            .hosts()
            .filter(|host| self.wants_block(host, context))
            .collect();
        self.hosting
            .reviews
            .retain(|host, _| wanting.contains(host));
        for host in wanting {
            let is_ours = context.members.is_responsible_for(&host);
            let wait = Duration::from_secs(if is_ours { 0 } else { GRANT_DELAY_S });
            self.hosting.reviews.entry(host).or_insert(now + wait);
        }
    }

    /// Begins to assign addresses to the hosts that are due.
    pub(super) fn begin_grants(&mut self, now: Instant) {
        let due = self
            .hosting
            .reviews
            .iter()
            .filter(|(_, at)| **at <= now)
            .map(|(host, _)| *host);
        let steps: Vec<Step> = due
            .flat_map(|host| [Step::Grant(host), Step::Hosts])
            .collect();
        self.do_next(steps);
    }

    /// Grants a host addresses for its guests, if we may and there are any.
    pub(super) fn grant(&mut self, host: NodeId, context: Context<'_>, now: Instant) {
        // Check again after a pause, in case this attempt does not help the host.
        self.hosting.reviews.insert(host, now + GRANT_PAUSE);
        let Some(claims) = context.credentials(&host).cloned() else {
            return;
        };

        // Each requested address that is free becomes a /32 of its own.
        let mut taken = taken(context.members, None);
        let mut given: Vec<Ipv4Net> = vec![];
        for requested in self.requested_addresses(&claims) {
            if !taken.holds(&requested) && routing::range::is_host(claims.ipv4, requested) {
                given.push(requested.into());
                taken.blocks.push(requested.into());
            }
        }

        // The other guests share a new block, whose size depends on what the host already has.
        let own: Vec<Ipv4Net> = claims.guest_blocks().chain(given.iter().copied()).collect();
        if self.lacks_addresses(&claims) {
            given.extend(allocate_block(
                context.members.range(),
                &own,
                &taken,
                GUESTS_MAX as u32,
            ));
        }

        // A host that asks for scattered addresses must not fill the ledger.
        given.truncate(PREFIXES_MAX.saturating_sub(claims.guest_blocks().count()));
        if !given.is_empty() {
            self.outputs.push_back(NamingOutput::Grant {
                host,
                blocks: given,
            });
        }
    }

    fn wants_block(&self, host: &NodeId, context: Context<'_>) -> bool {
        let Some(claims) = context.credentials(host) else {
            return false;
        };
        let taken = taken(context.members, None);
        self.lacks_addresses(claims)
            || self
                .requested_addresses(claims)
                .any(|requested| !taken.holds(&requested))
    }

    /// Addresses that a host's guests request, but that the host may not give yet.
    fn requested_addresses<'a>(
        &'a self,
        claims: &'a Claims,
    ) -> impl Iterator<Item = Ipv4Addr> + 'a {
        let requested = self
            .guests
            .of_host(&claims.node)
            .filter_map(|(_, guest)| guest.ipv4);
        requested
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
    let all = claims.guest_blocks().flat_map(|block| {
        (u32::from(block.network())..=u32::from(block.broadcast())).map(Ipv4Addr::from)
    });
    let hosts = all.filter(|address| routing::range::is_host(claims.ipv4, *address));
    // Admins never grant more. If a credential contains more anyway, this limits the memory for it.
    let mut free: BTreeSet<Ipv4Addr> = hosts.take(GUESTS_MAX).collect();
    for address in used {
        free.remove(&address);
    }
    free
}
