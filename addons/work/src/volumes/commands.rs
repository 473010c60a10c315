//! The commands that export, import, move and abandon volumes. They run on the user's machine, and
//! ask the machines with the data.

use anyhow::{Context, Result, bail, ensure};
use sdk::control::error_text;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::timeout;
use work_model::NodeId;
use work_runtime::channel::{Channel, Output};

use super::listing::collect;
use super::names;
use super::register::{Entry, scope};
use super::transfer::Delivery;
use crate::access::DEPLOY;
use crate::agent::Agent;
use crate::commands::Report;
use crate::limits::COPY_TIMEOUT;
use crate::operation::{Meter, Operation, await_ready};

/// The request of `volumes import`. The archive follows.
#[derive(Serialize, Deserialize)]
pub(crate) struct Import {
    pub(crate) volume: String,
    /// The name of a machine.
    pub(crate) to: Option<String>,
    pub(crate) may_replace: bool,
    pub(crate) is_compressed: bool,
    /// The size of the archive, if it is known.
    pub(crate) bytes: Option<u64>,
}

/// `machine` selects other data than that of the holder.
pub(crate) async fn export(
    agent: &Agent,
    name: &str,
    machine: Option<&str>,
    client: &Output,
) -> Result<Report> {
    let entry = agent.network.borrow().volume(name)?;
    let node = match machine {
        Some(machine) => agent.network.borrow().machine_named(machine)?,
        None => require_holder(agent, &entry)?,
    };
    let pack = Operation::Pack(entry.volume.label);
    agent.delegate(&node, pack, client).await?;
    Ok(Report {
        text: format!("Exported {name}."),
        json: json!({"name": name}),
    })
}

pub(crate) async fn import(agent: &Agent, import: Import, client: &mut Channel) -> Result<Report> {
    let name = &import.volume;
    let entry = agent.network.borrow().volume(name)?;
    ensure!(
        import.may_replace || !entry.has_data() || entry.is_lost(&agent.network.borrow().view),
        "{name} has data: add --replace to overwrite it"
    );
    let group = agent
        .network
        .borrow()
        .groups_where(|it| it.volume == entry.volume)
        .concat();
    let receiver = receivers(agent, &group, import.to.as_deref())?.remove(0);

    let delivery = Delivery {
        entries: vec![entry],
        may_replace: import.may_replace,
        id: None,
    };
    let receive = Operation::Receive {
        delivery: delivery.clone(),
        is_compressed: import.is_compressed,
    };
    let mut operation = agent.operate(&receiver, receive).await?;
    await_ready(&mut operation.input).await?;

    let Channel { input, output } = client;
    let meter = Meter {
        activity: format!("Importing {name}"),
        bytes: input.bytes.clone(),
        total_bytes: import.bytes,
    };
    let sent = operation.relay(input, output, || Ok(()));
    meter.show(output, sent).await?;

    await_holder(agent, &delivery.entries, &receiver).await;
    let machine = agent.network.borrow().name_of(&receiver);
    Ok(Report {
        text: format!("Imported {name} on {machine}."),
        json: json!({"name": name, "machine": machine}),
    })
}

pub(crate) async fn move_to(
    agent: &Agent,
    name: &str,
    machine: &str,
    client: &Output,
) -> Result<Report> {
    let node = agent.network.borrow().machine_named(machine)?;
    let groups = agent.network.borrow().require_groups(name)?;
    let mut lines = vec![];
    let mut moved = vec![];
    for mut group in groups {
        group.retain(|entry| entry.has_data() && !entry.is_held_by(&node));
        if group.is_empty() {
            continue;
        }
        agent.network.borrow().takers(&group, Some(machine))?;
        lines.push(move_group(agent, &group, &node, client).await?);
        if agent.network.borrow().writes_to_machine(&group) {
            lines.push("The folders of the old machine were not copied.".into());
        }
        moved.extend(group.into_iter().map(|entry| entry.volume.name));
    }
    if lines.is_empty() {
        lines.push(format!(
            "No other machine than {machine} has data of {name}."
        ));
    }
    Ok(Report {
        text: lines.join("\n"),
        json: json!({"moved": moved, "machine": machine}),
    })
}

/// Moves all volumes away from a drained machine. Returns a sentence for each group.
pub(crate) async fn evacuate(agent: &Agent, machine: &str, client: &Output) -> Result<Vec<String>> {
    let Ok(node) = agent.network.borrow().machine_named(machine) else {
        return Ok(vec![]);
    };
    let groups = agent
        .network
        .borrow()
        .groups_where(|it| it.is_held_by(&node));
    let mut lines = vec![];
    let mut is_complete = true;
    for mut group in groups {
        group.retain(|entry| entry.is_held_by(&node));
        let result = move_anywhere(agent, &group, client).await;
        is_complete &= result.is_ok();
        lines.push(result.unwrap_or_else(|error| error_text(&error)));
    }
    ensure!(
        is_complete,
        "{machine} is drained, but keeps volumes and their replicas. Repeat the command, or add \
         --keep-volumes:\n  {}",
        lines.join("\n  ")
    );
    Ok(lines)
}

async fn move_anywhere(agent: &Agent, group: &[Entry], client: &Output) -> Result<String> {
    let names = names(group.iter().map(|entry| &entry.volume));
    ensure!(
        !agent.network.borrow().writes_to_machine(group),
        "the users of {names} also write into a folder of the machine: copy that folder, and run \
         `hopmesh work volumes move`"
    );
    // Only the receiver knows whether its disk has room.
    let takers = agent.network.borrow().takers(group, None)?;
    let mut result = Ok(String::new());
    for node in takers {
        result = move_group(agent, group, &node, client).await;
        if result.is_ok() {
            break;
        }
    }
    result
}

async fn move_group(agent: &Agent, group: &[Entry], to: &str, client: &Output) -> Result<String> {
    let names = names(group.iter().map(|entry| &entry.volume));
    let holder = require_holder(agent, &group[0])?;
    let send = Operation::Send {
        labels: group.iter().map(|it| it.volume.label.clone()).collect(),
        to: to.into(),
    };
    let sent = agent.delegate(&holder, send, client).await;
    sent.with_context(|| format!("cannot move {names}"))?;

    await_holder(agent, group, to).await;
    let machine = agent.network.borrow().name_of(to);
    Ok(format!("Moved {names} to {machine}."))
}

/// Gives up the volumes of a name whose data cannot be reached. Their users then start empty.
pub(crate) async fn abandon(agent: &Agent, name: &str) -> Result<Report> {
    let mut entries = agent.network.borrow().require_groups(name)?.concat();
    let inventory = collect(agent).await;
    entries.retain(|entry| entry.has_data() && !inventory.has_current_data(entry));
    ensure!(
        !entries.is_empty(),
        "no data of {name} is lost: `hopmesh work volumes --delete` deletes a volume"
    );
    for entry in &entries {
        agent
            .access
            .require(&agent.node.id, DEPLOY, scope(&entry.volume))?;
    }

    agent.change_settings(|settings| {
        for entry in &entries {
            let given_up = entry.with(entry.custody.without(|_| true));
            settings.register.merge(&given_up);
        }
    })?;
    let abandoned = Vec::from_iter(entries.iter().map(|entry| &entry.volume.name));
    Ok(Report {
        text: format!(
            "Abandoned the data of {}. Its replicas start with empty volumes.",
            names(entries.iter().map(|entry| &entry.volume))
        ),
        json: json!({"abandoned": abandoned}),
    })
}

/// The machines that can get new data for a group, the best first. While a part of the group is on
/// a running machine, that is the only one.
pub(crate) fn receivers(agent: &Agent, group: &[Entry], to: Option<&str>) -> Result<Vec<NodeId>> {
    let network = agent.network.borrow();
    let mut holders = group.iter().flat_map(|it| it.running_holder(&network.view));
    let Some(holder) = holders.next() else {
        return network.takers(group, to);
    };
    let machine = network.name_of(holder);
    ensure!(
        to.is_none_or(|wanted| wanted == machine),
        "its volumes are on {machine}: leave out --to, and move them afterwards"
    );
    Ok(vec![holder.clone()])
}

/// The running machine that has the data of a volume.
pub(crate) fn require_holder(agent: &Agent, entry: &Entry) -> Result<NodeId> {
    let view = &agent.network.borrow().view;
    let name = &entry.volume.name;
    let machines = entry.machines(view);
    let members = entry.custody.holders.keys();
    let members = members.filter(|node| view.machines.contains_key(*node));
    match entry.running_holder(view) {
        _ if members.count() > 1 => {
            bail!(
                "{machines} each have data of {name}: delete one with \
                 `hopmesh work volumes --delete {name} --machine MACHINE`"
            )
        }
        Some(holder) => Ok(holder.clone()),
        None if !entry.has_data() => bail!("{name} has no data yet"),
        None if entry.is_lost(view) => {
            bail!("{name} was lost with {machines}: run `hopmesh work restore {name}`")
        }
        None => bail!("{name} is on {machines}, which does not answer: switch it on"),
    }
}

/// Waits until this machine has seen a change of custody, so that the next command sees it too.
pub(crate) async fn await_holder(agent: &Agent, entries: &[Entry], node: &str) {
    let mut network = agent.network.subscribe();
    let has_arrived = network.wait_for(|network| {
        entries.iter().all(|before| {
            let now = network.volumes.get(&before.volume.label);
            now.is_none_or(|now| now.is_held_by(node) && now.custody.epoch > before.custody.epoch)
        })
    });
    drop(timeout(COPY_TIMEOUT, has_arrived).await);
}
