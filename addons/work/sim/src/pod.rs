//! One replica: the agent's [`Life`], and a model of its process.

use work_placement::{Life, Output, Problem, Slot, SlotState, Spec, Status, Step};

use crate::etcd::Session;
use crate::{Run, STEP_MS};

/// A revision that never becomes healthy. As a job, it fails.
pub const BROKEN: u64 = u64::MAX;
/// Time for which the process of a job runs.
pub const JOB_MS: u64 = 5000;

pub(crate) struct Pod {
    /// The slot with the state of the last report.
    pub(crate) slot: Slot,
    pub(crate) life: Life,
    pub(crate) session: Option<Session>,
    /// The failures after which its job gives up, and those before this pod.
    job: Option<(u32, u32)>,
    /// The runtime's entry, from the start until the stop.
    status: Option<Status>,
    is_admitting: bool,
    /// Its position in the history, once it has had a process.
    run: Option<usize>,
}

impl Pod {
    pub(crate) fn new(slot: Slot, spec: &Spec) -> Self {
        let job = spec.job().map(|job| (job.failures_max, slot.failures));
        let session = spec.is_exclusive.then(Session::default);
        Self {
            slot,
            life: new_life(job),
            session,
            job,
            status: None,
            is_admitting: false,
            run: None,
        }
    }

    /// A new agent knows only what the runtime lists. Returns whether the pod has been started.
    pub(crate) fn adopt(&mut self, now_ms: u64) -> bool {
        let Some(status) = self.status.clone() else {
            return false;
        };
        self.life = new_life(self.job).adopt(status, now_ms);
        true
    }

    /// Runs, ends and fences the process.
    pub(crate) fn step_runtime(&mut self, machine: usize, history: &mut Vec<Run>, now_ms: u64) {
        let is_fenced = self.is_fenced(now_ms);
        let Some(status) = self.status.as_mut().filter(|status| status.is_running) else {
            return;
        };
        let run = self.run.map(|run| &mut history[run]);
        if is_fenced {
            status.is_running = false;
            self.slot.state = SlotState::Waiting;
        } else if self.job.is_some()
            && run
                .as_ref()
                .is_some_and(|run| now_ms >= run.from_ms + JOB_MS)
        {
            status.is_running = false;
            status.exit_code = Some((self.slot.revision == BROKEN).into());
        } else if let Some(run) = run.filter(|run| run.until_ms + STEP_MS == now_ms) {
            run.until_ms = now_ms;
        } else {
            self.run = Some(history.len());
            let is_exclusive = self.session.is_some();
            history.push(Run {
                machine,
                slot: self.slot.clone(),
                is_exclusive,
                from_ms: now_ms,
                until_ms: now_ms,
            });
        }
    }

    /// Does what the life asks for. Only the admission takes time. Returns whether the pod remains.
    pub(crate) fn step_agent(&mut self, now_ms: u64) -> bool {
        if self
            .status
            .as_ref()
            .is_some_and(|status| !status.is_running && status.exit_code.is_none())
        {
            self.life
                .handle_failure(Step::Hold, "it has lost its lock".into(), now_ms);
        }
        loop {
            if self.is_admitting && !self.is_fenced(now_ms) {
                self.is_admitting = false;
                self.life.handle_success(Step::Admit);
            }
            self.life.handle_status(self.status.clone(), now_ms);
            match self.life.poll_output(now_ms) {
                Output::Begin(step) => self.perform(step),
                Output::Cancel(step) => self.is_admitting &= step != Step::Admit,
                Output::Wait(_) => break,
                Output::Gone => return false,
            }
        }
        let report = self.life.report(now_ms);
        self.slot.state = report.state;
        self.slot.failures = report.failures;
        true
    }

    fn perform(&mut self, step: Step) {
        match step {
            Step::Admit => return self.is_admitting = true,
            Step::Start => {
                let problem =
                    (self.slot.revision == BROKEN).then(|| Problem::Waiting(String::new()));
                self.status = Some(Status {
                    is_running: true,
                    is_published: true,
                    problem,
                    ..Status::default()
                });
            }
            Step::Stop => self.status = None,
            Step::Guest | Step::Wires | Step::Hold | Step::Messages | Step::Leave => {}
        }
        self.life.handle_success(step);
    }

    fn is_fenced(&self, now_ms: u64) -> bool {
        self.session
            .as_ref()
            .is_some_and(|session| session.lock.fence_ms(now_ms).is_none())
    }
}

fn new_life(job: Option<(u32, u32)>) -> Life {
    Life::new(
        job.map(|(failures_max, _)| failures_max),
        job.map_or(0, |(_, failures)| failures),
    )
}
