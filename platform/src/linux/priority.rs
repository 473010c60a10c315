//! The scheduling priority of a thread (sched(7)).

use nix::libc::{
    SCHED_OTHER, SCHED_RESET_ON_FORK, SCHED_RR, sched_getscheduler, sched_param, sched_setscheduler,
};

/// Gives the calling thread the lowest real-time priority, or the normal one. Its children do not inherit it.
///
/// Nothing changes if the thread has neither `CAP_SYS_NICE` nor an `RLIMIT_RTPRIO`, or if the administrator has chosen
/// another policy.
#[expect(unsafe_code, reason = "neither rustix nor nix wraps these calls")]
pub fn set_realtime(is_realtime: bool) {
    let [normal, realtime] = [SCHED_OTHER, SCHED_RR].map(|policy| policy | SCHED_RESET_ON_FORK);
    let parameters = sched_param { sched_priority: is_realtime.into() };
    // SAFETY: the calls only read `parameters`, which outlives them.
    unsafe {
        if [SCHED_OTHER, normal, realtime].contains(&sched_getscheduler(0)) {
            sched_setscheduler(0, if is_realtime { realtime } else { normal }, &raw const parameters);
        }
    }
}
