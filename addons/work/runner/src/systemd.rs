//! Calls systemd, and runs a program of the machine as a transient service.

use std::os::fd::OwnedFd;
use std::time::Duration;

use anyhow::{Context, Result};
use data_encoding::{BASE64, HEXLOWER};
use rustix::process::{Pid, Signal};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use serde::Serialize;
use tokio::net::unix::pipe::{Receiver, Sender};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use work_model::Frame;
use zbus::wire::{OwnedObjectPath, OwnedVariant, Variant};
use zbus::{Connection, DynamicType, Message};

use crate::limits::{CALL_TIMEOUT, CALLS_MAX, KILLED, PROGRESS_INTERVAL};
use crate::runtime::{Runtime, State, wait, wait_at_most};
use crate::stream::Client;
use crate::task::Task;
use crate::{PROGRAM, sandbox, volumes};

/// Matches the units of all commands.
pub(crate) const COMMANDS: &str = "hopmesh_exec-*.service";
/// CLD_EXITED (waitid(2)).
const EXITED: i32 = 1;
/// A priority of syslog(3).
const LOG_ERR: i32 = 3;
const SYSTEMD: &str = "org.freedesktop.systemd1";

impl Runtime for Bus {
    async fn start(&self, task: &Task) -> Result<()> {
        volumes::prepare(task).await?;
        volumes::remove_scratch(task).await?;
        sandbox::create_temporary(task)?;
        // Earlier mounts may still show the programs from before an upgrade.
        sandbox::unmount_shared(task);
        sandbox::mount_shared(task)?;
        self.start(&unit(task), &["launch"], sandbox::properties(task))
            .await
    }

    async fn terminate(&self, task: &Task, grace: Duration) -> Result<()> {
        let _no_process = self
            .manage("KillUnit", &(unit(task), "main", Signal::TERM.as_raw()))
            .await;
        wait_at_most(grace, async || self.state(task).await).await?;
        self.kill(&unit(task)).await;
        Ok(())
    }

    async fn stop(&self, task: &Task) -> Result<()> {
        self.stop(&unit(task)).await?;
        sandbox::unmount_shared(task);
        volumes::remove_scratch(task).await
    }

    async fn state(&self, task: &Task) -> Result<State> {
        state(self, &unit(task)).await
    }

    fn logs(&self, task: &Task) -> Vec<String> {
        vec![
            format!("_SYSTEMD_UNIT={}", unit(task)),
            format!("SYSLOG_IDENTIFIER={}", task.tag()),
        ]
    }

    async fn exec(
        &self,
        task: &Task,
        command: &[String],
        terminal: bool,
        client: &mut Client,
    ) -> Result<u8> {
        let ([input, output, errors], theirs) = descriptors(terminal)?;
        let window = input.try_clone().ok().filter(|_| terminal);
        let resize = async |ws_col, ws_row| {
            let size = Winsize {
                ws_row,
                ws_col,
                ws_xpixel: 0,
                ws_ypixel: 0,
            };
            let _closed = window.as_ref().map(|window| tcsetwinsize(window, size));
        };
        let input = Sender::from_owned_fd_unchecked(input)?;
        let output = Receiver::from_owned_fd_unchecked(output)?;
        let errors = Receiver::from_owned_fd_unchecked(errors)?;

        let names = [
            "StandardInputFileDescriptor",
            "StandardOutputFileDescriptor",
            "StandardErrorFileDescriptor",
        ];
        let streams = names
            .into_iter()
            .zip(theirs.map(|end| zbus::Fd::from(end).into()));
        let unit = start_command(self, task, command, streams.collect()).await?;

        // systemd keeps its copies of the descriptors open for as long as the unit exists.
        let run = async {
            let code = wait(async || state(self, &unit).await).await;
            self.stop(&unit)
                .await
                .and(code)
                .map(|code| code.unwrap_or(KILLED))
        };
        let Client { inbound, outbound } = client;
        let all = async {
            tokio::try_join!(
                run,
                outbound.copy(output, Frame::Output),
                outbound.copy(errors, Frame::Error)
            )
        };
        let code = tokio::select! {
            all = all => all.map(|(code, ..)| code),
            left = inbound.copy(input, resize) => Err(left),
        };
        self.stop(&unit).await.and(code)
    }

    async fn run(&self, task: &Task, command: &[String], limit: Duration) -> Result<Option<u8>> {
        let settings = vec![
            // The time limit starts when the sandbox exists.
            ("Type", "exec".into()),
            ("StandardOutput", "null".into()),
            ("StandardError", "null".into()),
            // Otherwise each check leaves several lines in the journal.
            ("LogLevelMax", LOG_ERR.into()),
        ];
        let unit = start_command(self, task, command, settings).await?;
        let code = wait_at_most(limit, async || state(self, &unit).await).await;
        self.stop(&unit).await.and(code)
    }
}

/// Starts a command as a unit beside the container's, and returns the unit's name.
async fn start_command(
    bus: &Bus,
    task: &Task,
    command: &[String],
    settings: Properties,
) -> Result<String> {
    // An older runner may have started the container.
    sandbox::mount_shared(task)?;
    let mut properties = sandbox::properties(task);
    properties.extend(
        ["JoinsNamespaceOf", "Requisite", "After"]
            .map(|relation| (relation, vec![unit(task)].into())),
    );
    properties.push(("KillSignal", Signal::KILL.as_raw().into()));
    properties.extend(settings);
    let unit = COMMANDS.replace('*', &HEXLOWER.encode(&sdk::random::<8>()));
    bus.start(
        &unit,
        &["launch", &BASE64.encode(&serde_json::to_vec(command)?)],
        properties,
    )
    .await?;
    Ok(unit)
}

async fn state(bus: &Bus, unit: &str) -> Result<State> {
    let Some(path) = bus.settled(unit).await? else {
        return Ok(State::Absent);
    };
    if let Some(pid) = Pid::from_raw(bus.property::<u32>(&path, "MainPID").await?.try_into()?) {
        return Ok(State::Running(pid));
    }
    let status = u8::try_from(bus.property::<i32>(&path, "ExecMainStatus").await?)?;
    Ok(match bus.property(&path, "ExecMainCode").await? {
        0 if bus.property::<String>(&path, "Result").await? == "success" => State::Absent,
        EXITED => State::Ended(status),
        _ => State::Ended(status | 128),
    })
}

/// Our ends and the command's ends of its standard input, output and error.
fn descriptors(terminal: bool) -> Result<([OwnedFd; 3], [OwnedFd; 3])> {
    let input = std::io::pipe()?;
    let output = std::io::pipe()?;
    let errors = std::io::pipe()?;
    let (ours, theirs) = if terminal {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let ours = openpt(flags)?;
        unlockpt(&ours)?;
        let theirs = ioctl_tiocgptpeer(&ours, flags)?;
        (
            [ours.try_clone()?, ours, errors.0.into()],
            [theirs.try_clone()?, theirs.try_clone()?, theirs],
        )
    } else {
        (
            [input.1.into(), output.0.into(), errors.0.into()],
            [input.0.into(), output.1.into(), errors.1.into()],
        )
    };
    ours.iter()
        .try_for_each(|end| rustix::io::ioctl_fionbio(end, true))?;
    Ok((ours, theirs))
}

pub(crate) fn unit(task: &Task) -> String {
    format!("{}.service", task.id())
}

pub(crate) type Properties = Vec<(&'static str, Variant<'static>)>;
/// The name, description, three states, alias and path of a unit, and the ID, type and path of its
/// job.
type ListedUnit = (
    String,
    String,
    String,
    String,
    String,
    String,
    OwnedObjectPath,
    u32,
    String,
    OwnedObjectPath,
);

/// A unit that systemd has loaded.
pub(crate) struct Unit {
    pub(crate) name: String,
    path: OwnedObjectPath,
    has_job: bool,
}

impl From<ListedUnit> for Unit {
    fn from(listed: ListedUnit) -> Self {
        let (name, _description, _load, _active, _sub, _alias, path, job_id, _job_type, _job_path) =
            listed;
        Self {
            name,
            path,
            has_job: job_id != 0,
        }
    }
}

/// Calls to systemd (org.freedesktop.systemd1(5)).
pub(crate) struct Bus {
    pub(crate) connection: Connection,
    calls: Semaphore,
}

impl Bus {
    pub(crate) async fn connect() -> Result<Self> {
        let connection = Connection::system()
            .await
            .context("cannot reach systemd; is dbus running?")?;
        Ok(Self {
            connection,
            calls: Semaphore::new(CALLS_MAX),
        })
    }

    /// Starts this program as a transient service.
    pub(crate) async fn start(
        &self,
        unit: &str,
        arguments: &[&str],
        properties: Properties,
    ) -> Result<()> {
        self.start_program(unit, &[&[PROGRAM], arguments].concat(), properties)
            .await
    }

    /// Starts any program as a transient service. `command` begins with its path.
    pub(crate) async fn start_program(
        &self,
        unit: &str,
        command: &[&str],
        mut properties: Properties,
    ) -> Result<()> {
        let command: Vec<String> = command.iter().map(|text| (*text).into()).collect();
        properties.push((
            "ExecStart",
            vec![(command[0].clone(), command, false)].into(),
        ));
        self.manage(
            "StartTransientUnit",
            &(unit, "fail", properties, Vec::<(&str, Properties)>::new()),
        )
        .await?;
        Ok(())
    }

    /// Waits until the unit has stopped, and frees its name. The unit need not exist.
    pub(crate) async fn stop(&self, unit: &str) -> Result<()> {
        if !self.units(unit).await?.is_empty() {
            let stopped = self.manage("StopUnit", &(unit, "replace")).await;
            if self.settled(unit).await?.is_some() {
                stopped?;
                let _already_gone = self.manage("ResetFailedUnit", &(unit,)).await;
            }
        }
        Ok(())
    }

    pub(crate) async fn kill(&self, unit: &str) {
        let _no_process = self
            .manage("KillUnit", &(unit, "all", Signal::KILL.as_raw()))
            .await;
    }

    /// Changes a unit until the next boot.
    pub(crate) async fn set(&self, unit: &str, properties: Properties) -> Result<()> {
        self.manage("SetUnitProperties", &(unit, true, properties))
            .await
            .map(drop)
    }

    /// Waits until the unit has no job, and returns its path if it exists.
    pub(crate) async fn settled(&self, unit: &str) -> Result<Option<OwnedObjectPath>> {
        let wait = async {
            loop {
                match self.units(unit).await?.pop() {
                    Some(found) if found.has_job => sleep(PROGRESS_INTERVAL).await,
                    found => return Ok(found.map(|found| found.path)),
                }
            }
        };
        timeout(CALL_TIMEOUT, wait)
            .await
            .with_context(|| format!("{unit} is stuck; see `systemctl list-jobs`"))?
    }

    pub(crate) async fn units(&self, pattern: &str) -> Result<Vec<Unit>> {
        let reply = self
            .manage("ListUnitsByPatterns", &(Vec::<&str>::new(), vec![pattern]))
            .await?;
        let listed: Vec<ListedUnit> = reply.body().deserialize()?;
        Ok(listed.into_iter().map(Unit::from).collect())
    }

    /// A property of a service.
    pub(crate) async fn property<T: TryFrom<OwnedVariant>>(
        &self,
        path: &str,
        name: &str,
    ) -> Result<T> {
        let body = ("org.freedesktop.systemd1.Service", name);
        let reply = self
            .call(path, "org.freedesktop.DBus.Properties", "Get", &body)
            .await?;
        reply
            .body()
            .deserialize::<OwnedVariant>()?
            .try_into()
            .ok()
            .context("systemd has sent another type")
    }

    async fn manage(&self, method: &str, body: &(impl Serialize + DynamicType)) -> Result<Message> {
        self.call(
            "/org/freedesktop/systemd1",
            "org.freedesktop.systemd1.Manager",
            method,
            body,
        )
        .await
    }

    async fn call(
        &self,
        path: &str,
        interface: &str,
        method: &str,
        body: &(impl Serialize + DynamicType),
    ) -> Result<Message> {
        let _permit = self.calls.acquire().await?;
        let call = self
            .connection
            .call_method(Some(SYSTEMD), path, Some(interface), method, body);
        let reply = timeout(CALL_TIMEOUT, call)
            .await
            .context("systemd does not answer")?;
        reply.with_context(|| format!("{method} has failed"))
    }
}

/// The limits of a service or slice. 0 means none.
pub(crate) fn limits(memory_bytes: u64, millicpus: u32) -> Properties {
    let limit = |value| Variant::from(if value == 0 { u64::MAX } else { value });
    vec![
        ("MemoryMax", limit(memory_bytes)),
        ("MemorySwapMax", 0_u64.into()),
        ("CPUQuotaPerSecUSec", limit(u64::from(millicpus) * 1000)),
    ]
}
