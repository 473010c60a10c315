//! Keeps one container running. Neither systemd 252 nor podman can restart with a growing pause, or knows about fences.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::io::unix::AsyncFd;
use tokio::sync::Mutex;
use tokio::time::sleep;
use work_model::Container;

use crate::limits::{PROGRESS_INTERVAL, RESTART_FIRST, RESTART_MAX};
use crate::name::Name;
use crate::stream::Client;
use crate::{fence, offer};

/// A way to run containers.
pub(crate) trait Runtime {
    /// Fetches everything that a start needs. This may be cancelled.
    async fn prepare(&self, _: &Task) -> Result<()> {
        Ok(())
    }
    /// Starts a container that does not exist yet, in its pod's slice and network namespace.
    async fn start(&self, task: &Task) -> Result<()>;
    /// Stops and removes a container.
    async fn stop(&self, task: &Task) -> Result<()>;
    /// The container's entry in the runtime's own list.
    async fn state(&self, task: &Task) -> Result<State>;
    /// The journal matches that select the container's output.
    fn logs(&self, task: &Task) -> Vec<String>;
    /// Runs a command in the container, and returns the exit code. Kills the command if the client
    /// disconnects.
    async fn exec(&self, task: &Task, command: &[String], terminal: bool, client: &mut Client) -> Result<u8>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Absent,
    Running(Pid),
    /// The container has ended with this exit code, or with 128 plus the signal.
    Ended(u8),
}

/// The state of a container for the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Health {
    Starting,
    Running,
    Failed(String),
}

/// A container of a pod, after [`work_runtime::check`].
pub(crate) struct Task {
    pub(crate) name: Name,
    pub(crate) container: Container,
}

impl Task {
    pub(crate) fn id(&self) -> String {
        self.name.container(&self.container.name)
    }

    /// Its identifier in the journal.
    pub(crate) fn tag(&self) -> String {
        format!("{}.{:08x}", self.name.pod, self.name.number(crate::pods::INSTANCE).unwrap_or(0))
    }

    /// The host path of the file that the container sees at `path`.
    pub(crate) fn file(&self, path: &str) -> String {
        // systemd mounts over the root's /run before it mounts files there.
        let beside = if path.starts_with("/run/") { ".covered" } else { "" };
        format!("{}/{}{beside}{path}", self.name.path("started").display(), self.container.name)
    }

    /// Creates a file unless it exists. The file may be a script.
    pub(crate) fn add_file(&self, path: &str, content: &[u8]) -> Result<()> {
        let file = self.file(path);
        if !Path::new(&file).exists() {
            Path::new(&file).parent().map_or(Ok(()), fs::create_dir_all)?;
            let created = File::options().write(true).create_new(true).mode(0o555).open(file);
            created.with_context(|| format!("cannot create {path}"))?.write_all(content)?;
        }
        Ok(())
    }

    /// The path of each volume in the container, and its source relative to [`crate::name::PRIVATE`].
    pub(crate) fn volumes(&self) -> impl Iterator<Item = (&str, String)> {
        let volumes = self.container.volumes.iter();
        volumes.map(|(path, volume)| {
            (&**path, format!("{}/{}", self.name.volumes(volume.is_persistent), volume.name))
        })
    }
}

/// Adopts or starts the container, and restarts it until the fence. The holder of `lock` may cancel this.
pub(crate) async fn supervise(
    runtime: &impl Runtime,
    task: &Task,
    lock: &Mutex<()>,
    report: impl Fn(Health),
) {
    let mut pause = RESTART_FIRST;
    loop {
        let started = Instant::now();
        let ended = run(runtime, task, lock, &report).await;
        // A pod that is being stopped has not failed.
        let locked = lock.lock().await;
        let fenced = fence::require_open(&task.name);
        let name = &task.container.name;
        let is_fenced = fenced.is_err();
        let has_ended = ended.is_ok();
        report(Health::Failed(match fenced.and(ended) {
            Ok(137) => format!("{name} was killed; it may need more memory"),
            Ok(code) => format!("{name} has ended with exit code {code}; see its log"),
            Err(error) => format!("{error:#}"),
        }));
        if (has_ended || is_fenced)
            && let Err(error) = runtime.stop(task).await
        {
            tracing::warn!("cannot remove {}: {error:#}", task.id());
        }
        drop(locked);
        if is_fenced {
            return;
        }
        if started.elapsed() > RESTART_MAX {
            pause = RESTART_FIRST;
        }
        sleep(pause).await;
        pause = RESTART_MAX.min(pause * 2);
    }
}

async fn run(runtime: &impl Runtime, task: &Task, lock: &Mutex<()>, report: &impl Fn(Health)) -> Result<u8> {
    if runtime.state(task).await? == State::Absent {
        offer::require_room(&task.name.network)?;
        runtime.prepare(task).await?;
        let _locked = lock.lock().await;
        fence::require_open(&task.name)?;
        runtime.start(task).await?;
    }
    fence::require_open(&task.name)?;
    report(Health::Running);
    wait(async || runtime.state(task).await).await
}

/// Waits for the end of a process that is not our child.
#[expect(deprecated, reason = "`AsyncFd::new` is sound with an owned descriptor")]
pub(crate) async fn wait(state: impl AsyncFn() -> Result<State>) -> Result<u8> {
    loop {
        let pid = match state().await? {
            State::Running(pid) => pid,
            State::Ended(code) => return Ok(code),
            State::Absent => anyhow::bail!("the process was stopped on its machine"),
        };
        match pidfd_open(pid, PidfdFlags::empty()) {
            // The process ID may have been reused, so check it again.
            Ok(process) if state().await? == State::Running(pid) => {
                drop(AsyncFd::new(process)?.readable().await?)
            }
            Ok(_) | Err(_) => {}
        }
        sleep(PROGRESS_INTERVAL).await;
    }
}
