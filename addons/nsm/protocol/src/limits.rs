//! The limits and deadlines of the transport.

use std::time::Duration;

/// The lifetime of our tokens, and so the longest lease. It is NSM's default.
pub const TOKEN_LIFETIME: Duration = Duration::from_mins(10);
/// The lifetime of a certificate. It is renewed at half of this, so the manager can be stopped for
/// a night.
pub(crate) const CERTIFICATE_LIFETIME: Duration = Duration::from_hours(24);
/// Certificates are backdated by this much, in case the clock is corrected.
pub(crate) const BACKDATING: Duration = Duration::from_hours(1);
/// How often a certificate's age is checked. One long timer would miss a suspend or a change of the
/// clock.
pub(crate) const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_mins(1);
/// The time for a local process to complete TLS. It is NSM's dial timeout.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failed accept, which usually means that no descriptor is free.
pub(crate) const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Keys on disk. One user can have 65,536 subordinate IDs; further users get keys that are not
/// stored.
pub(crate) const STORED_KEYS_MAX: usize = 1024;
/// Bytes of a health check or a call to the Workload API. With tonic's 4 MiB, any user could
/// exhaust our memory.
pub(crate) const CALL_MAX: usize = 8 << 10;
/// Segments in a caller's path. Each service in a chain adds two at most.
pub(crate) const SEGMENTS_MAX: usize = 32;
/// Connections of all users who are not operators, so that they cannot use up our descriptors.
pub(crate) const UNPRIVILEGED_CONNECTIONS_MAX: usize = 1024;
/// Relayed connections of one such user: all at one socket, and half as many at the others.
pub(crate) const USER_RELAYS_MAX: usize = UNPRIVILEGED.connections * 3 / 2;
/// The same for all of them. Each has two threads, which `TasksMax` in the unit must allow.
pub(crate) const RELAYS_MAX: usize = UNPRIVILEGED_CONNECTIONS_MAX * 3 / 2;
/// The time for closing a refused connection, after which its thread is interrupted.
pub(crate) const LINGER_MAX: Duration = Duration::from_millis(1);
/// Bytes that a relay copies at once. Most calls are smaller.
pub(crate) const RELAY_BUFFER: usize = 4 << 10;
/// Bytes of a relay's stack, which holds little more than its buffer.
pub(crate) const RELAY_STACK: usize = 128 << 10;

/// The limits that depend on the user.
pub(crate) struct UserLimits {
    /// Connections of the user to one socket. A stock client holds three for each wire.
    pub(crate) connections: usize,
    /// Concurrent calls on a connection.
    pub(crate) calls: u32,
    /// Received descriptors on a connection that no call has claimed yet.
    pub(crate) descriptors: usize,
}

/// The limits of an operator: enough for 1,000 wires, from one program or from 1,000.
pub(crate) const OPERATOR: UserLimits = UserLimits {
    connections: 8192,
    calls: 4096,
    descriptors: 1024,
};
/// The limits of other users: enough for the containers of one person.
pub(crate) const UNPRIVILEGED: UserLimits = UserLimits {
    connections: 256,
    calls: 64,
    descriptors: 16,
};
