//! Every deadline and maximum of the hub's I/O, with its reason. The engines have their own.

use std::time::Duration;

/// The TCP port of links between hubs. The access policy opens it together with topics and channels.
pub(crate) const LINK_PORT: u16 = 7883;
/// Time for a link or a WebSocket to open. A new path through two NATs takes a few seconds.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(6);
/// A link fails if its data stays unacknowledged this long. Roaming takes a few seconds at most.
pub(crate) const LINK_TIMEOUT: Duration = Duration::from_secs(15);
/// First pause between attempts to open a link. It doubles with each failure.
pub(crate) const REDIAL_MIN: Duration = Duration::from_millis(100);
/// Longest pause between attempts, which delays messages after a partition.
pub(crate) const REDIAL_MAX: Duration = Duration::from_secs(3);
/// The hub with the higher node ID waits this much longer, so that two hubs rarely dial each other at once.
pub(crate) const DIAL_STAGGER: Duration = Duration::from_secs(4);
/// HTTP/2 window of each engine's stream, in bytes: 80 Mbit/s at a round-trip time of 100 ms.
pub(crate) const STREAM_WINDOW: u32 = 1 << 20;

/// Connections of one local user or one machine, so that no client can lock the others out.
pub(crate) const CLIENT_CONNECTIONS_MAX: usize = 1024;
/// Idle time and interval of TCP keepalives to clients. The webmesh package sends none, and a dead tab holds its name.
pub(crate) const CLIENT_KEEPALIVE: Duration = Duration::from_secs(20);
/// Unanswered keepalives until a client counts as gone.
pub(crate) const CLIENT_KEEPALIVE_RETRIES: u32 = 3;
/// Bytes that a WebSocket buffers in each direction. The library's default is 128 KiB for each client.
pub(crate) const WEBSOCKET_BUFFER: usize = 8 << 10;
/// Messages that are written together, which saves system calls.
pub(crate) const BATCH_MAX: usize = 256;
/// Time for the last messages of a closed connection, such as the reason for closing it.
pub(crate) const LINGER: Duration = Duration::from_secs(2);
/// Pause before the daemon is asked again for grants that it could not return.
pub(crate) const GRANTS_RETRY: Duration = Duration::from_secs(1);

/// A power failure loses the changes of this time. Flushing each change would wear out an SD card.
pub(crate) const SYNC_DELAY: Duration = Duration::from_secs(1);
/// Bytes by which a journal may exceed twice its content before it is rewritten.
pub(crate) const JOURNAL_SLACK: u64 = 4 << 20;

/// Characters in a program's name. It is part of a record's name, which has at most 128.
pub(crate) const NAME_MAX: usize = 100;
/// Names of one machine. The daemon allows the hub 256 records, one of which announces the hub.
pub(crate) const NAMES_MAX: usize = 255;
/// Time for a simultaneous registration on another machine to arrive. Gossip takes 1.7 s at the 99th percentile.
pub(crate) const NAME_SETTLE: Duration = Duration::from_secs(2);
