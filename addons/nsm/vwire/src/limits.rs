//! Every limit and deadline of the agents.

use std::time::Duration;

/// Time for one call to the manager, which may try several endpoints. NSM's own programs wait as
/// long.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Time for the last call of an offer. Without the call, the manager cleans up when the agent ends.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause after a failed call: several attempts fit into the 3 s in which a wire must heal.
pub(crate) const RETRY: Duration = Duration::from_millis(300);
/// Interval between refreshes: a third of the manager's shortest lease.
pub(crate) const REFRESH: Duration = Duration::from_secs(20);
/// Interval between checks of a namespace and its interfaces. A socket for events would keep the
/// namespace alive.
pub(crate) const NAMESPACE_POLL: Duration = Duration::from_millis(500);
/// Interval between checks while a user waits for an interface to appear, or for an agent to end.
pub(crate) const SHORT_POLL: Duration = Duration::from_millis(10);
/// Time without an interface after which a wire has ended. Replacing a device takes less.
pub(crate) const INTERFACE_GRACE: Duration = Duration::from_secs(1);
/// Time without a refresh after which an endpoint that cannot see its interfaces forgets a wire:
/// several token lifetimes.
pub(crate) const UNSEEN_VWIRE_TIMEOUT: Duration = Duration::from_secs(3600);
/// Interval at which an exit follows the addresses and default routes of its machine. Each check
/// runs five programs.
pub(crate) const UPLINK_POLL: Duration = Duration::from_secs(3);

/// Pause before systemd starts a permanent agent again, which may be waiting for its service or its
/// container.
pub(crate) const RESTART_PAUSE: Duration = Duration::from_secs(3);
/// Time for the first report of a permanent agent. An offer makes three calls before it.
pub(crate) const FIRST_START_TIMEOUT: Duration = CALL_TIMEOUT.saturating_mul(4);
/// Pause before the second and last request for a permanent wire's previous addresses. After a
/// power failure, the endpoint keeps them for the old wire until its lease of 30 s expires. Each
/// request reserves another address, so there are only two.
pub(crate) const ADDRESS_WAIT: Duration = Duration::from_secs(35);

/// Bytes of an agent's report. It describes one connection, which the manager limits to 7 KiB.
pub(crate) const REPORT_MAX: usize = 64 << 10;
/// Wires of one offer, and address leases that it remembers: more than a node carries.
pub(crate) const VWIRES_MAX: usize = 8192;
/// The part of a prefix that the wires of one machine may use, so that the rest remains for others.
pub(crate) const NODE_SHARE_PERCENT: u128 = 75;
/// Addresses that any machine may use, so that small prefixes work. A machine with more cannot
/// displace reserved names.
pub(crate) const NODE_ADDRESSES_MIN: usize = 8;
/// Excluded prefixes in a request. Allocation compares addresses with each of them.
pub(crate) const EXCLUDED_MAX: usize = 4096;
/// Time for which an unused name stays reserved for its client: longer than a holiday.
pub(crate) const NAME_RESERVATION: Duration = Duration::from_secs(30 * 86_400);
/// Pass-through endpoints on one wire. More indicate a loop.
pub(crate) const HOPS_MAX: usize = 8;
/// Characters of the identities before a hop: a node name and a user for each.
pub(crate) const IDENTITY_MAX: usize = HOPS_MAX * 80;

/// DNS queries and connections in progress for one client. A browser starts a few dozen at once.
pub(crate) const QUERIES_MAX: usize = 64;
/// DNS queries in progress for all clients, counted separately for UDP and TCP. Their sockets fit
/// into the kernel's default of 4,096 descriptors. One machine may use only half of the places that
/// the others leave.
pub(crate) const ALL_QUERIES_MAX: usize = 1024;
/// Time for a reply from one upstream DNS server. Resolvers wait 5 s, so a second server has a
/// chance.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// Lifetime of a DNS connection (RFC 7766 section 6.2.3).
pub(crate) const DNS_CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of a DNS datagram (RFC 6891 section 6.2.5).
pub(crate) const DNS_DATAGRAM_MAX: usize = 4096;
/// TTL of clients' names. It is short because clients come and go.
pub(crate) const TTL_S: u32 = 5;
