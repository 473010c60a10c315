//! The limits and durations of this crate, each with its reason.

use std::time::Duration;

/// See `REJECTIONS_MAX`.
pub const REJECTION_INTERVAL: Duration = Duration::from_secs(1);
/// Every version of the policy whose number is a multiple of this has all files. The others have
/// only their changes, so this limits the work of reading one.
pub const POLICY_SNAPSHOT_INTERVAL: u64 = 32;
/// Time after a start in which forbidden connections are not reset, because their services may not
/// be known yet.
pub const RESET_DELAY: Duration = Duration::from_secs(10);
/// Maximum number of pairs of machines for which Rego documents are evaluated. Further pairs get no
/// access from them.
pub const REGO_PAIRS_MAX: usize = 4096;
/// Maximum number of pairs in one evaluation, so that the first answers apply soon.
pub const REGO_BATCH_MAX: usize = 256;

/// Copies of broadcasts that a node sends per second, so that they do not fill its link.
pub const BROADCAST_COPIES_PER_SECOND: u32 = 2000;
/// Up to this many other invited members, a broadcast opens sessions with all of them, which costs
/// 200 kB. In a larger network it uses only the open sessions: one chatty program on each machine
/// would otherwise keep a full mesh alive.
pub const BROADCAST_DIALLED_MAX: usize = 100;
/// Broadcasts that wait for sessions; the oldest is dropped first. A program that starts sends
/// about ten.
pub const BROADCASTS_STAGED_MAX: usize = 32;
