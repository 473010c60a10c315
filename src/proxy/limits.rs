//! Every deadline and limit of this folder, with its reason.

use std::time::Duration;

/// How much a node proxies at a time.
#[derive(Debug)]
pub(super) struct Limits {
    /// Proxied services.
    pub(super) services: usize,
    pub(super) connections: ClientLimits,
    /// UDP clients, meaning ports. If a program uses a new port for each request, its oldest one is
    /// dropped.
    pub(super) associations: ClientLimits,
}

/// Limits for the clients of one protocol.
#[derive(Debug)]
pub(super) struct ClientLimits {
    pub(super) total: usize,
    /// Of one service or the gateway, so that none uses all of them. It is at least three quarters
    /// of `total`, so that a subnet router can use its whole share for one service.
    pub(super) per_service: usize,
    /// Of one source address. Besides, all addresses of a peer together get only a part of what the
    /// others leave, so that one member cannot lock out others.
    pub(super) per_source: Option<usize>,
}

/// One machine can have half of the connections, which is enough for a package manager or a build
/// cache. A connection has two sockets, so they take a quarter of the daemon's file descriptors.
pub(super) const WITH_TUN: Limits = Limits {
    services: 32,
    connections: ClientLimits {
        total: 2048,
        per_service: 1536,
        per_source: None,
    },
    associations: ClientLimits {
        total: 128,
        per_service: 96,
        per_source: Some(ASSOCIATIONS_PER_SOURCE_MAX),
    },
};
pub(super) const ASSOCIATIONS_PER_SOURCE_MAX: usize = 16;

/// On the stack, the proxy is the only way in. It leaves a quarter of the stack's connections to
/// outgoing ones. Each client needs one file descriptor, and a service none.
pub(super) const ON_STACK: Limits = Limits {
    services: usize::MAX,
    connections: ClientLimits {
        total: 3072,
        per_service: 2560,
        per_source: None,
    },
    associations: ClientLimits {
        total: 2048,
        per_service: 1536,
        per_source: None,
    },
};

/// The most bytes that are read at once. Each direction of a connection holds them until the other
/// side takes them.
pub(super) const CHUNK_LENGTH: usize = 32 * 1024;
/// The same for a new or a slow connection. A thousand of them then hold only a few MB.
pub(super) const CHUNK_LENGTH_MIN: usize = 4 * 1024;
/// How long `whois` waits for connections that the proxy is still opening. It learns their address
/// within a millisecond after the server does, unless the machine is busy.
pub(super) const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for each of the two steps of a TLS handshake: enough for several lost packets on a slow
/// link.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for the head of each HTTPS request. It also ends idle connections, which count against the
/// limits above.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Time for a slow client to read the buffered responses of an idle HTTP/2 connection.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_mins(10);
/// Bytes of the head of a request or response. Common servers allow half of this.
pub(super) const HEAD_LENGTH_MAX: usize = 64 << 10;
/// Parallel requests on one HTTP/2 connection. A client queues further ones.
pub(super) const STREAMS_MAX: u32 = 512;
/// Bytes of one HTTP/2 body that may be under way: 160 Mbit/s at a round trip of 50 ms.
pub(super) const STREAM_WINDOW_LARGE: u32 = 1 << 20;
/// Clients of the whole process that have such windows, so that stalled bodies cannot fill the
/// memory.
pub(super) const LARGE_WINDOWS_MAX: usize = 32;
/// The window of all other connections, which is the default of HTTP/2.
pub(super) const STREAM_WINDOW_SMALL: u32 = 64 << 10;
/// The window of a connection has room for this many bodies, so that a stalled one does not stop
/// the others.
pub(super) const WINDOWS_PER_CONNECTION: u32 = 4;
/// The same towards an application. It is near, so small windows are fast enough.
pub(super) const WINDOWS_PER_APPLICATION: u32 = 16;
/// The least time between two probes of an application that answers.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// Time for an application to react to each of the three probes for its protocol. A server rejects
/// a foreign protocol at once, so silence means that it is only slow.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Bytes of a PEM file. A chain has about 5 kB.
pub(super) const CERTIFICATE_FILE_LENGTH_MAX: u64 = 256 << 10;
/// ACME clients renew when a third of the lifetime is left, which is two weeks for a certificate of
/// 45 days. With less than this, renewals have failed.
pub(super) const RENEWAL_OVERDUE: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// For a certificate that lasts only days, it is this fraction of the lifetime.
pub(super) const RENEWAL_OVERDUE_DIVISOR: u64 = 6;

/// How long a UDP client may be idle before it no longer receives responses (RFC 4787 REQ-5: at
/// least two minutes).
pub(super) const ASSOCIATION_IDLE: Duration = Duration::from_secs(120);
/// How long the internet gateway of guests caches the site's NAT64 prefix. It is short, because the
/// machine may move to another site.
pub(super) const NAT64_CACHE_TIME: Duration = Duration::from_secs(10);
/// Datagrams per client that wait until the target's name is resolved.
pub(super) const WAITING_MAX: usize = 16;
/// Bytes of all waiting datagrams, so that a resolver that does not respond cannot exhaust memory.
pub(super) const WAITING_LENGTH_MAX: usize = 1 << 20;
/// Maximum length of a datagram, in bytes: that of UDP over IPv4.
pub(super) const DATAGRAM_LENGTH_MAX: usize = 65_507;

/// Names of targets resolved at the same time: each blocks a thread until the host's resolver
/// returns.
pub(super) const RESOLVING_MAX: usize = 8;
/// Timeout for resolving a name: resolvers try a second server after 5 s.
pub(super) const RESOLVE_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout for connecting to one address: a host on the local network responds within a second.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout for connecting to a host in a subnet or on the internet: enough for four lost SYNs.
pub(super) const ROUTED_CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// Addresses tried for one name.
pub(super) const ADDRESSES_MAX: usize = 4;
/// How long to wait for a closing socket if its port is needed again: its thread closes it within a
/// millisecond unless the machine is busy.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
