//! Every limit and deadline of this crate.

use std::time::Duration;

/// Size of an item's value: BEP 44 allows 1000 bytes, including the length prefix.
pub const VALUE_BYTES_MAX: usize = 996;
/// Interval at which owners store items and entries again. Some nodes drop announcements after 30
/// minutes.
pub const REPUBLISH: Duration = Duration::from_secs(10 * 60);
/// Validity of an entry. It outlasts several failed attempts to publish, and bounds the replay of a
/// withdrawn entry.
pub const ENTRY_LIFETIME: Duration = Duration::from_secs(60 * 60);
/// Size of a title or topic. It must fit on a line, and into an item together with two links.
pub const NAME_BYTES_MAX: usize = 64;
/// Size of a response: the largest item with 20 nodes fits.
pub const DATAGRAM_BYTES_MAX: usize = 2048;

/// Size of a write token. Nodes use 4 to 20 bytes, and we send it back many times.
pub(crate) const TOKEN_BYTES_MAX: usize = 64;
/// After this time a lookup tries the next node, and a thorough client retransmits the query. Most
/// round trips are shorter.
pub(crate) const QUERY_SLOW: Duration = Duration::from_millis(400);
/// Time after its retransmission at which a query fails.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_millis(1600);
/// libtorrent bans an address for five minutes after 50 queries in ten seconds. One second is added
/// for jitter.
pub(crate) const RATE_WINDOW: Duration = Duration::from_secs(11);
/// Queries to a libtorrent node in one window. Further reads fail at once.
pub(crate) const RATE_READS_MAX: usize = 46;
/// Once a node has received this many queries in a window, writes wait. That leaves room for
/// lookups.
pub(crate) const RATE_WRITES_MAX: usize = 36;
/// Nodes whose rate is tracked: more than a large search reaches in one window.
pub(crate) const RATE_NODES_MAX: usize = 4096;

/// Remembered nodes, counted separately for bootstrap nodes and others. Some of them will survive a
/// long pause.
pub(crate) const KNOWN_NODES_MAX: usize = 32;
/// Bootstrap nodes at which a lookup starts. They get most paths, because a liar cannot choose
/// them.
pub(crate) const ROOTS_BOOTSTRAP: usize = 8;
/// A lookup also starts at other nodes while fewer than this many bootstrap nodes are known to
/// answer.
pub(crate) const ROOTS_LEARNED: usize = 3;
/// Recent nodes that vote on our address. The nodes of one mailbox form a majority, so polling
/// detects a change.
pub(crate) const VOTERS: usize = 9;

/// Disjoint paths of a lookup. Each of six roots gets one per referral, so one honest root is
/// enough.
pub(crate) const PATHS: usize = 48;
/// Queries on one path: ten million nodes take about seven hops, and half of all referrals are
/// dead.
pub(crate) const HOPS_MAX: usize = 16;
/// Candidates of one path: the longest list that stock nodes send.
pub(crate) const CANDIDATES_MAX: usize = 20;
/// The closest candidates that a path queries at its end: the bucket size of BEP 5.
pub(crate) const NEIGHBOURS: usize = 8;

/// Further time after which a light client retransmits a slow query. A poll of a distant node must
/// not cost twice.
pub(crate) const LIGHT_RETRANSMISSION: Duration = Duration::from_millis(600);
/// Queries of a light lookup that are in flight and not slow. Half of them go to dead nodes.
pub(crate) const LIGHT_PARALLEL: usize = 6;
/// The same in the first lookup of a slot, for which a person may wait. It takes twice the queries.
pub(crate) const SLOT_FIRST_PARALLEL: usize = 24;
/// Queries with which a light lookup approaches its target. Ten million nodes take 100 to 200.
pub(crate) const LIGHT_QUERIES_MAX: usize = 300;
/// Nodes for which one node vouches: its own referrals, and the new ones in a few more responses. A
/// liar cannot waste more queries.
pub(crate) const VOUCHED_MAX: usize = 20;
/// Replicas of a light lookup whose IDs do not match their addresses. They may be most of the
/// closest nodes.
pub(crate) const UNBOUND_REPLICAS_MAX: usize = 8;
/// Such replicas that one voucher provides before the next has its turn.
pub(crate) const VOUCHER_TURN: usize = 2;
/// Remembered replicas: those of a dozen targets.
pub(crate) const LANDMARKS_MAX: usize = 128;
/// Versions of an item that one read yields. A writer must not be able to hide another's version
/// among many.
pub(crate) const VERSIONS_MAX: usize = 8;
/// Addresses that one read of an infohash yields. Anyone can announce any number.
pub(crate) const COLLECTED_PEERS_MAX: usize = 64;

/// Nodes of a slot that are polled in turn. Half of them have IDs that match their addresses.
pub(crate) const SLOT_POLLED: usize = 6;
/// Shortest time for one round of polls, so that the few nodes of a private DHT do not ban us.
pub(crate) const SLOT_ROUND_MIN: Duration = Duration::from_millis(1200);
/// Failed polls in a row after which a node is replaced. One in a hundred fails by chance.
pub(crate) const SLOT_FAILURES_MAX: u32 = 2;
/// Pause after the first lookup of a slot, which may have missed nodes. It doubles each time.
pub(crate) const SLOT_LOOKUP_PAUSE: Duration = Duration::from_secs(8);
/// The same pause if the lookup has found too few nodes, or others than the one before.
pub(crate) const SLOT_LOOKUP_RETRY: Duration = Duration::from_millis(500);
/// The longest pause. Callers write to new nodes, which only a lookup shows.
pub(crate) const SLOT_LOOKUP_PAUSE_MAX: Duration = Duration::from_secs(20 * 60);
/// A written value also goes to the nodes that are found within this time.
pub(crate) const SLOT_WRITE_TIME: Duration = Duration::from_secs(15);
/// Time after which nodes delete an item, as BEP 44 allows.
pub(crate) const ITEM_LIFE: Duration = Duration::from_secs(2 * 60 * 60);
/// Age up to which a write token is used. BEP 5 suggests a new secret every five minutes.
pub(crate) const TOKEN_LIFE: Duration = Duration::from_secs(4 * 60);
/// Nodes of a slot that must report the same address for a writer, so that one liar is not enough.
pub(crate) const WITNESSES_MIN: usize = 2;

/// Nodes that are asked for our address: enough for a majority of two.
pub(crate) const PINGED_NODES: usize = 3;
/// Interval of pings while a slot is polled, whose nodes may be too few to classify our NAT.
pub(crate) const PING_INTERVAL_POLLING: Duration = Duration::from_secs(200);
/// Simultaneous operations of a session, which is more than a node starts.
pub(crate) const OPERATIONS_MAX: usize = 32;
/// Nodes that the owner of a session keeps for its next start.
pub const CONTACTS_MAX: usize = 8;
/// Shortest interval between two reports of a session that differ only in their contacts.
pub(crate) const STATE_INTERVAL: Duration = Duration::from_secs(60);
/// First pause between attempts to enter the DHT. It doubles each time.
pub(crate) const ENTRY_RETRY_MIN: Duration = Duration::from_secs(1);
/// The longest such pause while the node searches for a peer.
pub(crate) const ENTRY_RETRY_URGENT: Duration = Duration::from_secs(60);
/// The longest such pause otherwise.
pub(crate) const ENTRY_RETRY_ROUTINE: Duration = Duration::from_secs(900);
/// Places for the transactions that workers expect. With 50 in flight, one in a hundred shares its
/// place and needs its retransmission.
pub(crate) const EXPECTED_MAX: usize = 4096;

/// Nodes that the owner of a mailbox polls in turn, so that each gets a query every few seconds.
pub(crate) const MAILBOX_NODES: usize = 6;
/// Nodes at which a visitor announces itself. This exceeds [`MAILBOX_NODES`], because the two sides
/// see slightly different nodes.
pub(crate) const ANNOUNCE_NODES: usize = 10;
/// Seconds after which a mailbox moves to a new infohash, and leaves stale announcements behind.
pub(crate) const MAILBOX_SLOT_SECONDS: u64 = 30;
/// Interval between polls: the longest wait of a visitor if no datagram is lost.
pub(crate) const POLL: Duration = Duration::from_millis(500);
/// Interval after a response that was only a sample: 50 visitors take about 22 samples.
pub(crate) const POLL_CROWDED: Duration = Duration::from_millis(30);
/// Interval between polls for visitors with a wrong clock, which are rare.
pub(crate) const POLL_WRONG_CLOCK: Duration = Duration::from_millis(2500);
/// The `mainline` crate responds with a random sample of this many announcements.
pub(crate) const SAMPLE: usize = 10;
/// Announcements that are read from one response: the most that libtorrent sends.
pub(crate) const PEERS_MAX: usize = 100;
/// Interval between lookups of a mailbox, because the closest nodes change.
pub(crate) const MAILBOX_REFRESH: Duration = Duration::from_secs(5 * 60);
/// Interval between lookups of a mailbox after half of its nodes have failed, as they do while we
/// are offline.
pub(crate) const MAILBOX_RETRY: Duration = Duration::from_secs(3);
/// A visitor in the current slot is reported again after this time, in case the first punch was
/// lost.
pub(crate) const VISITOR_REPEAT: Duration = Duration::from_secs(10);
/// Visitors that are remembered: twice as many as a node stores.
pub(crate) const VISITORS_MAX: usize = 1024;

/// Seconds after which a topic's list moves to a new infohash. Some nodes never expire
/// announcements.
pub(crate) const LIST_SLOT_SECONDS: u64 = 60 * 60;
/// Owners also announce in the slots this many seconds before and after now: [`REPUBLISH`] plus
/// clock error.
pub(crate) const LIST_MARGIN_SECONDS: u64 = 25 * 60;
/// Queries to one node for one list or pointer. Six samples almost always contain all parts of a
/// pointer.
pub(crate) const SAMPLES_MAX: usize = 6;
/// Pointers that a search reads from one node, within [`RATE_READS_MAX`].
pub(crate) const POINTERS_MAX: usize = 32;
/// Pointers of one /24 that a search reads from one node, so that one host cannot use up the
/// search.
pub(crate) const POINTERS_PER_SUBNET_MAX: usize = 4;
/// Entries that one search fetches: more than a person reads.
pub const FETCHES_MAX: usize = 128;
/// Concurrent fetches. Their responses must fit into a socket's buffer.
pub(crate) const FETCHES_AT_ONCE: usize = 4;
/// A search ignores a node after this many of its pointers led to no item. Three hosts cannot plant
/// that many.
pub(crate) const MISSES_MAX: usize = 3 * POINTERS_PER_SUBNET_MAX + 1;
