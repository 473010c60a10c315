//! The etcd of a workload, and the locks of exclusive work.
//!
//! The members are the replicas of a derived workload, [`members`], so placement chooses their
//! machines. A slot only lets a machine apply: etcd alone decides on membership and locks. Each pod
//! has a [`Guard`], which delays the pod's start until etcd agrees. The members have the head and
//! the grants of their [`owner`], and their volumes are deleted when it is gone.
//!
//! An etcd must never be founded twice, because two of them would grant the same lock. `member.rs`
//! has the rules.

mod client;
mod guard;
mod limits;
mod member;
mod template;

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

pub use guard::{Assignment, Guard};
pub use template::{found, is_installed, members, owner};

/// The time on `CLOCK_BOOTTIME`, which placement and fences use. It continues while the machine
/// sleeps.
pub fn now_ms() -> u64 {
    Duration::try_from(clock_gettime(ClockId::Boottime))
        .unwrap_or_default()
        .as_millis() as u64
}
