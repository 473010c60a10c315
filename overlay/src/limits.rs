//! Every limit and every duration of the overlay, with its reason. Nothing in this crate grows or
//! waits without a bound.

mod broadcast;
mod calls;
mod certificates;
mod clock;
mod discovery;
mod invites;
mod logins;
mod open;
mod presence;
mod users;

pub use broadcast::*;
pub use calls::*;
pub use certificates::*;
pub use clock::*;
pub use discovery::*;
pub use invites::*;
pub use ledger::limits::FORMER_NAME_LIFE_S;
pub use logins::*;
pub use open::*;
pub use presence::*;
pub use users::*;
pub use wire::record::LINKS_ADVERTISED_MAX;

use std::time::Duration;

/// Whether nine tenths of a limit are used. It is a problem from then on.
pub(crate) fn is_near_limit(used: usize, max: usize) -> bool {
    used.saturating_mul(10) >= max.saturating_mul(9)
}

/// Below this length, the queue to the Node accepts inputs of every class: about 20 ms of its work.
pub(crate) const BACKLOG_SHARED: usize = 512;
/// Control messages cannot keep handshakes and notices from taking this many places in that queue.
pub(crate) const BACKLOG_URGENT_MIN: usize = 384;
/// Places that handshakes cannot take from control messages, so that their flood does not stop all probes.
pub(crate) const BACKLOG_MESSAGES_MIN: usize = 128;

/// A session is replaced at this age. This is WireGuard's value: keys live for minutes, not hours.
pub const REKEY_AFTER: Duration = Duration::from_secs(120);
/// One side starts a rekey; the other waits this much longer, so that they do not start at once.
pub const RESPONDER_REKEY_DELAY: Duration = Duration::from_secs(10);
/// A session in use stops encrypting and decrypting at this age; a minute of rekey attempts has
/// failed by then.
pub const REJECT_AFTER: Duration = Duration::from_secs(180);
/// A session that has carried no packet is replaced only at this age. With 100 idle peers, rekeying
/// every two minutes caused most of a node's traffic. After its first packet, the usual limits
/// apply.
pub const IDLE_REKEY_AFTER: Duration = Duration::from_secs(1800);
/// Sessions with one peer that only decrypt, besides the one that also encrypts: two from crossed
/// handshakes, and two from the rekeys that follow a key exchange.
pub const OTHER_SESSIONS_MAX: usize = 4;
/// Counters of a session must be below this: a word of the replay window stores only 32 bits of a
/// counter's upper part.
pub const REJECT_AFTER_COUNTER: u64 = 1 << 46;

/// A due rekey waits this long for the ML-KEM exchange that precedes it
/// (`node/peering/secrecy.rs`), which allows for three lost encapsulation keys. Shorter than
/// [`RESPONDER_REKEY_DELAY`], so that only one side starts.
pub const EXCHANGE_TIME: Duration = Duration::from_secs(8);
/// Two lost keys explain an ML-KEM secret that is missing for this long. After that, it is reported.
pub const KEM_OVERDUE: Duration = Duration::from_secs(5);
/// While packets wait for an ML-KEM secret, a session is replaced at this age plus two round trips.
/// That restarts the exchange at its shortest interval.
pub const KEM_RESTART: Duration = Duration::from_secs(2);
/// First wait for the reply to an encapsulation key; doubles each time.
pub const KEM_RETRY: Duration = Duration::from_secs(1);
/// An encapsulation key is sent at most this many times in a session. These attempts span over four
/// minutes, so a temporarily bad path does not matter.
pub const KEM_ATTEMPTS_MAX: u32 = 9;
/// Encapsulation keys of a peer that we answer in one session. An answer costs 20 µs, a twentieth
/// of the preceding handshake.
pub const KEM_ANSWERS_MAX: u32 = 4;

/// First wait for a response; doubles with every attempt, up to [`HANDSHAKE_RETRY_MAX`].
pub const HANDSHAKE_RETRY: Duration = Duration::from_secs(1);
/// Retry interval for a peer that does not respond. A machine that wakes up sends an initiation
/// itself, but that passes our NAT only about this long after our own datagram.
pub const HANDSHAKE_RETRY_MAX: Duration = Duration::from_secs(30);
/// A peer that has not responded for this long is shown as offline instead of connecting.
pub const OFFLINE_AFTER: Duration = Duration::from_secs(10);
/// A response is accepted for this long after its initiation, even if the next initiation has been
/// sent. An overloaded lighthouse answers after more than 5 s, and each wasted response adds to its
/// load.
pub const HANDSHAKE_LIFE: Duration = Duration::from_secs(15);
/// The lease of an ephemeral member must arrive within this time after its handshake.
pub(crate) const LEASE_AFTER_HANDSHAKE: Duration = Duration::from_secs(5);

/// MTU of a wire whose ends are both on this node, in bytes: that of Ethernet, which the networks
/// behind it expect.
pub const LOCAL_VWIRE_MTU: u16 = 1500;

/// A packet waits this long for a session; then its sender receives an ICMP "host unreachable".
pub const STAGED_LIFE: Duration = Duration::from_secs(3);
/// Staged packets for one peer; the oldest is dropped first.
pub const STAGED_PACKETS_MAX: usize = 64;
/// Staged packets for all peers together.
pub const STAGED_PACKETS_TOTAL_MAX: usize = 1024;

/// Minimum time between two renames of a member, in seconds.
pub const RENAME_PAUSE_S: u64 = 60;
/// Admins rename a member on its own request at most this often, and each notes at most this many
/// of its certificates. A member therefore cannot fill the ledger.
pub const REQUESTED_ENTRIES_MAX: usize = 64;
/// A node that wants another name asks one admin after the other, at this interval.
pub const RENAME_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A rename fails after this long: a user is waiting for it.
pub const RENAME_TIMEOUT: Duration = Duration::from_secs(10);

/// Previous runs remembered for each peer, to recognise two machines that use the same keys and
/// alternate.
pub const RUNS_REMEMBERED: usize = 8;
/// Two machines with the same keys are reported for this long after the last sign of both. Longer
/// than the interval at which the machine without a session sends initiations.
pub const DUPLICATE_REPORT_TIME: Duration = Duration::from_secs(300);

/// Two machines with the same keys overwrite each other's member record. Each of them republishes
/// it at most this often.
pub const DUPLICATE_REPUBLISH_PAUSE: Duration = Duration::from_secs(60);

/// Peers that a node talks to at the same time: enough for a server of 10,000 machines, with room
/// in the table of sessions for their rekeys.
pub const PEERS_MAX: usize = 16_384;
/// Idle peers that a node remembers, with their addresses and paths, in about 3 kB each. It
/// removes those that were added or had a session longest ago.
pub const IDLE_PEERS_MAX: usize = 256;
/// Changes of members that are not peers apply to routes and rules within this time. Each update
/// reads all members, and a joiner receives thousands of changes a second.
pub const MEMBER_CHANGES_DELAY: Duration = Duration::from_secs(1);
/// `status` lists the members that are not peers only up to this size of the network, and this many
/// former ones.
pub const MEMBERS_SHOWN_MAX: usize = 256;
/// How long a node uses a cookie from a peer. This is also the minimum interval between changes of
/// the cookie secret.
pub const COOKIE_LIFE: Duration = Duration::from_secs(120);
/// Cookie replies to one initiation that we answer: one for each address to which it was sent.
pub const COOKIES_PER_ATTEMPT_MAX: u8 = 8;
/// Initiations per second that are processed without a cookie. Each costs about 0.4 ms, so this is
/// 4 % of a core.
pub const INITIATIONS_WITHOUT_COOKIE: u32 = 100;
/// Additional initiations per second that are processed if they have a valid cookie: 6 % of a core.
pub const INITIATIONS_WITH_COOKIE: u32 = 150;
/// Initiations per second with a valid cookie from one IPv4 address or IPv6 /64.
pub const INITIATIONS_PER_PREFIX: u32 = 20;
/// Initiations per second from the address of an existing session when the other budgets are
/// exhausted: one rekey and its retry.
pub const INITIATIONS_PER_SESSION: u32 = 2;
/// Cookie replies per second. High enough that a new member receives one during a flood from
/// spoofed addresses.
pub const COOKIE_REPLIES_MAX: u32 = 20_000;
/// Times per second that the same handshake message is passed to the Node: it may arrive on as many
/// paths.
pub const COPIES_PER_SECOND: u64 = 8;
/// Paths on which one response is sent, if the one before it has gone unused.
pub(crate) const RESPONSE_PATHS_MAX: usize = 4;
/// Such responses that are kept at a time.
pub(crate) const REPEATED_RESPONSES_MAX: usize = 16;
/// How long each is kept. All copies of an initiation arrive within this time.
pub(crate) const REPEATED_RESPONSE_LIFE: Duration = Duration::from_secs(1);
/// Handshake messages remembered to recognise copies. They take 32 kB and cover half an hour of
/// initiations between 200 peers.
pub const COPIES_REMEMBERED: usize = 4096;
/// Counters for the budgets of address ranges, peers and invites.
pub const SHARES_COUNTED: usize = 4096;

/// Previous network secrets that a member keeps. A node that missed this many revocations can still
/// reconnect. An unauthenticated datagram costs the same, however many there are.
pub const EARLIER_SECRETS_MAX: usize = 16;
/// Handshake messages under previous secrets that workers may queue each time before the Node runs:
/// a fraction of their channel's capacity. A revoked node can create any number of them.
pub const EARLIER_HANDED_OVER_MAX: u32 = 8;
/// Initiations per second under previous secrets that are processed without a cookie.
pub const EARLIER_WITHOUT_COOKIE: u32 = 10;
/// Additional initiations per second under previous secrets that are processed if they have a valid
/// cookie. Both limits together cost 1 % of a core.
pub const EARLIER_WITH_COOKIE: u32 = 15;
/// Cookie replies per second to initiations under previous secrets: a revoked node can send any
/// number of them.
pub const EARLIER_COOKIE_REPLIES_MAX: u32 = 15;
/// Each retry to an unresponsive peer also tries this many previous secrets, in turn, because the
/// peer may have been offline during a revocation. Eight retries cover all sixteen; after that,
/// each retry tries one. A peer that knows the permanent secret needs only the first retries.
pub const EARLIER_TRIED: usize = 2;
/// Every this many retries, beacons or asks, one uses the permanent secret. It is for a member that
/// has missed more secrets than its peers keep. A node that has previous secrets also uses it for
/// all later retries, because its peer may have rotated the secret too.
pub const PERMANENT_SECRET_INTERVAL: usize = 4;
/// After this many unanswered initiations to a peer with a session, previous secrets are tried as
/// well: the peer may have lost the session and its latest secret.
pub const EARLIER_IN_USE_AFTER: usize = 3;
/// Minimum time between two epochs, so that several revocations in a short time share one new
/// secret.
pub const EPOCH_PAUSE: Duration = Duration::from_secs(10);
/// An admin that learns of a revocation without a new epoch waits this long before it creates one.
/// Normally the revoking admin does that, and after an absence records arrive in any order.
pub const EPOCH_GRACE_PERIOD: Duration = Duration::from_secs(3);
/// Admins take turns by node id, each this much later than the one before, so that only one creates
/// the epoch. Its record reaches all nodes within this time.
pub const EPOCH_STAGGER: Duration = Duration::from_secs(2);
/// Upper limit for the turns that an admin waits.
pub const EPOCH_STAGGER_STEPS_MAX: u32 = 15;
/// A node that has the record of an epoch but not its secret requests it from this many peers at a
/// time.
pub const SECRET_REQUEST_FANOUT: usize = 2;
/// Delay before the first of these requests: usually the admin that created the secret sends it by
/// then.
pub const SECRET_REQUEST_DELAY: Duration = Duration::from_millis(150);
/// The delay doubles with each request, up to this.
pub const SECRET_REQUEST_DELAY_MAX: Duration = Duration::from_secs(8);
/// Minimum time between two transmissions of the secret to one peer.
pub const SECRET_SEND_PAUSE: Duration = Duration::from_millis(100);
/// After requesting the secret for this long without success, a node reports that it is missing.
pub const SECRET_MISSED_AFTER: Duration = Duration::from_secs(5);
/// After requesting the secret for this long without success, an admin creates another: all nodes
/// that had it may be gone.
pub const SECRET_LOST_AFTER: Duration = Duration::from_secs(30);

/// Total length of the service names that one credential delegates, in bytes: it must fit into a
/// member's record.
pub const DELEGATED_LENGTH_MAX: usize = 96;
/// Tags of a machine or a guest: as many as one entry of the ledger can give. An invite has room for
/// only [`wire::credential::TAGS_MAX`].
pub const MACHINE_TAGS_MAX: usize = ledger::limits::ITEMS_MAX;
/// Invites that an admin stores, including used and expired ones.
pub const INVITES_MAX: usize = wire::record::OWNER_INVITE_NOTES_MAX;
/// Used and expired invites are stored for this long after their expiry, in seconds, so that their
/// holders receive an explanation.
pub const INVITE_MEMORY_S: u64 = wire::invite::MEMORY_S;
/// Longest validity of an invite.
pub const INVITE_LIFE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Datagrams per second that an issuer processes from joiners with open invites, and as many again
/// with used or expired ones. Each costs up to 1 ms.
pub const ENROLMENTS_PER_SECOND: u32 = 128;
/// Datagrams of each stage per second that are accepted with one invite. A joiner contacts up to
/// eight addresses twice a second, and an attacker may replay its datagrams.
pub const ENROLMENTS_PER_INVITE: u32 = 64;
/// The part of that for one address or relaying member. Every member can compute the MACs, and must
/// not use it all.
pub const ENROLMENTS_PER_SOURCE: u32 = ENROLMENTS_PER_INVITE / 2;
/// An enrolment must finish within this time.
pub const ENROLMENT_LIFE: Duration = Duration::from_secs(20);
/// Members that an admin asks to relay enrolments for its invites. One of them is likely to be
/// online.
pub const ENROLMENT_RELAYING_MEMBERS_MAX: usize = 3;
/// An admin answers calls through the DHT for this many of its open invites, the latest ones.
pub const CALLED_INVITES_MAX: usize = 64;
/// Joiners whose enrolments a member relays at the same time. [`JOINERS_PER_INVITE_MAX`] limits
/// those with one invite, so that a machine that keeps retrying does not block others.
pub const JOINERS_MAX: usize = 128;
/// See [`JOINERS_MAX`]. A fleet may start with one invite.
pub const JOINERS_PER_INVITE_MAX: usize = 64;
/// Datagrams of joiners that a member relays per second: as many as a responder accepts from it
/// with one invite.
pub const RELAYED_ENROLMENTS_PER_SECOND: u32 = 2 * ENROLMENTS_PER_SOURCE;
/// A joiner retries after this long without a reply.
pub const ENROLMENT_RETRY: Duration = Duration::from_millis(500);
/// If the issuer or the relaying member replied once and then stays silent for this long, the
/// joiner starts over at all addresses. The wait grows with each attempt.
pub const ENROLMENT_RESTART_AFTER: Duration = Duration::from_secs(2);
/// The joiner gives up after this long without any reply.
pub const ENROLMENT_TIMEOUT: Duration = Duration::from_secs(20);

/// The interface's MTU is lowered only after this delay, so that a peer that keeps reconnecting
/// does not change it each time. Meanwhile, packets that are too long are segmented or rejected.
pub const INTERFACE_MTU_HOLD_TIME: Duration = Duration::from_secs(600);

/// Interval of the regular review. It is the only periodic wake-up of an idle node besides its
/// probes: other routine work sets no deadline, and is done at the first poll after it is due. The
/// driver's own routine work follows it too, and health checks need it this often.
pub const REVIEW_INTERVAL: Duration = Duration::from_secs(5);
/// Proofs of decisions from before the ledger that a node collects from one peer before it has them
/// verified. That takes at most 300 kB, and some 50 ms.
pub const PROOFS_PER_BATCH: usize = 256;

/// An ephemeral member renews its lease at this age. Each renewal goes to every node, so it is as
/// late as possible: the remaining two minutes suffice for probes to find a renewal that got lost.
pub const EPHEMERAL_RENEWAL: Duration =
    Duration::from_secs(wire::record::EPHEMERAL_TTL_S as u64 - 120);
/// Ephemeral members whose last sequences a node remembers, so that late copies of their leases do
/// not bring them back. Without a limit, a high rate of joins would use up the quota of member
/// records.
pub const ENDED_EPHEMERALS_MAX: usize = 128;

/// Records and contacts are written this long after a change, so that a burst causes one write.
pub const PERSIST_DELAY: Duration = Duration::from_millis(500);
/// After a state file has been rewritten, the next write that is not urgent waits one second for this
/// many bytes of its size.
pub(crate) const REWRITE_BYTES_PER_SECOND: usize = 4096;
/// Upper limit of that pause.
pub(crate) const REWRITE_PAUSE_MAX: Duration = Duration::from_secs(900);
/// A failed write is retried after this long. A full disk is not fixed any sooner.
pub const PERSIST_RETRY: Duration = Duration::from_secs(5);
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
/// Interval at which that condition is checked.
pub const CLAIM_CHECK_INTERVAL: Duration = Duration::from_millis(200);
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
/// Connected replicas for each half of our shard. If several members have just died, one of three
/// is probably still alive.
pub const REPLICAS_TARGET: usize = 3;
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
/// Control messages per second that a peer may send us: enough for two nodes that exchange
/// thousands of records.
pub const CONTROL_PER_SECOND: u32 = 4096;
/// Bytes per second that we send in reply to a peer's requests for records.
pub const REPLY_BYTES_PER_SECOND: u64 = 256 * 1024;
/// The burst for [`REPLY_BYTES_PER_SECOND`], as a duration. It equals 2 MB: all records of a
/// thousand members with a few services each.
pub const REPLY_BURST: Duration = Duration::from_secs(8);
/// An invited member may get this many times as many bytes of entries. It needs all of them when it
/// joins: 10 MB for 20,000 present and former machines.
pub const ENTRY_REPLY_FACTOR: u64 = 16;
/// Peers report the age of a lease without a signature. We accept at most the age that follows from
/// its signed date, plus this tolerance for clock differences. So no peer can expire another node's
/// service by overstating its age: the owner renews it before half of its TTL has passed.
pub const AGE_SLACK: Duration = Duration::from_secs(10);
/// Records per second that we send to one peer in reply to its lookups: 300 kB.
pub const LOOKUP_RECORDS_PER_SECOND: u32 = 256;
/// Minimum time between an admin's reviews of claimed names: a large network has many.
pub const ATTEST_PAUSE: Duration = Duration::from_secs(1);
/// A claim must have held its name for this long before an admin attests it. A simultaneous claim
/// is known by then.
pub const ATTEST_AFTER: Duration = Duration::from_secs(3);
/// Additional delay for each admin that ranks before us, so that usually only one attests.
pub const ATTEST_STEP: Duration = Duration::from_secs(4);
/// Upper limit for the admins counted for [`ATTEST_STEP`], so that many admins do not delay
/// attestations.
pub const ATTEST_STEPS_MAX: u32 = 7;
/// Attestations that an admin signs in one review, at most one review per [`ATTEST_PAUSE`]: other
/// nodes forward no more.
pub const ATTEST_AT_ONCE: usize = 16;
/// An attestation is withdrawn this long after its claim disappeared. The owner may lack valid
/// credentials for a moment, for example after the admin that signed them was revoked.
pub const ATTESTATION_GRACE: Duration = Duration::from_secs(60);
/// An admin that was offline knows only the claims that it receives. For this long after its start,
/// it treats no claim as ended unless it was withdrawn.
pub const ATTESTATION_GRACE_PERIOD: Duration = Duration::from_secs(600);
/// A dozing node compares all records after this long, in case gossip has lost a change. That costs
/// about a kilobyte for each service.
pub(crate) const DOZE_TIME: Duration = Duration::from_secs(3600);
/// If no comparison succeeds within this time, the names of expired services end anyway.
pub(crate) const WAKING_TIME: Duration = Duration::from_secs(60);
/// Leases that expire within this time of each other are processed together, to save wake-ups.
pub const LEASE_SLACK: Duration = Duration::from_millis(500);
/// An admin checks a host again after this long if its guests still lack addresses.
pub const GRANT_PAUSE: Duration = Duration::from_secs(60);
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

/// Number of packets per peer and [`REJECTION_INTERVAL`] that get an answer when the policy rejects
/// them: more than a browser's parallel connections, and far less than a port scan (RFC 4443
/// section 2.4 f).
pub const REJECTIONS_MAX: u32 = 100;
/// See [`REJECTIONS_MAX`].
pub const REJECTION_INTERVAL: Duration = Duration::from_secs(1);
/// Every version of the policy whose number is a multiple of this has all files. The others have
/// only their changes, so this limits the work of reading one.
pub const POLICY_SNAPSHOT_INTERVAL: u64 = 32;
/// Time after a start in which forbidden connections are not reset, because their services may not
/// be known yet.
pub const RESET_DELAY: Duration = Duration::from_secs(10);
/// Maximum number of pairs of machines for which Rego documents are evaluated. Further pairs get no
/// access from them.
pub const REGO_PAIRS_MAX: usize = 4096;
/// Maximum number of pairs in one evaluation, so that the first answers apply soon.
pub const REGO_BATCH_MAX: usize = 256;
/// Usual pause between two builds of the zone.
pub const ZONE_PAUSE: Duration = Duration::from_millis(50);
/// Additional time for each member and instance in the zone. Building it takes up to 3 µs for each, a
/// tenth of this.
pub const ZONE_PAUSE_PER_NAME: Duration = Duration::from_micros(30);
/// Interval at which round-trip times are read, while there are instances or routes to order by
/// them.
pub const ROUND_TRIP_INTERVAL: Duration = Duration::from_secs(5);
/// A router that has had no session counts as silent after this many unanswered initiations. The
/// first ones may wait for a circuit.
pub(crate) const ROUTER_TRIES: u32 = 3;
/// A preferred router or exit that was silent takes over again after it has answered for this many
/// times [`ROUND_TRIP_INTERVAL`].
pub(crate) const ROUTER_RECOVERY_REVIEWS: u8 = 6;
/// Maximum number of exits among which a machine chooses. It keeps a session with each.
pub const EXITS_MAX: usize = 16;
/// An exit counts as in use for this long after a packet from the internet. Even an idle computer
/// rarely pauses for longer.
pub const EXIT_TRAFFIC_MEMORY: Duration = Duration::from_secs(120);
/// Interval at which we ask a member to send us a datagram from its second port.
pub const DIAL_BACK_INTERVAL: Duration = Duration::from_secs(600);
/// That datagram must arrive within this time plus two round trips.
pub const DIAL_BACK_TIME: Duration = Duration::from_secs(2);
/// For this long after a member has first reported our address, we wake up to see whether it can dial
/// back. Its link state and a direct path take some seconds.
pub const DIAL_BACK_HURRY: Duration = Duration::from_secs(30);
/// Interval at which we query a member at its second port: as long as its reply is valid.
pub const OTHER_PORT_PAUSE: Duration = Duration::from_secs(600);
/// Members asked for such a datagram at the same time.
pub const DIAL_BACKS_MAX: usize = 3;
/// Datagrams from the second ports of members in two networks make a node an anchor for this long.
/// They are requested again before it ends.
pub const ANCHOR_LIFE: Duration = Duration::from_secs(900);
/// Anchors with which a node keeps sessions.
pub const ANCHORS_TARGET: usize = 3;
/// Up to this many peers, a node keeps sessions with all of them: a small network is ready for
/// every packet and shows all machines in `status`. 20 idle peers cost 110 bytes per second.
pub const FULL_MESH_MAX: usize = 20;
/// Anchors with which an anchor keeps sessions, so that circuits through anchors connect all nodes.
pub const ANCHOR_CONNECTIONS_MAX: usize = 16;
/// Interval at which a node reviews which peers it still needs.
pub const CONNECTIONS_INTERVAL: Duration = Duration::from_secs(5);
/// A session is kept for this long after the last packet or ping: programs often continue, and a
/// new session costs 2 kB of handshakes.
pub const USED_SESSION_LIFE: Duration = Duration::from_secs(180);
/// If a peer's own log removes it, or demotes its admitter, the peer keeps its session for at most
/// this long, so that we can read on to an entry that undoes that. It is time for thousands of
/// entries.
pub const EVICTION_DELAY_MAX: Duration = Duration::from_secs(30);
/// An admin reads the log of a revoked admin that calls it at most once in this time. One reading
/// usually finds all its undelivered entries, and a thief must not keep the admin busy.
pub const HEARING_PAUSE: Duration = Duration::from_secs(3600);
/// A session without traffic is kept for this long after its handshake: a node that looks for
/// neighbours only connects briefly.
pub const UNUSED_SESSION_LIFE: Duration = Duration::from_secs(30);
/// A node that no longer needs a session proposes to close it until the peer agrees. This is the
/// first pause; each further one is twice as long.
pub const REST_INTERVAL: Duration = Duration::from_secs(60);
/// Upper limit of that pause, so that a lost proposal is repeated.
pub(crate) const REST_INTERVAL_MAX: Duration = Duration::from_secs(960);
/// Unanswered initiations to a potential neighbour before the next one is tried. A circuit has been
/// found by then.
pub const NEIGHBOUR_TRIES: u32 = 3;
/// Known members that are suggested when neighbours are missing. Some of them are likely to be
/// online.
pub const NEIGHBOUR_SUGGESTIONS_MAX: usize = 8;
/// Idle peers that we connect to because they have a link to a peer that we cannot reach.
pub const HOP_CANDIDATES_MAX: usize = 2;
/// Newly opened sockets have this long to learn their reflexive addresses.
pub const SAMPLE_TIME: Duration = Duration::from_millis(800);
/// Sockets opened at the same time for this: enough to find the limits of a NAT's port block.
pub const SAMPLES_MAX: u16 = 48;
/// Time from the reply to a punch request to the first probe. Openers are sent before it.
pub const PUNCH_START_DELAY: Duration = Duration::from_millis(200);
/// The same for the node that has requested a punch between two ordinary NATs. Each side sends at
/// most eight openers, a millisecond apart.
pub(crate) const PLAIN_PUNCH_START_DELAY: Duration = Duration::from_millis(10);
/// Sockets of a punch stay open for this long after it ends. The peer may have selected a different
/// one, and learns which to use within [`nat::CHALLENGE_TIME`].
pub const PUNCH_CLOSE_DELAY: Duration = Duration::from_secs(2);
/// A punch request fails if there is no reply within this time: enough for four hops and for the
/// peer to sample its NAT first.
pub const PUNCH_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause after a punch request without a reply.
pub const PUNCH_REQUEST_PAUSE: Duration = Duration::from_secs(5);
/// A hard punch costs both sides hundreds of datagrams. It is tried only if traffic with the peer
/// has been relayed for this long.
pub const RELAYED_BEFORE_HARD: Duration = Duration::from_secs(10);
/// After this long without a response over UDP, a node tries TCP.
pub const STREAM_AFTER: Duration = Duration::from_secs(3);
/// A joiner tries TCP sooner: a user is waiting, it contacts the few addresses of its invite every
/// second, and the only cost is a connection that may not be needed.
pub const JOINER_STREAM_AFTER: Duration = Duration::from_millis(1500);
/// So many initiations to a peer behind a NAT are sent only through hops, if there are any. Later
/// ones go to its addresses too.
pub(crate) const INITIATIONS_THROUGH_HOPS: u32 = 3;
/// Replaces [`INITIATIONS_THROUGH_HOPS`] in a full mesh, while no packet waits for the peer and no
/// circuit leads to it. The pauses double then, so two initiations leave 3 s for a route to appear.
pub(crate) const IDLE_INITIATIONS_WITHOUT_CIRCUIT: u32 = 2;
/// TCP connections that a node opens at the same time.
pub const STREAM_DIALS_MAX: usize = 6;
/// URLs that a node dials in addition. One that works is enough.
pub const STREAM_URL_DIALS_MAX: usize = 3;
/// After this long, a node dials the next addresses.
pub const STREAM_RETRY: Duration = Duration::from_secs(10);
/// While a node has some peers, the pause doubles up to this one. The missing ones may just be off,
/// and an attempt with TLS can cost 6 kB.
pub const STREAM_RETRY_MAX: Duration = Duration::from_secs(120);
/// A stream is closed if it has carried neither a session nor a joiner's message by then, because a
/// node accepts and dials only a few. Allows for three lost packets in a handshake.
pub const STREAM_PROOF_TIME: Duration = Duration::from_secs(15);
/// Afterwards, streams are checked at this interval.
pub const STREAM_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The TCP port that nearly every network allows.
pub const STREAM_PORT: u16 = 443;
/// Interval at which UDP is tried for peers that are connected over TCP.
pub const UDP_RETRY: Duration = Duration::from_secs(60);
/// Simultaneous overlay pings.
pub const PINGS_MAX: usize = 64;

/// Labels that a node stores: one for each end of its own circuits and two for each circuit that it
/// relays.
pub const LABELS_MAX: usize = 4096;
/// Circuits to one peer: the one in use, the spare, and the one being opened. More stay open only
/// while a side uses them.
pub const CIRCUITS_PER_PEER_MAX: usize = 3;
/// Circuits that we relay for one neighbour.
pub const RELAYED_CIRCUITS_PER_NEIGHBOUR_MAX: usize = 512;
/// Longest time for opening a circuit: a round trip over four hops of 250 ms.
pub const CIRCUIT_OPEN_TIME: Duration = Duration::from_secs(2);
/// Shortest timeout for opening a circuit, if the round-trip times are low.
pub const CIRCUIT_OPEN_TIME_MIN: Duration = Duration::from_millis(400);
/// Minimum time between two requests for a circuit to the same peer. After roaming, the first reply
/// may still go to our previous address while the hop validates the new one. With the second,
/// packets must flow again within a second.
pub const CIRCUIT_RETRY: Duration = Duration::from_millis(500);
/// A peer that can be dialled directly has this long to respond before a circuit is requested:
/// longer than a handshake around the world. Otherwise every new session would involve a third
/// node.
pub const DIRECT_DIAL_HEAD_START: Duration = Duration::from_millis(400);
/// The same for an anchor beyond a full mesh, while no packet waits. If it answers late, it is
/// probably busy.
pub(crate) const ANCHOR_DIAL_HEAD_START: Duration = Duration::from_secs(5);
/// A circuit over which no session was established within this time is closed: longer than two
/// handshakes over four hops, one of them lost.
pub const CIRCUIT_TRIAL: Duration = Duration::from_secs(4);
/// Longest interval between requests for a circuit to a peer that no hop reaches.
pub const CIRCUIT_RETRY_MAX: Duration = Duration::from_secs(20);
/// Longest interval between requests for a circuit beyond a full mesh, while no packet waits for it.
pub(crate) const BACKGROUND_CIRCUIT_RETRY_MAX: Duration = Duration::from_secs(60);
/// First hops that are remembered as unable to reach a peer.
pub const TRIED_HOPS_MAX: usize = 8;
/// A relayed circuit without traffic is closed after this long: longer than the longest probe
/// interval of a path in use.
pub const RELAY_IDLE_TIME: Duration = Duration::from_secs(120);
/// Interval at which the budgets for relayed traffic and exit traffic are refilled.
pub const BUDGET_INTERVAL: Duration = Duration::from_millis(50);
/// After this many intervals without traffic, refilling stops.
pub const BUDGET_IDLE_INTERVALS: u32 = 20;
/// After a pause, a member may use one part in this many of an interval's bytes before its exit
/// budget is refilled. That is enough for a request and the first packets of a reply, and little of
/// the total rate even if many members do so every second.
pub const EXIT_IDLE_BUDGET_DIVISOR: i64 = 4;
/// Links are advertised this long after a change, so that a burst causes one record.
pub const LINK_STATE_DELAY: Duration = Duration::from_millis(100);
/// Minimum time between two link-state records. It doubles while links keep changing: every record
/// is flooded to all nodes, and while a network starts, all of them have changes.
pub const LINK_STATE_PAUSE: Duration = Duration::from_millis(400);
/// Upper limit of that pause: other nodes must learn of a new route in time to replace a lost one.
pub const LINK_STATE_PAUSE_MAX: Duration = Duration::from_millis(3200);
/// Longest pause between link states beyond a full mesh. Links that keep changing there are a sign
/// of overload, which their records would prolong.
pub(crate) const LINK_STATE_PAUSE_MAX_PARTIAL: Duration = Duration::from_secs(60);
/// This long after the end of a pause, the next one is the shortest again.
pub const LINK_STATE_REST: Duration = Duration::from_secs(5);
/// Unimportant changes are advertised at most this often, because each record is flooded to all
/// nodes. These are round-trip times, which vary constantly on Wi-Fi and on busy machines, and beyond
/// a full mesh also links, while half of the advertised ones still exist.
/// The pause is multiplied by the number of peers divided by [`FULL_MESH_MAX`].
pub const LINK_DETAILS_PAUSE: Duration = Duration::from_secs(1800);
/// Nodes in the view of the mesh: more cannot be displayed usefully, and the reply stays below a
/// megabyte.
pub const MESH_SHOWN_MAX: usize = 256;
/// Interval at which round-trip times are checked for changes.
pub const LINK_STATE_INTERVAL: Duration = Duration::from_secs(30);
/// The same without connected peers. A new link is still advertised after [`LINK_STATE_DELAY`].
pub const LINK_STATE_INTERVAL_ALONE: Duration = Duration::from_secs(3600);

// Shaping (`node::peering::shaping`, `fastpath::shaping`).

/// Interval at which the rate of the packets to a peer is measured.
pub const SHAPING_REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// From this rate on, packets are not shaped: 460 Mbit/s of full ones. Shaping would cost a
/// noticeable part of a core.
pub const FAST_PACKETS_PER_SECOND: f64 = 40_000.0;
/// Shaping ends only if the path has also carried this much, so that a flood of packets does not
/// end it on a slow link.
pub(crate) const FAST_BYTES_PER_SECOND: u64 = 25_000_000;
/// On a long path, they are still shaped if more than this share needs a repair.
pub const FAST_REPAIR_SHARE: f64 = 1e-4;
/// Shaping sleeps for this long after such a second, so that it does not wake between two
/// transfers.
pub const FAST_HOLD: Duration = Duration::from_secs(30);

/// A network with more members than this is large: it has lighthouses, and the other nodes no longer
/// hold the soft state of all members. Up to here, that state is smaller than 100 kB.
pub const LARGE_NETWORK_MEMBERS: usize = 64;
/// A large network has one lighthouse for this many members, up to [`LIGHTHOUSES_MAX`].
pub(crate) const MEMBERS_PER_LIGHTHOUSE: usize = 16;
/// Maximum number of lighthouses that a network wants. Each keeps sessions with all others, and
/// advertises these links.
pub const LIGHTHOUSES_MAX: usize = LINKS_ADVERTISED_MAX;
/// Lifetime of a lighthouse's record in seconds. It is renewed at half of that.
pub(crate) const LIGHTHOUSE_TTL_S: u32 = 1800;
/// At first, volunteers fill 1/N of the empty places in each review. They must not outnumber
/// the places, even if their leases take many seconds to spread.
pub(crate) const VOLUNTEER_DIVISOR: u64 = 4;
/// A member's chance to volunteer doubles at this interval, because few members may be fit.
pub(crate) const VOLUNTEER_DOUBLING: Duration = Duration::from_secs(10);
/// At this interval, a leaf exchanges one of its lighthouses if another has a nearer id.
pub(crate) const REBALANCING_INTERVAL: Duration = Duration::from_secs(60);
/// Number of lighthouses on TCP port 443 that a network wants, even if they rank low.
pub(crate) const WEB_LIGHTHOUSES: usize = 2;
/// A member displaces a lighthouse of lower rank after it has been fit for so long, so that a laptop
/// does not whenever it wakes.
pub(crate) const DISPLACEMENT_DELAY: Duration = Duration::from_secs(600);
/// It waits this much longer for each member that has joined before it. The best candidates then come
/// first, and one at a time: each new lighthouse fetches everything, and moves leaves.
pub(crate) const DISPLACEMENT_STAGGER: Duration = Duration::from_secs(15);
/// For this long after its start, one of the earliest members becomes a lighthouse without a delay,
/// and ranks as an anchor. An overloaded network has recovered by then.
pub(crate) const RETURN_TIME: Duration = Duration::from_secs(300);
/// A leaf that has had peers but no lighthouse for so long holds all soft state itself. It must first
/// give up those that have crashed, and wait for an election.
pub(crate) const LIGHTHOUSE_PATIENCE: Duration = Duration::from_secs(150);
/// After a person has asked about all machines, a node holds their soft state for so long.
pub(crate) const SURVEY_LIFE: Duration = Duration::from_secs(600);
/// If no soft state with a new key has arrived for so long, a node takes its own as complete, even if
/// the network changes so fast that no comparison has found it equal to a peer's.
pub(crate) const SURVEY_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of members whose new locations a lighthouse sends to one leaf. New ones displace the oldest.
pub(crate) const FOLLOWED_MEMBERS_MAX: usize = 32;
