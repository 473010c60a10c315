//! All deadlines and limits of health checks, with their reasons.

use std::time::Duration;

/// Shortest time between two readings of the list of listening sockets, which take some
/// microseconds. A server that has just started is reachable before its user has typed the next
/// command.
pub(super) const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// Longest duration of a check. A local service that needs longer is of no use to peers.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Failures in a row that make a healthy instance unhealthy. A single failure can be caused by a
/// full backlog.
pub(super) const FAILURES_MAX: u32 = 2;
/// Checks that run concurrently. Even if every check times out, 64 services are checked within one
/// interval. A node may have up to 256 (`OWNER_SERVICES_MAX`); if many of them fail at once,
/// detection takes longer.
pub(super) const CHECKS_AT_ONCE_MAX: usize = 32;
/// Verdicts queued for the control thread. If the queue is full, a check task waits before it
/// checks again.
pub(super) const VERDICTS_MAX: usize = 64;
/// Maximum size of the data read while looking for the status line, in bytes.
pub(super) const HEAD_LENGTH_MAX: usize = 4096;
/// How much of the rest of the response is read, in bytes. Some servers log an error if the
/// connection closes in the middle of a response.
pub(super) const REST_LENGTH_MAX: u64 = 64 * 1024;
/// How long the rest of the response is read. See [`REST_LENGTH_MAX`].
pub(super) const REST_TIMEOUT: Duration = Duration::from_millis(200);
