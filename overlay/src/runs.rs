//! Detects two machines with the same keys, for example after a virtual machine was cloned. Each
//! start of a node chooses a random run number, which its initiations contain. A restarted machine
//! has a new number; if a previous number returns, two machines are running.
//!
//! A response contains no run. Only its post-quantum secret shows that it comes from the same run,
//! because that secret never leaves the memory.

use crate::limits::{DUPLICATE_REPORT_TIME, RUNS_REMEMBERED};
use std::collections::VecDeque;
use std::time::Instant;

/// The runs of one peer.
#[derive(Debug, Default)]
pub(crate) struct Runs {
    /// The run of the latest initiation that we have accepted.
    current: Option<u32>,
    /// Whether our sessions are known to be with that run.
    owns_sessions: bool,
    /// Previous runs, the latest first.
    earlier: VecDeque<u32>,
    /// When a previous run last returned.
    duplicate: Option<Instant>,
}

/// The result for the run number of an initiation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Run {
    /// The run of our sessions, as far as we can tell.
    Same,
    /// Another run, which replaces that one.
    New,
    /// A previous run, while the current one has a session.
    Duplicate,
}

impl Runs {
    /// Processes the run number of an initiation.
    pub(crate) fn take(&mut self, run: u32, has_session: bool, now: Instant) -> Run {
        let is_owner_known = std::mem::replace(&mut self.owns_sessions, true);
        if self.current == Some(run) {
            return Run::Same;
        }

        if self.earlier.contains(&run) {
            self.duplicate = Some(now);
            if has_session && is_owner_known {
                return Run::Duplicate;
            }
        }

        self.earlier.retain(|earlier| *earlier != run);
        if let Some(before) = self.current.replace(run) {
            self.earlier.push_front(before);
        }
        self.earlier.truncate(RUNS_REMEMBERED);
        if is_owner_known { Run::New } else { Run::Same }
    }

    /// Notes a session from a response without a post-quantum secret, which any run may have sent.
    pub(crate) fn handle_unknown_responder(&mut self) {
        self.owns_sessions = false;
    }

    /// Whether two machines were running at the same time recently.
    pub(crate) fn has_duplicate(&self, now: Instant) -> bool {
        self.duplicate
            .is_some_and(|at| now < at + DUPLICATE_REPORT_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_returning_run_id_reveals_a_duplicate_machine() {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        let now = Instant::now();
        let mut runs = Runs::default();
        assert_eq!(
            runs.take(0, true, now),
            Run::Same,
            "the first run must not count as a restart"
        );
        for run in 1..20 {
            assert_eq!(
                [runs.take(run, true, now), runs.take(run, true, now)],
                [Run::New, Run::Same]
            );
        }
        assert!(!runs.has_duplicate(now));
        assert_eq!(runs.take(18, true, now), Run::Duplicate);
        assert!(runs.has_duplicate(now));
        assert_eq!(
            runs.take(19, true, now),
            Run::Same,
            "the run with the session must keep it"
        );
        assert_eq!(
            runs.take(18, false, now),
            Run::New,
            "the other run must be accepted once the session is gone"
        );
        assert!(!runs.has_duplicate(now + DUPLICATE_REPORT_TIME + Duration::from_secs(1)));
    }
}
