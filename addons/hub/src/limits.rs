//! Every deadline and maximum of the hub's I/O, with its reason. The engines have their own.

use std::num::NonZeroU32;
use std::time::Duration;

/// The TCP port of links between hubs. The access policy opens it together with topics and
/// channels.
pub(crate) const LINK_PORT: u16 = 7883;
/// MQTT and WebSocket, in both address families. `FileDescriptorStoreMax` in the unit is twice this,
/// for a change of both ports.
pub(crate) const LOOPBACK_LISTENERS: usize = 4;
/// Time for a link or a WebSocket to open. A new path through two NATs takes a few seconds.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(6);
/// A link fails if its data stays unacknowledged this long. Roaming takes a few seconds at most.
pub(crate) const LINK_TIMEOUT: Duration = Duration::from_secs(15);
/// First pause between attempts to open a link. It doubles with each failure.
pub(crate) const REDIAL_MIN: Duration = Duration::from_millis(100);
/// Longest pause between attempts, which delays messages after a partition.
pub(crate) const REDIAL_MAX: Duration = Duration::from_secs(3);
/// The hub with the higher node ID waits this much longer, so that two hubs rarely dial each other
/// at once.
pub(crate) const DIAL_STAGGER: Duration = Duration::from_secs(4);
/// HTTP/2 window of each engine's stream, in bytes: 80 Mbit/s at a round-trip time of 100 ms.
pub(crate) const STREAM_WINDOW: u32 = 1 << 20;

/// Connections of one local user or one machine, so that no client can lock the others out.
pub(crate) const CLIENT_CONNECTIONS_MAX: usize = 1024;
/// Idle time and interval of TCP keepalives to clients. The webmesh package sends none, and a dead
/// tab holds its name.
pub(crate) const CLIENT_KEEPALIVE: Duration = Duration::from_secs(20);
/// Unanswered keepalives until a client counts as gone.
pub(crate) const CLIENT_KEEPALIVE_RETRIES: u32 = 3;
/// Bytes that a WebSocket buffers in each direction. The library's default is 128 KiB for each
/// client.
pub(crate) const WEBSOCKET_BUFFER: usize = 8 << 10;
/// Messages that are written together, which saves system calls.
pub(crate) const BATCH_MAX: usize = 256;
/// Time for the last messages of a closed connection, such as the reason for closing it.
pub(crate) const LINGER: Duration = Duration::from_secs(2);
/// Pause before the daemon is asked again for grants that it could not return.
pub(crate) const GRANTS_RETRY: Duration = Duration::from_secs(1);

/// Bytes of a store's cache. The engines hold their state in memory, so it needs only the pages
/// that change.
pub(crate) const STORE_CACHE: usize = 4 << 20;
/// A message takes up to this multiple of its size on disk, because pages are at least half full.
pub(crate) const STORE_OVERHEAD: usize = 2;
/// Bytes of the disk that queues leave free. A commit of scattered changes writes this much before
/// it frees any page.
pub(crate) const DISK_RESERVE: u64 = 4 << 20;
/// A store is compacted when that frees this multiple of its content, and the reserve. It then has
/// little to move.
pub(crate) const GAIN_PER_CONTENT: u64 = 8;
/// The disk is nearly full if its free space is less than this multiple of a compaction's gain.
pub(crate) const FREE_PER_GAIN: u64 = 8;
/// On such a disk, a compaction may move this many bytes for each one that it frees.
pub(crate) const CONTENT_PER_GAIN: u64 = 8;
/// Bytes that a compaction must free. An ordinary commit leaves fewer unused, and must not cause one.
pub(crate) const COMPACTION_MIN: u64 = 256 << 10;
/// Time after which a hub that still waits for its node says so. A running node answers at once.
pub(crate) const NODE_PATIENCE: Duration = Duration::from_secs(5);
/// Interval at which absent hubs are compared with the members. A hub is forgotten when it is
/// missing twice, which a daemon that is still loading its state cannot cause.
pub(crate) const MEMBER_CHECK_INTERVAL: Duration = Duration::from_secs(600);

/// First pause between two lines in the log for the same event. It doubles with each line.
pub(crate) const REPORT_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// Longest such pause. A lasting problem then takes 288 lines a day.
pub(crate) const REPORT_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// Time for which `hub status` shows a problem that has not occurred again. Sensors retry within a
/// few minutes.
pub(crate) const REPORT_LIFETIME: Duration = Duration::from_secs(600);
/// Entries in the list of problems, and in the list of events. Further ones share one entry.
pub(crate) const REPORTS_MAX: usize = 32;

/// Devices of one hub: as many as a large house has, and a quarter of the broker's sessions.
pub(crate) const DEVICES_MAX: usize = 1024;
/// Topic filters of one device. Each of its messages is compared with all of them.
pub(crate) const DEVICE_FILTERS_MAX: usize = 64;
/// Rounds of PBKDF2. They take milliseconds, so that all devices can return at once after a
/// restart.
pub(crate) const PASSWORD_ITERATIONS: NonZeroU32 =
    NonZeroU32::new(10_000).expect("the number is not zero");
/// The same for a device's fingerprint. It must never change: all hubs need the same result.
pub(crate) const FINGERPRINT_ITERATIONS: NonZeroU32 =
    NonZeroU32::new(10_000).expect("the number is not zero");
/// Passwords that are checked at once. Guessing then takes at most one core.
pub(crate) const PASSWORD_CHECKS_MAX: usize = 1;
/// Time for a device to log in. A microcontroller takes several seconds for a TLS handshake.
pub(crate) const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);
/// Delay of the answer to a wrong name or password.
pub(crate) const LOGIN_PENALTY: Duration = Duration::from_secs(1);
/// Connections from one address that have not logged in. A house full of devices may be behind one
/// router.
pub(crate) const SOURCE_LOGINS_MAX: usize = 64;
/// Connections that have not logged in. Each holds at most 16 KiB and the buffers of TLS.
pub(crate) const LOGINS_MAX: usize = 512;
/// Interval at which the listeners for devices follow the machine's addresses. Devices retry less
/// often.
pub(crate) const ADDRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Time for a router to answer ARP. The kernel repeats its request after a second.
pub(crate) const ROUTER_TIMEOUT: Duration = Duration::from_millis(1500);
/// Interval at which the hub looks for that answer, which usually takes a few milliseconds.
pub(crate) const ROUTER_POLL: Duration = Duration::from_millis(100);

/// Characters in the name of a program or device. A program's is part of a record's name, which has
/// at most 128.
pub(crate) const NAME_MAX: usize = 100;
/// Names of one machine. The daemon allows the hub 256 records, one of which announces the hub.
pub(crate) const NAMES_MAX: usize = 255;
/// Interval at which rival claims to a name are ranked again. The node does not report delegations.
pub(crate) const CONTEST_INTERVAL: Duration = Duration::from_secs(5);
/// Names of one machine that an admin's hub attests: a quarter of all that it can attest.
pub(crate) const OWNER_ATTESTATIONS_MAX: usize = 32;
/// Time for a simultaneous registration on another machine to arrive. Gossip takes 1.7 s at the
/// 99th percentile.
pub(crate) const NAME_SETTLE: Duration = Duration::from_secs(2);
