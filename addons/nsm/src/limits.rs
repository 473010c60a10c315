//! Every deadline and maximum of the manager, with its reason.

use std::time::Duration;

/// The port of links between managers. The access policy opens it when a rule names a network
/// service.
pub(crate) const LINK_PORT: u16 = 7884;

/// Pause before another attempt to reach the daemon or a manager. Both restart within a second.
pub(crate) const RETRY: Duration = Duration::from_millis(250);
/// An end closes this long after its manager or the other machine has gone silent. Restarts and
/// roaming take less.
pub(crate) const LEASE: Duration = Duration::from_secs(30);
/// A client's end stays this long after its process has exited without `Close`. Kubernetes waits 10
/// s and then 20 s before it restarts a container.
pub(crate) const RESTART_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval of renewals, so that several may be lost within a lease.
pub(crate) const RENEW_INTERVAL: Duration = Duration::from_secs(5);
/// Interval of the search for expired ends. Tokens count whole seconds.
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// Time for a link to open, and for the other machine to acknowledge data. It includes finding a
/// path through NATs.
pub(crate) const LINK_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for an endpoint's answer, which may include the rest of a chain.
pub(crate) const ENDPOINT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for another manager's answer: longer than an endpoint may take, shorter than the 15 s of
/// NSM's client.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(13);
/// `Close` waits this long for the other end, whose addresses the next request may need. A dead
/// machine must not delay healing.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// A request waits this long for an endpoint to appear. Gossip takes 1.7 s at the 99th percentile.
pub(crate) const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(2);
/// The shortest time for a refusal. NSM's client repeats a refused request without a pause.
pub(crate) const REFUSAL_DELAY: Duration = Duration::from_secs(1);
/// Attempts to create a device whose name is in use. A closed device exists until systemd has
/// dropped its descriptor.
pub(crate) const NAME_ATTEMPTS: usize = 5;

/// The longest registration of an endpoint, as in NSM. Endpoints renew it after two thirds.
pub(crate) const REGISTRATION_LIFETIME: Duration = Duration::from_secs(60);
/// Lease of a record. Renewals are idle traffic, and the endpoints of a dead machine stay visible
/// this long.
pub(crate) const RECORD_TTL: Duration = Duration::from_secs(180);
/// Records of one user who is not an operator, of the 256 that the node allows the manager.
pub(crate) const USER_RECORDS_MAX: usize = 32;
/// Bytes of the name of a service or an endpoint, so that the name of its record has at most 128.
pub(crate) const NAME_MAX: usize = 110;

/// Ends of one operator or of one other node: twice the thousand that a node is designed for.
pub(crate) const VWIRES_MAX: usize = 2048;
/// Ends of any other user, who must not use up the ends that the node allows.
pub(crate) const USER_VWIRES_MAX: usize = 128;
/// Unfinished calls and streams of one operator or node. NSM's client holds three streams for a
/// vwire.
pub(crate) const CALLS_MAX: usize = 4 * VWIRES_MAX;
/// Unfinished calls and streams of any other user.
pub(crate) const USER_CALLS_MAX: usize = 4 * USER_VWIRES_MAX;
/// IDs in one renewal at the node, which limits the size of requests.
pub(crate) const RENEW_BATCH: usize = 256;
/// Bytes of a connection, so that it fits with our own state into the 8 KiB that the node keeps for
/// an end.
pub(crate) const CONNECTION_MAX: usize = 7 << 10;
/// Bytes of a call: a connection, or the numbers of all vwires of a node.
pub(crate) const CALL_MAX: usize = 16 << 10;
/// Bytes of a reply on a link: a notice for each vwire of a node.
pub(crate) const REPLY_MAX: usize = 1 << 20;
/// Characters of a text from another manager that we pass on.
pub(crate) const EXCERPT_MAX: usize = 400;
/// Messages that a stream may fall behind: all vwires of a node may close at once.
pub(crate) const EVENTS_MAX: usize = 2 * VWIRES_MAX;
/// The shortest route in the node's own namespace, as for fc00::/7. A shorter one would capture the
/// node's packets.
pub(crate) const HOST_ROUTE_LENGTH_MIN: u8 = 7;
/// The lowest MTU that a program can request. With a lower one, the endpoint's bridge would lose
/// its IPv6 addresses.
pub(crate) const MTU_MIN: u32 = 1280;
