//! Calls to the control thread.
//!
//! The gRPC services run beside the control thread's loop and never touch its state. A call sends a [`Job`], a closure
//! that the loop runs, and awaits the result. Each subject implements its service for [`ControlThread`], in the file with
//! the functions that do the work.

use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use super::driver::Driver;
use super::refusal::CallError;

/// Jobs that can wait for the control thread. Further ones are rejected immediately, so that callers cannot exhaust the
/// daemon's memory.
pub(super) const REQUESTS_MAX: usize = 64;
/// One in this many places in the control thread's queue is reserved for root, so that other users cannot lock root out.
const ROOT_PLACES_PART: usize = 8;

/// Work for the control thread.
pub(super) type Job = Box<dyn FnOnce(&mut Driver) + Send>;

/// Receives the result of a call, at any later time. If it is dropped, the caller is told that the daemon is shutting
/// down.
pub(super) type ReplySender<T> = oneshot::Sender<Result<T, CallError>>;

/// The control thread, for the calls of one user.
#[derive(Clone)]
pub(super) struct ControlThread {
    jobs: mpsc::Sender<Job>,
    /// Places in the queue that are reserved for other callers.
    kept_free: usize,
}

impl ControlThread {
    /// `jobs` should have a capacity of [`REQUESTS_MAX`].
    pub(super) fn new(jobs: mpsc::Sender<Job>, is_root: bool) -> Self {
        let kept_free = if is_root { 0 } else { jobs.max_capacity() / ROOT_PLACES_PART };
        Self { jobs, kept_free }
    }

    /// Runs `work` on the control thread and returns its result.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Driver) -> Result<T, CallError> + Send + 'static,
    ) -> Result<T, Status> {
        // The caller may have disconnected, so a failed send is ignored.
        self.ask(|driver, answer| drop(answer.send(work(driver)))).await
    }

    /// Runs `work` on the control thread and waits for the result, which may be sent after `work` has returned.
    pub(super) async fn ask<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Driver, ReplySender<T>) + Send + 'static,
    ) -> Result<T, Status> {
        let busy = || Status::resource_exhausted("the daemon is busy: try again in a moment");
        if !self.jobs.is_closed() && self.jobs.capacity() <= self.kept_free {
            return Err(busy());
        }
        let (answer, result) = oneshot::channel();
        let job: Job = Box::new(|driver: &mut Driver| work(driver, answer));
        self.jobs.try_send(job).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => busy(),
            mpsc::error::TrySendError::Closed(_) => going_down(),
        })?;
        Ok(result.await.map_err(|_| going_down())??)
    }
}

pub(super) fn going_down() -> Status {
    Status::unavailable("the daemon is shutting down")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::task::JoinHandle;
    use tonic::Code;

    /// Sends a job that would succeed. Without a driver, no job is ever run.
    fn call(jobs: &mpsc::Sender<Job>, is_root: bool) -> JoinHandle<Code> {
        let thread = ControlThread::new(jobs.clone(), is_root);
        tokio::spawn(async move {
            thread.run(|_| Ok(())).await.map_or_else(|status| status.code(), |()| Code::Ok)
        })
    }

    #[tokio::test]
    async fn a_busy_and_an_ending_daemon_say_so() {
        let (jobs, mut queue) = mpsc::channel(1);
        let waiting = call(&jobs, false);
        let job = queue.recv().await.unwrap();
        let fills = call(&jobs, false);
        while queue.is_empty() {
            tokio::task::yield_now().await;
        }
        assert_eq!(call(&jobs, false).await.unwrap(), Code::ResourceExhausted);
        drop(job);
        assert_eq!(waiting.await.unwrap(), Code::Unavailable);
        queue.close();
        assert_eq!(call(&jobs, false).await.unwrap(), Code::Unavailable);
        drop(queue.recv().await);
        assert_eq!(fills.await.unwrap(), Code::Unavailable);
    }

    #[tokio::test]
    async fn a_queue_that_users_have_filled_still_takes_requests_of_root() {
        const OF_ROOT: usize = REQUESTS_MAX / ROOT_PLACES_PART;
        let (jobs, mut queue) = mpsc::channel(REQUESTS_MAX);
        let asked: Vec<_> = (0..REQUESTS_MAX).map(|_| call(&jobs, false)).collect();
        while queue.len() < REQUESTS_MAX - OF_ROOT {
            tokio::task::yield_now().await;
        }
        assert_eq!(call(&jobs, false).await.unwrap(), Code::ResourceExhausted);
        let of_root = call(&jobs, true);
        while queue.len() <= REQUESTS_MAX - OF_ROOT {
            tokio::task::yield_now().await;
        }
        queue.close();
        while queue.recv().await.is_some() {}
        assert_eq!(of_root.await.unwrap(), Code::Unavailable, "it was in the queue");
        drop(asked);
    }
}
