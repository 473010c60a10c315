//! The cluster's state, as users and kubectl see it.

use std::collections::{BTreeMap, BTreeSet};

use work_consensus::owner;
use work_model::{Key, Kind, Machine, Object, Offer, Phase, Replica};
use work_placement::{
    Head, Mode, Obstacle, Planner, Presence, Slot, SlotState, Spec, Verdict, View,
};

use crate::agent::Agent;
use crate::authors;
use crate::objects::workload_key;
use crate::reach::Reach;
use crate::records::Claim;
use crate::view::ARCHITECTURE_LABEL;

pub(crate) fn objects(agent: &Agent) -> BTreeMap<Key, Object> {
    let records = agent.records.borrow();
    let mut objects = BTreeMap::new();
    let names: BTreeMap<_, _> = records
        .values()
        .map(|record| (&record.owner_id, &record.owner))
        .collect();
    let store = agent.store.borrow();
    // A backup has its password, and no place in the Kubernetes API.
    for (key, version) in store.versions.iter().filter(|it| it.0.kind != Kind::Backup) {
        let Head {
            generation,
            uid,
            created_unix,
            ..
        } = version.head;
        let author = authors::author(version)
            .map_or("unknown", |id| names.get(id).copied().unwrap_or(id))
            .into();
        let mut manifest = version.manifest.clone();
        let own_name = Reach(Some([key.name.clone()].into()));
        manifest.reach = version.reach.union(&own_name).0;
        objects.insert(
            key.clone(),
            Object {
                manifest,
                generation,
                uid,
                created_unix,
                author,
            },
        );
    }
    objects
}

pub(crate) fn machines(agent: &Agent) -> Vec<Machine> {
    let own = agent.settings.borrow().offer.clone().unwrap_or_default();
    let describe = |(id, machine): (&String, &work_placement::Machine)| {
        let unpublished = if *id == agent.node.id {
            own.clone()
        } else {
            Offer::default()
        };
        let mut offer = machine.offer.clone().map(|offer| Offer {
            memory_bytes: offer.capacity.memory_bytes,
            millicpus: offer.capacity.millicpus,
            labels: offer.labels,
            shares: &offer.shares | &unpublished.shares,
            ..unpublished
        });
        let architecture = offer
            .as_mut()
            .and_then(|offer| offer.labels.remove(ARCHITECTURE_LABEL));
        Machine {
            name: machine.name.clone(),
            id: id.clone(),
            addresses: agent.access.addresses(id),
            offer,
            is_alive: machine.is_alive,
            architecture: architecture.unwrap_or_default(),
            claims: machine.claims.keys().copied().collect(),
        }
    };
    let mut machines: Vec<_> = agent
        .network
        .borrow()
        .view
        .machines
        .iter()
        .map(describe)
        .collect();
    machines.sort_by(|a, b| a.name.cmp(&b.name));
    machines
}

pub(crate) fn replicas(agent: &Agent, planner: &Planner, own: &[Claim]) -> Vec<Replica> {
    let network = agent.network.borrow();
    let store = agent.store.borrow();
    let others = network.claims.iter().map(|(node, claim)| (node, claim));
    let claims = others.chain(own.iter().map(|claim| (&agent.node.id, claim)));
    let claims = claims.filter(|(_, claim)| {
        store
            .heads
            .contains_key(&workload_key(owner(&claim.slot.workload)))
    });
    let mut replicas: Vec<_> = claims
        .filter_map(|(node, claim)| replica(&network.view, planner, node, claim))
        .collect();
    for (name, spec) in &network.view.workloads {
        let placed: Vec<_> = replicas
            .iter()
            .filter(|one| one.workload == *name)
            .collect();
        let pending = pending(&network.view, name, spec, &placed);
        replicas.extend(pending);
    }
    replicas
        .sort_by(|a, b| (&a.workload, a.ordinal, &a.node).cmp(&(&b.workload, b.ordinal, &b.node)));
    replicas
}

/// The replicas of a workload that wait for a machine.
fn pending(view: &View, name: &str, spec: &Spec, placed: &[&Replica]) -> Vec<Replica> {
    let held: BTreeSet<_> = placed.iter().map(|one| one.ordinal).collect();
    let is_free = |ordinal: &u32| !held.contains(ordinal);
    let takers = || {
        let takes =
            |verdict: &Verdict| verdict.obstacle.is_none() || verdict.ordinals.iter().any(is_free);
        work_placement::why(view, name)
            .into_iter()
            .filter(takes)
            .count()
    };
    let vacant: Vec<_> = match &spec.mode {
        Mode::Replicated => (0..spec.replicas).filter(is_free).collect(),
        Mode::Daemon => (0..u32::MAX).filter(is_free).take(takers()).collect(),
        Mode::Job(_) if placed.iter().any(|one| one.phase == Phase::Failed) => vec![],
        Mode::Job(job) => {
            let running = placed
                .iter()
                .filter(|one| one.phase != Phase::Succeeded)
                .count();
            (0..spec.replicas)
                .filter(is_free)
                .take((job.parallelism as usize).saturating_sub(running))
                .collect()
        }
        Mode::Scheduled(_, runs) => {
            let mut slots = view.machines.values().flat_map(|machine| &machine.slots);
            let is_new =
                |due: &u32| !slots.any(|slot| slot.uid == spec.uid && runs.is_since(*due, slot));
            runs.due
                .filter(is_new)
                .filter(|_| takers() == 0)
                .into_iter()
                .collect()
        }
    };
    let is_stuck = !vacant.is_empty() && takers() == 0;
    let problem = is_stuck.then(|| match spec.missing_claim() {
        Some(claim) => format!("the volume claim {claim} does not exist: create it"),
        None => format!("no machine can run it: see `hopmesh work why {name}`"),
    });
    let revision = spec.revision;
    let replica = Replica {
        workload: name.into(),
        is_current: true,
        problem,
        revision,
        ..Replica::default()
    };
    vacant
        .into_iter()
        .map(|ordinal| Replica {
            ordinal,
            problem: absent_volume(view, spec, ordinal).or(replica.problem.clone()),
            ..replica.clone()
        })
        .collect()
}

/// The problem of a slot whose volume no running machine has.
fn absent_volume(view: &View, spec: &Spec, ordinal: u32) -> Option<String> {
    let is_alive = |node| {
        view.machines
            .get(node)
            .is_some_and(|it: &work_placement::Machine| it.is_alive)
    };
    let mut homes = spec.homes_of(ordinal);
    let absent = homes.find(|home| !home.holders.keys().any(is_alive))?;
    let obstacle = absent.obstacle(view);
    if let Obstacle::Claim(volume, machine) = &obstacle {
        return Some(format!(
            "the volume {volume} is on {machine}, which does not answer"
        ));
    }
    Some(format!("it {obstacle}"))
}

fn replica(view: &View, planner: &Planner, node: &str, claim: &Claim) -> Option<Replica> {
    let slot = &claim.slot;
    let machine = view.machines.get(node)?;
    let spec = view.workloads.get(&slot.workload);
    // The slot of a silent machine outlasts the restoration of its volume on another one.
    let has_lost_its_volume = |spec: &Spec| spec.home_elsewhere(slot.ordinal, node).is_some();
    if !slot.state.is_finished() && spec.is_some_and(has_lost_its_volume) {
        return None;
    }
    let is_wanted =
        !view.gone.contains(&slot.workload) && spec.is_none_or(|spec| is_wanted(spec, slot));
    let is_kept = is_wanted
        && spec.is_some_and(|spec| planner.presence(view, spec, node) != Presence::Expired);
    let is_too_old = machine
        .offer
        .as_ref()
        .zip(spec)
        .is_some_and(|(offer, spec)| offer.version < spec.version);
    let too_old =
        is_too_old.then_some("its agent cannot read the new version: upgrade hopmesh-work there");
    let problem = claim.problem.as_deref().or(too_old);
    let (phase, problem) = match slot.state {
        SlotState::Claimed => (
            Phase::Pending,
            Some(problem.filter(|_| machine.is_alive && is_wanted)?),
        ),
        SlotState::Succeeded => is_wanted.then_some((Phase::Succeeded, None))?,
        SlotState::Failed => is_wanted.then_some((Phase::Failed, problem))?,
        SlotState::Parked if spec.is_some_and(|spec| matches!(spec.mode, Mode::Scheduled(..))) => {
            return None;
        }
        _ if !machine.is_alive => {
            is_kept.then_some((Phase::Lost, Some("its machine does not answer")))?
        }
        SlotState::Parked => is_wanted.then_some((
            Phase::Pending,
            Some("the machine with its volume cannot run it"),
        ))?,
        _ if !is_wanted || slot.is_leaving => (Phase::Stopping, problem),
        SlotState::Ready => (Phase::Ready, problem),
        SlotState::Waiting | SlotState::Starting => (claim.unready_phase(), problem),
    };
    Some(Replica {
        workload: slot.workload.clone(),
        ordinal: slot.ordinal,
        node: Some(machine.name.clone()),
        phase,
        is_current: spec.is_none_or(|spec| (spec.uid, spec.revision) == (slot.uid, slot.revision)),
        addresses: claim.addresses.clone(),
        started_unix: claim.started_unix,
        is_running: claim.is_running || phase == Phase::Ready,
        restarts: claim.restarts,
        problem: problem.map(Into::into),
        revision: slot.revision,
        digests: claim.digests.texts(),
        exit_code: claim.exit_code,
        finished_unix: claim.finished_unix.unwrap_or(0),
    })
}

fn is_wanted(spec: &Spec, slot: &Slot) -> bool {
    spec.uid == slot.uid
        && match spec.mode {
            Mode::Replicated => slot.ordinal < spec.surge().end,
            Mode::Job(_) => slot.ordinal < spec.replicas,
            Mode::Daemon | Mode::Scheduled(..) => true,
        }
}
