//! The agent's answers to the command line.

mod offer;

use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::join_all;
use sdk::Screen;
use sdk::control::Caller;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use work_consensus::owner;
use work_model::{
    Attach, Cluster, Content, Key, Kind, Labels, Machine, Manifest, Mode, Phase, Replica, State,
    Workload,
};
use work_placement::{Head, Obstacle, Verdict};
use work_runtime::channel::{Channel, Output};

use self::offer::{offer, offer_backups, share};
use crate::access::DEPLOY;
use crate::agent::Agent;
use crate::authors::unprotected_workloads;
use crate::backups::{self, Coverage};
use crate::calls::{self, Call};
use crate::objects::{Change, workload_key};
use crate::operation::{self, while_attended};
use crate::project::Target;
use crate::replacement::Definition;
use crate::terms::Terms;
use crate::{project, pull, replacement, volumes};

/// The annotation of `kubectl rollout restart`.
pub(crate) const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Run(String, Definition),
    /// Creates the claims that need a first content. Returns each seed with its machine.
    Prepare(Target),
    List(Screen),
    Scale(String, u32),
    Stop(String),
    Volumes(Screen),
    DeleteVolume {
        name: String,
        machine: Option<String>,
    },
    Abandon(String),
    Undrain(String),
    Why(String, Screen),
    Offer(Option<Terms>),
    /// Sets the bytes for the copies of other machines.
    OfferBackups(Option<u64>),
    Kubeconfig,
    /// Lists the reachable replicas of `WORKLOAD` or `ORDINAL.WORKLOAD`.
    Find(String),
    /// Attaches to a replica. Frames follow the reply.
    Attach(Replica, Attach),
    /// Chunks follow the reply. The last one has the report.
    Start(Task),
}

/// A command that may take long.
#[derive(Serialize, Deserialize)]
pub(crate) enum Task {
    Up(Target),
    Pull(Target),
    Down(Target, project::Volumes),
    Restart(String),
    Drain {
        node: String,
        moves_volumes: bool,
    },
    Export {
        name: String,
        machine: Option<String>,
    },
    Import(volumes::commands::Import),
    Move {
        name: String,
        to: String,
    },
    Backup(String, backups::commands::Action),
    Restore(backups::commands::Restore),
}

/// The result of a command, for people and for programs.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) text: String,
    pub(crate) json: Value,
}

pub(crate) async fn answer(agent: &Rc<Agent>, request: Request, mut caller: Caller) {
    if let Err(error) = caller.require_operator() {
        return caller.reply::<Report>(Err(error)).await;
    }
    let report = match request {
        Request::Run(name, definition) => run(agent, &name, definition).await,
        Request::Prepare(target) => project::prepare(agent, target).await,
        Request::List(screen) => Ok(list(agent, screen)),
        Request::Scale(name, replicas) => scale(agent, &name, replicas).await,
        Request::Stop(name) => stop(agent, &name).await,
        Request::Volumes(screen) => Ok(volumes::listing::list(agent, screen).await),
        Request::DeleteVolume { name, machine } => {
            volumes::listing::delete(agent, &name, machine.as_deref()).await
        }
        Request::Abandon(name) => volumes::commands::abandon(agent, &name).await,
        Request::Undrain(node) => {
            set_drained(agent, &node, false, format!("{node} takes replicas again.")).await
        }
        Request::Why(name, screen) => why(agent, &name, screen).await,
        Request::Offer(terms) => offer(agent, terms).await,
        Request::OfferBackups(bytes) => offer_backups(agent, bytes),
        Request::Kubeconfig => Ok(kubeconfig(agent)),
        Request::Find(name) => find(agent, &name),
        Request::Attach(replica, request) => match agent.attach(&replica, request).await {
            Ok(stream) => {
                caller.reply(Ok(Report::default())).await;
                return calls::splice(Box::new(caller.stream), stream).await;
            }
            Err(error) => Err(error.into()),
        },
        Request::Start(task) => {
            let agent = agent.clone();
            let stream = operation::spawn(async move |client| {
                Ok(serde_json::to_string(
                    &perform(&agent, task, client).await?,
                )?)
            });
            caller.reply(Ok(Report::default())).await;
            return calls::splice(Box::new(caller.stream), stream).await;
        }
    };
    caller.reply(report).await;
}

/// Moves and copies end when the user leaves. The other tasks complete their changes.
async fn perform(agent: &Agent, task: Task, client: &mut Channel) -> Result<Report> {
    let Channel { input, output } = client;
    match task {
        Task::Up(target) => project::up(agent, target, output).await,
        Task::Pull(target) => pull::pull(agent, &target, output).await,
        Task::Down(target, volumes) => project::down(agent, &target, volumes, output).await,
        Task::Restart(name) => restart(agent, &name, output).await,
        Task::Import(import) => volumes::commands::import(agent, import, client).await,
        Task::Drain {
            node,
            moves_volumes,
        } => while_attended(input, drain(agent, &node, moves_volumes, output)).await,
        Task::Export { name, machine } => {
            let export = volumes::commands::export(agent, &name, machine.as_deref(), output);
            while_attended(input, export).await
        }
        Task::Move { name, to } => {
            while_attended(input, volumes::commands::move_to(agent, &name, &to, output)).await
        }
        Task::Backup(name, action) => {
            while_attended(
                input,
                backups::commands::backup(agent, &name, action, output),
            )
            .await
        }
        Task::Restore(request) => {
            while_attended(input, backups::commands::restore(agent, request, output)).await
        }
    }
}

async fn run(agent: &Agent, name: &str, definition: Definition) -> Result<Report> {
    let mut workload = replacement::complete(agent, name, definition).await?;
    let count = match workload.replicas {
        1 => String::new(),
        replicas => format!(" with {replicas} replicas"),
    };
    // This label lets a service select the workload, as after `kubectl create deployment`.
    workload.template.labels.insert("app".into(), name.into());
    let manifest = Manifest {
        content: Content::Workload(workload),
        kubernetes: None,
        reach: None,
        origin: None,
    };
    let has_offers = agent
        .state
        .borrow()
        .machines
        .iter()
        .any(|machine| machine.offer.is_some());
    let next = if has_offers {
        "`hopmesh work list` shows its replicas"
    } else {
        "it starts when a machine runs `hopmesh work offer`"
    };
    submit(
        agent,
        workload_key(name),
        Some(manifest),
        Change::Whole,
        format!("Submitted {name}{count}; {next}."),
    )
    .await
}

async fn scale(agent: &Agent, name: &str, replicas: u32) -> Result<Report> {
    let (key, manifest) = edit(agent, name, |workload| {
        ensure!(
            workload.mode == Mode::Replicated,
            "{name} is a job or a daemon: change it in its file"
        );
        workload.replicas = replicas;
        Ok(())
    })?;
    submit(
        agent,
        key,
        Some(manifest),
        Change::Edit,
        format!("Scaled {name} to {replicas}."),
    )
    .await
}

async fn restart(agent: &Agent, name: &str, client: &Output) -> Result<Report> {
    let (key, mut manifest) = edit(agent, name, |workload| {
        workload
            .template
            .annotations
            .insert(RESTARTED_AT.into(), jiff::Timestamp::now().to_string());
        Ok(())
    })?;
    pull::refresh(agent, name, &mut manifest, client).await;
    submit(
        agent,
        key,
        Some(manifest),
        Change::Edit,
        format!("Replacing the replicas of {name}."),
    )
    .await
}

fn edit(
    agent: &Agent,
    name: &str,
    change: impl FnOnce(&mut Workload) -> Result<()>,
) -> Result<(Key, Manifest)> {
    let key = agent.require_workload(name)?;
    agent.access.require(&agent.node.id, DEPLOY, name)?;
    let mut manifest = agent
        .manifest(&key)
        .with_context(|| format!("the manifest of {name} has not arrived: try again"))?;
    if let Content::Workload(workload) = &mut manifest.content {
        change(workload)?;
    }
    Ok((key, manifest))
}

async fn stop(agent: &Agent, name: &str) -> Result<Report> {
    submit(
        agent,
        agent.require_workload(name)?,
        None,
        Change::Whole,
        format!("Deleted {name}; its replicas are stopping."),
    )
    .await
}

async fn drain(agent: &Agent, node: &str, moves_volumes: bool, client: &Output) -> Result<Report> {
    let text = format!("Draining {node} until `hopmesh work drain {node} --undo`.");
    let mut report = set_drained(agent, node, true, text).await?;
    let lines = match moves_volumes {
        true => volumes::commands::evacuate(agent, node, client).await?,
        false => vec!["Replicas with volumes stay.".into()],
    };
    report
        .text
        .extend(lines.iter().map(|line| format!("\n{line}")));
    Ok(report)
}

async fn set_drained(agent: &Agent, node: &str, is_drained: bool, text: String) -> Result<Report> {
    let key = Key {
        kind: Kind::Node,
        name: node.into(),
    };
    let is_known = agent
        .state
        .borrow()
        .machines
        .iter()
        .any(|machine| machine.name == node);
    let (labels, kubernetes) = match agent.manifest(&key) {
        Some(Manifest {
            content: Content::Node { labels, .. },
            kubernetes,
            ..
        }) => (labels, kubernetes),
        _ if is_known => (Labels::new(), None),
        _ => bail!("{node} has no agent: `hopmesh work list` shows the machines"),
    };
    let content = Content::Node {
        is_cordoned: is_drained,
        is_drained,
        labels,
    };
    submit(
        agent,
        key,
        Some(Manifest {
            content,
            kubernetes,
            reach: None,
            origin: None,
        }),
        Change::Edit,
        text,
    )
    .await
}

async fn submit(
    agent: &Agent,
    key: Key,
    manifest: Option<Manifest>,
    change: Change,
    mut text: String,
) -> Result<Report> {
    let copies = agent.submit(&key, manifest, change).await?;
    if copies.is_empty() {
        text += "\nNo other machine has this change yet: keep this one on.";
    }
    Ok(Report {
        text,
        json: json!({"name": key.name, "copies": copies}),
    })
}

fn kubeconfig(agent: &Agent) -> Report {
    let settings = agent.settings.borrow();
    let text = work_kube::kubeconfig(
        &agent.options.network,
        settings.kube_port,
        &settings.kube_secret,
    );
    Report {
        json: json!({"kubeconfig": text}),
        text,
    }
}

fn find(agent: &Agent, name: &str) -> Result<Report> {
    let workload = name.rsplit('.').next().unwrap_or(name);
    agent.require_workload(owner(workload))?;
    let mut replicas = agent.state.borrow().replicas.clone();
    replicas.retain(|replica| {
        let is_named =
            name == replica.workload || name == format!("{}.{}", replica.ordinal, replica.workload);
        is_named && !matches!(replica.phase, Phase::Pending | Phase::Lost)
    });
    ensure!(
        !replicas.is_empty(),
        "{name} is not running: see `hopmesh work why {workload}`"
    );
    Ok(Report {
        text: String::new(),
        json: json!(replicas),
    })
}

fn list(agent: &Agent, screen: Screen) -> Report {
    let state = &*agent.state.borrow();
    let problems = problems(agent);
    let mut rows = vec![];
    let mut workloads = vec![];
    for (Key { name, .. }, object) in &state.objects {
        let Content::Workload(workload) = &object.manifest.content else {
            continue;
        };
        let replicas = || state.replicas.iter().filter(|one| one.workload == *name);
        let count = |phase| replicas().filter(|one| one.phase == phase).count();
        let ready = count(Phase::Ready);
        let progress = match &workload.mode {
            Mode::Replicated => format!("{ready}/{}", workload.replicas),
            Mode::Daemon => format!("{ready}/{}", replicas().count()),
            Mode::Job(_) if count(Phase::Failed) > 0 => "failed".into(),
            Mode::Job(_) if count(Phase::Succeeded) > 0 => {
                format!(
                    "{}/{} succeeded",
                    count(Phase::Succeeded),
                    workload.replicas
                )
            }
            Mode::Job(job) => format!("{ready}/{}", workload.replicas.min(job.parallelism)),
            Mode::Scheduled(_, schedule) => format!("at {}", schedule.cron),
        };
        rows.push([name.clone(), progress.clone(), object.author.clone()]);
        workloads.push(json!({
            "name": name, "replicas": workload.replicas, "ready": ready, "progress": progress, "author": object.author,
        }));
    }
    let hint = if rows.is_empty() && problems.is_empty() {
        "No workloads. Start one with `hopmesh work run`.\n\n"
    } else {
        ""
    };
    let machine = |one: &Machine| {
        let offer = if one.is_alive {
            share(one.offer.as_ref())
        } else {
            String::new()
        };
        [one.name.clone(), condition(state, one).into(), offer]
    };
    let machines = table(
        screen,
        ["MACHINE", "STATE", "OFFER"],
        state.machines.iter().map(machine).collect(),
    );
    let problem_rows = problems
        .iter()
        .map(|(name, text)| [name.clone(), text.clone()]);
    let details = table(screen, ["WORKLOAD", "PROBLEM"], problem_rows.collect())
        + &replica_table(screen, &state.replicas);
    let volumes = volume_table(agent, screen);
    let workload_table = table(screen, ["WORKLOAD", "READY", "AUTHOR"], rows);
    Report {
        text: workload_table + hint + &details + &volumes.text + &machines,
        json: json!({
            "workloads": workloads,
            "problems": problems,
            "replicas": state.replicas,
            "volumes": volumes.json,
            "machines": state.machines,
        }),
    }
}

/// The volumes with their last copies. Unlike `hopmesh work volumes`, this asks no other machine.
fn volume_table(agent: &Agent, screen: Screen) -> Report {
    let view = &agent.network.borrow().view;
    let coverage = Coverage::of(agent);
    let mut rows = vec![];
    let mut volumes = vec![];
    for entry in agent.visible_volumes() {
        let name = entry.volume.name.clone();
        let machine = entry.machines(view);
        let is_lost = entry.is_lost(view);
        volumes.push(json!({
            "name": name, "machine": machine, "is_lost": is_lost, "copied_unix": coverage.copied_unix(&entry),
        }));
        let place = if is_lost {
            format!("lost with {machine}")
        } else {
            machine
        };
        rows.push([name, place, coverage.last_copy(&entry)]);
    }
    Report {
        text: table(screen, ["VOLUME", "MACHINE", "LAST COPY"], rows),
        json: volumes.into(),
    }
}

/// The workloads whose last version this machine lacks, or that a network policy fails to protect.
fn problems(agent: &Agent) -> BTreeMap<String, String> {
    let store = agent.store.borrow();
    let state = agent.state.borrow();
    let mut problems = BTreeMap::new();
    for (workload, policy) in unprotected_workloads(&store) {
        let text = format!(
            "the NetworkPolicy {policy} selects it without effect, because the policy's author \
             could not deploy it: delete the policy, and create it on a machine that may deploy \
             both"
        );
        problems.insert(workload.to_owned(), text);
    }

    let is_shown = |(key, head): &(&Key, &Head)| {
        key.kind == Kind::Workload && !head.is_gone() && agent.may_read(&agent.node.id, key)
    };
    for (key, head) in store
        .heads
        .iter()
        .filter(is_shown)
        .filter(|(key, _)| store.current(key).is_none())
    {
        let author = state
            .machines
            .iter()
            .find(|one| one.id == head.author)
            .map_or("its author", |one| &one.name);
        problems.insert(
            key.name.clone(),
            format!("waiting for the manifest from {author}: see the agent's log"),
        );
    }
    for (key, _) in agent.orphans().iter().filter(is_shown) {
        problems.insert(
            key.name.clone(),
            "its author may no longer deploy it: stop it, or run it again".into(),
        );
    }
    problems
}

fn condition(state: &State, machine: &Machine) -> &'static str {
    let settings = state.objects.get(&Key {
        kind: Kind::Node,
        name: machine.name.clone(),
    });
    match settings.map(|object| &object.manifest.content) {
        _ if !machine.is_alive => "silent",
        Some(Content::Node {
            is_drained: true, ..
        }) => "drained",
        Some(Content::Node {
            is_cordoned: true, ..
        }) => "cordoned",
        _ if machine.offer.is_none() => "-",
        _ => "ready",
    }
}

async fn why(agent: &Agent, name: &str, screen: Screen) -> Result<Report> {
    agent.require_workload(owner(name))?;
    let verdicts = work_placement::why(&agent.network.borrow().view, name);
    ensure!(
        !verdicts.is_empty(),
        "this machine lacks the manifest of {name}: ask on one that may deploy it"
    );
    let obstacles = join_all(
        verdicts
            .iter()
            .map(|verdict| obstacle(agent, name, verdict)),
    )
    .await;
    let mut rows = vec![];
    let mut machines = vec![];
    for (verdict, obstacle) in verdicts.into_iter().zip(obstacles) {
        machines.push(
            json!({"name": verdict.name, "ordinals": verdict.ordinals, "obstacle": obstacle}),
        );
        let answer = obstacle.map_or("yes".into(), |obstacle| format!("no: it {obstacle}"));
        rows.push([verdict.name, verdict.ordinals.len().to_string(), answer]);
    }
    let mut replicas = agent.state.borrow().replicas.clone();
    replicas.retain(|one| [&one.workload, owner(&one.workload)].contains(&name));
    for vacant in replicas
        .iter_mut()
        .filter(|one| one.node.is_none() && one.workload == name)
    {
        vacant.problem = None;
    }
    let text = replica_table(screen, &replicas)
        + &table(screen, ["MACHINE", "REPLICAS", "CAN TAKE ANOTHER"], rows);
    Ok(Report {
        text,
        json: json!({"replicas": replicas, "machines": machines}),
    })
}

/// Only a machine itself knows why it cannot start a workload.
async fn obstacle(agent: &Agent, name: &str, verdict: &Verdict) -> Option<String> {
    let obstacle = verdict.obstacle.as_ref()?;
    if *obstacle != Obstacle::Unable {
        return Some(obstacle.to_string());
    }
    let answer = agent.call(&verdict.node, Call::Explain(name.into())).await;
    let reason = answer.map_or_else(|error| error.to_string(), |(reason, _)| reason);
    Some(if reason.is_empty() {
        "is still checking it".into()
    } else {
        format!("cannot start it: {reason}")
    })
}

/// The replicas, and then their problems, which would push the state off a narrow screen.
fn replica_table(screen: Screen, replicas: &[Replica]) -> String {
    let name = |one: &Replica| format!("{}.{}", one.ordinal, one.workload);
    let row = |one: &Replica| {
        [
            name(one),
            format!(
                "{:?}{}",
                one.phase,
                if one.is_current { "" } else { ", outdated" }
            )
            .to_lowercase(),
            one.node.clone().unwrap_or("-".into()),
            one.addresses
                .first()
                .map_or("-".into(), ToString::to_string),
            one.restarts.to_string(),
        ]
    };
    let problems = replicas
        .iter()
        .filter_map(|one| Some([name(one), one.problem.clone()?]));
    table(
        screen,
        ["REPLICA", "STATE", "MACHINE", "ADDRESS", "RESTARTS"],
        replicas.iter().map(row).collect(),
    ) + &table(screen, ["REPLICA", "PROBLEM"], problems.collect())
}

/// A table and an empty line, or nothing if there are no rows.
pub(crate) fn table<const N: usize>(
    screen: Screen,
    headings: [&str; N],
    rows: Vec<[String; N]>,
) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let mut table = sdk::Table::with_headings(headings);
    for row in rows {
        // A problem may have several lines, whose words must stay apart.
        table.row(row.map(|cell| sdk::printable(&cell)));
    }
    table
        .render(screen)
        .iter()
        .map(|line| format!("{line}\n"))
        .collect::<String>()
        + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrow_screen_shows_the_state_and_the_problem_of_a_replica() {
        let replica = Replica {
            workload: "invoice-renderer".into(),
            node: Some("office-server-rack2".into()),
            phase: Phase::Starting,
            is_current: true,
            addresses: vec![[10, 160, 255, 225].into()],
            problem: Some("port 8080 does not accept connections".into()),
            ..Replica::default()
        };
        let expected = "\
REPLICA             STATE     MACHINE              ADDRESS         RESTARTS
0.invoice-renderer  starting  office-server-rack2  10.160.255.225  0

REPLICA             PROBLEM
0.invoice-renderer  port 8080 does not accept connections

";
        assert_eq!(
            replica_table(
                Screen {
                    columns: 80,
                    ..Screen::default()
                },
                &[replica]
            ),
            expected
        );
    }
}
