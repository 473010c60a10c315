//! What the agent tells `hopmesh status` and `hopmesh revoke`.

use std::collections::BTreeMap;

use sdk::report::{Kind, Problem, Report, count};
use serde::{Deserialize, Serialize};

use crate::agent::Agent;
use crate::backups::{Coverage, date, repository};
use crate::limits::LOSSES_PER_RECORD;
use crate::records::Row;
use crate::volumes::names;
use crate::{ingress, node_ports};

/// A sentence about what the network would lose with this machine (docs/reference/api.md).
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Loss {
    text: String,
    page: usize,
}

impl Row for Loss {
    const PREFIX: &str = "losses/work/";

    fn is_same(&self, other: &Self) -> bool {
        self.page == other.page
    }
}

pub(crate) fn report(agent: &Agent) -> Report {
    let replicas = agent.pods.borrow().len();
    let mut report = Report {
        summary: count(replicas, "replica"),
        ..Report::default()
    };
    report.add(
        Kind::Gauge,
        "replicas",
        "Replicas on this machine.",
        replicas,
    );

    report.problems.extend(lost_volumes(agent));
    report.problems.extend(unconfirmed_moves(agent));
    report.problems.extend(Coverage::of(agent).problems(agent));
    report.problems.extend(ingress::problems(agent));
    report.problems.extend(node_ports::problems(agent));
    report
}

fn lost_volumes(agent: &Agent) -> Vec<Problem> {
    let view = &agent.network.borrow().view;
    let mut lost = BTreeMap::<_, Vec<_>>::new();
    for entry in agent.visible_volumes() {
        if entry.is_lost(view) {
            lost.entry(entry.machines(view))
                .or_default()
                .push(entry.volume);
        }
    }
    let problem = |(machine, volumes): (String, Vec<_>)| {
        let text = format!(
            "The data of {} was lost with {machine}: run `hopmesh work restore VOLUME`, or start \
             empty with `hopmesh work volumes abandon VOLUME`.",
            names(&volumes)
        );
        Problem::new("volume-lost", text)
    };
    lost.into_iter().map(problem).collect()
}

/// A running receiver answers within seconds.
fn unconfirmed_moves(agent: &Agent) -> Vec<Problem> {
    let network = agent.network.borrow();
    let mut problems = vec![];
    for departure in agent.settings.borrow().register.departures.values() {
        let receiver = network.view.machines.get(&departure.to);
        if receiver.is_none_or(|machine| !machine.is_alive) {
            let text = format!(
                "The replicas of {} pause until {} confirms their move: switch it on, or revoke it.",
                names(&departure.volumes),
                network.name_of(&departure.to)
            );
            problems.push(Problem::new("volume-move-unconfirmed", text));
        }
    }
    problems
}

/// The volumes that this machine holds, and the copies that it stores.
pub(crate) fn losses(agent: &Agent) -> Vec<Loss> {
    let coverage = Coverage::of(agent);
    let mut volumes = vec![];
    for entry in agent.network.borrow().volumes.values() {
        if entry.is_held_by(&agent.node.id) {
            let copy = coverage.copied_unix(entry).map(date);
            let copy = copy.map_or("no copy".into(), |date| format!("last copy {date}"));
            volumes.push(format!("{} ({copy})", entry.volume.name));
        }
    }

    let sentence = |volumes: &[String]| match volumes {
        [only] => format!("the volume {only}"),
        _ => format!("the volumes {}", volumes.join(", ")),
    };
    let copies = repository::exists(agent).then(|| "the backups of other machines".into());
    let texts = volumes
        .chunks(LOSSES_PER_RECORD)
        .map(sentence)
        .chain(copies);
    let loss = |(page, text)| Loss { text, page };
    texts.enumerate().map(loss).collect()
}
