//! The limits and durations of this crate, each with its reason.

use std::time::Duration;

/// A guest counts as online for this long after a handshake. WireGuard renews a session in use
/// after two minutes, and ends it after three.
pub const GUEST_ONLINE_TIME: Duration = Duration::from_secs(180);
/// A node answers the report that it is gone at most this often, so that a member that lies cannot
/// make it flood the network.
pub const REFUTATION_PAUSE: Duration = Duration::from_secs(30);
/// The times at which machines were last seen are written this long after a peer was first seen or
/// has gone, so that a burst causes one write.
pub const LAST_SEEN_DELAY: Duration = Duration::from_secs(5);
/// Otherwise they are written at this interval, and at a shutdown. A power failure makes them too
/// early by at most this much.
pub const LAST_SEEN_INTERVAL: Duration = Duration::from_secs(3600);
