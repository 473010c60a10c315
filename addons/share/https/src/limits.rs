//! Every deadline and maximum of this crate, with its reason.

use std::time::Duration;

/// Connections that have not shown the cookie of a share. They need at most 75 MB with their
/// buffers.
pub(crate) const STRANGERS_MAX: usize = 512;
/// Connections that have shown it. They count separately, so that no stranger can displace them.
pub(crate) const CONNECTIONS_MAX: usize = 1024;
/// Connections of each kind from one IPv4 address or IPv6 /48. A browser opens six, and a school
/// class shares one address.
pub(crate) const PREFIX_CONNECTIONS_MAX: usize = 128;
/// Time for the TLS handshake, and then for the head of each request. It also ends idle
/// connections.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of the head of a request or response. Common servers allow half of this.
pub(crate) const HEAD_MAX: usize = 64 << 10;
/// Time after which a browser that acknowledges or reads nothing loses its connection.
pub(crate) const SILENCE_TIMEOUT: Duration = Duration::from_secs(120);
/// Lifetime of the cookie: the maximum in browsers. The owner enforces the real expiry.
pub(crate) const COOKIE_LIFETIME: Duration = Duration::from_secs(400 * 86_400);
/// Cookies of the previous share that are deleted. Browsers keep this many for a domain.
pub(crate) const COOKIES_MAX: usize = 180;
/// Connections to one share, so that it leaves room for others.
pub(crate) const STREAMS_MAX: u32 = 512;
/// Unread bytes of one connection in a tunnel: 100 Mbit/s at a round-trip time of 20 ms.
pub(crate) const STREAM_WINDOW: u32 = 256 << 10;
/// Unread bytes of a tunnel. Browsers that do not read cannot block the others.
pub(crate) const TUNNEL_WINDOW: u32 = STREAMS_MAX * STREAM_WINDOW;
/// Time between pings in an idle tunnel. They detect a machine that has vanished.
pub(crate) const TUNNEL_PING: Duration = Duration::from_secs(25);
/// Time for the owner to admit a browser and connect to the service. After it, the browser gets an
/// explanation.
pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
/// Bytes of an authority's list of revoked certificates. Public authorities divide theirs into much
/// smaller parts.
pub(crate) const REVOCATION_LIST_MAX: usize = 32 << 20;
/// Time for the download of that list. A user is waiting for a link.
pub(crate) const REVOCATION_TIMEOUT: Duration = Duration::from_secs(10);
