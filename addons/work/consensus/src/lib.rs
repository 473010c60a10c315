//! The etcd of a workload, and the locks of exclusive work.
//!
//! The members are the replicas of a derived workload, [`members`], so placement chooses their machines. A
//! slot only lets a machine apply: etcd alone decides on membership and locks. Each pod has a [`Guard`],
//! which delays the pod's start until etcd agrees.
//!
//! An etcd must never be founded twice, because two of them would grant the same lock. `member.rs` has the rules.

mod client;
mod guard;
mod limits;
mod lock;
mod member;
mod repair;
mod template;

pub use guard::{Assignment, Guard};
pub use template::{MEMBER_NEEDS, is_installed, members, owner};

/// The time on `CLOCK_BOOTTIME`, which fences use.
fn now_ms() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    time.tv_sec.unsigned_abs() * 1000 + time.tv_nsec.unsigned_abs() / 1_000_000
}
