//! Every limit of the registry, with its reason.
//!
//! Each kind has its own quota ([`Kind::rules`]), so that no kind can displace another. In
//! particular, a flood of member records cannot displace a revocation, which would readmit a
//! removed node.
//!
//! Quotas count records; [`wire::record::RECORD_LENGTH_MAX`] bounds their size in bytes. This way,
//! the keys alone determine which records are kept. With a quota in bytes, the result would depend
//! on the order of versions, and nodes would disagree.

use std::time::Duration;
use wire::Kind;
use wire::record::{Holders, TTL_S_MAX, Validity};

pub use wire::record::{KIND_RECORDS_MAX, OWNER_CLAIMS_MAX, OWNER_SERVICES_MAX};
/// Maximum number of records sent in answer to one summary, so that a small datagram does not cause
/// megabytes of traffic. A node that lacks more sends another summary.
pub const NEWER_RECORDS_MAX: usize = 128;

/// Maximum number of messages in answer to one [`wire::control::Message::Digests`], so that one
/// datagram does not cause hundreds. They summarize some hundred records. If digests still differ,
/// there is another round.
pub const DIGESTS_ANSWERS_MAX: usize = 16;
/// Number of key hash bits for whose ranges digests are stored: with 100,000 records, about 50
/// share one. Digests of smaller ranges are computed on demand.
pub(crate) const DIGEST_BITS: u8 = DEPTH_MAX + 1;

/// Default maximum number of sharded records, from all owners, that a node holds in full. Every
/// machine can be expected to hold 100,000 leases of 250 bytes, which take 50 MB of memory. If
/// there are more, the node holds a shard.
pub const FULL_REPLICATION_MAX: usize = 100_000;
/// Maximum number of times that a shard is halved: 1 of 2048 shards allows for 2 million records
/// with 1000 per node. Digests are stored for ranges down to this size (`DIGEST_BITS`).
pub const DEPTH_MAX: u8 = 11;
/// Minimum number of members that must hold half of a shard, according to their records, before a
/// node drops that half. One of three is likely to survive random failures, and a query to two
/// nodes cannot be answered by a single liar alone.
pub const HOLDERS_MIN: usize = 3;
/// A node merges its shard with the sibling shard when it holds less than this many eighths of its
/// maximum. Together, both halves are then below three quarters.
pub const MERGE_EIGHTHS: usize = 3;
/// Maximum number of names outside its shard for which a node keeps records: names that it
/// publishes or claims, and names that local programs look up.
pub const PINNED_NAMES_MAX: usize = 2048;
/// Maximum number of records outside the shard, except for a node's own. This limits the memory
/// that a publisher with a hundred thousand instances under one popular name can fill on other
/// nodes.
pub const OUTSIDE_SHARD_MAX: usize = 8192;
/// Maximum number of attestations that an admin signs for the claims of one member, so that no
/// member uses up the admin's quota ([`wire::record::OWNER_ATTESTATIONS_MAX`]). It allows 64
/// members with this many names, and far more with the few names of a normal machine.
pub const ATTESTATIONS_PER_CLAIM: usize = 64;
/// Records of one kind from a public member of an open network: enough for a few peer-to-peer
/// programs.
pub const RESTRICTED_RECORDS_MAX: usize = 8;
/// How long the sequence of an ended lease is remembered, unless its kind has longer leases.
pub const SEQUENCE_LIFE: Duration = Duration::from_secs(TTL_S_MAX as u64);

/// Maximum TTL in seconds of an answer about an instance, so that withdrawn and unhealthy instances
/// soon disappear from the caches of programs and resolvers.
pub const ANSWER_TTL_S_MAX: u32 = 5;
/// The same for an instance on a guest. Its host is silent 15 s after a failure, and the address
/// must be gone within 20 s.
pub const GUEST_ANSWER_TTL_S_MAX: u32 = 3;

/// Maximum number of records of a kind, including ended leases that are still remembered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    /// Per owner.
    pub per_owner: usize,
    /// Of all owners.
    pub total: usize,
}

#[must_use]
pub fn quota(kind: Kind) -> Quota {
    let rules = kind.rules();
    let total = match rules.holders {
        Holders::Everyone(total) => total,
        // A node with too many sharded records holds only a shard.
        Holders::Shard(_) => usize::MAX,
    };
    Quota {
        per_owner: rules.per_owner,
        total,
    }
}

/// Share of a node's maximum, in tenths, that a sharded kind may use when the shard is full and
/// cannot be made smaller.
pub(crate) fn tenths(kind: Kind) -> usize {
    match kind.rules().holders {
        Holders::Shard(tenths) => tenths,
        Holders::Everyone(_) => 0,
    }
}

/// How long the sequence of an ended lease is remembered: the maximum duration of a lease of this
/// kind. After that, honest nodes no longer hold the lease, and the wall clock shows that any
/// remaining copy has expired.
pub(crate) fn sequence_life(kind: Kind) -> Duration {
    match kind.rules().life {
        Validity::Leased(ttl_s_max) => Duration::from_secs(ttl_s_max.into()),
        Validity::Withdrawn(_) | Validity::Replaced => SEQUENCE_LIFE,
    }
}

/// Number of neighbours, as in the paper. With five, a network of thousands of nodes stays
/// connected even if half of them fail.
pub const ACTIVE_MAX: usize = 5;
/// Size of the passive view, as in the paper. Of 30 members, some are alive even if four of five
/// have failed.
pub const PASSIVE_MAX: usize = 30;
/// Maximum number of passive view entries from one neighbour: a third, so that one liar among five
/// neighbours has no majority.
pub const PER_SOURCE_MAX: usize = 10;
/// Number of steps in a random walk, as in the paper.
pub(crate) const WALK_TTL: u8 = 6;
/// Number of steps left at which a node adds the subject of a join walk to its passive view, as in
/// the paper.
pub(crate) const WALK_TTL_PASSIVE: u8 = 3;
/// Number of neighbours in a sample, as in the paper.
pub(crate) const SAMPLE_ACTIVE: usize = 3;
/// Number of passive view members in a sample, as in the paper.
pub(crate) const SAMPLE_PASSIVE: usize = 4;
/// A full view drops the lowest-ranking of this many random entries. If it compared all entries,
/// all nodes would end up with the same few old members, which could not serve everyone and might
/// fail together.
pub(crate) const DISPLACEMENT_DRAWS: usize = 3;
/// Maximum number of simultaneous attempts to gain a neighbour: enough for an empty view, plus
/// those from walks and mixing.
pub(crate) const ATTEMPTS_MAX: usize = 8;
/// Maximum number of forwarded shuffles whose return path is remembered; more than normally pass
/// while one is in progress.
pub(crate) const TRAILS_MAX: usize = 16;
/// Number of lost contacts kept for when there are no other candidates; as many as there are
/// neighbours.
pub(crate) const LOST_MAX: usize = ACTIVE_MAX;

/// Delay before the first attempt, so that a returning node chooses among all known members instead
/// of asking the first one.
pub(crate) const START_DELAY: Duration = Duration::from_millis(200);
/// Maximum time to establish a session through any NATs. Callers usually report failures sooner.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time to wait for an answer; longer than any round trip on earth.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of unanswered requests after which a node counts as unreachable. With 10 % loss in each
/// direction, this is wrong for seven in a thousand.
pub(crate) const ANSWER_TRIES: u32 = 3;
/// Initial pause in the search for neighbours after a rejection.
pub(crate) const PROMOTION_PAUSE: Duration = Duration::from_secs(1);
/// Maximum pause. The pause doubles with each rejection, because there is nothing to find if all
/// nodes have enough neighbours.
pub(crate) const PROMOTION_PAUSE_MAX: Duration = Duration::from_secs(120);
/// Maximum pause with fewer neighbours than [`ACTIVE_ENOUGH`].
pub(crate) const PROMOTION_PAUSE_FEW: Duration = Duration::from_secs(5);
/// With this many neighbours, a node is in no hurry to find the last one, since another node will
/// probably ask it. If all nodes searched at the same time, most would ask nodes without room, and
/// each request costs a session.
pub(crate) const ACTIVE_SUFFICIENT: usize = ACTIVE_MAX - 1;
/// Three neighbours keep a large network connected; two form chains.
pub(crate) const ACTIVE_ENOUGH: usize = 3;
/// A neighbour that has not confirmed the link for this long is asked to.
pub(crate) const CONFIRM_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between sample exchanges while no neighbour is lost. Each takes 14 datagrams, so they
/// cost about 17 B/s.
pub(crate) const SHUFFLE_INTERVAL: Duration = Duration::from_secs(300);
/// Initial interval after a start or the loss of a neighbour. It doubles with each exchange.
pub(crate) const SHUFFLE_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// Mean interval between attempts to gain a neighbour outside the current ones. Groups that were
/// partitioned and have filled their views with their own members would otherwise stay apart. The
/// larger they are, the sooner one of their nodes makes such an attempt.
pub(crate) const MIX_INTERVAL: Duration = Duration::from_secs(1800);
/// Delay of the first attempt. A new node may have been accepted by other new nodes that only
/// know each other.
pub(crate) const FIRST_MIX_DELAY: Duration = Duration::from_secs(60);
/// How long to wait for the caller to supply a member for such an attempt.
pub(crate) const MIX_CANDIDATE_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum average interval between announced joins.
pub(crate) const JOIN_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum burst of announced joins. This limits the cost of a member that joins again and again.
/// Nodes that are not announced become known through shuffles.
pub(crate) const JOIN_BURST: u32 = 20;

/// Maximum burst of new records per owner that a node forwards: enough for a machine with the
/// maximum number of services to publish all of them after a start.
pub const GOSSIP_BURST: u32 = 2 * OWNER_SERVICES_MAX as u32 + 88;
/// Minimum average interval between forwarded records per owner: twice the rate at which such a
/// machine renews its services with the usual lease of a minute. Anti-entropy replicates any
/// others.
pub const GOSSIP_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of owners whose rate is tracked; as many as there may be records of one kind.
pub const RATE_LIMIT_OWNERS_MAX: usize = KIND_RECORDS_MAX;
/// How often owners with a full allowance are removed. Within this time, even an exhausted
/// allowance recovers.
pub(crate) const RATE_LIMIT_PRUNING: Duration = Duration::from_secs(60);

/// Delay before new records are announced to lazy neighbours, so that one datagram lists many
/// records.
pub(crate) const ANNOUNCE_DELAY: Duration = Duration::from_millis(100);
/// How long to wait for an announced record before requesting it. This is longer than delivery
/// along the tree takes, even if the announcement took a shortcut.
pub(crate) const GRAFT_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of missing records announced by one neighbour. The first ones are requested;
/// anti-entropy finds the others.
pub(crate) const MISSING_PER_NEIGHBOUR: usize = 120;
