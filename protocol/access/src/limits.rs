//! The limits and durations of this crate, each with its reason.

use std::time::Duration;

/// See [`REJECTIONS_MAX`].
pub const REJECTION_INTERVAL: Duration = Duration::from_secs(1);
/// Time after a start in which forbidden connections are not reset, because their services may not
/// be known yet.
pub const RESET_DELAY: Duration = Duration::from_secs(10);
/// Maximum number of pairs of machines for which Rego documents are evaluated. Further pairs get no
/// access from them.
pub const REGO_PAIRS_MAX: usize = 4096;
/// Maximum number of pairs in one evaluation, so that the first answers apply soon.
pub const REGO_BATCH_MAX: usize = 256;
