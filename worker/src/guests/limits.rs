//! Limits for guests' handshakes and tunnels, each with its reason.

use std::time::Duration;

use wire::address::BlockSize;
use wire::limiter::PrefixLimits;

/// Handshake messages per second that are processed without a cookie. Each counts twice, in
/// `HandshakeLimiter` and in its tunnel. After a restart, the largest possible number of guests
/// reconnects within a few seconds.
pub(super) const WITHOUT_COOKIE_PER_SECOND: u64 = 200;
/// Handshake messages per second from one IPv4 address or IPv6 /64 that cost more than a counter.
/// This many guests behind one NAT can reconnect at once; the others retry after 5 s. The limit is
/// low enough that a flood from one prefix does not force other guests to use cookies: `WireGuard`
/// clients send theirs only 5 s later.
pub(super) const PREFIX_LIMITS: PrefixLimits = PrefixLimits {
    block: BlockSize::HOST,
    per_block: 50,
    total: u32::MAX,
    counters: 1024,
};
/// Handshakes processed per second, including those with a valid cookie: at 0.2 ms each, a twelfth
/// of a core. Twice the number allowed without a cookie, so that half are reserved for senders with
/// one.
pub(super) const HANDSHAKES_PER_SECOND: u32 = 400;
/// Queued handshake messages: more than can arrive at once without a cookie, so that there is room
/// for those with one.
pub(super) const QUEUED_HANDSHAKES_MAX: usize = 256;
/// Interval of the tunnels' timers: boringtun needs at least one update per second.
pub(super) const TICK: Duration = Duration::from_millis(500);
/// Maximum length of a message from a tunnel, in bytes: a packet of
/// [`fastpath::GUEST_MTU`] or a handshake message, with `WireGuard`'s overhead.
pub(super) const QUEUED_LENGTH_MAX: usize = 2048;
