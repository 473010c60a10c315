//! The limits and durations of discovery: beacons, asks and the DHT.

use std::time::Duration;
use wire::address::BlockSize;
use wire::limiter::PrefixLimits;

/// Interval of LAN beacons while a peer is missing, but not absent yet. Each is a datagram of 356 bytes.
pub const BEACON_INTERVAL: Duration = Duration::from_secs(30);
/// Interval of LAN beacons otherwise: another node may still be looking for us.
pub const BEACON_INTERVAL_IDLE: Duration = Duration::from_secs(300);
/// Address records that are processed per second. Each costs one signature to verify and one to
/// create, 0.1 ms together, so the total equals one per cent of a core.
pub const ADDRESS_RECORD_LIMITS: PrefixLimits = PrefixLimits {
    block: BlockSize::HOST,
    per_block: 10,
    total: 100,
    counters: 1024,
};
/// Peers that are known only from an address record: any member can invent nodes.
pub const ADDRESS_ONLY_PEERS_MAX: usize = 16;
/// Such a peer is deleted unless a handshake has proved its membership by then.
pub const ADDRESS_ONLY_PEER_LIFE: Duration = Duration::from_secs(60);
/// After an address record arrives, initiations to its node are sent at this interval...
pub const ADDRESS_RECORD_URGENT_RETRY: Duration = Duration::from_secs(2);
/// ...for this long: a NAT forgets an unanswered mapping after 30 s.
pub const ADDRESS_RECORD_URGENT_TIME: Duration = Duration::from_secs(30);
/// An address record without new addresses triggers these initiations at most this often.
pub const ADDRESS_RECORD_URGENT_PAUSE: Duration = Duration::from_secs(60);
/// Pauses between attempts to find a node. The last one repeats.
pub const SEARCH_PAUSES: [Duration; 5] = [
    Duration::from_secs(5),
    Duration::from_secs(10),
    Duration::from_secs(30),
    Duration::from_secs(60),
    Duration::from_secs(300),
];
/// Seed addresses that a node stores and queries.
pub const SEED_ADDRESSES_MAX: usize = 64;
/// DNS names of one member that are resolved: as many as it can configure.
pub const MEMBER_NAMES_MAX: usize = 2;
/// Addresses without a known key that are queried at the same time.
pub const ASKED_MAX: usize = 64;
/// Minimum time between two queries to the same address.
pub const ASK_AGAIN: Duration = Duration::from_secs(4);
/// Queries reuse the same datagram for this long, and replies to it are accepted as long.
pub const ASK_ROUND_TIME: Duration = Duration::from_secs(30);
/// Minimum time between two publications of our address record in the DHT: its nodes limit how much
/// an address stores.
pub const DHT_PUT_PAUSE: Duration = Duration::from_secs(60);
/// Interval at which an unchanged address record is published again: DHT nodes delete it after two
/// hours, and come and go.
pub const DHT_REPUBLISH_INTERVAL: Duration = Duration::from_secs(1800);
/// An anchor also publishes its address record under the previous secrets, one after the other, at
/// this interval, for members that were offline. All 16 are renewed before DHT nodes delete them.
pub const DHT_EARLIER_PUT_PAUSE: Duration = Duration::from_secs(400);
/// Simultaneous DHT lookups.
pub const DHT_LOOKUPS_MAX: usize = 4;
/// A DHT lookup without a reported end is treated as finished after this long.
pub const DHT_LOOKUP_TIME: Duration = Duration::from_secs(30);
/// Interval at which DHT nodes are asked for our reflexive address. That also keeps a NAT's mapping
/// open, which lasts only 30 s on the worst devices.
pub const DHT_PING_INTERVAL: Duration = Duration::from_secs(25);
/// A peer is absent after this long without an answer and without a reason to expect one. By then
/// it has ignored six initiations.
pub const ABSENT_AFTER: Duration = Duration::from_secs(60);
/// An absent peer gets an initiation instead of a knock in one of this many attempts, twice an hour,
/// in case a firewall drops STUN. It is a prime, so that these attempts use all secrets in turn.
pub const ABSENT_INITIATION_EVERY: u32 = 53;
/// An absent peer that knocks can find is dialled over TCP in one of this many rounds.
pub const ABSENT_DIAL_EVERY: usize = 17;
/// Searches in the DHT become rare after this many, about 40 minutes. A peer that returns calls us.
pub const FREQUENT_SEARCHES: usize = 12;
/// From then on, or while another member searches for an absent peer, one of this many searches takes
/// place: one in 95 minutes, so records do not expire in between. It is a prime, so that these
/// lookups use all secrets in turn.
pub const ABSENT_LOOKUP_EVERY: usize = 19;
/// Pause between requests for a circuit to an absent peer, while no link of any node changes. A peer
/// that returns changes some, and also requests a circuit itself.
pub const ABSENT_CIRCUIT_RETRY: Duration = Duration::from_secs(600);
