//! Runs restic for the volumes of this machine.
//!
//! A copy has two passes. The first uploads a *draft* while the replicas run. For the second they
//! pause, so that all files are from one moment. It has little left to upload. Only a snapshot with
//! the tag [`COMPLETE`] is ever restored, so a copy that breaks off does no harm.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::{Context, Result, bail, ensure};
use data_encoding::HEXLOWER;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use sdk::control::error_text;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use work_model::NodeId;
use work_runtime::channel::{Channel, Output};
use work_runtime::limits::CHUNK_BYTES;
use work_runtime::transfer::{COMPLETE, Restic, ResticCommand, Volume};

use super::{Coverage, Plan, date, repository};
use crate::access::DEPLOY;
use crate::agent::Agent;
use crate::calls::Call;
use crate::limits::{
    BACKUP_CHECK_INTERVAL, BACKUP_RETRY, FAILURE_MAX, REPOSITORY_SILENCE_MAX, REPOSITORY_WAIT,
    SNAPSHOTS_BYTES_MAX,
};
use crate::operation::{Meter, Operation, await_ready, while_attended};
use crate::volumes::access::Lock;
use crate::volumes::names;
use crate::volumes::register::{Attempt, Entry, if_past};
use crate::volumes::transfer::Delivery;

/// An element of `restic snapshots --json`.
#[derive(Deserialize)]
struct Snapshot {
    id: String,
    time: String,
    paths: Vec<String>,
    tags: Option<Vec<String>>,
}

/// The result of [`Operation::Restore`].
#[derive(Serialize, Deserialize)]
pub(super) struct Restored {
    pub(super) copied_unix: u64,
    pub(super) entries: Vec<Entry>,
}

/// The sole use of a repository.
struct Session<'a> {
    agent: &'a Agent,
    plan: &'a Plan,
    /// The machine of the repository.
    store: NodeId,
    /// The session lasts as long as this operation.
    reservation: Channel,
    is_new: bool,
    /// The traffic with the repository, in both directions.
    bytes: Rc<Cell<u64>>,
    _turn: MutexGuard<'a, ()>,
}

/// Publishes the result of a copy, also if it is cancelled.
struct Attempts<'a> {
    agent: &'a Agent,
    volumes: &'a [Volume],
    result: Option<Attempt>,
}

/// Makes the copies that are due.
pub(crate) async fn follow_schedules(agent: Rc<Agent>) {
    let mut failures = BTreeMap::<String, Instant>::new();
    loop {
        sleep(BACKUP_CHECK_INTERVAL).await;
        failures.retain(|_, time| time.elapsed() < BACKUP_RETRY);
        let now_unix = sdk::unix_time().as_secs();
        let is_due = |plan: &Plan| {
            let is_due = |entry: &Entry| plan.due_unix(entry).is_some_and(|due| due <= now_unix);
            let is_locked = |entry: &Entry| agent.is_locked(&entry.volume.label);
            let held = held(&agent, plan);
            held.iter().any(is_due) && !held.iter().any(is_locked)
        };
        for plan in Coverage::of(&agent).0 {
            if !failures.contains_key(&plan.name)
                && is_due(&plan)
                && let Err(error) = copy(&agent, &plan, None).await
            {
                tracing::warn!("cannot copy {}: {}", plan.name, error_text(&error));
                failures.insert(plan.name, Instant::now());
            }
        }
    }
}

/// See [`Operation::Copy`].
pub(crate) async fn on_request(
    agent: &Agent,
    caller: &str,
    name: &str,
    client: &Output,
) -> Result<String> {
    let plan = require_plan(agent, caller, name)?;
    copy(agent, &plan, Some(client)).await?;
    Ok(String::new())
}

/// See [`Operation::ListCopies`].
pub(crate) async fn list(agent: &Agent, caller: &str, name: &str) -> Result<String> {
    let plan = require_plan(agent, caller, name)?;
    let snapshots = Session::open(agent, &plan).await?.snapshots().await?;
    let complete = snapshots.iter().filter(|snapshot| snapshot.is_complete());
    let times = Vec::from_iter(complete.map(Snapshot::time_unix));
    Ok(serde_json::to_string(&times)?)
}

/// See [`Operation::Restore`]. All volumes come from one snapshot. Those that it lacks stay as they
/// are.
pub(crate) async fn restore(
    agent: &Agent,
    caller: &str,
    name: &str,
    mut delivery: Delivery,
    until_unix: Option<u64>,
    client: &mut Channel,
) -> Result<String> {
    let plan = require_plan(agent, caller, name)?;
    let is_covered = |it: &Entry| plan.entries.iter().any(|own| own.volume == it.volume);
    ensure!(
        delivery.entries.iter().all(is_covered),
        "the backup {name} has just changed: try again"
    );
    let lock = delivery.accept(agent, caller).await?;

    let Channel { input, output } = client;
    let staged = stage(agent, &plan, &lock.volumes, until_unix, output);
    let snapshot = while_attended(input, staged).await?;
    delivery.entries.retain(|entry| snapshot.has(&entry.volume));
    delivery.take_over(agent, &lock, output).await?;
    Ok(serde_json::to_string(&Restored {
        copied_unix: snapshot.time_unix(),
        entries: delivery.entries,
    })?)
}

async fn stage(
    agent: &Agent,
    plan: &Plan,
    volumes: &[Volume],
    until_unix: Option<u64>,
    client: &Output,
) -> Result<Snapshot> {
    let mut session = Session::open(agent, plan).await?;
    let mut snapshots = session.snapshots().await?;
    snapshots.retain(|snapshot| until_unix.is_none_or(|until| snapshot.time_unix() <= until));
    let latest = snapshots.into_iter().rfind(|it| it.is_copy_of(volumes));
    let snapshot = latest.with_context(|| {
        let before = until_unix.map(|time| format!(" from before {}", date(time)));
        format!(
            "{} has no copy of {}{}: `hopmesh work backup {}` shows all",
            plan.backup.machine,
            names(volumes),
            before.unwrap_or_default(),
            plan.name
        )
    })?;

    let restore = ResticCommand::Restore {
        snapshot: snapshot.id.clone(),
        volumes: volumes
            .iter()
            .filter(|it| snapshot.has(it))
            .cloned()
            .collect(),
    };
    let meter = session.meter("Restoring");
    meter.show(client, session.run(restore)).await?;
    Ok(snapshot)
}

fn require_plan(agent: &Agent, caller: &str, name: &str) -> Result<Plan> {
    agent.access.require(caller, DEPLOY, name)?;
    let plan = Coverage::of(agent).named(name).cloned();
    let machine = &agent.mirror.borrow().node_name;
    plan.with_context(|| format!("{machine} has not received the backup {name}: try again"))
}

/// The volumes of a backup that this machine holds now.
fn held(agent: &Agent, plan: &Plan) -> Vec<Entry> {
    let entries = plan.entries.iter().map(|entry| agent.entry(&entry.volume));
    entries.filter(|it| it.is_held_by(&agent.node.id)).collect()
}

async fn copy(agent: &Agent, plan: &Plan, client: Option<&Output>) -> Result<()> {
    let entries = held(agent, plan);
    ensure!(!entries.is_empty(), "its volumes have moved: try again");
    let lock = Lock::take(agent, entries.iter().map(|it| it.volume.clone()).collect())?;
    let mut attempts = Attempts::start(agent, &lock.volumes);

    let work = async {
        let mut session = Session::open(agent, plan).await?;
        let meter = session.meter("Copying");
        let copied_unix = match client {
            Some(client) => meter.show(client, session.copy(&lock)).await?,
            None => session.copy(&lock).await?,
        };
        // The clock of the backup's author may be ahead of ours.
        let copied_unix = copied_unix.max(plan.since_unix());
        agent.change_settings(|settings| {
            for entry in entries {
                settings.register.merge(&Entry {
                    copied_unix,
                    ..entry
                });
            }
        })
    };
    let result = work.await;
    let reason = |error| sdk::abbreviate(&error_text(error), FAILURE_MAX);
    attempts.result = result.as_ref().err().map(reason).map(Attempt::Failed);
    result
}

impl<'a> Attempts<'a> {
    fn start(agent: &'a Agent, volumes: &'a [Volume]) -> Self {
        let earlier = agent.backups.attempts.borrow();
        let result = volumes
            .iter()
            .find_map(|it| earlier.get(&it.label))
            .cloned();
        drop(earlier);

        let attempts = Self {
            agent,
            volumes,
            result,
        };
        // A failure remains a problem until a copy succeeds.
        attempts.publish(attempts.result.as_ref().or(Some(&Attempt::Running)));
        attempts
    }

    fn publish(&self, attempt: Option<&Attempt>) {
        let mut all = self.agent.backups.attempts.borrow_mut();
        for Volume { label, .. } in self.volumes {
            all.remove(label);
            all.extend(attempt.map(|attempt| (label.clone(), attempt.clone())));
        }
        self.agent.wake.notify_one();
    }
}

impl Drop for Attempts<'_> {
    fn drop(&mut self) {
        self.publish(self.result.as_ref());
    }
}

impl<'a> Session<'a> {
    async fn open(agent: &'a Agent, plan: &'a Plan) -> Result<Self> {
        let turn = timeout(REPOSITORY_WAIT, agent.backups.turn.lock()).await;
        let turn = turn.ok().context("the machine is busy with another copy")?;
        let store = agent.network.borrow().machine_named(&plan.backup.machine)?;
        let open = Operation::OpenRepository(repository::id(&plan.backup));
        let mut reservation = agent.operate(&store, open).await?;
        let ready = timeout(REPOSITORY_WAIT, await_ready(&mut reservation.input)).await;
        let is_busy = || format!("{} is busy with other copies", plan.backup.machine);
        let is_new = ready.ok().with_context(is_busy)?? == repository::NEW;
        Ok(Self {
            agent,
            plan,
            store,
            reservation,
            is_new,
            bytes: Rc::default(),
            _turn: turn,
        })
    }

    fn meter(&self, activity: &str) -> Meter {
        Meter {
            activity: format!("{activity} {}", self.plan.name),
            bytes: self.bytes.clone(),
            total_bytes: None,
        }
    }

    /// Returns the Unix time of the new copy.
    async fn copy(&mut self, lock: &Lock<'_>) -> Result<u64> {
        let volumes = &lock.volumes;
        let snapshots = self.snapshots().await?;
        let first = match self.is_new {
            true => ResticCommand::Init,
            false => ResticCommand::Unlock,
        };
        self.run(first).await?;

        // This comes first, so that it also makes room in a full repository.
        // Ages count from the last copy, so one run with a wrong clock deletes nothing more.
        let latest = snapshots.iter().rfind(|it| it.is_copy_of(volumes));
        let latest_unix = latest.map_or(0, |snapshot| if_past(snapshot.time_unix()));
        let oldest_unix = latest_unix.saturating_sub(self.plan.backup.keep_s);
        let expired = expired(&snapshots, volumes, oldest_unix);
        if !expired.is_empty() {
            self.run(ResticCommand::Forget(expired)).await?;
            self.run(ResticCommand::Prune).await?;
        }

        // The draft cannot be the parent: a file may have changed while it was read.
        let parent = snapshots.iter().rfind(|it| it.is_copy_of(volumes));
        let backup = |tag| ResticCommand::Backup {
            volumes: volumes.clone(),
            parent: parent.map(|snapshot| snapshot.id.clone()),
            tag,
        };
        self.run(backup(None)).await?;

        lock.pause(None).await?;
        let copied_unix = sdk::unix_time().as_secs();
        let tag = HEXLOWER.encode(&sdk::random::<8>());
        self.run(backup(Some(tag.clone()))).await?;
        lock.resume();

        self.run(ResticCommand::Complete(tag)).await?;
        Ok(copied_unix)
    }

    /// The oldest first. Those from the future count as the oldest, because their clock was wrong.
    async fn snapshots(&mut self) -> Result<Vec<Snapshot>> {
        if self.is_new {
            return Ok(vec![]);
        }
        let json = self.run(ResticCommand::Snapshots).await?;
        let snapshots: Option<Vec<Snapshot>> = serde_json::from_slice(&json)?;
        let mut snapshots = snapshots.unwrap_or_default();
        snapshots.sort_by_key(|snapshot| {
            let time = snapshot.time.parse::<jiff::Timestamp>().ok();
            (if_past(snapshot.time_unix()), time)
        });
        Ok(snapshots)
    }

    /// Returns restic's output.
    async fn run(&mut self, command: ResticCommand) -> Result<Vec<u8>> {
        let restic = Restic {
            password: self.plan.backup.password.clone(),
            command,
        };
        let (mut restic, listener) = self.agent.runner.restic(restic).await?;
        let read_output = async {
            let mut output = vec![];
            while let Some(bytes) = restic.input.data().await? {
                output.extend(bytes);
                ensure!(
                    output.len() <= SNAPSHOTS_BYTES_MAX,
                    "it has too many copies"
                );
            }
            restic.input.result().await?;
            Ok(output)
        };
        let tunnel = Tunnel {
            agent: self.agent,
            store: &self.store,
            repository: repository::id(&self.plan.backup),
            bytes: &self.bytes,
            heard: Cell::new(Instant::now()),
        };
        let machine = &self.plan.backup.machine;
        tokio::select! {
            biased;
            ended = self.reservation.input.result() => {
                ended.with_context(|| format!("on {machine}"))?;
                bail!("{machine} has closed the repository")
            }
            failure = tunnel.serve(listener) => failure,
            output = read_output => output,
        }
    }
}

/// Leads restic's connections to the repository.
struct Tunnel<'a> {
    agent: &'a Agent,
    store: &'a str,
    repository: String,
    bytes: &'a Cell<u64>,
    /// The last answer of the repository.
    heard: Cell<Instant>,
}

impl Tunnel<'_> {
    /// Returns only with an error.
    async fn serve<T>(&self, listener: TcpListener) -> Result<T> {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => connections.push(self.carry(accepted?.0)),
                Some(ended) = connections.next() => ended?,
                () = sleep_until(self.heard.get() + REPOSITORY_SILENCE_MAX) => ensure!(
                    self.heard.get().elapsed() < REPOSITORY_SILENCE_MAX,
                    "the machine with the copies has stopped answering: check its disk"
                ),
            }
        }
    }

    async fn carry(&self, restic: TcpStream) -> Result<()> {
        restic.set_nodelay(true)?;
        let call = Call::Repository(self.repository.clone());
        let (_, server) = self.agent.call(self.store, call).await?;
        let (from_server, to_server) = tokio::io::split(server.context("it has sent no stream")?);
        let (from_restic, to_restic) = restic.into_split();
        // restic repeats a request whose connection has ended.
        tokio::select! {
            _ = self.pump(from_restic, to_server, || ()) => Ok(()),
            _ = self.pump(from_server, to_restic, || self.heard.set(Instant::now())) => Ok(()),
        }
    }

    async fn pump(
        &self,
        mut reader: impl AsyncRead + Unpin,
        mut writer: impl AsyncWrite + Unpin,
        on_data: impl Fn(),
    ) -> std::io::Result<()> {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let length @ 1.. = reader.read(&mut buffer).await? {
            writer.write_all(&buffer[..length]).await?;
            writer.flush().await?;
            self.bytes.update(|sum| sum + length as u64);
            on_data();
        }
        Ok(())
    }
}

impl Snapshot {
    fn time_unix(&self) -> u64 {
        let time = self.time.parse::<jiff::Timestamp>().unwrap_or_default();
        time.as_second().try_into().unwrap_or_default()
    }

    fn is_complete(&self) -> bool {
        self.tags.iter().flatten().any(|tag| tag == COMPLETE)
    }

    fn has(&self, volume: &Volume) -> bool {
        self.paths.contains(&volume.path())
    }

    /// Whether it is complete, and has one of these volumes.
    fn is_copy_of(&self, volumes: &[Volume]) -> bool {
        self.is_complete() && volumes.iter().any(|volume| self.has(volume))
    }
}

/// The IDs of the drafts, and of the old copies of these volumes. The latest copy of every volume
/// stays. `snapshots` start with the oldest.
fn expired(snapshots: &[Snapshot], volumes: &[Volume], oldest_unix: u64) -> Vec<String> {
    let mut expired = vec![];
    for (position, snapshot) in snapshots.iter().enumerate() {
        let later = || {
            snapshots[position + 1..]
                .iter()
                .filter(|it| it.is_complete())
        };
        let is_superseded = |path: &String| later().any(|other| other.paths.contains(path));
        let is_old = snapshot.is_copy_of(volumes)
            && snapshot.time_unix() < oldest_unix
            && snapshot.paths.iter().all(is_superseded);
        if is_old || !snapshot.is_complete() {
            expired.push(snapshot.id.clone());
        }
    }
    expired
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_copies_and_drafts_expire_but_never_the_last_copy_of_a_volume() {
        let volume = |name: &str| Volume {
            name: name.into(),
            label: name.into(),
            is_claim: true,
        };
        let snapshot = |id: &str, time_unix, names: &[&str], tag: &str| Snapshot {
            id: id.into(),
            time: date(time_unix),
            paths: names.iter().map(|name| volume(name).path()).collect(),
            tags: Some(vec![tag.into()]),
        };
        let snapshots = [
            snapshot("old", 10, &["db"], COMPLETE),
            snapshot("last of files", 20, &["db", "files"], COMPLETE),
            snapshot("of another machine", 30, &["far"], COMPLETE),
            snapshot("recent", 100, &["db", "far"], COMPLETE),
            snapshot("latest", 110, &["db"], COMPLETE),
            snapshot("interrupted", 120, &["db", "files"], "0a"),
        ];
        let expired = |oldest_unix| expired(&snapshots, &[volume("db")], oldest_unix);
        assert_eq!(expired(100), ["old", "interrupted"]);
        assert_eq!(expired(1000), ["old", "interrupted"]);
        assert_eq!(expired(0), ["interrupted"]);
    }
}
