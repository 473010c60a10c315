//! The places that one admin has given to public members.
//!
//! ```text
//! admit ─▶ leased ── the lease ends ──▶ ended: no longer counts ── no node accepts the credential ──▶ address is free
//! ```
//!
//! Addresses are handed out in a circle. An address whose lease was lost in a crash is therefore
//! the last to be used again, and its member gets it back with the next renewal.

use super::AdminAllocation;
use crate::limits::{
    ADDRESS_REST_S, LEASE_GROWTH, LEASE_S_MAX, LEASE_S_MIN, PLACES_PER_SUPERNODE,
    PLACES_UNWRITTEN_MAX, PREFIX_PART, PREFIX_PLACES_MAX, PREFIX_PLACES_MIN, PREFIX_PUBLISHERS_MAX,
    PREFIX_SUPERNODES_MAX,
};
use fastpath::Prefix;
use ipnet::Ipv4Net;
use minicbor::{Decode, Encode};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use wire::NodeId;
use wire::enrolment::EnrolmentRefusal;
use wire::open::Listing;

/// A machine that has proved its keys and its address.
#[derive(Debug, Clone, Copy)]
pub struct Applicant {
    pub node: NodeId,
    /// The prefix of its underlay address.
    pub prefix: Prefix,
    /// The mesh address in its previous credential, if it has been a member.
    pub former: Option<Ipv4Addr>,
    /// The listing that it asks for.
    pub listing: Option<Listing>,
}

/// The terms of a new credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    /// The mesh address.
    pub address: Ipv4Addr,
    /// End of the lease, in seconds since 1970.
    pub expires_s: u64,
    /// Whether the member may publish records.
    pub is_listed: bool,
}

/// The place of one member.
#[derive(Debug, Clone, Copy, Encode, Decode)]
struct MemberPlace {
    #[n(0)]
    node: NodeId,
    #[n(1)]
    address: u32,
    #[n(2)]
    prefix: Prefix,
    #[n(3)]
    since_s: u64,
    #[n(4)]
    expires_s: u64,
    #[n(5)]
    listing: Option<Listing>,
    #[n(6)]
    state: PlaceState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
enum PlaceState {
    #[n(0)]
    Leased,
    /// The place counts only against its prefix, so that new keys do not bring a revoked machine
    /// back for free.
    #[n(1)]
    Revoked,
    #[n(2)]
    Ended,
}

/// A set of places with a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    All,
    Narrow(Prefix),
    Wide(u64),
    Listed(Listing),
    ListedWide(Listing, u64),
}

/// [`Places`] in a state file.
#[derive(Debug, Clone, Encode, Decode)]
pub struct StoredPlaces {
    #[n(0)]
    cursor: u32,
    #[n(1)]
    places: Vec<MemberPlace>,
}

/// All places of an admin: at most one for each address of its pool.
#[derive(Debug, Default)]
pub struct Places {
    by_node: BTreeMap<NodeId, MemberPlace>,
    by_address: BTreeMap<u32, NodeId>,
    deadlines: BTreeSet<(u64, NodeId)>,
    counts: BTreeMap<Group, u32>,
    /// The last bits select the next address to try.
    cursor: u32,
    /// Free addresses to skip, because they may have been handed out just before a crash.
    skipped: u32,
}

impl Places {
    /// Creates an empty set. `cursor` should be random, in case an earlier state file was lost.
    #[must_use]
    pub fn new(cursor: u32) -> Self {
        Self {
            cursor,
            ..Self::default()
        }
    }

    pub(crate) fn restore(stored: StoredPlaces) -> Self {
        let mut places = Self {
            skipped: 2 * PLACES_UNWRITTEN_MAX,
            ..Self::new(stored.cursor)
        };
        stored
            .places
            .into_iter()
            .for_each(|place| places.put(place));
        places
    }

    pub(crate) fn stored(&self) -> StoredPlaces {
        StoredPlaces {
            cursor: self.cursor,
            places: self.by_node.values().copied().collect(),
        }
    }

    /// Gives a place to a machine, or renews its lease.
    ///
    /// # Errors
    /// The reason for the applicant. Its current lease, if any, stays as it is.
    pub fn admit(
        &mut self,
        applicant: Applicant,
        share: AdminAllocation,
        unix_s: u64,
    ) -> Result<Grant, EnrolmentRefusal> {
        self.expire(unix_s);
        let known = self.by_node.get(&applicant.node).copied();
        let known = known.filter(|place| share.pool.contains(&Ipv4Addr::from(place.address)));
        let mut place = match known.filter(|place| place.state == PlaceState::Leased) {
            // The limit was lowered, or is now shared with another admin.
            Some(_) if self.taken() > share.places => return Err(EnrolmentRefusal::Full),
            Some(place) => place,
            None => self.new_place(applicant, known, share, unix_s)?,
        };
        let life_s =
            (unix_s.saturating_sub(place.since_s) * LEASE_GROWTH).clamp(LEASE_S_MIN, LEASE_S_MAX);
        place.expires_s = place.expires_s.max(unix_s + life_s);
        let may_list = |listing: &Listing| self.may_list(*listing, place.prefix, share);
        place.listing = place.listing.or(applicant.listing.filter(may_list));
        self.put(place);
        Ok(Grant {
            address: place.address.into(),
            expires_s: place.expires_s,
            is_listed: place.listing.is_some(),
        })
    }

    fn new_place(
        &mut self,
        applicant: Applicant,
        ended: Option<MemberPlace>,
        share: AdminAllocation,
        unix_s: u64,
    ) -> Result<MemberPlace, EnrolmentRefusal> {
        let Applicant {
            node,
            prefix,
            former,
            ..
        } = applicant;

        // A closed network still lets its former members return.
        if !share.is_open && former.is_none() && ended.is_none() {
            return Err(EnrolmentRefusal::Closed);
        }
        if self.taken() >= share.places {
            return Err(EnrolmentRefusal::Full);
        }

        // Keys cost nothing, so limit the places that one block of underlay addresses can take.
        let part = (share.places / PREFIX_PART).max(PREFIX_PLACES_MIN);
        if self.count(Group::Narrow(prefix)) >= part.min(PREFIX_PLACES_MAX)
            || self.count(Group::Wide(prefix.wide())) >= 2 * part
        {
            return Err(EnrolmentRefusal::Crowded);
        }

        // A returning member keeps its address if that is still free.
        let former = former
            .filter(|address| share.pool.contains(address) && self.holder(*address).is_none());
        let kept = ended.map(|place| place.address).or(former.map(u32::from));
        let address = kept
            .or_else(|| self.free_address(share.pool))
            .ok_or(EnrolmentRefusal::Full)?;

        // `admit` sets the end of the new lease, and never moves it back.
        let expires_s = ended.map_or(0, |place| place.expires_s);
        Ok(MemberPlace {
            node,
            address,
            prefix,
            since_s: unix_s,
            expires_s,
            listing: None,
            state: PlaceState::Leased,
        })
    }

    fn free_address(&mut self, pool: Ipv4Net) -> Option<u32> {
        let first = pool.network().to_bits();
        let mask = pool.hostmask().to_bits();
        let free = (mask as usize + 1).saturating_sub(self.by_address.len());
        let skipped = (std::mem::take(&mut self.skipped) as usize).min(free / 2);
        let circle = (0..=mask).map(|step| first | (self.cursor.wrapping_add(step) & mask));
        let address = circle
            .filter(|address| !self.by_address.contains_key(address))
            .take(free)
            .nth(skipped)?;
        self.cursor = address.wrapping_add(1);
        Some(address)
    }

    fn may_list(&self, listing: Listing, prefix: Prefix, share: AdminAllocation) -> bool {
        let (most, most_of_prefix) = match listing {
            Listing::Publisher => (share.listings, PREFIX_PUBLISHERS_MAX),
            Listing::Supernode => (
                share.listings.min(self.taken() / PLACES_PER_SUPERNODE),
                PREFIX_SUPERNODES_MAX,
            ),
        };
        self.count(Group::Listed(listing)) < most
            && self.count(Group::ListedWide(listing, prefix.wide())) < most_of_prefix
    }

    /// Frees the place of a revoked member.
    pub(crate) fn handle_revocation(&mut self, node: &NodeId) {
        if let Some(place) = self
            .by_node
            .get(node)
            .filter(|place| place.state == PlaceState::Leased)
        {
            self.put(MemberPlace {
                state: PlaceState::Revoked,
                ..*place
            });
        }
    }

    /// Ends leases and frees addresses that are due at this time, in seconds since 1970.
    pub fn expire(&mut self, unix_s: u64) {
        while let Some((_, node)) = self
            .deadlines
            .first()
            .copied()
            .filter(|(due_s, _)| *due_s < unix_s)
        {
            if let Some(place) = self
                .remove(&node)
                .filter(|place| place.state != PlaceState::Ended)
            {
                self.put(MemberPlace {
                    state: PlaceState::Ended,
                    ..place
                });
            }
        }
    }

    /// Number of places that count towards the limit.
    #[must_use]
    pub fn taken(&self) -> u32 {
        self.count(Group::All)
    }

    /// Whether the next new address lies far ahead of the stored cursor.
    pub(crate) fn will_skip(&self) -> bool {
        self.skipped > 0
    }

    /// The member with this address.
    pub(crate) fn holder(&self, address: Ipv4Addr) -> Option<NodeId> {
        self.by_address.get(&address.into()).copied()
    }

    fn count(&self, group: Group) -> u32 {
        self.counts.get(&group).copied().unwrap_or(0)
    }

    fn put(&mut self, place: MemberPlace) {
        self.remove(&place.node);
        place
            .groups()
            .into_iter()
            .for_each(|group| *self.counts.entry(group).or_default() += 1);
        self.deadlines.insert((place.due_s(), place.node));
        self.by_address.insert(place.address, place.node);
        self.by_node.insert(place.node, place);
    }

    fn remove(&mut self, node: &NodeId) -> Option<MemberPlace> {
        let place = self.by_node.remove(node)?;
        self.by_address.remove(&place.address);
        self.deadlines.remove(&(place.due_s(), place.node));
        for group in place.groups() {
            if let Some(count) = self.counts.remove(&group).filter(|count| *count > 1) {
                self.counts.insert(group, count - 1);
            }
        }
        Some(place)
    }
}

impl MemberPlace {
    fn due_s(&self) -> u64 {
        self.expires_s
            .saturating_add(if self.state == PlaceState::Ended {
                ADDRESS_REST_S
            } else {
                0
            })
    }

    fn groups(&self) -> Vec<Group> {
        let wide = self.prefix.wide();
        let of_prefix = [Group::Narrow(self.prefix), Group::Wide(wide)];
        let listed = self
            .listing
            .into_iter()
            .flat_map(|it| [Group::Listed(it), Group::ListedWide(it, wide)]);
        match self.state {
            PlaceState::Leased => of_prefix
                .into_iter()
                .chain(listed)
                .chain([Group::All])
                .collect(),
            PlaceState::Revoked => of_prefix.to_vec(),
            PlaceState::Ended => vec![],
        }
    }
}
