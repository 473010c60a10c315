//! The limits and durations of open networks.

use std::time::Duration;

/// Public members of a new open network: as many as its founder can serve without help.
pub const PUBLIC_MEMBERS_DEFAULT: u32 = 1000;
/// The IPv4 range has 2^4 equal parts. Invited members use the first, guests the last, and the
/// others are pools.
pub const POOL_BITS: u8 = 4;
/// Admins that admit public members, each from its own pool.
pub const POOLS_MAX: usize = (1 << POOL_BITS) - 2;
/// Longest prefix of an open network's range: each part then has 16 addresses.
pub const OPEN_RANGE_LENGTH_MAX: u8 = 24;

/// The first lease of a public member, in seconds. The places of a flood are free again after this
/// time.
pub const LEASE_S_MIN: u64 = 3600;
/// The longest lease, in seconds. It is renewed halfway, so all admins may be offline for a night.
pub const LEASE_S_MAX: u64 = 24 * 3600;
/// A lease lasts this many times as long as the membership so far: members that have stayed tend to
/// stay.
pub const LEASE_GROWTH: u64 = 4;
/// An address stays unused for this long after its lease, in seconds: nodes tolerate an hour, and
/// their clocks may be an hour slow.
pub const ADDRESS_REST_S: u64 = 2 * wire::credential::CLOCK_SKEW_S;
/// First pause after a failed renewal. It doubles up to [`LEASE_PAUSE`].
pub const LEASE_RETRY: Duration = Duration::from_secs(10);
/// Pause after a renewal, so that a wrong clock or a refused listing causes few more.
pub const LEASE_PAUSE: Duration = Duration::from_secs(600);

/// One IPv4 /24 or IPv6 /48 holds at most one in this many of an admin's places; a /16 or /32 holds
/// twice that.
pub const PREFIX_PART: u32 = 16;
/// Places that a /24 or /48 may hold in any case: a household.
pub const PREFIX_PLACES_MIN: u32 = 4;
/// Places that a /24 or /48 never exceeds: a classroom.
pub const PREFIX_PLACES_MAX: u32 = 32;
/// Public members that are listed for each of the two reasons: to publish, and to be a supernode.
/// Every node holds their records, and together they take half of `PEERS_MAX`.
pub const LISTED_MAX: u32 = 1024;
/// Publishers in one /16 or /32, per admin, so that one provider's customers cannot take all
/// listings.
pub const PREFIX_PUBLISHERS_MAX: u32 = 32;
/// Supernodes in one /16 or /32, per admin, so that the supernodes of a member rarely have the same
/// operator.
pub const PREFIX_SUPERNODES_MAX: u32 = 2;
/// An admin lists one supernode for this many places. Each then serves about a third of
/// `UNLISTED_PEERS_MAX`.
pub const PLACES_PER_SUPERNODE: u32 = 256;
/// In a large network, a member offers to be a supernode after this many seconds, so that
/// supernodes keep up with a rush.
pub const SUPERNODE_OFFER_S: u64 = 120;
/// An admin writes its places at the latest after this many new ones. After a restart it skips
/// twice as many addresses, because a write may have been under way.
pub const PLACES_UNWRITTEN_MAX: u32 = 1024;
/// Delay between a new place and the write: a full pool takes 4 MB.
pub const PLACES_DELAY: Duration = Duration::from_secs(60);

/// Listed members with which an unlisted one keeps sessions: one may leave at any time.
pub const SUPERNODES_TARGET: usize = 2;

/// Refusals that a joiner blames on an entry node. An honest refusal still becomes final within
/// seconds.
pub const REFUSALS_DOUBTED_MAX: usize = 4;
/// A joiner solves at most this many challenges between two retries: any address that it contacts
/// can send one.
pub const CHALLENGES_SOLVED_MAX: usize = 3;
/// Joiners with the public link that a member relays for at once: two seconds of
/// `LINK_WITH_WORK`.
pub const LINK_JOINERS_MAX: usize = 512;
/// Addresses from the DHT that a joiner remembers: the result of one lookup.
pub const ENTRY_NODES_MAX: usize = 64;
/// Of those, it contacts this many per retry, in turn. Anyone can announce an address.
pub const ENTRY_NODES_AT_ONCE: usize = 8;
/// Interval at which joiners and admins behind NATs look for each other: shorter than any NAT's
/// timeout.
pub const MEETING_INTERVAL: Duration = Duration::from_secs(10);
