//! Serves streams: logs, commands, main processes and ports.

use std::fs::File;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use rustix::fs::{FsWord, Mode, OFlags, fstatfs, open};
use tokio::io::AsyncWrite;
use tokio::net::TcpStream;
use tokio::net::unix::pipe::Sender;
use tokio::time::timeout;
use work_model::{Attach, Frame, Input};

use crate::health::Health;
use crate::limits::CALL_TIMEOUT;
use crate::name::Name;
use crate::pods::Pods;
use crate::runtime::{Runtime, State};
use crate::stream::{Client, Journal};
use crate::task::Task;
use crate::{fence, podman, probe, volumes};

/// PIPEFS_MAGIC (statfs(2)).
const PIPES: FsWord = 0x5049_5045;

/// The container that a request concerns.
pub(crate) fn find(pods: &Pods, name: &Name, request: &Attach) -> Result<Rc<Task>> {
    let container = match request {
        Attach::Logs { container, .. }
        | Attach::Exec { container, .. }
        | Attach::Main { container } => container,
        Attach::Port(_) => &None,
    };
    let all = pods.all.borrow();
    let entry = all.get(name).filter(|entry| !entry.containers.is_empty());
    let mut containers = entry
        .with_context(|| format!("{} is not started", name.pod))?
        .containers
        .iter();
    let found = containers.find(|(task, _)| {
        container
            .as_ref()
            .is_none_or(|name| *name == task.container.name)
    });
    let (task, health) =
        found.with_context(|| format!("{} has no container of that name", name.pod))?;
    let is_possible = match request {
        Attach::Logs { .. } | Attach::Port(_) => true,
        Attach::Exec { .. } => fence::require_open(name).map(|()| health.is_running())?,
        Attach::Main { .. } => health.is_running() || health.code().is_some(),
    };
    ensure!(is_possible, "{} is not running; see its log", name.pod);
    Ok(Rc::clone(task))
}

pub(crate) async fn relay(
    pods: &Pods,
    task: &Task,
    request: Attach,
    mut client: Client,
) -> Result<()> {
    let code = match request {
        Attach::Logs {
            follow,
            tail,
            timestamps,
            ..
        } => {
            let start = tail.map_or("--no-tail".into(), |lines| format!("--lines={lines}"));
            let journal = Journal {
                matches: pods.logs(task),
                start,
                timestamps,
            };
            let ended = pods.until(&task.name, |containers| {
                matches!(containers[task.index].1, Health::Ended(..))
            });
            client
                .journal(journal, follow.then_some(ended), tokio::io::sink())
                .await
        }
        Attach::Exec {
            command, terminal, ..
        } => pods.exec(task, &command, terminal, &mut client).await,
        Attach::Main { .. } => main(pods, task, &mut client).await,
        Attach::Port(port) => forward(&task.name, port, &mut client).await,
    };
    client.finish(code).await
}

async fn main(pods: &Pods, task: &Task, client: &mut Client) -> Result<u8> {
    let container = &task.container;
    // The supervisor removes an ended container, so only it knows the code. It is awaited before a
    // restart hides it.
    let code = std::cell::Cell::new(None);
    let ended = || {
        pods.until(&task.name, |containers| {
            code.set(code.get().or(containers[task.index].1.code()));
            code.get().is_some()
        })
    };
    let copy = async {
        let State::Running(pid) = pods.state(task).await? else {
            return Ok(());
        };
        if container.has_terminal || container.input == Input::Once {
            return podman::attach_main(task, client).await;
        }
        // podman would close the input when the first client leaves.
        let input: Box<dyn AsyncWrite + Unpin> = match container.input {
            Input::Open => Box::new(open_input(pid.as_raw_pid())?),
            Input::Closed | Input::Once => Box::new(tokio::io::sink()),
        };
        let start = format!("--since=@{:.6}", sdk::unix_time().as_secs_f64());
        client
            .journal(
                Journal {
                    matches: pods.logs(task),
                    start,
                    timestamps: false,
                },
                Some(ended()),
                input,
            )
            .await
            .map(drop)
    };
    tokio::try_join!(copy, async {
        ended().await;
        Ok(())
    })?;
    code.get().context("the replica was stopped")
}

/// Opens the writing end of a process's input. The process may have replaced it, so only an
/// anonymous pipe is accepted.
fn open_input(pid: i32) -> Result<Sender> {
    let handle = File::from(open(
        format!("/proc/{pid}/fd/0"),
        OFlags::PATH | OFlags::CLOEXEC,
        Mode::empty(),
    )?);
    ensure!(
        fstatfs(&handle)?.f_type == PIPES,
        "the process has closed its input"
    );
    Ok(tokio::net::unix::pipe::OpenOptions::new().open_sender(volumes::reopened(&handle))?)
}

async fn forward(name: &Name, port: u16, client: &mut Client) -> Result<u8> {
    let (output, input) = timeout(CALL_TIMEOUT, connect(name, port))
        .await??
        .into_split();
    tokio::select! {
        copied = client.outbound.copy(output, Frame::Output) => copied.map(|()| 0),
        left = client.inbound.copy(input, async |_, _| ()) => Err(left),
    }
}

async fn connect(name: &Name, port: u16) -> Result<TcpStream> {
    if let Ok(stream) = probe::connect(name, Ipv4Addr::LOCALHOST.into(), port).await? {
        return Ok(stream);
    }
    let connected = probe::connect(name, Ipv6Addr::LOCALHOST.into(), port).await?;
    connected.with_context(|| {
        format!(
            "nothing listens on port {port} of {}'s loopback interface",
            name.pod
        )
    })
}
