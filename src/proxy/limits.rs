//! Every deadline and limit of this folder, with its reason. Together they allow 768 file descriptors; the default
//! limit of a process is 1024.

use std::time::Duration;

/// Proxied services of a node: each has up to four sockets, for two addresses and two interfaces.
pub(super) const PROXIED_SERVICES_MAX: usize = 32;
/// Connections of all proxied services: each needs two file descriptors and up to 64 KiB of buffers.
pub(super) const CONNECTIONS_MAX: usize = 256;
/// Connections of one proxied service, so that none uses all of them. Printers and the like accept fewer.
pub(super) const CONNECTIONS_PER_SERVICE_MAX: usize = 128;
/// Connections of one source to all proxied services: a browser opens six, and one member must not lock out others.
pub(super) const CONNECTIONS_PER_SOURCE_MAX: usize = 32;
/// Size of the buffer for each direction of a connection, in bytes.
pub(super) const CHUNK_LENGTH: usize = 16 * 1024;

/// HTTPS connections that have not named their service yet. They need one round trip for that.
pub(super) const HANDSHAKES_MAX: usize = 128;
/// Time for each of the two steps of a TLS handshake: enough for several lost packets on a slow link.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for the head of each HTTPS request. It also ends idle connections, which count against the limits above.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Bytes of the head of a request or response. Common servers allow half of this.
pub(super) const HEAD_LENGTH_MAX: usize = 64 << 10;

/// UDP clients of all proxied services: each needs a file descriptor.
pub(super) const ASSOCIATIONS_MAX: usize = 128;
/// UDP clients of one proxied service.
pub(super) const ASSOCIATIONS_PER_SERVICE_MAX: usize = 64;
/// UDP clients, meaning ports, of one source address. If a program uses a new port for each request, its oldest one is
/// dropped.
pub(super) const ASSOCIATIONS_PER_SOURCE_MAX: usize = 16;
/// How long a UDP client may be idle before it no longer receives responses (RFC 4787 REQ-5: at least two minutes).
pub(super) const ASSOCIATION_IDLE: Duration = Duration::from_secs(120);
/// Datagrams per client that wait until the target's name is resolved.
pub(super) const WAITING_MAX: usize = 16;
/// Bytes of all waiting datagrams, so that a resolver that does not respond cannot exhaust memory.
pub(super) const WAITING_LENGTH_MAX: usize = 1 << 20;
/// Maximum length of a datagram, in bytes: that of UDP over IPv4.
pub(super) const DATAGRAM_LENGTH_MAX: usize = 65_507;

/// Responses forwarded to one client before the others get their turn.
pub(super) const BATCH: usize = 64;

/// Names of targets resolved at the same time: each blocks a thread until the host's resolver returns.
pub(super) const RESOLVING_MAX: usize = 8;
/// Timeout for resolving a name: resolvers try a second server after 5 s.
pub(super) const RESOLVE_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout for connecting to one address: a host on the local network responds within a second.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// Addresses tried for one name.
pub(super) const ADDRESSES_MAX: usize = 4;
/// How long to wait for a closing socket if its port is needed again: its thread closes it within a millisecond unless
/// the machine is busy.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
