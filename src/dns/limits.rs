//! Every deadline and limit of this folder, with its reason.

use std::time::Duration;

/// Size of a UDP response that every resolver accepts, in bytes (RFC 1035 section 4.2.1).
pub(super) const UDP_ANSWER_LENGTH_MIN: u16 = 512;
/// Maximum size of a UDP response, in bytes, whatever the resolver advertises. It fits IPv6's
/// minimum MTU, so that no response is fragmented (DNS flag day 2020).
pub(super) const UDP_ANSWER_LENGTH_MAX: u16 = 1232;
/// Maximum size of a query, in bytes: a name has up to 255, and EDNS options a few dozen.
pub(super) const QUESTION_LENGTH_MAX: usize = 1232;
/// Queries answered at one socket before the other sockets get their turn.
pub(super) const UDP_BATCH: usize = 64;

/// TCP connections at all addresses together: each needs a file descriptor and a few kilobytes.
pub(super) const TCP_CONNECTIONS_MAX: usize = 64;
/// TCP connections per source, so that one source cannot use them all.
pub(super) const TCP_CONNECTIONS_PER_SOURCE: usize = 8;
/// How long a connection may be idle, or a message may take to transfer. Resolvers keep connections
/// open for a few seconds (RFC 7766 section 6.2.3).
pub(super) const TCP_IDLE: Duration = Duration::from_secs(10);

/// Queries that may wait for information from other members. Any further query gets SERVFAIL.
pub(crate) const LOOKUPS_MAX: usize = 256;
/// Maximum wait for such a query. The control thread replies within 2 s unless it is busy;
/// resolvers retry after 5 s.
pub(super) const LOOKUP_TIMEOUT: Duration = Duration::from_millis(2500);

/// Queries forwarded at the same time: each needs a file descriptor.
pub(super) const FORWARDS_MAX: usize = 128;
/// Forwarded queries per source: a browser that opens a page with many third-party domains sends a
/// few dozen at once.
pub(super) const FORWARDS_PER_SOURCE_MAX: usize = 48;
/// Queries of this process that depend on others at the same time. They fit the quota of their
/// source.
pub(super) const OWN_QUERIES_MAX: usize = 32;
/// Questions of this process that wait for the server's thread. Further callers wait for room.
pub(super) const JOBS_MAX: usize = 64;
/// Time for one upstream to respond before the next one is tried. All three get their turn before a
/// resolver that retries after 5 s gives up.
pub(super) const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for one upstream to claim a short name that the mesh has too. Local servers answer for
/// their own names within milliseconds, and programs that are configured with `timeout:1` give up
/// after a second.
pub(super) const SHORT_NAME_TIMEOUT: Duration = Duration::from_millis(700);
/// Steps to answer one query: each alias takes one, and another if other members must be asked.
/// This ends a loop of aliases.
pub(super) const STEPS_MAX: usize = 16;
/// Upstreams tried in sequence: as many as the C library uses from a resolv.conf.
pub(super) const UPSTREAMS_MAX: usize = 3;
/// Maximum size of an upstream's UDP response, in bytes: the largest that resolvers usually
/// advertise with EDNS.
pub(super) const UPSTREAM_ANSWER_LENGTH_MAX: usize = 4096;
/// Responses from one upstream that do not match the query before we give up on it: an attacker may
/// be guessing the id (RFC 5452 section 9.3).
pub(super) const INVALID_ANSWERS_MAX: usize = 8;

/// Instances in one response, the nearest first. No client tries more, and this many TXT records of
/// maximum length fit a message of 64 KiB.
pub(super) const INSTANCES_MAX: usize = 32;
/// Names in one response to a browse query: names of usual length fit a message.
pub(super) const BROWSED_MAX: usize = 500;
/// Browsed instances whose SRV, TXT and address records go into the same response: about as many as
/// fit 1232 bytes.
pub(super) const DESCRIBED_MAX: usize = 8;
/// Maximum length of an instance's TXT record, in bytes (RFC 6763 section 6.2 does not recommend
/// more than 1300).
pub(super) const TXT_LENGTH_MAX: usize = 1300;
/// Maximum length of one string in a TXT record, in bytes (RFC 1035 section 3.3).
pub(super) const TXT_STRING_LENGTH_MAX: usize = 255;

/// TTL of a node's addresses and of the zone's own records, in seconds. They hardly ever change,
/// but a revoked node must disappear from caches soon.
pub(super) const NODE_TTL_S: u32 = 30;
/// TTL of the names of replicas, in seconds. They move like the instances of guests.
pub(super) const REPLICA_TTL_S: u32 = node::GUEST_ANSWER_TTL_S_MAX;
/// TTL of negative answers, in seconds (RFC 2308): a newly published name must resolve everywhere
/// within 3 s.
pub(super) const NEGATIVE_TTL_S: u32 = 1;
/// TTL of aliases, in seconds: a short name must follow at once when the machine enters another
/// local network.
pub(super) const ALIAS_TTL_S: u32 = 1;
/// Maximum TTL, in seconds (RFC 2181 section 8).
pub(super) const TTL_MAX_S: u32 = i32::MAX as u32;
/// Timers in the SOA record for secondary servers, in seconds. There are no secondaries; the values
/// are those of RIPE-203.
pub(super) const SOA_REFRESH_S: i32 = 86_400;
/// See [`SOA_REFRESH_S`].
pub(super) const SOA_RETRY_S: i32 = 7_200;
/// See [`SOA_REFRESH_S`].
pub(super) const SOA_EXPIRE_S: i32 = 3_600_000;

/// Maximum length of the suffix, in bytes: a service, a node and a network of 63 bytes each still
/// fit in front of it without exceeding 255.
pub(super) const SUFFIX_LENGTH_MAX: usize = 62;

/// A response waits at most this long for the routes of a split tunnel. Programs retry after 5 s.
pub(super) const ROUTE_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of targets of aliases that count as a part of a split tunnel's domains. A resolver asks
/// for a target right after its alias.
pub(super) const ALIAS_TARGETS_MAX: usize = 256;
