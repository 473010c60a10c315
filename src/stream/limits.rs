//! Every limit and deadline of the streams.

use std::time::Duration;

/// Maximum length of a datagram in bytes, as in UDP, which has 16 bits for the length.
pub(super) const DATAGRAM_LENGTH_MAX: usize = 65_535;
/// Maximum number of streams that other nodes have opened. Each may occupy two datagrams of maximum
/// length: 32 MiB in total.
pub(super) const ACCEPTED_MAX: usize = 256;
/// The share of one IPv4 address or one IPv6 /64. This is enough for a company behind one address,
/// and limits an attacker to a sixteenth of the places.
pub(super) const ACCEPTED_PER_PREFIX_MAX: usize = 16;
/// Maximum number of streams that this node has opened. It needs one to each of its three anchors,
/// and some attempts.
pub(super) const DIALLED_MAX: usize = 16;
/// Connections that one prefix may open at once after a pause.
pub(super) const PREFIX_BURST: u32 = 32;
/// Interval at which one prefix may open further connections: often enough for a client that was
/// disconnected.
pub(super) const PREFIX_INTERVAL: Duration = Duration::from_secs(1);
/// Connections that all prefixes together may open at once. After an outage, half of the maximum
/// number can return immediately.
pub(super) const TOTAL_BURST: u32 = 128;
/// Interval at which all prefixes together may open further connections. A handshake takes about 50
/// µs, so this costs a thousandth of a core.
pub(super) const TOTAL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of prefixes whose rate is stored. Fewer can be admitted before the first is
/// forgotten: `TOTAL_BURST`, and 20 per second for 32 s.
pub(super) const PREFIXES_MAX: usize = 1024;
/// Interval at which reverse proxies may open connections after a burst of [`ACCEPTED_MAX`]. Their
/// clients are only known from the requests, so this limit comes first, and must be much wider than
/// the others.
pub(super) const FORWARDED_INTERVAL: Duration = Duration::from_millis(2);
/// Connections that the kernel queues until we accept them.
pub(super) const BACKLOG: i32 = 64;
/// Pause after a failed accept, so that a lack of descriptors does not cause a busy loop.
pub(super) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of a name's addresses that are tried: two of each IP version.
pub(super) const CONNECTS_MAX: usize = 4;
/// Delay between the attempts at these addresses (RFC 8305 section 5).
pub(super) const CONNECT_DELAY: Duration = Duration::from_millis(250);
/// Time to connect to a proxy, which is nearby if it exists in this network: two lost SYNs.
pub(super) const PROXY_TIMEOUT: Duration = Duration::from_secs(4);
/// Time to resolve a name if there are other addresses to try.
pub(super) const RESOLVE_PATIENCE: Duration = Duration::from_secs(3);

/// Maximum size of the head of an HTTP request or response in bytes. Ours has 200; proxies may add
/// to it.
pub(super) const HEAD_LENGTH_MAX: usize = 4096;
/// Maximum number of header lines.
pub(super) const HEADERS_MAX: usize = 32;

/// Maximum number of events that wait for the control thread: 8 MiB if all are datagrams of maximum
/// length. If the queue is full, connections are not read, and TCP makes the senders wait.
pub(super) const EVENTS_MAX: usize = 128;
/// Maximum number of datagrams in one connection's queue.
pub(super) const QUEUE_LENGTH_MAX: usize = 512;
/// Maximum number of bytes in one connection's queue: 100 ms at 20 Mbit/s. A longer queue would
/// only add delay.
pub(super) const QUEUE_BYTES_MAX: usize = 256 << 10;
/// Shaped packets stay in the queues of their flows while that queue has more bytes than this.
pub(super) const BACKLOG_BYTES: usize = 2 << 10;
/// Maximum number of unsent bytes in the kernel. A ping waits behind them, even while BBR sends
/// only 6 KB per round trip.
pub(super) const SEND_QUEUE_MAX: u32 = 8 << 10;
/// Size of a connection's read buffer in bytes. It is allocated after the upgrade, and grows up to
/// one datagram.
pub(super) const READ_SIZE: usize = 8 << 10;
/// Size of a connection's write buffer in bytes.
pub(super) const WRITE_SIZE: usize = 16 << 10;

/// The deadlines. Tests use shorter ones.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timing {
    /// From an accepted TCP connection to the end of the upgrade, with TLS: four round trips in a
    /// slow network.
    pub(super) handshake: Duration,
    /// From dialling to the end of the upgrade: two lost SYNs (1 s, 2 s) and a slow network.
    pub(super) dial: Duration,
    /// Without receiving anything: three unanswered pings and a margin.
    pub(super) idle: Duration,
    /// Between our pings: less than the 30 s after which the strictest routers forget a connection,
    /// and than the 60 s after which nginx closes one.
    pub(super) ping: Duration,
    /// Without progress in sending.
    pub(super) write: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            handshake: Duration::from_secs(5),
            dial: Duration::from_secs(10),
            idle: Duration::from_secs(90),
            ping: Duration::from_secs(25),
            write: Duration::from_secs(30),
        }
    }
}
