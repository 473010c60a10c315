//! The loop around the planner, and the cluster state that it shows to users and kubectl.
//!
//! The loop only starts tasks, so a slow start or fetch never delays a decision.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;
use work_consensus::{now_ms, owner};
use work_model::{Key, Machine, Object, Offer, Phase, PodStatus, Replica, State};
use work_placement::{Head, Plan, Planner, Presence, Slot, SlotState, View};
use work_runtime::{Action, Request};

use crate::agent::{Agent, update};
use crate::limits::{PLAN_PAUSE, RETRY};
use crate::objects::workload_key;
use crate::records::{self, Claim, Problem};
use crate::{guest, pod};

pub(crate) struct Reconciler {
    agent: Rc<Agent>,
    planner: Planner,
    /// The number of the daemon connection for which `planner` was created.
    epoch: u64,
    claims: watch::Sender<Vec<Claim>>,
    heads: watch::Sender<Vec<(Key, Head)>>,
    /// Each set holds one fetch task. Dropping the set cancels the task.
    fetches: BTreeMap<(Key, Head), JoinSet<()>>,
}

impl Reconciler {
    /// Takes over the pods that the runtime has, and makes the first plan.
    pub(crate) async fn start(agent: Rc<Agent>) -> Result<Self> {
        drop(agent.mirror.subscribe().wait_for(|mirror| mirror.epoch > 0).await);
        while agent.load_grants().await.is_err() {
            sleep(RETRY).await;
        }
        adopt_pods(&agent).await?;
        let claims: Vec<_> =
            records::rows(&agent.records.borrow(), |record| record.owner_id == agent.node.id)
                .map(|(_, claim)| claim)
                .collect();
        let planner = new_planner(&agent, &claims);
        let claims = watch::Sender::new(claims);
        let heads = watch::Sender::default();
        let mut this = Self { agent, planner, epoch: 0, claims, heads, fetches: BTreeMap::new() };
        this.plan(true);
        spawn_local(records::publish(this.agent.clone(), this.claims.subscribe()));
        spawn_local(records::publish(this.agent.clone(), this.heads.subscribe()));
        Ok(this)
    }

    pub(crate) async fn run(mut self) {
        let agent = self.agent.clone();
        let mut records = agent.records.clone();
        let mut grants = agent.node.changes();
        let mut mirror = agent.mirror.subscribe();
        let mut has_changed = true;
        loop {
            if has_changed && agent.load_grants().await.is_err() {
                sleep(RETRY).await;
                continue;
            }
            let deadline_ms = self.plan(has_changed);
            if has_changed {
                sleep(PLAN_PAUSE).await;
            }
            has_changed = tokio::select! {
                biased;
                () = agent.wake.notified() => true,
                _ = records.changed() => true,
                _ = grants.changed() => true,
                _ = mirror.changed() => true,
                () = sleep(Duration::from_millis(deadline_ms.saturating_sub(now_ms()))) => false,
            };
            records.mark_unchanged();
            mirror.mark_unchanged();
        }
    }

    /// Returns the time of the next plan.
    fn plan(&mut self, has_changed: bool) -> u64 {
        let agent = &self.agent.clone();
        if has_changed {
            self.apply_heads();
            let network = agent.read_network(&self.claims.borrow());
            agent.network.send_replace(network);
        }
        // A restarted daemon briefly lacks the records of other nodes. A new planner waits for them.
        let epoch = agent.mirror.borrow().epoch;
        if std::mem::replace(&mut self.epoch, epoch) != epoch || agent.node.client().is_err() {
            self.planner = new_planner(agent, &self.claims.borrow());
        }
        let pods: Vec<_> = agent.pods.borrow().values().map(|pod| pod.observe(agent)).collect();
        let slots: Vec<_> = pods.iter().map(|pod| pod.slot.clone()).collect();
        let plan = self.planner.plan(&agent.network.borrow().view, &slots, now_ms());
        self.apply(&plan);
        let describe = |slot: Slot| {
            let details = pods.iter().find(|pod| pod.slot.is_same(&slot)).cloned().unwrap_or_default();
            let mut claim = Claim { slot, ..details };
            claim.truncate_problem();
            claim
        };
        if update(&self.claims, plan.slots.into_iter().map(describe).collect()) {
            agent.wake.notify_one();
        }
        let replicas = replicas(agent, &self.planner, &self.claims.borrow());
        if has_changed || replicas != agent.state.borrow().replicas {
            let objects = objects(agent);
            update(&agent.state, State { objects, replicas, machines: machines(agent) });
        }
        plan.deadline_ms
    }

    fn apply_heads(&mut self) {
        let agent = &self.agent;
        let signers = self.agent.signers();
        if let Err(error) = agent.accept_heads(&signers) {
            tracing::warn!("this machine ignores changes until its disk has room: {error:#}");
        }
        update(&self.heads, agent.heads_to_publish(&signers));
        let store = agent.store.borrow();
        let mut running = std::mem::take(&mut self.fetches);
        for (key, head) in &store.heads {
            if !head.is_gone() && store.current(key).is_none() && agent.may_read(&agent.node.id, key) {
                let row = (key.clone(), head.clone());
                let mut task = running.remove(&row).unwrap_or_default();
                if task.is_empty() {
                    task.spawn_local(agent.clone().fetch(key.clone(), head.clone()));
                }
                self.fetches.insert(row, task);
            }
        }
    }

    fn apply(&self, plan: &Plan) {
        let agent = &self.agent;
        let find = |slot: &Slot| agent.pods.borrow().get(&pod::name(&slot.workload, slot.ordinal)).cloned();
        plan.stop.iter().filter_map(find).for_each(|pod| pod.stop());
        for slot in &plan.start {
            pod::start(agent, slot, agent.network.borrow().programs[&slot.workload].clone());
        }
    }
}

/// Adopts the running pods, and removes the pods and wires that an earlier agent left half created.
async fn adopt_pods(agent: &Rc<Agent>) -> Result<()> {
    let offer = agent.settings.borrow().offer.clone();
    let list = agent.runner.call::<Vec<PodStatus>>(Request::List);
    let pods = match offer {
        Some(offer) => agent.runner.call::<()>(Request::Limit(offer)).await.and(list.await)?,
        // A machine that only submits needs no runner.
        None => list.await.unwrap_or_default(),
    };
    agent.mirror.send_modify(|mirror| mirror.pods.clone_from(&pods));
    for status in pods {
        if pod::adopt(agent, &status).is_none() {
            agent.runner.act(&status.name, Action::Kill).await?;
        }
    }
    let ids: Vec<_> = agent.mirror.borrow().vwires.keys().cloned().collect();
    for orphan in
        ids.iter().filter_map(|id| guest::pod_of(id)).filter(|pod| !agent.pods.borrow().contains_key(*pod))
    {
        agent.close_guest(orphan).await?;
    }
    Ok(())
}

fn new_planner(agent: &Agent, claims: &[Claim]) -> Planner {
    let slots = claims.iter().map(|claim| claim.slot.clone()).collect();
    Planner::new(agent.node.id.clone(), slots, u64::from_be_bytes(sdk::random()), now_ms())
}

/// The objects that users and kubectl see.
fn objects(agent: &Agent) -> BTreeMap<Key, Object> {
    let records = agent.records.borrow();
    let mut objects = BTreeMap::new();
    let names: BTreeMap<_, _> = records.values().map(|record| (&record.owner_id, &record.owner)).collect();
    for (key, version) in &agent.store.borrow().versions {
        let Head { generation, uid, created_unix, ref author, .. } = version.head;
        let author = names.get(author).copied().unwrap_or(author).clone();
        let manifest = version.manifest.clone();
        objects.insert(key.clone(), Object { manifest, generation, uid, created_unix, author });
    }
    objects
}

fn machines(agent: &Agent) -> Vec<Machine> {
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
        ..Machine::default()
    };
    let mut machines: Vec<_> = agent.network.borrow().view.machines.iter().map(describe).collect();
    machines.sort_by(|a, b| a.name.cmp(&b.name));
    machines
}

fn replicas(agent: &Agent, planner: &Planner, own: &[Claim]) -> Vec<Replica> {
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
        revision: slot.revision,
        ..Replica::default()
    })
}
