//! `hopmesh work backup` and `restore`.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use data_encoding::BASE32_NOPAD;
use sdk::control::error_text;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::timeout;
use work_model::{Backup, Content, Manifest, NodeId};
use work_runtime::channel::Output;

use super::copy::Restored;
use super::{Coverage, Plan, ago, date, key, repository};
use crate::access::DEPLOY;
use crate::agent::Agent;
use crate::calls::Call;
use crate::commands::Report;
use crate::limits::{BACKUP_CRON_DEFAULT, BACKUP_KEEP_DEFAULT_S, COPY_TIMEOUT};
use crate::objects::Change;
use crate::operation::{Operation, await_ready};
use crate::view::Network;
use crate::volumes::commands::{await_holder, receivers, require_holder};
use crate::volumes::names;
use crate::volumes::register::{Entry, scope};
use crate::volumes::transfer::Delivery;

/// What `backup` does.
#[derive(Serialize, Deserialize)]
pub(crate) enum Action {
    Show,
    ShowPassword,
    Set(Terms),
    CopyNow,
    Delete,
}

/// The settings of a backup as a person states them. An omitted one stays as it was.
#[derive(Serialize, Deserialize)]
pub(crate) struct Terms {
    pub(crate) machine: Option<String>,
    pub(crate) cron: Option<String>,
    /// That of the user's machine.
    pub(crate) time_zone: Option<String>,
    pub(crate) is_off: bool,
    pub(crate) keep_s: Option<u64>,
    pub(crate) password: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Restore {
    pub(crate) name: String,
    /// The name of a machine.
    pub(crate) to: Option<String>,
    pub(crate) until_unix: Option<u64>,
    pub(crate) may_replace: bool,
}

pub(crate) async fn backup(
    agent: &Agent,
    name: &str,
    action: Action,
    client: &Output,
) -> Result<Report> {
    let plan = || {
        let plan = find_plan(agent, name).with_context(|| {
            format!("{name} has no backup: run `hopmesh work backup {name} --to MACHINE`")
        })?;
        agent.access.require(&agent.node.id, DEPLOY, &plan.name)?;
        anyhow::Ok(plan)
    };
    match action {
        Action::Set(terms) => set(agent, name, terms, client).await,
        Action::Show => show(agent, &plan()?, client).await,
        Action::ShowPassword => {
            let password = plan()?.backup.password;
            Ok(Report {
                json: json!({"password": password}),
                text: password,
            })
        }
        Action::CopyNow => {
            let plan = plan()?;
            Ok(Report {
                text: copy_now(agent, &plan, client).await?,
                json: describe(&plan),
            })
        }
        Action::Delete => delete(agent, name, &plan()?, client).await,
    }
}

/// The backup with this name, or else the one that covers the volumes of this name.
fn find_plan(agent: &Agent, name: &str) -> Option<Plan> {
    let coverage = Coverage::of(agent);
    let entries = agent.network.borrow().groups(name).concat();
    let covering = || entries.iter().find_map(|entry| coverage.plan_of(entry));
    coverage.named(name).or_else(covering).cloned()
}

async fn set(agent: &Agent, name: &str, terms: Terms, client: &Output) -> Result<Report> {
    let old = find_plan(agent, name);
    if let Some(other) = old.as_ref().filter(|old| old.name != name) {
        let other = &other.name;
        bail!("the backup {other} covers volumes of {name}: change or delete that one");
    }
    ensure!(
        old.is_some() || !agent.store.borrow().exists(&key(name)),
        "the backup {name} has not arrived: switch on a machine that has it"
    );
    let old = old.map(|plan| plan.backup);
    let backup = terms.complete(old.as_ref())?;
    super::check(&backup)?;

    let is_new_place = old.as_ref().is_none_or(|old| old.machine != backup.machine);
    let is_scheduled = backup.cron.is_some();
    if is_new_place && is_scheduled {
        require_suitable(agent, name, &backup).await?;
    }
    let manifest = Manifest {
        content: Content::Backup(backup),
        kubernetes: None,
        reach: None,
        origin: None,
    };
    agent
        .submit(&key(name), Some(manifest), Change::Whole)
        .await?;

    let plan = find_plan(agent, name).context("the backup has just been deleted")?;
    let hints = hints(agent, &plan, old.as_ref());
    let mut lines = vec![sentence(&plan)];
    if is_new_place && is_scheduled {
        match copy_now(agent, &plan, client).await {
            Ok(copied) => lines.push(copied),
            // Repeating the command would not print the hints.
            Err(error) => bail!(
                "the backup is set up, but its first copy has failed: {error:#}\n{}",
                hints.join("\n")
            ),
        }
    }
    lines.extend(hints);
    Ok(Report {
        text: lines.join("\n"),
        json: describe(&plan),
    })
}

/// The advice for a user who has created a backup, or has changed it from `old`.
fn hints(agent: &Agent, plan: &Plan, old: Option<&Backup>) -> Vec<String> {
    let name = &plan.name;
    let mut hints = vec![];
    match old {
        None => hints.push(format!(
            "Keep the output of `hopmesh work backup {name} --show-password` in a safe place: you \
             need it if all machines with a `deploy` or `host` grant are lost."
        )),
        Some(old) if old.machine != plan.backup.machine => {
            hints.push(format!(
                "The earlier copies remain on {} until you delete its folder \
                 /var/lib/hopmesh-work/{}/backups/{}.",
                old.machine,
                agent.options.network,
                repository::id(old)
            ));
        }
        Some(_) => {}
    }
    if agent.network.borrow().writes_to_machine(&plan.entries) {
        hints.push("The copies do not include the folders of the machine.".into());
    }
    hints
}

impl Terms {
    fn complete(self, old: Option<&Backup>) -> Result<Backup> {
        let resumes = self.machine.is_some() && old.is_none_or(|old| old.cron.is_none());
        let machine = self.machine.or(old.map(|old| old.machine.clone()));
        let machine = machine.context("name the machine that stores the copies, with --to")?;
        let mut backup = old.cloned().unwrap_or_else(|| Backup {
            machine: String::new(),
            since_unix: 0,
            cron: None,
            time_zone: None,
            keep_s: BACKUP_KEEP_DEFAULT_S,
            password: (self.password.clone())
                .unwrap_or_else(|| BASE32_NOPAD.encode(&sdk::random::<20>())),
        });
        ensure!(
            self.password.is_none_or(|it| it == backup.password),
            "the password of a backup cannot change: delete the backup first"
        );

        if backup.machine != machine {
            backup.machine = machine;
            backup.since_unix = sdk::unix_time().as_secs();
        }
        if self.is_off {
            backup.cron = None;
        } else if self.cron.is_some() || resumes {
            backup.cron = Some(self.cron.unwrap_or(BACKUP_CRON_DEFAULT.into()));
            backup.time_zone = self.time_zone;
        }
        backup.keep_s = self.keep_s.unwrap_or(backup.keep_s);
        Ok(backup)
    }
}

/// Checks that there is something to copy, and that the other machine takes it.
async fn require_suitable(agent: &Agent, name: &str, backup: &Backup) -> Result<()> {
    let machine = &backup.machine;
    let store = agent.network.borrow().machine_named(machine)?;
    let entries = agent.network.borrow().require_groups(name)?.concat();
    for entry in &entries {
        agent
            .access
            .require(&agent.node.id, DEPLOY, scope(&entry.volume))?;
    }
    ensure!(
        !entries.iter().all(|entry| entry.is_held_by(&store)),
        "{machine} has the volumes of {name}: choose another machine for their copies"
    );
    let open = Operation::OpenRepository(repository::id(backup));
    await_ready(&mut agent.operate(&store, open).await?.input).await?;
    Ok(())
}

async fn copy_now(agent: &Agent, plan: &Plan, client: &Output) -> Result<String> {
    let name = &plan.name;
    let with_data = Vec::from_iter(plan.entries.iter().filter(|entry| entry.has_data()));
    if with_data.is_empty() {
        return Ok(format!("{name} has no data to copy yet."));
    }
    let mut holders = BTreeSet::new();
    for entry in &with_data {
        holders.insert(require_holder(agent, entry)?);
    }
    let started_unix = sdk::unix_time().as_secs();
    for holder in holders {
        await_plan(agent, plan, &holder).await?;
        let copy = Operation::Copy(name.clone());
        agent.delegate(&holder, copy, client).await?;
    }

    let is_shown = |network: &Network| {
        with_data.iter().all(|before| {
            let now = network.volumes.get(&before.volume.label);
            now.is_none_or(|now| now.copied_unix >= started_unix.min(before.copied_unix + 1))
        })
    };
    drop(timeout(COPY_TIMEOUT, agent.network.subscribe().wait_for(is_shown)).await);
    let names = names(with_data.iter().map(|entry| &entry.volume));
    Ok(format!("Copied {names} to {}.", plan.backup.machine))
}

/// Waits until another machine has our version of a backup.
async fn await_plan(agent: &Agent, plan: &Plan, node: &str) -> Result<()> {
    agent.require_live_agent(node)?;
    let key = key(&plan.name);
    let head = agent.store.borrow().heads.get(&key).cloned();
    let head = head.context("the backup has just been deleted")?;
    agent.call(node, Call::Confirm(key, head)).await?;
    Ok(())
}

async fn show(agent: &Agent, plan: &Plan, client: &Output) -> Result<Report> {
    let reader = receivers(agent, &plan.entries, None)?.remove(0);
    await_plan(agent, plan, &reader).await?;
    let list = Operation::ListCopies(plan.name.clone());
    let times: Vec<u64> = serde_json::from_str(&agent.delegate(&reader, list, client).await?)?;

    let mut lines = vec![sentence(plan)];
    lines.extend(
        times
            .iter()
            .map(|it| format!("{}  {}", date(*it), ago(*it))),
    );
    if times.is_empty() {
        lines.push("There is no copy yet.".into());
    }
    let mut json = describe(plan);
    json["copies_unix"] = json!(times);
    Ok(Report {
        text: lines.join("\n"),
        json,
    })
}

async fn delete(agent: &Agent, name: &str, plan: &Plan, client: &Output) -> Result<Report> {
    ensure!(
        plan.name == name,
        "{name} is a part of the backup {}: name that one to delete all its copies",
        plan.name
    );
    let machine = &plan.backup.machine;
    let is_revoked = agent.is_revoked(machine).await;
    if !is_revoked {
        let store = agent.network.borrow().machine_named(machine)?;
        let delete = Operation::DeleteRepository(repository::id(&plan.backup));
        agent.delegate(&store, delete, client).await?;
    }
    agent.submit(&key(name), None, Change::Whole).await?;
    Ok(Report {
        text: match is_revoked {
            true => format!(
                "Deleted the backup {name}. Its copies remain on {machine}, which has left the network."
            ),
            false => format!("Deleted the backup {name}, with its copies on {machine}."),
        },
        json: json!({"name": name, "machine": machine}),
    })
}

fn sentence(plan: &Plan) -> String {
    let Plan { name, backup, .. } = plan;
    let machine = &backup.machine;
    let Some(cron) = &backup.cron else {
        return format!("{name} gets no new copies. The existing ones remain on {machine}.");
    };
    let zone = backup.time_zone.as_deref().unwrap_or("UTC");
    let kept = match backup.keep_s {
        seconds if seconds % 86_400 == 0 => sdk::report::count(seconds / 86_400, "day"),
        seconds if seconds % 3600 == 0 => sdk::report::count(seconds / 3600, "hour"),
        seconds => sdk::report::count(seconds, "second"),
    };
    format!(
        "{name} is copied to {machine} at `{cron}` ({zone}), with a pause of its replicas. \
         Each copy is kept for {kept}."
    )
}

fn describe(plan: &Plan) -> serde_json::Value {
    let volumes = Vec::from_iter(plan.entries.iter().map(|entry| &entry.volume.name));
    json!({
        "name": plan.name,
        "machine": plan.backup.machine,
        "schedule": plan.backup.cron,
        "time_zone": plan.backup.time_zone,
        "keep_s": plan.backup.keep_s,
        "volumes": volumes,
    })
}

/// Without `may_replace`, it restores only the volumes that no running machine has.
pub(crate) async fn restore(agent: &Agent, request: Restore, client: &Output) -> Result<Report> {
    let name = &request.name;
    let groups = agent.network.borrow().require_groups(name)?;
    let coverage = Coverage::of(agent);
    let mut lines = vec![];
    let mut restored = vec![];
    let mut is_complete = true;
    for group in &groups {
        let mut wanted = group.clone();
        let is_running = |it: &Entry| it.running_holder(&agent.network.borrow().view).is_some();
        wanted.retain(|entry| request.may_replace || !is_running(entry));
        let is_unused_part = wanted.len() < group.len() && !wanted.iter().any(Entry::has_data);
        if wanted.is_empty() || is_unused_part {
            continue;
        }

        let plan = wanted.iter().find_map(|entry| coverage.plan_of(entry));
        let plan = plan.with_context(|| {
            let names = names(wanted.iter().map(|entry| &entry.volume));
            format!("no backup covers {names}: `hopmesh work volumes import` reads an archive")
        })?;
        let receiver = choose_receiver(agent, plan, group, request.to.as_deref())?;
        let result = match restore_group(agent, plan, &wanted, &receiver, &request, client).await {
            Ok(result) => result,
            // A volume that is younger than the copy must not hold back the others.
            Err(error) => {
                lines.push(error_text(&error));
                is_complete = false;
                continue;
            }
        };

        let machine = agent.network.borrow().name_of(&receiver);
        lines.extend(result.sentences(&wanted, &machine));
        restored.extend(result.entries.iter().map(|entry| {
            json!({"name": entry.volume.name, "machine": machine, "copied_unix": result.copied_unix})
        }));
    }
    ensure!(is_complete, lines.join("\n"));
    ensure!(
        !lines.is_empty(),
        "a running machine has the data of {name}: add --replace to overwrite it"
    );
    Ok(Report {
        text: lines.join("\n"),
        json: json!({"restored": restored}),
    })
}

/// The machine with the copies is the last choice, because its loss would then take both.
fn choose_receiver(
    agent: &Agent,
    plan: &Plan,
    group: &[Entry],
    to: Option<&str>,
) -> Result<NodeId> {
    let mut receivers = receivers(agent, group, to)?;
    receivers.sort_by_key(|node| agent.network.borrow().name_of(node) == plan.backup.machine);
    Ok(receivers.remove(0))
}

async fn restore_group(
    agent: &Agent,
    plan: &Plan,
    wanted: &[Entry],
    receiver: &str,
    request: &Restore,
    client: &Output,
) -> Result<Restored> {
    let is_covered = |it: &&Entry| plan.entries.iter().any(|own| own.volume == it.volume);
    let restore = Operation::Restore {
        backup: plan.name.clone(),
        delivery: Delivery {
            entries: wanted.iter().filter(is_covered).cloned().collect(),
            may_replace: request.may_replace,
            id: None,
        },
        until_unix: request.until_unix,
    };
    await_plan(agent, plan, receiver).await?;
    let result = agent.delegate(receiver, restore, client).await?;
    let result: Restored = serde_json::from_str(&result)?;
    await_holder(agent, &result.entries, receiver).await;
    Ok(result)
}

impl Restored {
    fn sentences(&self, wanted: &[Entry], machine: &str) -> Vec<String> {
        let mut lines = vec![format!(
            "Restored {} on {machine}, from the copy of {} ({}).",
            names(self.entries.iter().map(|entry| &entry.volume)),
            date(self.copied_unix),
            ago(self.copied_unix)
        )];
        for entry in wanted.iter().filter(|entry| entry.has_data()) {
            if self.entries.iter().all(|it| it.volume != entry.volume) {
                lines.push(format!("That copy lacks {}.", entry.volume.name));
            }
        }
        lines
    }
}
