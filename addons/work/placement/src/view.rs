//! The records that one machine sees.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Founder, Labels, NodeId};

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
    /// Machines that the access policy does not allow to host the workload. Their slots are ignored unless a
    /// volume pins them, so the view must list only the slots that they claimed while they had the grant.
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
    /// Only for the members of an etcd: the first machine of each slot. Members never share a machine, and are never pinned.
    pub founders: Vec<Founder>,
}

/// An amount of memory and processor time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// Memory.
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
}

/// The progress of a [`Slot`]. Of two claims, the later state wins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SlotState {
    /// The machine waits for competing claims.
    #[default]
    Claimed,
    /// Only its volume exists.
    Parked,
    /// The pod has no processes yet: it waits for its lock, or to join its etcd.
    Waiting,
    /// The pod has started, but is not healthy.
    Starting,
    /// The pod is healthy.
    Ready,
}

impl View {
    pub(crate) fn has_volume(&self, name: &str, spec: &Spec, ordinal: u32) -> bool {
        spec.pins() && self.volumes.contains(&format!("{name}-{ordinal}"))
    }
}

impl Spec {
    pub(crate) fn is_etcd(&self) -> bool {
        !self.founders.is_empty()
    }

    pub(crate) fn is_founder(&self, node: &str, ordinal: u32) -> bool {
        self.founders.get(ordinal as usize).is_some_and(|founder| founder.node == node)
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
        slots.into_iter().filter(|slot| slot.state != SlotState::Parked).fold(Self::default(), |sum, slot| {
            Self {
                memory_bytes: sum.memory_bytes.saturating_add(slot.needs.memory_bytes),
                millicpus: sum.millicpus.saturating_add(slot.needs.millicpus),
            }
        })
    }

    /// The used share of the scarcer resource, in thousandths.
    pub(crate) fn share_of(self, capacity: Self) -> u64 {
        let memory = self.memory_bytes.saturating_mul(1000) / capacity.memory_bytes.max(1);
        memory.max(u64::from(self.millicpus) * 1000 / u64::from(capacity.millicpus.max(1))).min(1000)
    }
}
