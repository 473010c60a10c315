//! Builds the cluster state that users and kubectl see.

use std::collections::{BTreeMap, BTreeSet};

use work_consensus::owner;
use work_model::{Key, Machine, Object, Offer, Phase, Replica};
use work_placement::{Planner, Presence, SlotState, View};

use crate::agent::Agent;
use crate::objects::workload_key;
use crate::records::{Claim, Problem};

pub(crate) fn objects(agent: &Agent) -> BTreeMap<Key, Object> {
    let records = agent.records.borrow();
    let mut objects = BTreeMap::new();
    let names: BTreeMap<_, _> = records.values().map(|record| (&record.owner_id, &record.owner)).collect();
    for (key, version) in &agent.store.borrow().versions {
        let work_placement::Head { generation, uid, created_unix, ref author, .. } = version.head;
        let author = names.get(author).copied().unwrap_or(author).clone();
        let manifest = version.manifest.clone();
        objects.insert(key.clone(), Object { manifest, generation, uid, created_unix, author });
    }
    objects
}

pub(crate) fn machines(agent: &Agent) -> Vec<Machine> {
    let own_disk_bytes = agent.settings.borrow().offer.as_ref().map_or(0, |offer| offer.disk_bytes);
    let describe = |(id, machine): (&String, &work_placement::Machine)| Machine {
        name: machine.name.clone(),
        id: id.clone(),
        addresses: agent.access.addresses(id),
        offer: machine.offer.clone().map(|offer| Offer {
            memory_bytes: offer.capacity.memory_bytes,
            millicpus: offer.capacity.millicpus,
            disk_bytes: if *id == agent.node.id { own_disk_bytes } else { 0 },
            labels: offer.labels,
        }),
        is_alive: machine.is_alive,
    };
    let mut machines: Vec<_> = agent.network.borrow().view.machines.iter().map(describe).collect();
    machines.sort_by(|a, b| a.name.cmp(&b.name));
    machines
}

pub(crate) fn replicas(agent: &Agent, planner: &Planner, own: &[Claim]) -> Vec<Replica> {
    let network = agent.network.borrow();
    let store = agent.store.borrow();
    let others = network.claims.iter().map(|(node, claim)| (node, claim));
    let claims = others.chain(own.iter().map(|claim| (&agent.node.id, claim)));
    let claims =
        claims.filter(|(_, claim)| store.heads.contains_key(&workload_key(owner(&claim.slot.workload))));
    let mut replicas: Vec<_> =
        claims.filter_map(|(node, claim)| replica(&network.view, planner, node, claim)).collect();
    for (name, spec) in &network.view.workloads {
        let held: BTreeSet<_> =
            replicas.iter().filter(|one| one.workload == *name).map(|one| one.ordinal).collect();
        let vacant: Vec<_> = (0..spec.replicas).filter(|ordinal| !held.contains(ordinal)).collect();
        let is_blocked = |verdict: &work_placement::Verdict| {
            verdict.obstacle.is_some() && verdict.ordinals.iter().all(|ordinal| held.contains(ordinal))
        };
        let is_stuck = !vacant.is_empty() && work_placement::why(&network.view, name).iter().all(is_blocked);
        let problem = is_stuck.then(|| format!("no machine can run it: see `hopmesh work why {name}`"));
        let pending = Replica { workload: name.clone(), is_current: true, problem, ..Replica::default() };
        replicas.extend(vacant.into_iter().map(|ordinal| Replica { ordinal, ..pending.clone() }));
    }
    replicas.sort_by(|a, b| (&a.workload, a.ordinal, &a.node).cmp(&(&b.workload, b.ordinal, &b.node)));
    replicas
}

fn replica(view: &View, planner: &Planner, node: &str, claim: &Claim) -> Option<Replica> {
    let slot = &claim.slot;
    let machine = view.machines.get(node)?;
    let spec = view.workloads.get(&slot.workload);
    let is_wanted = !view.gone.contains(&slot.workload)
        && spec.is_none_or(|spec| spec.uid == slot.uid && slot.ordinal < spec.replicas);
    let is_kept =
        is_wanted && spec.is_some_and(|spec| planner.presence(view, spec, node) != Presence::Expired);
    let problem = claim.problem.as_ref().map(Problem::text);
    let (phase, problem) = match slot.state {
        SlotState::Claimed => return None,
        _ if !machine.is_alive => is_kept.then_some((Phase::Lost, Some("its machine does not answer")))?,
        SlotState::Parked => {
            is_wanted.then_some((Phase::Pending, Some("the machine with its volume cannot run it")))?
        }
        _ if !is_wanted || slot.is_leaving => (Phase::Stopping, problem),
        SlotState::Ready => (Phase::Ready, None),
        SlotState::Waiting | SlotState::Starting => {
            let has_failed = matches!(claim.problem, Some(Problem::Failure(_)));
            (if has_failed { Phase::Failing } else { Phase::Starting }, problem)
        }
    };
    Some(Replica {
        workload: slot.workload.clone(),
        ordinal: slot.ordinal,
        node: Some(machine.name.clone()),
        phase,
        is_current: spec.is_none_or(|spec| (spec.uid, spec.revision) == (slot.uid, slot.revision)),
        addresses: claim.addresses.clone(),
        started_unix: claim.started_unix,
        restarts: claim.restarts,
        problem: problem.map(Into::into),
    })
}
