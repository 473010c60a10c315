//! The limits and durations of this crate, each with its reason.

use std::time::Duration;
use wire::limiter::Rate;
use wire::record::LINKS_ADVERTISED_MAX;

/// Whether nine tenths of a limit are used. It is a problem from then on.
pub fn is_near_limit(used: usize, max: usize) -> bool {
    used.saturating_mul(10) >= max.saturating_mul(9)
}

/// An ephemeral member renews its lease at this age. Each renewal goes to every node, so it is as
/// late as possible: the remaining two minutes suffice for probes to find a renewal that got lost.
pub const EPHEMERAL_RENEWAL: Duration =
    Duration::from_secs(wire::record::EPHEMERAL_TTL_S as u64 - 120);
/// Ephemeral members whose last sequences a node remembers, so that late copies of their leases do
/// not bring them back. Without a limit, a high rate of joins would use up the quota of member
/// records.
pub const ENDED_EPHEMERALS_MAX: usize = 128;

/// Delay between a change and the comparison of records with peers. A peer whose records differ
/// receives our summary at most this often.
pub const SYNC_RETRY: Duration = Duration::from_millis(700);
/// While records remain different, the interval between comparisons doubles up to this.
pub const SYNC_WAIT_MAX: Duration = Duration::from_secs(30);
/// Peers per comparison. If all nodes do this once, nearly all of them are reached.
pub const SYNC_PEERS: usize = 3;
/// Comparisons stop when this many peers have the same records: among so many, other nodes find and
/// forward any record that was lost.
pub const SYNC_AGREED: usize = 8;
/// While records keep changing, summaries are sent only this often: a summary takes one datagram
/// for every few dozen records.
pub const SYNC_WHILE_CHANGING: Duration = Duration::from_secs(2);
/// A node that has just started claims no names until a peer has the same records, or until this
/// time has passed: any reachable peer would have replied by then.
pub const CLAIM_SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which a node checks its shard, while it holds less than the whole registry or may
/// lack records.
pub const SHARD_INTERVAL: Duration = Duration::from_secs(1);
/// After this long without a connected peer, a node no longer assumes that it has all records of
/// others.
pub const ISOLATED_AFTER: Duration = Duration::from_secs(10);
/// If no peer has all records of a shard, for example after a power cut, a node treats its own as
/// complete after this long.
pub const SHARD_SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// A node merges the sibling shard into its own only after there has been room for it for this
/// long: services come and go.
pub const MERGE_AFTER: Duration = Duration::from_secs(60);
/// If no peer has supplied the records of the sibling shard after this long, the node splits its
/// shard again.
pub const SHARD_MERGE_TIMEOUT: Duration = Duration::from_secs(300);
/// Forwarded records of other shards that are stored, so that neighbours can request them: as many
/// as arrive within seconds when very many services are published.
pub const FORWARDED_RECORDS_MAX: usize = 1024;
/// Forwarded records of which only the sequence is stored, so that no record circulates.
pub const FORWARDED_SEQUENCES_MAX: usize = 16_384;
/// Members queried for a name at the same time, so that a single dishonest one cannot claim that
/// the name does not exist.
pub const LOOKUP_PARALLELISM: usize = 2;
/// Members queried for one name in total. Even if a third of the nodes are dead, some of these
/// respond.
pub const QUERIES_PER_LOOKUP_MAX: usize = 8;
/// If a member does not reply within this time, another one is queried as well.
pub const LOOKUP_QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// A lookup ends after this long, before programs repeat their DNS query after 5 s.
pub const NAME_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// After one member has replied with records, the lookup waits this long for the other. This is
/// also the interval at which lookups are checked.
pub const LOOKUP_SECOND_ANSWER_WAIT: Duration = Duration::from_millis(200);
/// Simultaneous lookups. Each holds up to 150 kB of replies.
pub const CONCURRENT_LOOKUPS_MAX: usize = 64;
/// Names of other shards whose lookup results are stored.
pub const LOOKUP_CACHE_NAMES_MAX: usize = 1024;
/// Lookup results are stored for this long after their last use.
pub const LOOKUP_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// A lookup result is reused for this long. Changes arrive by gossip anyway.
pub const LOOKUP_RESULT_TTL: Duration = Duration::from_secs(10);
/// A negative lookup result is reused for this long: a new service must be found everywhere within
/// 3 s.
pub const LOOKUP_NEGATIVE_TTL: Duration = Duration::from_secs(1);
/// Interval at which we look up our own names in other shards, in case gossip about them was lost.
pub const OWN_NAMES_INTERVAL: Duration = Duration::from_secs(60);
/// After we publish a record into another shard, we check after this delay whether its replicas
/// have it, and send it again if not.
pub const CHECK_DELAY: Duration = Duration::from_secs(1);
/// After a new connection, our own names are looked up after this delay: the peer may not have our
/// records.
pub const OWN_NAMES_PAUSE: Duration = Duration::from_secs(4);
/// Bytes per second that we send in reply to a peer's requests for records.
pub const REPLY_BYTES_PER_SECOND: u64 = 256 * 1024;
/// The burst for [`REPLY_BYTES_PER_SECOND`], as a duration. It equals 2 MB: all records of a
/// thousand members with a few services each.
pub const REPLY_BURST: Duration = Duration::from_secs(8);
/// Peers report the age of a lease without a signature. We accept at most the age that follows from
/// its signed date, plus this tolerance for clock differences. So no peer can expire another node's
/// service by overstating its age: the owner renews it before half of its TTL has passed.
pub const AGE_SLACK: Duration = Duration::from_secs(10);
/// Records per second that we send to one peer in reply to its lookups: 300 kB.
pub const LOOKUP_RECORDS_PER_SECOND: u32 = 256;
/// A dozing node compares all records after this long, in case gossip has lost a change. That costs
/// about a kilobyte for each service.
pub const DOZE_TIME: Duration = Duration::from_secs(3600);
/// If no comparison succeeds within this time, the names of expired services end anyway.
pub const WAKING_TIME: Duration = Duration::from_secs(60);
/// Leases that expire within this time of each other are processed together, to save wake-ups.
pub const LEASE_SLACK: Duration = Duration::from_millis(500);
/// The state of leases is written this long after a change. The file is large and only protects
/// against replayed records, which other nodes also reject. An admin's own attestations are written
/// at once.
pub const LEASES_DELAY: Duration = Duration::from_secs(30);
/// Application records of one namespace that a node publishes: as many as services. A program that
/// needs more should serve the data itself.
pub const NAMESPACE_RECORDS_MAX: usize = 256;
/// Bytes of other nodes' permanent application records that are written to disk: half of the
/// largest state file.
pub const APP_RECORDS_STORED_MAX: usize = 32 << 20;
/// Minimum time between two snapshots of the application records.
pub const APP_RECORDS_PAUSE: Duration = Duration::from_millis(50);
/// Additional time for each record in the snapshot. Building it takes about a tenth of this.
pub const APP_RECORDS_PAUSE_PER_RECORD: Duration = Duration::from_micros(10);

/// Anchors with which a node keeps sessions.
pub const ANCHORS_TARGET: usize = 3;
/// Unanswered initiations to a potential neighbour before the next one is tried. A circuit has been
/// found by then.
pub const NEIGHBOUR_TRIES: u32 = 3;
/// Known members that are suggested when neighbours are missing. Some of them are likely to be
/// online.
pub const NEIGHBOUR_SUGGESTIONS_MAX: usize = 8;
/// Idle peers that we connect to because they have a link to a peer that we cannot reach.
pub const HOP_CANDIDATES_MAX: usize = 2;

/// A large network has one lighthouse for this many members, up to [`LIGHTHOUSES_MAX`].
pub const MEMBERS_PER_LIGHTHOUSE: usize = 16;
/// Maximum number of lighthouses that a network wants. Each keeps sessions with all others, and
/// advertises these links.
pub const LIGHTHOUSES_MAX: usize = LINKS_ADVERTISED_MAX;
/// Lifetime of a lighthouse's record in seconds. It is renewed at half of that.
pub const LIGHTHOUSE_TTL_S: u32 = 1800;
/// At first, volunteers fill 1/N of the empty places in each review. They must not outnumber
/// the places, even if their leases take many seconds to spread.
pub const VOLUNTEER_DIVISOR: u64 = 4;
/// A member's chance to volunteer doubles at this interval, because few members may be fit.
pub const VOLUNTEER_DOUBLING: Duration = Duration::from_secs(10);
/// Number of lighthouses on TCP port 443 that a network wants, even if they rank low.
pub const WEB_LIGHTHOUSES: usize = 2;
/// A member displaces a lighthouse of lower rank after it has been fit for so long, so that a laptop
/// does not whenever it wakes.
pub const DISPLACEMENT_DELAY: Duration = Duration::from_secs(600);
/// It waits this much longer for each member that has joined before it. The best candidates then come
/// first, and one at a time: each new lighthouse fetches everything, and moves leaves.
pub const DISPLACEMENT_STAGGER: Duration = Duration::from_secs(15);
/// For this long after its start, one of the earliest members becomes a lighthouse without a delay,
/// and ranks as an anchor. An overloaded network has recovered by then.
pub const RETURN_TIME: Duration = Duration::from_secs(300);
/// A leaf that has had peers but no lighthouse for so long holds all soft state itself. It must first
/// give up those that have crashed, and wait for an election.
pub const LIGHTHOUSE_PATIENCE: Duration = Duration::from_secs(150);
/// After a person has asked about all machines, a node holds their soft state for so long.
pub const SURVEY_LIFE: Duration = Duration::from_secs(600);
/// If no soft state with a new key has arrived for so long, a node takes its own as complete, even if
/// the network changes so fast that no comparison has found it equal to a peer's.
pub const SURVEY_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of members whose new locations a lighthouse sends to one leaf. New ones displace the oldest.
pub const FOLLOWED_MEMBERS_MAX: usize = 32;

/// Answers to calls. Each costs 30 kB, and sends a few knocks to addresses of the caller's choice.
pub const ANSWER_RATE: Rate = Rate::every(Duration::from_secs(20), 30);

/// A public member's record counts this many times in the rate limit: 15 records at once, then one
/// in two seconds.
pub const PUBLIC_RECORD_WEIGHT: u32 = 40;
