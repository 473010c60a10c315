//! The records that one machine sees.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::holder::hash;
use crate::{Founder, Home, Job, Labels, NodeId, Rollout, Runs, Share};

/// The input of all decisions.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct View {
    /// The latest received version of each workload, by name.
    pub workloads: BTreeMap<String, Spec>,
    /// The deleted workloads. Replicas of a workload that is in neither list are left alone.
    pub gone: BTreeSet<String>,
    /// All machines with an offer or slots, including this one.
    pub machines: BTreeMap<NodeId, Machine>,
    /// This machine's median round-trip time to the others.
    pub latency_ms: u64,
    /// The pods, as `NAME-ORDINAL`, that have left persistent volumes on this machine.
    pub volumes: BTreeSet<String>,
}

/// The part of a workload that decides where it runs.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Spec {
    /// [`crate::Head::uid`].
    pub uid: u64,
    /// A hash of the template. Scaling does not change it.
    pub revision: u64,
    /// The number of slots.
    pub replicas: u32,
    /// The resources that are reserved for each replica.
    pub needs: Resources,
    /// Labels that a machine must have.
    pub selector: Labels,
    /// Whether the workload needs podman.
    pub needs_images: bool,
    /// Machines that the access policy does not allow to host the workload. Their slots are ignored
    /// unless a volume pins them, so the view must list only the slots that they claimed while they
    /// had the grant.
    pub forbidden: BTreeSet<NodeId>,
    /// Machines whose runtime cannot start this revision. They keep an earlier revision running.
    pub unable: BTreeSet<NodeId>,
    /// Whether this machine is in `unable` only because its check has not ended.
    pub is_checking: bool,
    /// Time for which a silent machine keeps its slots.
    pub grace_s: u32,
    /// Whether the workload has a persistent volume, which keeps a slot on its machine.
    pub is_pinned: bool,
    /// Whether a replica must stop before its successor can run.
    pub is_exclusive: bool,
    /// Only for the members of an etcd: the first machine of each slot. Members never share a
    /// machine, and are never pinned.
    pub founders: Vec<Founder>,
    /// Which slots exist.
    pub mode: Mode,
    /// How a new revision replaces the replicas.
    pub rollout: Rollout,
    /// Time for which a new replica must be ready before the rollout continues.
    pub min_ready_ms: u64,
    /// A revision that has been ready on this machine, and that it can start again.
    pub fallback: Option<u64>,
    /// Whether this machine still lacks the images of this revision.
    pub lacks_images: bool,
    /// Whether a replica first starts when all lower ordinals are ready.
    pub starts_in_order: bool,
    /// Whether a machine runs at most one replica.
    pub is_one_per_machine: bool,
    /// Other workloads, each with the state that one of its slots must have reached before a
    /// replica first starts.
    pub dependencies: Vec<(String, SlotState)>,
    /// The volume claims by name, each with its `uid` if it exists. All users of a claim run on the
    /// machine that has it.
    pub claims: BTreeMap<String, Option<u64>>,
    /// Its claims and the volumes of its slots, as far as they have holders.
    pub homes: Vec<Home>,
    /// The parts of a machine that it needs.
    pub shares: BTreeSet<Share>,
    /// The lowest [`Offer::version`] that understands the manifest.
    pub version: u32,
}

/// Which slots a workload has.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Mode {
    /// The ordinals below [`Spec::replicas`], and the next ones during a rollout.
    #[default]
    Replicated,
    /// One on each machine that can run it, even if that is drained.
    Daemon,
    /// The ordinals below [`Spec::replicas`], until each has succeeded.
    Job(Job),
    /// One for each run. Its ordinal is the scheduled time.
    Scheduled(Job, Runs),
}

/// An amount of memory and processor time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    pub memory_bytes: u64,
    /// Thousandths of a core.
    pub millicpus: u32,
}

/// The records of one machine, and the settings for it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Machine {
    /// The name of its node.
    pub name: String,
    /// Whether the machine's lease is visible.
    pub is_alive: bool,
    /// Its offer, with the labels that others have added.
    pub offer: Option<Offer>,
    /// Whether the machine takes no new replicas.
    pub is_cordoned: bool,
    /// Whether the machine also hands over its replicas, except for pinned ones.
    pub is_drained: bool,
    /// The machine's last [`crate::Plan::slots`], even if it is silent.
    pub slots: Vec<Slot>,
    /// The `uid` of each volume claim whose data is on this machine, with the Unix time of its
    /// first use.
    pub claims: BTreeMap<u64, u64>,
}

/// The share of a machine that its owner contributes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The resources for all replicas together.
    pub capacity: Resources,
    /// The labels that selectors match. The label `node` is always the machine's name.
    pub labels: Labels,
    /// Whether podman is installed.
    pub has_images: bool,
    /// Whether etcd is installed.
    pub has_etcd: bool,
    /// A random number that the agent creates with its state directory, and keeps there.
    pub disk: u64,
    /// The latest format of manifests that the agent reads. The first one is 0.
    #[serde(default)]
    pub version: u32,
    /// The folders, devices and networks that replicas may use.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub shares: BTreeSet<Share>,
}

/// One machine's claim to one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    /// The name of the workload.
    pub workload: String,
    /// The number of the replica, from 0.
    pub ordinal: u32,
    /// [`Spec::uid`].
    pub uid: u64,
    /// The [`Spec::revision`] that the replica runs.
    pub revision: u64,
    /// The [`Spec::needs`] of that revision.
    pub needs: Resources,
    /// Its progress.
    pub state: SlotState,
    /// Whether the machine asks another one to take over.
    pub is_leaving: bool,
    /// How often the replica of a job has failed on this machine.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub failures: u32,
}

/// The progress of a [`Slot`]. Of two claims, the later state wins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SlotState {
    /// The machine waits for competing claims.
    #[default]
    Claimed,
    /// Only its volume exists, or the memory that a scheduled run has happened.
    Parked,
    /// The pod has no processes yet: it waits for its lock, or to join its etcd.
    Waiting,
    /// The pod has started, but is not healthy.
    Starting,
    /// The pod is healthy.
    Ready,
    /// The job has failed for good.
    Failed,
    /// The replica of a job has succeeded.
    Succeeded,
}

impl SlotState {
    /// Whether the replica of a job has ended.
    pub fn is_finished(self) -> bool {
        self > Self::Ready
    }

    /// Whether the slot reserves resources.
    pub(crate) fn is_active(self) -> bool {
        self != Self::Parked && !self.is_finished()
    }
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl View {
    /// Whether clients can move to another replica if this one stops. If so, it should serve until
    /// they have.
    pub fn is_served_elsewhere(&self, node: &str, slot: &Slot) -> bool {
        let may_linger = |spec: &Spec| {
            let is_scaled_to_zero = spec.mode == Mode::Replicated && spec.replicas == 0;
            !spec.is_exclusive && !spec.is_etcd() && spec.job().is_none() && !is_scaled_to_zero
        };
        let serves = |(id, machine): (&NodeId, &Machine)| {
            let is_other =
                |other: &&Slot| other.uid == slot.uid && (id != node || !other.is_same(slot));
            machine.is_alive
                && machine
                    .slots
                    .iter()
                    .filter(is_other)
                    .any(|other| other.state == SlotState::Ready)
        };
        self.workloads.get(&slot.workload).is_some_and(may_linger)
            && self
                .machines
                .get(node)
                .is_some_and(|machine| machine.offer.is_some())
            && self.machines.iter().any(serves)
    }

    /// The machine of a volume claim: the one that has its data, or else one that is about to use
    /// it. After a partition, several may have data. Then the one that uses it counts.
    pub(crate) fn home(&self, claim: u64) -> Option<(&NodeId, &Machine)> {
        let candidates = self.machines.iter().filter(|(_, machine)| {
            machine.claims.contains_key(&claim)
                || (machine.is_alive && self.usage(claim, machine).is_some())
        });
        candidates.max_by_key(|(node, machine)| {
            let first_use = machine.claims.get(&claim).map(Reverse);
            let usage = self
                .usage(claim, machine)
                .filter(|state| *state > SlotState::Claimed);
            (
                first_use.is_some(),
                usage.map(|state| (machine.is_alive, state)),
                first_use,
                hash(claim, node),
            )
        })
    }

    /// Whether several machines have data of a volume claim, and none uses it. Only a person knows
    /// which is right.
    pub(crate) fn is_contested(&self, claim: u64) -> bool {
        let mut owners = self
            .machines
            .values()
            .filter(|machine| machine.claims.contains_key(&claim));
        owners.clone().count() > 1
            && owners.all(|machine| self.usage(claim, machine) <= Some(SlotState::Claimed))
    }

    /// The furthest state of the slots that use a volume claim on a machine.
    fn usage(&self, claim: u64, machine: &Machine) -> Option<SlotState> {
        let needs_claim = |slot: &&Slot| {
            let spec = self
                .workloads
                .get(&slot.workload)
                .filter(|_| slot.state.is_active());
            spec.is_some_and(|spec| spec.claims.values().any(|uid| *uid == Some(claim)))
        };
        machine
            .slots
            .iter()
            .filter(needs_claim)
            .map(|slot| slot.state)
            .max()
    }

    pub(crate) fn has_volume(&self, name: &str, spec: &Spec, ordinal: u32) -> bool {
        spec.pins() && self.volumes.contains(&format!("{name}-{ordinal}"))
    }
}

impl Spec {
    /// The rules of its job, if its replicas end.
    pub fn job(&self) -> Option<&Job> {
        match &self.mode {
            Mode::Job(job) | Mode::Scheduled(job, _) => Some(job),
            Mode::Replicated | Mode::Daemon => None,
        }
    }

    /// The name of a volume claim that does not exist.
    pub fn missing_claim(&self) -> Option<&str> {
        self.claims
            .iter()
            .find(|(_, uid)| uid.is_none())
            .map(|(name, _)| name.as_str())
    }

    /// Whether the revision of a slot has been ready on this machine.
    pub(crate) fn is_proven(&self, slot: &Slot) -> bool {
        self.fallback == Some(slot.revision)
    }

    /// Whether a slot without processes may return to its earlier revision until the rollout
    /// reaches it.
    pub(crate) fn may_fall_back(&self, slot: &Slot) -> bool {
        slot.state == SlotState::Waiting
            && slot.revision != self.revision
            && self.is_proven(slot)
            && self.rollout != Rollout::OnDelete
    }

    /// Whether a drain leaves its replicas on this machine.
    pub(crate) fn ignores_drain(&self, machine: &Machine) -> bool {
        self.mode == Mode::Daemon
            || self
                .claims
                .values()
                .flatten()
                .any(|uid| machine.claims.contains_key(uid))
    }

    pub(crate) fn is_etcd(&self) -> bool {
        !self.founders.is_empty()
    }

    pub(crate) fn is_founder(&self, node: &str, ordinal: u32) -> bool {
        self.founders
            .get(ordinal as usize)
            .is_some_and(|founder| founder.node == node)
    }

    pub(crate) fn pins(&self) -> bool {
        self.is_pinned && !self.is_etcd()
    }
}

impl Slot {
    /// Whether both slots have the same workload name and ordinal.
    pub fn is_same(&self, other: &Self) -> bool {
        self.ordinal == other.ordinal && self.workload == other.workload
    }
}

impl Resources {
    /// The total resources that these slots reserve.
    pub fn reserved<'a>(slots: impl IntoIterator<Item = &'a Slot>) -> Self {
        slots
            .into_iter()
            .filter(|slot| slot.state.is_active())
            .fold(Self::default(), |sum, slot| Self {
                memory_bytes: sum.memory_bytes.saturating_add(slot.needs.memory_bytes),
                millicpus: sum.millicpus.saturating_add(slot.needs.millicpus),
            })
    }

    /// The used share of the scarcer resource, in thousandths.
    pub(crate) fn share_of(self, capacity: Self) -> u64 {
        let memory = self.memory_bytes.saturating_mul(1000) / capacity.memory_bytes.max(1);
        memory
            .max(u64::from(self.millicpus) * 1000 / u64::from(capacity.millicpus.max(1)))
            .min(1000)
    }
}
