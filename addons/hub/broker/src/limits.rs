//! Every limit and deadline of the broker. Sizes are in bytes.

/// Microseconds: a duration, or a time since 1970 by this hub's clock. Unlike an `Instant`, it can be stored.
pub(crate) type Time = u64;
pub(crate) const SECOND: Time = 1_000_000;

/// Deadlines are rounded up to a multiple of this, so that one pass over all sessions handles many deadlines.
pub(crate) const TIMER_STEP: Time = SECOND / 20;
/// Time for a new connection to send CONNECT. It allows for several TCP retransmissions.
pub(crate) const CONNECT_TIMEOUT: Time = 10 * SECOND;
/// Time that a SUBACK waits for other hubs: several round trips over a satellite, but less than clients wait.
pub(crate) const SUBSCRIBE_TIMEOUT: Time = 3 * SECOND;
/// Time that publishers wait for a subscriber's queue to drain. It covers scheduling delays and nothing more.
pub(crate) const SESSION_DRAIN_TIMEOUT: Time = SECOND / 4;
/// Time that publishers wait for a link's queue to drain. It covers a TCP retransmission or a change of path.
pub(crate) const LINK_DRAIN_TIMEOUT: Time = 2 * SECOND;
/// Time for which messages are queued for a hub without a link. It covers the reboot of a machine or a router.
pub(crate) const LINK_GRACE: Time = 600 * SECOND;
/// Time for which a lost hub's sequence number is kept. It outlasts that hub's queue, so no message arrives twice.
pub(crate) const LOST_PEER_RETENTION: Time = 6 * LINK_GRACE;
/// Time without a link after which a hub's jobs go to other members. A redial is faster and causes no duplicates.
pub(crate) const JOB_GRACE: Time = 5 * SECOND;
/// Interval of probes to a hub that has unfinished jobs. TCP only detects a dead machine when it has data to send.
pub(crate) const JOB_PROBE_INTERVAL: Time = 5 * SECOND;
/// Largest difference between two clocks that is trusted. It exceeds the delay of any working link.
pub(crate) const CLOCK_SKEW_MAX: Time = 60 * SECOND;

/// Size of a topic, filter or client ID. Typical ones are about a tenth of this size.
pub(crate) const NAME_MAX: usize = 1024;
/// Sessions of a hub, with or without a connection. A large building has fewer devices.
pub(crate) const SESSIONS_MAX: usize = 4096;
/// Sessions of one owner, so that it cannot lock out the others.
pub(crate) const OWNER_SESSIONS_MAX: usize = SESSIONS_MAX / 4;
/// Subscriptions of a hub. Home Assistant has one or two for each entity.
pub(crate) const SUBSCRIPTIONS_MAX: usize = 65_536;
/// Subscriptions of one owner, so that it cannot lock out the others.
pub(crate) const OWNER_SUBSCRIPTIONS_MAX: usize = SUBSCRIPTIONS_MAX / 4;
/// Topic aliases of a client. Each holds a topic in memory.
pub(crate) const ALIASES_MAX: u16 = 64;
/// Unacknowledged messages to a client, and unreleased ones from an MQTT 5 client. This fills a fast local network.
pub(crate) const IN_FLIGHT_MAX: u16 = 256;

/// Memory for the bookkeeping of a message. It counts towards all sizes below, so that they also limit empty messages.
pub(crate) const MESSAGE_OVERHEAD: usize = 200;
/// Size of the queue of a session or link. It holds about 30,000 sensor readings.
pub(crate) const QUEUE_MAX: usize = 8 << 20;
/// Size of a queue at which its publishers are paused. The rest is room for messages that were already read.
pub(crate) const QUEUE_PAUSE: usize = 1 << 20;
/// Size of a queue at which its publishers resume, before the receiver runs out of messages.
pub(crate) const QUEUE_RESUME: usize = QUEUE_PAUSE / 2;
/// Total size of all queues above which each queue is limited to [`QUEUE_RESERVE`]. A small machine can spare
/// this much.
pub(crate) const QUEUES_MAX: usize = 128 << 20;
/// Size that a queue may always reach, so that slow subscribers cannot starve the others.
pub(crate) const QUEUE_RESERVE: usize = 64 << 10;
/// Size of the retained messages of a hub.
pub(crate) const RETAINED_MAX: usize = 64 << 20;
/// Size of the retained messages from one hub, including this one. It holds 15,000 discovery messages.
pub(crate) const ORIGIN_RETAINED_MAX: usize = RETAINED_MAX / 4;
/// Shortest interval between searches for tombstones or expired messages. Each reads a whole store or queue.
pub(crate) const EVICTION_INTERVAL: Time = SECOND;

/// Size at which a write is cut off. With one more message, it still fits into [`hub_engine::LINK_MESSAGE_MAX`].
pub(crate) const BATCH: usize = 32 << 10;
/// Unsent data of a connection at which messages stay in their queue, where they are shared and can expire.
pub(crate) const SOCKET_WINDOW: usize = 4 * BATCH;
/// Unsent data at which a client is disconnected: it sends requests and does not read the replies.
pub(crate) const CLIENT_UNSENT_MAX: usize = 2 * hub_engine::MESSAGE_MAX;
/// Unsent data at which a link is closed. All filters fit, because a new link sends them at once.
pub(crate) const LINK_UNSENT_MAX: usize = SUBSCRIPTIONS_MAX * NAME_MAX + QUEUE_MAX;

/// Retained topics that are compared with filters before other connections get a turn. This takes milliseconds.
pub(crate) const SCAN_ROUND: usize = 20_000;
/// Size of the retained messages of one owner, so that it cannot lock out the others.
pub(crate) const OWNER_RETAINED_MAX: usize = ORIGIN_RETAINED_MAX / 4 * 3;
/// Size of the filters of another hub. Real ones average less than 128 bytes.
pub(crate) const PEER_FILTERS_MAX: usize = SUBSCRIPTIONS_MAX * 128;
/// Size of the wills of a hub. Real ones have a few bytes; this allows 4 KiB for each session.
pub(crate) const WILLS_MAX: usize = 16 << 20;
/// Size of the wills of one owner, so that it cannot lock out the others.
pub(crate) const OWNER_WILLS_MAX: usize = WILLS_MAX / 4;
/// Time after which a receiver may delay the others again. A slow subscriber thus costs them 2.5% of their
/// time.
pub(crate) const DELAY_RESET_INTERVAL: Time = 10 * SECOND;
/// Smallest change of the wall clock that counts as a jump. Smaller differences are noise from reading two
/// clocks.
pub(crate) const CLOCK_STEP_MIN: Time = SECOND / 100;
