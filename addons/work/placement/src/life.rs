//! The life of one replica on its machine.
//!
//! ```text
//! Connecting ─▶ Admitting ─▶ Starting ─▶ Running ─▶ Draining ─▶ Stopping ─▶ Leaving ─▶ Gone
//!                                           └─▶ Ended (a job) ─────▲
//! ```
//!
//! Each state needs some [`Step`]s, which the agent performs. A step that fails is repeated after a
//! growing pause. If the slot remains when the replica is gone, the planner starts a new one.

use std::collections::{BTreeMap, BTreeSet};

use crate::SlotState;
use crate::limits::{BACKOFF_MS, BACKOFF_MS_MAX, DRAIN_MS, RETRY_MS, RETRY_MS_MAX, STABLE_MS};

/// One replica. Call a `handle_` method, and then [`Life::poll_output`] until it returns `Wait` or
/// `Gone`.
#[derive(Debug)]
pub struct Life {
    state: State,
    /// For a job, the number of failures after which it gives up.
    failures_max: Option<u32>,
    /// The failures of earlier replicas in this slot.
    earlier_failures: u32,
    /// The last status that the runtime has listed.
    status: Option<Status>,
    /// The time from which the running processes count as stable.
    stable_ms: Option<u64>,
    active: BTreeSet<Step>,
    setbacks: BTreeMap<Step, Setback>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Connecting,
    Admitting,
    Starting,
    Running,
    /// The job has ended. The pod stays for its log, until the time of the next attempt if there is
    /// one.
    Ended {
        retry_ms: Option<u64>,
        is_connected: bool,
    },
    Draining {
        until_ms: u64,
    },
    Stopping,
    Leaving,
    Gone,
}

/// Work that the agent does for a replica. Problems of earlier steps are shown first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Keeps the replica on the mesh, with the names of its [`Exposure`].
    Guest,
    /// Keeps the virtual wires that the replica asks for. It first succeeds when they all exist.
    Wires,
    /// Gets the images, the imports and the lock. It succeeds once.
    Admit,
    /// Starts the processes. It succeeds once.
    Start,
    /// Keeps the lock. It fails when the replica may no longer run.
    Hold,
    /// Runs a command for each message of the replica's topic.
    Messages,
    /// Withdraws the names and removes the pod. It succeeds once.
    Stop,
    /// Releases the lock and the addresses. It succeeds once.
    Leave,
}

/// What the runtime and the node say about a started replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    /// Whether all its processes run.
    pub is_running: bool,
    /// How often its processes have ended.
    pub restarts: u32,
    /// The exit code, once it has ended for good.
    pub exit_code: Option<u8>,
    /// Why it does not run, or fails a check.
    pub problem: Option<Problem>,
    /// Whether the node publishes its name.
    pub is_published: bool,
}

/// Why a replica is not ready, as a sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Problem {
    /// The replica waits for something that normally happens.
    Waiting(String),
    /// Something has failed.
    Failure(String),
}

#[derive(Debug)]
struct Setback {
    problem: Problem,
    pause_ms: u64,
    retry_ms: u64,
}

/// The result of [`Life::poll_output`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// Begin this step.
    Begin(Step),
    /// Cancel this step.
    Cancel(Step),
    /// Poll again after the next input, or at this time.
    Wait(Option<u64>),
    /// Forget the replica.
    Gone,
}

/// The state of a replica for the planner, for clients and for users.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// [`crate::Slot::state`].
    pub state: SlotState,
    /// [`crate::Slot::failures`].
    pub failures: u32,
    /// The names that it should have.
    pub exposure: Exposure,
    /// [`Status::is_running`].
    pub is_running: bool,
    /// [`Status::restarts`].
    pub restarts: u32,
    /// [`Status::exit_code`].
    pub exit_code: Option<u8>,
    /// Why it is not ready.
    pub problem: Option<Problem>,
}

/// How far a replica is visible to clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Exposure {
    /// It has no processes, and no names.
    #[default]
    Hidden,
    /// It has started, but is not ready.
    Started,
    /// It is ready.
    Ready,
    /// It has no names, but still serves the clients that have resolved them.
    Draining,
}

impl Life {
    /// A replica that has no pod yet. `failures_max` is set for a job, and `failures` are those of
    /// its slot.
    pub fn new(failures_max: Option<u32>, failures: u32) -> Self {
        Self {
            state: State::Connecting,
            failures_max,
            earlier_failures: failures,
            status: None,
            stable_ms: None,
            active: BTreeSet::new(),
            setbacks: BTreeMap::new(),
        }
    }

    /// Takes over the pod that an earlier agent has started. A ready replica stays ready.
    pub fn adopt(mut self, status: Status, now_ms: u64) -> Self {
        self.state = State::Running;
        self.handle_status(Some(status), now_ms);
        self.stable_ms = self.stable_ms.map(|_| now_ms);
        self
    }

    /// Stops the replica now.
    pub fn handle_stop(&mut self) {
        if !matches!(self.state, State::Leaving | State::Gone) {
            self.state = State::Stopping;
        }
    }

    /// Stops the replica when its clients have moved to other replicas.
    pub fn handle_drain(&mut self, now_ms: u64) {
        if self.report(now_ms).exposure == Exposure::Ready {
            self.state = State::Draining {
                until_ms: now_ms + DRAIN_MS,
            };
        } else if !matches!(self.state, State::Draining { .. }) {
            self.handle_stop();
        }
    }

    /// Passes the pod's entry in the runtime's list, which may lag behind a start. Repeat it after
    /// each other input.
    pub fn handle_status(&mut self, status: Option<Status>, now_ms: u64) {
        if self.state != State::Running {
            return;
        }
        let Some(status) = status else {
            if self.status.is_some() {
                self.handle_stop();
            }
            return;
        };
        let is_same_run = self
            .status
            .as_ref()
            .is_some_and(|old| old.restarts == status.restarts);
        let stable_ms = self
            .stable_ms
            .filter(|_| is_same_run)
            .unwrap_or(now_ms + STABLE_MS);
        self.stable_ms = status.is_running.then_some(stable_ms);
        let exit_code = status.exit_code;
        self.status = Some(status);
        if let Some(code) = exit_code {
            let pause_ms =
                BACKOFF_MS.saturating_mul(2_u64.saturating_pow(self.failures().saturating_sub(1)));
            let retry_ms =
                (code != 0 && self.may_retry()).then_some(now_ms + pause_ms.min(BACKOFF_MS_MAX));
            self.state = State::Ended {
                retry_ms,
                is_connected: true,
            };
        }
    }

    /// A step has succeeded. For a step that continues, this only clears its problem.
    pub fn handle_success(&mut self, step: Step) {
        self.setbacks.remove(&step);
        self.state = match (self.state, step) {
            (State::Connecting, Step::Wires) => State::Admitting,
            (State::Admitting, Step::Admit) => State::Starting,
            (State::Starting, Step::Start) => State::Running,
            (State::Stopping, Step::Stop) => State::Leaving,
            (State::Leaving, Step::Leave) => State::Gone,
            (State::Ended { retry_ms, .. }, Step::Leave) => State::Ended {
                retry_ms,
                is_connected: false,
            },
            (state, _) => state,
        };
        if matches!(step, Step::Admit | Step::Start | Step::Stop | Step::Leave) {
            self.active.remove(&step);
        }
    }

    /// A step continues, and waits for this reason. An earlier failure of the step stays visible.
    pub fn handle_waiting(&mut self, step: Step, reason: String) {
        if self
            .setbacks
            .get(&step)
            .is_none_or(|setback| setback.pause_ms == 0)
        {
            self.setbacks.insert(
                step,
                Setback {
                    problem: Problem::Waiting(reason),
                    pause_ms: 0,
                    retry_ms: 0,
                },
            );
        }
    }

    /// A step has ended with this error.
    pub fn handle_failure(&mut self, step: Step, error: String, now_ms: u64) {
        self.active.remove(&step);
        if step == Step::Hold {
            return self.handle_stop();
        }
        let pause_ms = self
            .setbacks
            .get(&step)
            .map_or(0, |setback| setback.pause_ms * 2);
        let pause_ms = pause_ms.clamp(RETRY_MS, RETRY_MS_MAX);
        self.setbacks.insert(
            step,
            Setback {
                problem: Problem::Failure(error),
                pause_ms,
                retry_ms: now_ms + pause_ms,
            },
        );
        // The fence of the last admission may have passed by the next attempt.
        if (self.state, step) == (State::Starting, Step::Start) {
            self.state = State::Admitting;
        }
    }

    /// The next thing to do. Steps are cancelled before others begin.
    pub fn poll_output(&mut self, now_ms: u64) -> Output {
        if self
            .state_deadline_ms()
            .is_some_and(|deadline_ms| deadline_ms <= now_ms)
        {
            self.state = State::Stopping;
        }
        let needed = self.needed_steps();
        if let Some(step) = self
            .active
            .iter()
            .copied()
            .find(|step| !needed.contains(step))
        {
            self.active.remove(&step);
            return Output::Cancel(step);
        }
        let is_admitting = self.state == State::Admitting;
        self.setbacks
            .retain(|step, _| needed.contains(step) || (is_admitting && *step == Step::Start));
        let retry_ms = |step| {
            self.setbacks
                .get(&step)
                .map_or(0, |setback| setback.retry_ms)
        };
        let begin_ms = |step| {
            retry_ms(step).max(if step == Step::Admit {
                retry_ms(Step::Start)
            } else {
                0
            })
        };
        let idle = needed.iter().filter(|step| !self.active.contains(step));
        let next = idle.map(|step| (begin_ms(*step), *step)).min();
        match next {
            Some((time_ms, step)) if time_ms <= now_ms => {
                self.active.insert(step);
                Output::Begin(step)
            }
            _ if self.state == State::Gone => Output::Gone,
            _ => {
                let stable_ms = self.stable_ms.filter(|stable_ms| *stable_ms > now_ms);
                let times = [
                    next.map(|(time_ms, _)| time_ms),
                    stable_ms,
                    self.state_deadline_ms(),
                ];
                Output::Wait(times.into_iter().flatten().min())
            }
        }
    }

    /// The current state.
    pub fn report(&self, now_ms: u64) -> Report {
        let status = self.status.clone().unwrap_or_default();
        let is_stable = self.stable_ms.is_some_and(|stable_ms| stable_ms <= now_ms);
        // A failure to publish the names is no reason to withdraw them.
        let is_ready = is_stable
            && status.problem.is_none()
            && self.setbacks.keys().all(|step| *step == Step::Guest);
        let is_published = status.is_published && self.setbacks.is_empty();
        let problem = self
            .setbacks
            .values()
            .next()
            .map(|setback| setback.problem.clone())
            .or(status.problem);
        let (state, exposure) = match (self.state, status.exit_code) {
            (_, Some(0)) => (SlotState::Succeeded, Exposure::Hidden),
            (_, Some(_)) if !self.may_retry() => (SlotState::Failed, Exposure::Hidden),
            (_, Some(_)) => (SlotState::Waiting, Exposure::Hidden),
            _ if self.status.is_none() => (SlotState::Waiting, Exposure::Hidden),
            (State::Running, _) if is_ready && is_published => (SlotState::Ready, Exposure::Ready),
            (State::Running, _) if is_ready => (SlotState::Starting, Exposure::Ready),
            (State::Running, _) => (SlotState::Starting, Exposure::Started),
            _ => (SlotState::Starting, Exposure::Draining),
        };
        let failures = self.failures();
        Report {
            state,
            failures,
            exposure,
            is_running: status.is_running,
            restarts: status.restarts,
            exit_code: status.exit_code,
            problem,
        }
    }

    fn needed_steps(&self) -> &'static [Step] {
        match self.state {
            State::Connecting => &[Step::Guest, Step::Wires],
            State::Admitting => &[Step::Guest, Step::Wires, Step::Admit],
            State::Starting => &[Step::Guest, Step::Wires, Step::Start, Step::Hold],
            State::Running => &[Step::Guest, Step::Wires, Step::Hold, Step::Messages],
            State::Draining { .. } => &[Step::Guest, Step::Wires, Step::Hold],
            State::Stopping => &[Step::Stop],
            State::Ended {
                is_connected: true, ..
            }
            | State::Leaving => &[Step::Leave],
            State::Ended { .. } | State::Gone => &[],
        }
    }

    /// The time at which the replica stops by itself.
    fn state_deadline_ms(&self) -> Option<u64> {
        match self.state {
            State::Draining { until_ms } => Some(until_ms),
            State::Ended { retry_ms, .. } => retry_ms,
            State::Connecting
            | State::Admitting
            | State::Starting
            | State::Running
            | State::Stopping
            | State::Leaving
            | State::Gone => None,
        }
    }

    fn may_retry(&self) -> bool {
        self.failures_max.is_some_and(|max| self.failures() <= max)
    }

    fn failures(&self) -> u32 {
        let status = self.status.as_ref().filter(|_| self.failures_max.is_some());
        let own = status.map(|status| {
            status
                .restarts
                .max(status.exit_code.is_some_and(|code| code != 0).into())
        });
        self.earlier_failures.saturating_add(own.unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The steps that begin at this time.
    fn begun(life: &mut Life, now_ms: u64) -> Vec<Step> {
        let outputs = std::iter::from_fn(|| Some(life.poll_output(now_ms)));
        let changes =
            outputs.take_while(|output| matches!(output, Output::Begin(_) | Output::Cancel(_)));
        changes
            .filter_map(|output| {
                if let Output::Begin(step) = output {
                    Some(step)
                } else {
                    None
                }
            })
            .collect()
    }

    fn running() -> Status {
        Status {
            is_running: true,
            is_published: true,
            ..Status::default()
        }
    }

    #[test]
    fn a_failed_start_is_admitted_again_after_a_pause_and_stays_visible() {
        let mut life = Life::new(None, 0);
        assert_eq!(begun(&mut life, 0), [Step::Guest, Step::Wires]);
        life.handle_success(Step::Wires);
        assert_eq!(begun(&mut life, 0), [Step::Admit]);
        life.handle_success(Step::Admit);
        assert_eq!(begun(&mut life, 0), [Step::Start, Step::Hold]);
        life.handle_failure(Step::Start, "the disk is full".into(), 0);
        assert_eq!(begun(&mut life, RETRY_MS - 1), []);
        assert_eq!(begun(&mut life, RETRY_MS), [Step::Admit]);
        assert_eq!(
            life.report(RETRY_MS).problem,
            Some(Problem::Failure("the disk is full".into()))
        );
    }

    #[test]
    fn a_restarted_process_must_become_stable_again() {
        let mut life = Life::new(None, 0).adopt(running(), 0);
        assert_eq!(life.report(0).state, SlotState::Ready);
        life.handle_status(
            Some(Status {
                restarts: 1,
                ..running()
            }),
            10,
        );
        assert_eq!(life.report(10).exposure, Exposure::Started);
        assert_eq!(life.report(10 + STABLE_MS).exposure, Exposure::Ready);
    }

    #[test]
    fn a_replica_keeps_its_names_while_the_daemon_fails() {
        let mut life = Life::new(None, 0).adopt(running(), 0);
        life.handle_failure(Step::Guest, "the node does not answer".into(), 0);
        assert_eq!(
            (life.report(0).state, life.report(0).exposure),
            (SlotState::Starting, Exposure::Ready)
        );
    }

    #[test]
    fn a_finished_job_reports_its_result_until_it_is_gone() {
        let mut life = Life::new(Some(0), 0).adopt(
            Status {
                exit_code: Some(3),
                ..Status::default()
            },
            0,
        );
        life.handle_stop();
        assert_eq!(begun(&mut life, 0), [Step::Stop]);
        assert_eq!(life.report(0).state, SlotState::Failed);
    }
}
