//! Every limit and deadline of the broker. Sizes are in bytes.

/// Microseconds: a duration, or a time since 1970 by this hub's clock. Unlike an `Instant`, it can
/// be stored.
pub(crate) type Time = u64;
pub(crate) const SECOND: Time = 1_000_000;

/// Deadlines are rounded up to a multiple of this, so that one pass over all sessions handles many
/// deadlines.
pub(crate) const TIMER_STEP: Time = SECOND / 20;
/// Time for a new connection to send CONNECT. It allows for several TCP retransmissions.
pub(crate) const CONNECT_TIMEOUT: Time = 10 * SECOND;
/// Time that a SUBACK waits for other hubs: several round trips over a satellite, but less than
/// clients wait.
pub(crate) const SUBSCRIBE_TIMEOUT: Time = 3 * SECOND;
/// Time that publishers wait for a subscriber's queue to drain. It covers scheduling delays and
/// nothing more.
pub(crate) const SESSION_DRAIN_TIMEOUT: Time = SECOND / 4;
/// Time that publishers wait for a link's queue to drain. It covers a TCP retransmission or a
/// change of path.
pub(crate) const LINK_DRAIN_TIMEOUT: Time = 2 * SECOND;
/// Time for which a message waits for a hub without a link, in addition to the expiry interval of
/// its subscribers' sessions. It covers the reboot of a machine or a router.
pub(crate) const LINK_GRACE: Time = 600 * SECOND;
/// Interval of the search for messages that have waited too long for a hub. Each search reads a
/// whole queue.
pub(crate) const SWEEP_INTERVAL: Time = 60 * SECOND;
/// Time for which the sequence number of a lost hub without subscribers is kept, so that no message
/// arrives twice. It covers a machine that is used only in summer.
pub(crate) const LOST_PEER_RETENTION: Time = 400 * 86_400 * SECOND;
/// Sequence numbers that one write to the disk reserves. Messages with QoS 0 use them up without
/// any other write.
pub(crate) const SEQUENCE_BLOCK: u64 = 1 << 24;
/// Time without a message from a hub after which the others publish the wills of its clients.
pub(crate) const WILL_SILENCE: Time = 60 * SECOND;
/// Time after a start for which the wills of the last run wait for other hubs, to which their
/// clients may have moved. Those hubs dial every 3 s.
pub(crate) const RESTART_WILL_TIMEOUT: Time = 5 * SECOND;
/// Time without a connection after which a session's queue must make room for those of its owner's
/// other sessions. A restart or an upgrade of a client is shorter.
pub(crate) const LONG_ABSENCE: Time = 3600 * SECOND;
/// Interval of heartbeats to a hub that holds our wills. Two of them may be late.
pub(crate) const HEARTBEAT_INTERVAL: Time = WILL_SILENCE / 3;
/// Time after which a retained message from one hub is offered to the others. Its own hub has
/// usually reached them by then, and a topic that changes often needs only one offer.
pub(crate) const OFFER_DELAY: Time = 10 * SECOND;
/// Average interval of another hub's greetings. It sends one for each link and each change of the
/// policy.
pub(crate) const GREETING_INTERVAL: Time = SECOND;
/// Greetings at once. An admin may change the policy several times in a row. Any more end the link.
pub(crate) const GREETING_BURST: Time = 32;
/// Interval of the updates of `$SYS`, as in mosquitto.
pub(crate) const SYSTEM_INTERVAL: Time = 10 * SECOND;
/// Time without a link after which a hub's jobs go to other members. A redial is faster and causes
/// no duplicates.
pub(crate) const JOB_GRACE: Time = 5 * SECOND;
/// Interval of probes to a hub that has unfinished jobs. TCP only detects a dead machine when it
/// has data to send.
pub(crate) const JOB_PROBE_INTERVAL: Time = 5 * SECOND;

/// Default size of a client's packet. Zigbee2MQTT's list of devices has about 10 KB for each of
/// them.
pub(crate) const SIZE_LIMIT_DEFAULT: usize = 4 << 20;
/// Default size of all queues: a million sensor readings. A small machine can spare this much
/// memory.
pub(crate) const DISK_LIMIT_DEFAULT: usize = 256 << 20;
/// Size of the CONNECT of a device that has not proved its identity yet. Real ones have some
/// hundred bytes.
pub(crate) const LOGIN_MAX: usize = 16 << 10;
/// Size of a topic, filter or client ID. Typical ones are about a tenth of this size.
pub(crate) const NAME_MAX: usize = 1024;
/// Sessions of a hub, with or without a connection. A large building has fewer devices.
pub(crate) const SESSIONS_MAX: usize = 4096;
/// Sessions of one owner, so that it cannot lock out the others.
pub(crate) const OWNER_SESSIONS_MAX: usize = SESSIONS_MAX / 4;
/// Sessions of one device. It needs one, but some firmware leaves another behind at each start.
pub(crate) const DEVICE_SESSIONS_MAX: usize = 8;
/// Subscriptions of a hub. Home Assistant has one or two for each entity.
pub(crate) const SUBSCRIPTIONS_MAX: usize = 65_536;
/// Subscriptions of one owner, so that it cannot lock out the others.
pub(crate) const OWNER_SUBSCRIPTIONS_MAX: usize = SUBSCRIPTIONS_MAX / 4;
/// Topic aliases of a client. Each holds a topic in memory.
pub(crate) const ALIASES_MAX: u16 = 64;
/// Unacknowledged messages to a client, and unreleased ones from an MQTT 5 client. This fills a
/// fast local network.
pub(crate) const IN_FLIGHT_MAX: u16 = 256;

/// Memory for the bookkeeping of a message. It counts towards all sizes below, so that they also
/// limit empty messages.
pub(crate) const MESSAGE_OVERHEAD: usize = 200;
/// Size of a queue at which it takes only messages that are stored. It holds about 30,000 sensor
/// readings.
pub(crate) const QUEUE_MAX: usize = 8 << 20;
/// Size of a queue at which its publishers are paused. The rest is room for messages that were
/// already read.
pub(crate) const QUEUE_PAUSE: usize = 1 << 20;
/// Size of a queue at which its publishers resume, before the receiver runs out of messages.
pub(crate) const QUEUE_RESUME: usize = QUEUE_PAUSE / 2;
/// A queue stops growing at this multiple of the free room, so that an absent receiver cannot take
/// all of it (Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory packet
/// switches", 1998).
pub(crate) const QUEUE_SHARE: usize = 4;
/// The same for all queues of one owner. It is higher, so that one absent session leaves room for
/// the owner's others.
pub(crate) const OWNER_QUEUES_SHARE: usize = 16;
/// The same for a session that was connected within [`LONG_ABSENCE`]. The difference holds its
/// messages until older sessions are evicted.
pub(crate) const RECENT_QUEUES_SHARE: usize = 2 * OWNER_QUEUES_SHARE;
/// Size that the queue of a connected session may reach regardless of its owner's others, so that
/// back-pressure works.
pub(crate) const OWNER_RESERVE: usize = 2 * QUEUE_PAUSE;
/// Size that the queue of a connected receiver may always reach, so that others cannot starve it.
pub(crate) const QUEUE_RESERVE: usize = 64 << 10;
/// Size of the retained messages of a hub.
pub(crate) const RETAINED_MAX: usize = 64 << 20;
/// Size of the retained messages from one hub, including this one. It holds 15,000 discovery
/// messages.
pub(crate) const ORIGIN_RETAINED_MAX: usize = RETAINED_MAX / 4;
/// Shortest interval between searches for tombstones or expired messages. Each reads a whole store
/// or queue.
pub(crate) const EVICTION_INTERVAL: Time = SECOND;

/// Size at which a write is cut off. With one more message, it still fits into
/// [`hub_engine::LINK_MESSAGE_MAX`].
pub(crate) const BATCH: usize = 32 << 10;
/// Unsent data of a connection at which messages stay in their queue, where they are shared and can
/// expire.
pub(crate) const SOCKET_WINDOW: usize = 4 * BATCH;
/// Unsent data at which a client is disconnected: it sends requests and does not read the replies.
pub(crate) const CLIENT_UNSENT_MAX: usize = hub_engine::PACKET_MAX + (1 << 20);
/// Unsent data at which a link is closed. All filters fit, because a new link sends them at once.
pub(crate) const LINK_UNSENT_MAX: usize =
    SUBSCRIPTIONS_MAX * NAME_MAX + hub_engine::LINK_MESSAGE_MAX;
/// Topics that wait for their offer or copy on one link: as many as a hub can hold.
pub(crate) const LINK_TOPICS_MAX: usize = RETAINED_MAX / MESSAGE_OVERHEAD;
/// Size of a node ID from another hub. Real ones have 52 characters.
pub(crate) const NODE_ID_MAX: usize = 64;

/// Retained topics that are compared with filters before other connections get a turn. This takes
/// milliseconds.
pub(crate) const SCAN_ROUND: usize = 20_000;
/// Size of the retained messages of one owner, so that it cannot lock out the others.
pub(crate) const OWNER_RETAINED_MAX: usize = ORIGIN_RETAINED_MAX / 4 * 3;
/// Size of the filters of another hub. Real ones average less than 128 bytes.
pub(crate) const PEER_FILTERS_MAX: usize = SUBSCRIPTIONS_MAX * 128;
/// Size of the wills of a hub. Real ones have a few bytes; this allows 4 KiB for each session.
pub(crate) const WILLS_MAX: usize = 16 << 20;
/// Size of the wills of one owner, so that it cannot lock out the others.
pub(crate) const OWNER_WILLS_MAX: usize = WILLS_MAX / 4;
/// Time after which a receiver may delay the others again. A slow subscriber thus costs them 2.5%
/// of their time.
pub(crate) const DELAY_RESET_INTERVAL: Time = 10 * SECOND;
/// Smallest change of a clock that counts as a jump. Smaller ones are drift, and need neither a
/// message nor a write.
pub(crate) const CLOCK_JUMP_MIN: Time = SECOND;
/// Interval at which the clocks are stored while a will has a delay. The next run then knows when
/// that delay began.
pub(crate) const CLOCK_STORE_INTERVAL: Time = 20 * SECOND;
/// Shortest interval of commits that only measure the free disk space.
pub(crate) const DISK_PROBE_INTERVAL: Time = SECOND;
/// Longest time between two runs that adds to the mesh clock's lead. More is a wall clock that was
/// set from 1970.
pub(crate) const DOWNTIME_MAX: Time = 365 * 86_400 * SECOND;
/// The year 2540, which no machine's clock can show. It keeps a hostile hub from making the mesh
/// clock overflow.
pub(crate) const CLOCK_CEILING: Time = 1 << 54;
