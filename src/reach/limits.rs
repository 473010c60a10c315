//! Every deadline and limit of this folder, with its reason.

use std::time::Duration;

/// Requested lifetime of a port mapping, as recommended by RFC 6886 section 3.3.
pub(crate) const LEASE: Duration = Duration::from_secs(2 * 3600);
/// Longest lifetime that we accept: some routers express "forever" as a number of years.
pub(super) const LEASE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Latest time to renew a mapping, which usually happens at half its lifetime. A router that
/// restarts loses its mappings, and announces this only on a port on which we do not listen.
pub(super) const RENEW_AFTER_MAX: Duration = Duration::from_secs(15 * 60);
/// Earliest time to renew a mapping, however short its lifetime is.
pub(super) const RENEW_AFTER_MIN: Duration = Duration::from_secs(2);
/// Longest delay after a failed renewal. It is shorter for mappings with a short lifetime.
pub(super) const RENEW_RETRY_DELAY: Duration = Duration::from_secs(30);
/// Consecutive failed renewals until a mapping counts as lost: a single failure may be a lost
/// packet.
pub(super) const RENEW_FAILURES_MAX: u32 = 3;
/// Delay after the first failure to get a mapping. It doubles with each further failure.
pub(super) const RETRY_FIRST: Duration = Duration::from_secs(30);
/// Longest delay between attempts: the user may enable UPnP on the router at any time.
pub(super) const RETRY_MAX: Duration = Duration::from_secs(15 * 60);
/// Minimum time between requests if the network is reported again without a change: hosts with
/// containers change their interfaces all the time.
pub(super) const RECHECK_AFTER_MIN: Duration = Duration::from_secs(60);
/// First timeout of a PCP or NAT-PMP request (RFC 6886 section 3.1: 250 ms). It doubles with each
/// retry.
pub(super) const ANSWER_WAIT_FIRST: Duration = Duration::from_millis(250);
/// Retries of an unanswered request. Together with the timeout above, a silent router costs 1.75 s.
pub(super) const ANSWER_RETRIES_MAX: usize = 2;
/// Duration of a UPnP search. It lets devices delay their response by 2 s, and some take 3 s.
pub(super) const SEARCH_WAIT: Duration = Duration::from_secs(5);
/// Interval at which the search is sent: Wi-Fi often loses a multicast.
pub(super) const SEARCH_REPEAT: Duration = Duration::from_secs(2);
/// Descriptions of one router that are tried. It may also describe a media server or the like.
pub(super) const LOCATIONS_MAX: usize = 4;
/// Maximum length of a description, in bytes. Real ones have a few kilobytes.
pub(super) const DESCRIPTION_LENGTH_MAX: usize = 256 << 10;
/// WAN services of one router that are compared: a few lines, each in two or three versions.
pub(super) const WAN_SERVICES_MAX: usize = 8;
/// How long one of several WAN services may take to report its state and its address.
pub(super) const SERVICE_WAIT: Duration = Duration::from_secs(5);
/// Timeout of all UPnP requests for one mapping together: slow routers need seconds for each.
pub(super) const UPNP_WAIT: Duration = Duration::from_secs(15);
/// How long the release of a mapping may delay the shutdown of the daemon.
pub(super) const CLOSE_WAIT: Duration = Duration::from_secs(2);
/// Queued events for the driver. If the queue is full, the actor waits.
pub(super) const EVENTS_MAX: usize = 16;
/// Maximum length of a router's error message that we repeat, in characters.
pub(super) const ERROR_TEXT_LENGTH_MAX: usize = 120;

/// Interval of requests to the configured STUN servers: less than the 30 s after which common NATs
/// delete a mapping.
pub(crate) const STUN_INTERVAL: Duration = Duration::from_secs(25);
/// Delay before a request is retransmitted (RFC 8489 section 6.2.1: the RTO starts at 500 ms).
pub(crate) const STUN_RETRANSMIT: Duration = Duration::from_millis(500);
/// Retransmissions of a request. After the last one, the server counts as silent until the next
/// interval.
pub(crate) const STUN_RETRANSMISSIONS_MAX: u8 = 2;
/// How long the resolved addresses of a server are used.
pub(crate) const STUN_NAME_TTL: Duration = Duration::from_secs(3600);
/// Addresses per server: one of each family is enough.
pub(super) const STUN_ADDRESSES_MAX: usize = 2;
/// Timeout for resolving the name of a server: the host's resolvers give up after about 5 s each.
pub(super) const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval at which a machine with only IPv6 looks for the NAT64 prefix. A lookup takes some 500
/// bytes.
pub(crate) const NAT64_INTERVAL: Duration = Duration::from_secs(30);
/// First pause after a lookup without a prefix. It doubles, up to [`NAT64_INTERVAL`].
pub(crate) const NAT64_RETRY_MIN: Duration = Duration::from_secs(1);

/// Interval at which the system is asked which interfaces are metered. It is also asked after each
/// change of the network.
pub(super) const METERED_INTERVAL: Duration = Duration::from_secs(30);

/// How long a datagram of ours may keep the NAT or a firewall open for its destination. Few keep an
/// idle flow for more than five minutes, and a session sends far more often than this.
pub(super) const HOLE_LIFE: Duration = Duration::from_secs(30 * 60);
/// Remote addresses for which we remember who sent first. A node has fewer sessions.
pub(super) const CONTACTS_MAX: usize = 4096;

/// Timeout of the test for NAT loopback, with the lookup of a name. The router is one hop away.
pub(super) const LOOPBACK_WAIT: Duration = Duration::from_millis(1500);
