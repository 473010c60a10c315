//! The loop around the planner.
//!
//! The loop only starts tasks, so a slow start or fetch never delays a decision.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;
use work_consensus::{now_ms, owner};
use work_model::{Key, Phase, PodStatus, State};
use work_placement::{Head, Plan, Planner, Slot, SlotState};
use work_runtime::{Action, Request};

use crate::agent::{Agent, update};
use crate::limits::{PLAN_PAUSE, RETRY};
use crate::pod::Order;
use crate::records::{self, Bindings, Claim, Leased, Reservation, Row};
use crate::report::{self, Loss};
use crate::volumes::register::Published;
use crate::{guest, images, pod, state, volumes};

pub(crate) struct Reconciler {
    agent: Rc<Agent>,
    planner: Planner,
    /// The number of the daemon connection for which `planner` was created.
    epoch: u64,
    claims: watch::Sender<Vec<Claim>>,
    heads: watch::Sender<Vec<(Key, Head)>>,
    reservations: watch::Sender<Vec<Reservation>>,
    leased: watch::Sender<Vec<Leased>>,
    bindings: watch::Sender<Vec<Bindings>>,
    entries: watch::Sender<Vec<Published>>,
    losses: watch::Sender<Vec<Loss>>,
    /// Each set holds one fetch task. Dropping the set cancels the task.
    fetches: BTreeMap<(Key, Head), JoinSet<()>>,
    /// The same for the manifests that wait to be erased.
    erasures: BTreeMap<(Key, Head), JoinSet<()>>,
}

impl Reconciler {
    /// Takes over the pods that the runtime has, and makes the first plan.
    pub(crate) async fn start(agent: Rc<Agent>) -> Result<Self> {
        drop(
            agent
                .mirror
                .subscribe()
                .wait_for(|mirror| mirror.epoch > 0)
                .await,
        );
        while agent.load_grants().await.is_err() {
            sleep(RETRY).await;
        }
        adopt_pods(&agent).await?;
        if let Err(error) = volumes::transfer::recover(&agent).await {
            tracing::warn!("cannot check the volumes of this machine: {error:#}");
        }
        let claims: Vec<_> = records::rows(&agent.records.borrow(), |record| {
            record.owner_id == agent.node.id
        })
        .map(|(_, claim)| claim)
        .collect();
        let planner = new_planner(&agent, &claims);
        let leased = watch::Sender::new(leased(&claims));
        let claims = watch::Sender::new(claims);
        let heads = watch::Sender::default();
        let reservations = watch::Sender::default();
        let bindings = watch::Sender::default();
        let mut this = Self {
            agent,
            planner,
            epoch: 0,
            claims,
            heads,
            reservations,
            leased,
            bindings,
            entries: watch::Sender::default(),
            losses: watch::Sender::default(),
            fetches: BTreeMap::new(),
            erasures: BTreeMap::new(),
        };
        this.plan(true);
        let agent = &this.agent;
        this.publish(&agent.records, &this.claims);
        this.publish(&agent.records, &this.heads);
        this.publish(&agent.records, &this.bindings);
        this.publish(&agent.replica_records, &this.reservations);
        this.publish(&agent.replica_records, &this.leased);
        this.publish(&agent.volume_records, &this.entries);
        this.publish(&agent.loss_records, &this.losses);
        Ok(this)
    }

    /// Starts the task that keeps our rows among `records` equal to `wanted`.
    fn publish<T: Row + 'static>(
        &self,
        records: &watch::Receiver<sdk::Records>,
        wanted: &watch::Sender<Vec<T>>,
    ) {
        let agent = self.agent.clone();
        spawn_local(records::publish(agent, records.clone(), wanted.subscribe()));
    }

    pub(crate) async fn run(mut self) {
        let agent = self.agent.clone();
        let mut records = agent.records.clone();
        let mut volume_records = agent.volume_records.clone();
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
                _ = volume_records.changed() => true,
                _ = grants.changed() => true,
                _ = mirror.changed() => true,
                () = sleep(Duration::from_millis(deadline_ms.saturating_sub(now_ms()))) => self.follows_clock(),
            };
            records.mark_unchanged();
            volume_records.mark_unchanged();
            mirror.mark_unchanged();
        }
    }

    /// Whether the view can change merely because time passes.
    fn follows_clock(&self) -> bool {
        self.agent
            .network
            .borrow()
            .view
            .workloads
            .values()
            .any(|spec| spec.job().is_some())
    }

    /// Returns the time of the next plan.
    fn plan(&mut self, has_changed: bool) -> u64 {
        let agent = &self.agent.clone();
        if has_changed {
            self.apply_heads();
            let network = agent.read_network(&self.claims.borrow());
            agent.network.send_replace(network);
            agent.stop_users_of_abandoned_data();
            update(&self.entries, agent.entries_to_publish());
            update(&self.losses, report::losses(agent));
        }
        // A restarted daemon briefly lacks the records of other nodes. A new planner waits for
        // them.
        let epoch = agent.mirror.borrow().epoch;
        if std::mem::replace(&mut self.epoch, epoch) != epoch || agent.node.client().is_err() {
            self.planner = new_planner(agent, &self.claims.borrow());
        }
        let pods = self.observe();
        let slots: Vec<_> = pods.iter().map(|pod| pod.slot.clone()).collect();
        let plan = self
            .planner
            .plan(&agent.network.borrow().view, &slots, now_ms());
        self.apply(&plan);
        let claims: Vec<Claim> = plan
            .slots
            .iter()
            .map(|slot| self.describe(slot, &pods, &plan))
            .collect();
        update(&self.leased, leased(&claims));
        if update(&self.claims, claims) {
            agent.wake.notify_one();
        }
        update(
            &self.bindings,
            Bindings::pages(&agent.settings.borrow().claims),
        );
        let replicas = state::replicas(agent, &self.planner, &self.claims.borrow());
        if has_changed || replicas != agent.state.borrow().replicas {
            let objects = state::objects(agent);
            update(
                &agent.state,
                State {
                    objects,
                    replicas,
                    machines: state::machines(agent),
                    domain: agent.mirror.borrow().domain.clone(),
                },
            );
        }
        plan.deadline_ms
    }

    /// The claims of the pods. A pod whose images differ from those of an older replica counts as
    /// outdated.
    fn observe(&self) -> Vec<Claim> {
        let network = self.agent.network.borrow();
        let mirror = self.agent.mirror.borrow();
        let mut claims: Vec<_> = self
            .agent
            .pods
            .borrow()
            .values()
            .map(|pod| pod.claim(&mirror))
            .collect();
        for Claim { slot, digests, .. } in &mut claims {
            let Some(program) = network.programs.get(&slot.workload) else {
                continue;
            };
            if slot.revision == program.revision
                && program.workload.job().is_none()
                && digests.contradicts(&images::resolved(network.all_claims(), slot, program))
            {
                // Any other revision makes the rollout replace it.
                slot.revision = !slot.revision;
            }
        }
        claims
    }

    /// The record of a slot. Its digests and the result of a job outlast the pod.
    fn describe(&self, slot: &Slot, pods: &[Claim], plan: &Plan) -> Claim {
        let earlier = self.earlier_claim(slot).unwrap_or_default();
        let pod = pods.iter().find(|pod| pod.slot.is_same(slot)).cloned();
        let mut claim = Claim {
            slot: slot.clone(),
            ..pod.unwrap_or_default()
        };
        if slot.state.is_finished() && earlier.finished_unix.is_some() {
            return Claim {
                slot: slot.clone(),
                addresses: vec![],
                ..earlier
            };
        } else if slot.state.is_finished() {
            claim.finished_unix = Some(sdk::unix_time().as_secs());
        }
        if claim.digests.is_empty() {
            claim.digests = earlier.digests;
        }
        if claim.started_unix == 0 {
            claim.started_unix = earlier.started_unix;
        }
        let hold = plan
            .holds
            .iter()
            .find(|(held, _)| held.is_same(slot))
            .map(|(_, hold)| hold.to_string());
        claim.problem = claim.problem.or_else(|| self.delay(slot)).or(hold);
        claim.phase.get_or_insert(Phase::Starting);
        claim.truncate_problem();
        claim
    }

    /// The last record of a slot, unless it had another revision.
    fn earlier_claim(&self, slot: &Slot) -> Option<Claim> {
        let is_same =
            |old: &Slot| old.is_same(slot) && (old.uid, old.revision) == (slot.uid, slot.revision);
        self.claims
            .borrow()
            .iter()
            .find(|old| is_same(&old.slot))
            .cloned()
    }

    /// The problem of a slot whose pod has none.
    fn delay(&self, slot: &Slot) -> Option<String> {
        let network = self.agent.network.borrow();
        let spec = network.view.workloads.get(&slot.workload)?;
        if slot.state == SlotState::Failed {
            let is_overdue = spec
                .job()
                .is_some_and(|job| slot.ordinal < job.overdue_below);
            return Some(
                if is_overdue {
                    "it has passed its deadline"
                } else {
                    "its job has failed too often"
                }
                .into(),
            );
        }
        let error = self
            .agent
            .prefetched(&slot.workload, spec.revision)?
            .err()?;
        Some(format!("its update waits: {error}"))
    }

    fn apply_heads(&mut self) {
        let agent = &self.agent;
        let signers = self.agent.signers();
        let claims = self.claims.borrow();
        let pods = agent.pods.borrow();
        let running = pods.values().map(|pod| &pod.context.slot);
        let slots = claims.iter().map(|claim| &claim.slot).chain(running);
        let slots = slots.map(|slot| owner(&slot.workload)).collect();
        let saved = agent
            .accept_heads(&signers)
            .and_then(|()| agent.confirm_versions(&signers));
        if let Err(error) = saved {
            tracing::warn!("this machine ignores changes until its disk has room: {error:#}");
        }
        let mut waiting = std::mem::take(&mut self.erasures);
        for row in agent.unreadable(&slots) {
            let mut task = waiting.remove(&row).unwrap_or_default();
            if task.is_empty() {
                task.spawn_local(agent.clone().erase(row.0.clone(), row.1.clone()));
            }
            self.erasures.insert(row, task);
        }
        let heads = agent.heads_to_publish(&signers);
        update(&self.reservations, agent.reservations(&heads));
        update(&self.heads, heads);
        let store = agent.store.borrow();
        let mut running = std::mem::take(&mut self.fetches);
        for (key, head) in &store.heads {
            if !head.is_gone()
                && store.current(key).is_none()
                && agent.may_read(&agent.node.id, key)
            {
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
        let find = |slot: &Slot| {
            agent
                .pods
                .borrow()
                .get(&pod::name(&slot.workload, slot.ordinal))
                .cloned()
        };
        let network = agent.network.borrow();
        for (slot, pod) in plan
            .stop
            .iter()
            .filter_map(|slot| Some((slot, find(slot)?)))
        {
            let has_substitute = network.view.is_served_elsewhere(&agent.node.id, slot);
            pod.give(if has_substitute {
                Order::Drain
            } else {
                Order::Stop
            });
        }
        for slot in &plan.start {
            let current = Some(network.programs[&slot.workload].clone())
                .filter(|one| one.revision == slot.revision);
            let Some(program) =
                current.or_else(|| agent.fallbacks.borrow().get(&slot.workload, slot.uid))
            else {
                continue;
            };
            // The deadline of a job counts from its first attempt.
            let first = self
                .earlier_claim(slot)
                .filter(|old| program.workload.job().is_some() && old.started_unix > 0);
            let started_unix =
                first.map_or_else(|| sdk::unix_time().as_secs(), |old| old.started_unix);
            pod::start(agent, slot, program, started_unix);
        }
        agent.prefetch(&plan.slots);
        agent
            .fallbacks
            .borrow_mut()
            .update(&plan.slots, &network.programs);
    }
}

/// Adopts the running pods, and removes the pods and wires that an earlier agent left half created.
async fn adopt_pods(agent: &Rc<Agent>) -> Result<()> {
    let offer = agent.settings.borrow().offer.clone();
    let list = agent.runner.call::<Vec<PodStatus>>(Request::List);
    let pods = match offer {
        Some(offer) => agent
            .runner
            .call::<()>(Request::Limit(offer))
            .await
            .and(list.await)?,
        // A machine that only submits needs no runner.
        None => list.await.unwrap_or_default(),
    };
    agent
        .mirror
        .send_modify(|mirror| mirror.pods.clone_from(&pods));
    for status in pods {
        if pod::adopt(agent, &status).is_none() {
            agent.runner.act(&status.name, Action::Kill).await?;
        }
    }
    let ids: Vec<_> = agent.mirror.borrow().vwires.keys().cloned().collect();
    for orphan in ids
        .iter()
        .filter_map(|id| guest::pod_of(id))
        .filter(|pod| !agent.pods.borrow().contains_key(*pod))
    {
        agent.close_guest(orphan).await?;
    }
    Ok(())
}

/// Only a machine with slots needs its lease.
fn leased(claims: &[Claim]) -> Vec<Leased> {
    if claims.is_empty() {
        vec![]
    } else {
        vec![Leased]
    }
}

fn new_planner(agent: &Agent, claims: &[Claim]) -> Planner {
    let slots = claims.iter().map(|claim| claim.slot.clone()).collect();
    Planner::new(
        agent.node.id.clone(),
        slots,
        u64::from_be_bytes(sdk::random()),
        now_ms(),
    )
}
