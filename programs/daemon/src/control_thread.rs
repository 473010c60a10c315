//! Calls to the control thread.
//!
//! The gRPC services run beside the control thread's loop and never touch its state. A call sends a
//! [`Job`], a closure that the loop runs, and awaits the result. Each file in `grpc` implements a
//! service for [`ControlThread`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use hopmesh::engine::CallError;
use hopmesh::engine::{Driver, Pending};
use node::{Caller, CommandError};
use platform::clock;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use wire::RecoveryKey;

use crate::daemon::Daemon;
use crate::grpc::Outcome;
use crate::grpc::convert::{shutting_down, status};

/// Jobs that can wait for the control thread. Further calls wait within the limits of their
/// connections, or are refused.
pub(crate) const REQUESTS_MAX: usize = 64;
/// One in this many places in the control thread's queue is reserved for operators, so that programs
/// cannot lock them out.
const OPERATOR_RESERVE_DIVISOR: usize = 8;
/// Viewers get a place only while fewer jobs than this wait, so that they cannot lock out operators
/// and programs.
const VIEWER_REQUESTS_MAX: usize = 16;
/// How long a command waits for the ledger or the records of a peer. A node that has just started
/// needs a handshake and a few round trips.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between two checks during that wait.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(100);

/// Work for the control thread.
pub(crate) type Job = Box<dyn FnOnce(&mut Daemon, &mut Driver) + Send>;

/// Receives the result of a call, at any later time. If it is dropped, the caller is told that the
/// daemon is shutting down.
pub(crate) type ReplySender<T> = oneshot::Sender<Result<T, Status>>;

/// The control thread, for one call.
#[derive(Clone)]
pub(crate) struct ControlThread {
    jobs: mpsc::Sender<Job>,
    /// The call is refused unless more places than this are free in the queue.
    reserved: Option<usize>,
    /// Whether it has got a place before.
    is_admitted: Arc<AtomicBool>,
    /// Whether the user may only look, and must see no secret.
    pub(crate) is_viewer: bool,
    /// The account that makes these calls, and the root key that it lends.
    caller: Caller,
    pub(crate) outcome: Outcome,
}

impl ControlThread {
    /// The control thread for a call of root or an operator, which waits for its turn. `jobs` should
    /// have a capacity of [`REQUESTS_MAX`].
    pub(crate) fn for_operator(jobs: mpsc::Sender<Job>) -> Self {
        Self {
            jobs,
            reserved: None,
            is_admitted: Arc::default(),
            is_viewer: false,
            caller: Caller::default(),
            outcome: Outcome::default(),
        }
    }

    /// The control thread for a call of a program.
    pub(crate) fn for_program(jobs: mpsc::Sender<Job>) -> Self {
        Self {
            reserved: Some(jobs.max_capacity() / OPERATOR_RESERVE_DIVISOR),
            ..Self::for_operator(jobs)
        }
    }

    /// The control thread for a user who may only look.
    pub(crate) fn for_viewer(jobs: mpsc::Sender<Job>) -> Self {
        Self {
            reserved: Some(jobs.max_capacity().saturating_sub(VIEWER_REQUESTS_MAX)),
            is_viewer: true,
            ..Self::for_operator(jobs)
        }
    }

    /// Names the account that the log shows for the decisions of these calls, and the root key that
    /// they may use. The node has that key only while it runs one of them.
    pub(crate) fn asked_by(self, account: Option<String>, root_key: Arc<[RecoveryKey]>) -> Self {
        let caller = Caller { account, root_key };
        Self { caller, ..self }
    }

    /// Runs `work` with the driver, and returns its result.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Driver) -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        self.with_daemon(|_, driver| work(driver)).await
    }

    /// Runs a command as a transaction, and returns its result when its changes are on the disk.
    pub(crate) async fn transact<T: Send + 'static>(
        &self,
        command: impl FnOnce(&mut Driver) -> Result<T, CallError> + Send + 'static,
    ) -> Result<T, Status> {
        self.run(|driver| driver.transact(command).map_err(status))
            .await
    }

    /// Like [`ControlThread::transact`], for a command of the Node.
    pub(crate) async fn change<T: Send + 'static>(
        &self,
        command: impl FnOnce(&mut Driver, Instant) -> Result<T, CommandError> + Send + 'static,
    ) -> Result<T, Status> {
        self.transact(|driver| {
            let done = command(driver, clock::now())?;
            driver.use_lent_root_key(clock::now());
            Ok(done)
        })
        .await
    }

    /// Waits a moment for the entries that this node has missed. The end of an admin makes those of
    /// its entries void that have not arrived.
    pub(crate) async fn catch_up(&self) -> Result<(), Status> {
        self.wait_briefly(|driver| driver.membership().is_caught_up())
            .await
    }

    /// Waits a moment for the addresses, links and reports of all members, which most nodes of a large
    /// network do not hold.
    pub(crate) async fn survey(&self) -> Result<(), Status> {
        self.wait_briefly(|driver| driver.directory_mut().survey(clock::now()))
            .await
    }

    async fn wait_briefly(&self, is_done: fn(&mut Driver) -> bool) -> Result<(), Status> {
        let until = clock::now() + CATCH_UP_TIMEOUT;
        while clock::now() < until && !self.run(move |driver| Ok(is_done(driver))).await? {
            tokio::time::sleep(CATCH_UP_INTERVAL).await;
        }
        Ok(())
    }

    /// Starts a command of the driver, and waits for its result.
    pub(crate) async fn wait<T: Send + 'static>(
        &self,
        start: impl FnOnce(&mut Driver) -> Result<Pending<T>, CallError> + Send + 'static,
    ) -> Result<T, Status> {
        let pending = self.run(|driver| start(driver).map_err(status)).await?;
        pending.await.map_err(|_| shutting_down())?.map_err(status)
    }

    /// Runs `work` with all parts of the daemon, and returns its result.
    pub(crate) async fn with_daemon<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Daemon, &mut Driver) -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        // The caller may have disconnected, so a failed send is ignored.
        self.ask(|daemon, driver, answer| drop(answer.send(work(daemon, driver))))
            .await
    }

    /// Runs `work` on the control thread and waits for the result, which may be sent after `work`
    /// has returned.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Daemon, &mut Driver, ReplySender<T>) + Send + 'static,
    ) -> Result<T, Status> {
        let (answer, result) = oneshot::channel();
        let (finished, effect) = oneshot::channel();
        let caller = self.caller.clone();
        let job: Job = Box::new(move |daemon, driver| {
            // A caller that has given up takes its command for failed.
            if answer.is_closed() {
                return;
            }

            let mut answer = Some(answer);
            let work = |driver: &mut Driver| answer.take().map(|it| work(daemon, driver, it));
            if let (Err(error), Some(answer)) = (driver.call_as(&caller, work), answer) {
                return drop(answer.send(Err(status(error))));
            }
            let _caller_may_be_gone = finished.send(driver.take_effect());
        });

        self.admit()?;
        self.jobs.send(job).await.map_err(|_| shutting_down())?;
        self.outcome.note(effect.await.ok().flatten());
        result.await.map_err(|_| shutting_down())?
    }

    /// Refuses a call only before its first job, so that a refused call has had no effect.
    fn admit(&self) -> Result<(), Status> {
        let is_full = |reserved| !self.jobs.is_closed() && self.jobs.capacity() <= reserved;
        if !self.is_admitted.load(Relaxed) && self.reserved.is_some_and(is_full) {
            return Err(Status::resource_exhausted(
                "the daemon is busy: try again in a moment",
            ));
        }
        self.is_admitted.store(true, Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::task::JoinHandle;
    use tonic::Code;

    /// Sends a job that would succeed. Without a driver, no job is ever run.
    fn call(thread: ControlThread) -> JoinHandle<Code> {
        tokio::spawn(async move {
            thread
                .run(|_| Ok(()))
                .await
                .map_or_else(|status| status.code(), |()| Code::Ok)
        })
    }

    #[tokio::test]
    async fn calls_fail_when_the_daemon_is_stopping() {
        let (jobs, mut queue) = mpsc::channel(1);
        let waiting = call(ControlThread::for_operator(jobs.clone()));
        drop(queue.recv().await.unwrap());
        assert_eq!(waiting.await.unwrap(), Code::Unavailable);

        queue.close();
        let late = call(ControlThread::for_program(jobs));
        assert_eq!(late.await.unwrap(), Code::Unavailable);
    }

    #[tokio::test]
    async fn a_full_queue_refuses_only_new_calls_of_programs() {
        const OF_PROGRAMS: usize = REQUESTS_MAX - REQUESTS_MAX / OPERATOR_RESERVE_DIVISOR;
        let (jobs, mut queue) = mpsc::channel(REQUESTS_MAX);
        let program = || ControlThread::for_program(jobs.clone());
        let begun = program();
        let mut calls = vec![call(begun.clone())];
        calls.extend((1..OF_PROGRAMS).map(|_| call(program())));
        while queue.len() < OF_PROGRAMS {
            tokio::task::yield_now().await;
        }
        assert_eq!(call(program()).await.unwrap(), Code::ResourceExhausted);

        calls.push(call(begun));
        calls.extend((0..REQUESTS_MAX).map(|_| call(ControlThread::for_operator(jobs.clone()))));
        for _ in &calls {
            assert!(queue.recv().await.is_some());
        }
        for call in calls {
            assert_eq!(
                call.await.unwrap(),
                Code::Unavailable,
                "it must have been queued"
            );
        }
    }
}
