//! The interface of the two ways to run containers.

use std::time::Duration;

use anyhow::Result;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, sleep, timeout};

use crate::limits::PROGRESS_INTERVAL;
use crate::podman::Podman;
use crate::pods::Pods;
use crate::stream::Client;
use crate::task::Task;

/// A way to run containers.
pub(crate) trait Runtime {
    /// Starts a container that does not exist yet, in its pod's slice and network namespace.
    async fn start(&self, task: &Task) -> Result<()>;
    /// Asks the main process to end, and kills the container after `grace`. The exit code remains.
    async fn terminate(&self, task: &Task, grace: Duration) -> Result<()>;
    /// Stops and removes a container.
    async fn stop(&self, task: &Task) -> Result<()>;
    /// The container's entry in the runtime's own list.
    async fn state(&self, task: &Task) -> Result<State>;
    /// The journal matches that select the container's output.
    fn logs(&self, task: &Task) -> Vec<String>;
    /// Runs a command in the container, and returns the exit code. Kills the command if the client
    /// disconnects.
    async fn exec(
        &self,
        task: &Task,
        command: &[String],
        terminal: bool,
        client: &mut Client,
    ) -> Result<u8>;
    /// Runs a command without input and output. Returns `None` if it was killed after `limit`. Do
    /// not cancel this.
    async fn run(&self, task: &Task, command: &[String], limit: Duration) -> Result<Option<u8>>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Absent,
    Running(Pid),
    /// The container has ended with this exit code, or with 128 plus the signal.
    Ended(u8),
}

/// Selects the runtime of each container.
impl Runtime for Pods {
    async fn start(&self, task: &Task) -> Result<()> {
        match task.container.image {
            Some(_) => Podman.start(task).await,
            None => Runtime::start(&self.bus, task).await,
        }
    }

    async fn terminate(&self, task: &Task, grace: Duration) -> Result<()> {
        match task.container.image {
            Some(_) => Podman.terminate(task, grace).await,
            None => self.bus.terminate(task, grace).await,
        }
    }

    async fn stop(&self, task: &Task) -> Result<()> {
        match task.container.image {
            Some(_) => Podman.stop(task).await,
            None => Runtime::stop(&self.bus, task).await,
        }
    }

    async fn state(&self, task: &Task) -> Result<State> {
        match task.container.image {
            Some(_) => Podman.state(task).await,
            None => self.bus.state(task).await,
        }
    }

    fn logs(&self, task: &Task) -> Vec<String> {
        match task.container.image {
            Some(_) => Podman.logs(task),
            None => self.bus.logs(task),
        }
    }

    async fn exec(
        &self,
        task: &Task,
        command: &[String],
        terminal: bool,
        client: &mut Client,
    ) -> Result<u8> {
        match task.container.image {
            Some(_) => Podman.exec(task, command, terminal, client).await,
            None => self.bus.exec(task, command, terminal, client).await,
        }
    }

    async fn run(&self, task: &Task, command: &[String], limit: Duration) -> Result<Option<u8>> {
        match task.container.image {
            Some(_) => Podman.run(task, command, limit).await,
            None => self.bus.run(task, command, limit).await,
        }
    }
}

/// Waits for the end of a process that is not our child. Returns `None` if its runtime has lost it.
pub(crate) async fn wait(state: impl AsyncFn() -> Result<State>) -> Result<Option<u8>> {
    wait_at_most(Duration::MAX, state).await
}

/// Like [`wait`], but also returns `None` if the process still runs after `limit`. A slow runtime
/// does not cause that.
#[expect(
    deprecated,
    reason = "`AsyncFd::new` is sound with an owned descriptor"
)]
pub(crate) async fn wait_at_most(
    limit: Duration,
    state: impl AsyncFn() -> Result<State>,
) -> Result<Option<u8>> {
    let began = Instant::now();
    loop {
        let pid = match state().await? {
            State::Running(pid) => pid,
            State::Ended(code) => return Ok(Some(code)),
            State::Absent => return Ok(None),
        };
        match pidfd_open(pid, PidfdFlags::empty()) {
            // The process ID may have been reused, so check it again.
            Ok(process) if state().await? == State::Running(pid) => {
                let left = limit.saturating_sub(began.elapsed()).max(PROGRESS_INTERVAL);
                if timeout(left, AsyncFd::new(process)?.readable())
                    .await
                    .is_err()
                {
                    return Ok(None);
                }
            }
            Ok(_) | Err(_) => {}
        }
        sleep(PROGRESS_INTERVAL).await;
    }
}
