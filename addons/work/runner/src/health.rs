//! The rules of a pod's life, without I/O: the order of its containers, their restarts, the
//! thresholds of probes, and the status that the agent sees.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use work_model::{PodStatus, Probe, Restart, Role};

use crate::limits::{RESTART_FIRST, RESTART_MAX};

/// The state of a container. It is stored, so that the next runner continues from it. Each text is
/// a sentence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Health {
    /// An earlier container must succeed or start first.
    Waiting,
    /// Its first start is in progress.
    Starting,
    /// It runs, but its hook or startup probe has not passed yet, or it is an init container.
    Launched(String),
    Unready(String),
    Ready,
    /// It starts again after a pause. The code is that of its last run.
    Failed(u8, String),
    /// It has ended for good.
    Ended(u8, Option<String>),
}

/// The containers of a pod, in their order.
pub(crate) type Containers<'a> = [(Role, &'a Health)];

impl Health {
    pub(crate) fn is_running(&self) -> bool {
        matches!(self, Self::Launched(_) | Self::Unready(_) | Self::Ready)
    }

    /// The exit code, while the container does not run.
    pub(crate) fn code(&self) -> Option<u8> {
        if let Self::Failed(code, _) | Self::Ended(code, _) = self {
            Some(*code)
        } else {
            None
        }
    }
}

/// Whether the containers before this one allow its first start.
pub(crate) fn may_start(containers: &Containers, index: usize) -> bool {
    let earlier = if containers[index].0 == Role::Main {
        containers
    } else {
        &containers[..index]
    };
    earlier.iter().all(|(role, health)| match role {
        Role::Main => true,
        Role::Init => matches!(health, Health::Ended(0, _)),
        Role::Sidecar => matches!(health, Health::Unready(_) | Health::Ready),
    })
}

/// The pod's exit code, once only its sidecars can still run.
pub(crate) fn outcome(containers: &Containers) -> Option<u8> {
    let codes = |wanted| {
        let selected = containers.iter().filter(move |(role, _)| *role == wanted);
        selected.map(|(_, health)| {
            if let Health::Ended(code, _) = health {
                Some(*code)
            } else {
                None
            }
        })
    };
    if let Some(code) = codes(Role::Init).flatten().find(|code| *code != 0) {
        return Some(code);
    }
    let main = codes(Role::Main)
        .collect::<Option<Vec<_>>>()
        .filter(|codes| !codes.is_empty())?;
    Some(main.into_iter().find(|code| *code != 0).unwrap_or(0))
}

/// The parts of a pod's status that follow from its containers.
pub(crate) fn status(containers: &Containers) -> PodStatus {
    let all = || containers.iter().map(|(_, health)| *health);
    let mut lasting = containers.iter().filter(|(role, _)| *role != Role::Init);
    let has_ended = all().all(|health| matches!(health, Health::Waiting | Health::Ended(..)));
    PodStatus {
        is_running: !containers.is_empty() && lasting.all(|(_, health)| health.is_running()),
        unready: all().find_map(|health| {
            if let Health::Launched(why) | Health::Unready(why) = health {
                Some(why.clone())
            } else {
                None
            }
        }),
        exit_code: outcome(containers).filter(|_| has_ended),
        problem: all().find_map(|health| {
            if let Health::Failed(_, why) | Health::Ended(_, Some(why)) = health {
                Some(why.clone())
            } else {
                None
            }
        }),
        ..PodStatus::default()
    }
}

/// Whether a container starts again after a run.
pub(crate) fn restarts(role: Role, policy: Restart, has_failed: bool) -> bool {
    match (role, policy) {
        (Role::Sidecar, _) | (Role::Main, Restart::Always) => true,
        (_, Restart::Never) => false,
        (_, Restart::Always | Restart::OnFailure) => has_failed,
    }
}

/// The pause after a run of this length, given the pause before it.
pub(crate) fn pause(previous: Duration, run: Duration) -> Duration {
    if run > RESTART_MAX {
        RESTART_FIRST
    } else {
        (previous * 2).clamp(RESTART_FIRST, RESTART_MAX)
    }
}

/// Counts the equal results of a probe in a row.
#[derive(Default)]
pub(crate) struct Streak {
    has_succeeded: bool,
    length: u32,
}

impl Streak {
    /// Adds a result, and returns whether it has reached its threshold.
    pub(crate) fn add(&mut self, probe: &Probe, has_succeeded: bool) -> bool {
        self.length = if has_succeeded == self.has_succeeded {
            self.length.saturating_add(1)
        } else {
            1
        };
        self.has_succeeded = has_succeeded;
        self.length
            >= if has_succeeded {
                probe.successes
            } else {
                probe.failures
            }
    }
}

#[cfg(test)]
mod tests {
    use work_model::Handler;
    use work_model::Role::{Init, Main, Sidecar};

    use super::Health::{Ended, Launched, Ready, Waiting};
    use super::*;

    #[test]
    fn containers_start_in_order_and_main_ones_last() {
        let allowed = |sidecar: Health, init: Health| {
            let containers = [(Main, &Waiting), (Sidecar, &sidecar), (Init, &init)];
            [0, 1, 2].map(|index| may_start(&containers, index))
        };
        assert_eq!(
            allowed(Launched(String::new()), Waiting),
            [false, true, false]
        );
        assert_eq!(allowed(Ready, Ended(1, None)), [false, true, true]);
        assert_eq!(allowed(Ready, Ended(0, None)), [true, true, true]);
    }

    #[test]
    fn a_pod_ends_after_its_main_containers_and_sidecars() {
        let code = |containers: &Containers| status(containers).exit_code;
        assert_eq!(code(&[]), None);
        assert_eq!(code(&[(Main, &Ended(3, None)), (Main, &Ready)]), None);
        assert_eq!(
            code(&[(Main, &Ended(0, None)), (Main, &Ended(3, None))]),
            Some(3)
        );
        assert_eq!(code(&[(Main, &Ended(0, None)), (Sidecar, &Ready)]), None);
        assert_eq!(
            code(&[(Main, &Ended(0, None)), (Sidecar, &Ended(143, None))]),
            Some(0)
        );
        assert_eq!(code(&[(Main, &Waiting), (Init, &Ended(0, None))]), None);
        assert_eq!(code(&[(Main, &Waiting), (Init, &Ended(4, None))]), Some(4));
    }

    #[test]
    fn the_role_and_the_policy_decide_on_a_restart() {
        assert!(restarts(Main, Restart::Always, false) && restarts(Sidecar, Restart::Never, false));
        assert!(restarts(Init, Restart::Always, true) && !restarts(Init, Restart::Always, false));
        assert!(restarts(Main, Restart::OnFailure, true) && !restarts(Main, Restart::Never, true));
    }

    #[test]
    fn the_pause_doubles_until_a_run_lasts() {
        assert_eq!(pause(Duration::ZERO, Duration::ZERO), RESTART_FIRST);
        assert_eq!(pause(RESTART_FIRST, Duration::ZERO), RESTART_FIRST * 2);
        assert_eq!(pause(RESTART_MAX, Duration::ZERO), RESTART_MAX);
        assert_eq!(pause(RESTART_MAX, RESTART_MAX * 2), RESTART_FIRST);
    }

    #[test]
    fn only_results_in_a_row_reach_a_threshold() {
        let handler = Handler::Tcp(1);
        let probe = Probe {
            handler,
            delay_s: 0,
            period_s: 1,
            timeout_s: 1,
            successes: 2,
            failures: 3,
        };
        let mut streak = Streak::default();
        let decided =
            [0, 0, 1, 0, 0, 0, 1, 1].map(|result| u8::from(streak.add(&probe, result == 1)));
        assert_eq!(decided, [0, 0, 0, 0, 0, 1, 0, 1]);
    }
}
