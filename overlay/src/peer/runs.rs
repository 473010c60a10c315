//! Detects two machines with the same keys, for example after a virtual machine was cloned. Each
//! start of a node chooses a random run number, which its initiations contain. A restarted machine
//! has a new number; if a previous number returns, two machines are running.
//!
//! A response contains no run. Only its post-quantum secret shows that it comes from the same run,
//! because that secret never leaves the memory.

use crate::limits::RUNS_REMEMBERED;
use membership::limits::DUPLICATE_REPORT_TIME;
use std::collections::VecDeque;
use std::time::Instant;

/// The runs of one peer.
#[derive(Debug, Default)]
pub(crate) struct Runs {
    /// The run of the latest initiation that we have accepted.
    current: Option<u32>,
    /// Whether our sessions are known to be with that run. A later run may have answered us.
    is_current_certain: bool,
    /// Previous runs, the latest first.
    earlier: VecDeque<u32>,
    /// When a previous run last returned.
    duplicate: Option<Instant>,
}

/// Facts about the sender of an initiation, besides its run number.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Evidence {
    /// Whether we have a working session with a machine that has its keys.
    pub(crate) has_session: bool,
    /// Whether our session has a post-quantum secret, and the sender names none of ours.
    pub(crate) lacks_secret: bool,
}

/// What the run number of an initiation means for our sessions with the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Run {
    /// Our sessions are with this run, or may be.
    KeepsSessions,
    /// Our sessions are with another run, which this one replaces.
    EndsSessions,
    /// A previous run, while the current one has a session.
    Duplicate,
}

impl Runs {
    /// Judges the run number of an initiation. Unless it is a duplicate, it becomes the current one.
    pub(crate) fn judge(&mut self, run: u32, evidence: Evidence, now: Instant) -> Run {
        if self.current == Some(run) {
            self.is_current_certain = true;
            return Run::KeepsSessions;
        }

        if self.earlier.contains(&run) {
            self.duplicate = Some(now);
            if evidence.has_session && (self.is_current_certain || evidence.lacks_secret) {
                return Run::Duplicate;
            }
        }

        self.earlier.retain(|earlier| *earlier != run);
        if let Some(before) = self.current.replace(run) {
            self.earlier.push_front(before);
        }
        self.earlier.truncate(RUNS_REMEMBERED);

        // A missing secret alone ends no session: the initiation may be older than the secret.
        let was_certain = std::mem::replace(&mut self.is_current_certain, true);
        if was_certain {
            Run::EndsSessions
        } else {
            Run::KeepsSessions
        }
    }

    /// Notes a session from a response without a post-quantum secret, which any run may have sent.
    pub(crate) fn handle_unknown_responder(&mut self) {
        self.is_current_certain = false;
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

    const CONNECTED: Evidence = Evidence {
        has_session: true,
        lacks_secret: false,
    };
    const DISCONNECTED: Evidence = Evidence {
        has_session: false,
        ..CONNECTED
    };

    #[expect(
        clippy::disallowed_methods,
        reason = "virtual time counts from any instant"
    )]
    fn any_instant() -> Instant {
        Instant::now()
    }

    #[test]
    fn a_clone_does_not_displace_a_machine_that_has_only_answered() {
        let (clone, original, restarted) = (1, 2, 3);
        let now = any_instant();
        let mut runs = Runs::default();
        runs.judge(clone, DISCONNECTED, now);
        runs.judge(original, CONNECTED, now);
        runs.handle_unknown_responder();

        let without_secret = Evidence {
            lacks_secret: true,
            ..CONNECTED
        };
        assert_eq!(runs.judge(clone, without_secret, now), Run::Duplicate);
        assert_eq!(
            runs.judge(restarted, without_secret, now),
            Run::KeepsSessions
        );
    }

    #[test]
    fn a_returning_run_id_reveals_a_duplicate_machine() {
        let now = any_instant();
        let mut runs = Runs::default();
        assert_eq!(
            runs.judge(0, CONNECTED, now),
            Run::KeepsSessions,
            "the first run must not count as a restart"
        );
        for run in 1..20 {
            assert_eq!(
                [
                    runs.judge(run, CONNECTED, now),
                    runs.judge(run, CONNECTED, now)
                ],
                [Run::EndsSessions, Run::KeepsSessions]
            );
        }
        assert!(!runs.has_duplicate(now));
        assert_eq!(runs.judge(18, CONNECTED, now), Run::Duplicate);
        assert!(runs.has_duplicate(now));
        assert_eq!(
            runs.judge(19, CONNECTED, now),
            Run::KeepsSessions,
            "the run with the session must keep it"
        );
        assert_eq!(
            runs.judge(18, DISCONNECTED, now),
            Run::EndsSessions,
            "the other run must be accepted once the session is gone"
        );
        assert!(!runs.has_duplicate(now + DUPLICATE_REPORT_TIME + Duration::from_secs(1)));
    }
}
