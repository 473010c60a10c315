//! Deadlines and limits. Those of locks are in `work_placement::limits`, where the simulator uses
//! them too.

use std::time::Duration;

/// Time for one request. It covers an election, and leaves several attempts before a fence.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// Bytes in a reply. The longest one lists five members.
pub(crate) const REPLY_MAX: usize = 64 << 10;
/// Addresses that are tried at once: five members, their successors, and some former members that
/// have returned.
pub(crate) const ENDPOINTS_MAX: usize = 16;
/// The interval between attempts to join, and between checks of a member that does not answer.
pub(crate) const RETRY: Duration = Duration::from_secs(1);
/// The interval between checks of a healthy member.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// A successor removes a member that stays silent for this long while a quorum answers. Members
/// need less time to reconnect after a partition.
pub(crate) const SILENT_MS: u64 = 10_000;
/// A machine replaces its own member if the member stays silent for this long while a quorum
/// answers. A normal start takes less time.
pub(crate) const BROKEN_MS: u64 = 60_000;
/// The memory limit of a member. An idle one uses a tenth.
pub(crate) const MEMBER_MEMORY_BYTES: u64 = 256 << 20;
