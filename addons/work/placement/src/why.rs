//! Determines which machines can run a workload. The planner and `hopmesh work why` use the same
//! rules.

use std::collections::BTreeMap;
use std::fmt;

use crate::holder::hash;
use crate::limits::{CLAIMS_MAX, SLOTS_MAX};
use crate::{Founder, Machine, Mode, NodeId, Resources, Share, Slot, Spec, View};

/// The relation of one machine to a workload.
#[derive(Debug, Clone, PartialEq)]
pub struct Verdict {
    pub node: NodeId,
    /// The name of its node.
    pub name: String,
    /// The ordinals that the machine has claimed.
    pub ordinals: Vec<u32>,
    /// Why the machine cannot take another replica.
    pub obstacle: Option<Obstacle>,
}

/// A reason why a machine cannot take a replica. It prints as a phrase that follows the machine's
/// name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// The machine's lease has expired.
    Silent,
    /// The machine has no offer.
    NoOffer,
    /// The access policy does not let the machine host the workload.
    Forbidden,
    /// The machine's runtime cannot start the workload.
    Unable,
    /// The machine hands over its replicas.
    Drained,
    /// The machine takes no new replicas.
    Cordoned,
    /// The machine lacks this label and value.
    Label(String, String),
    /// The machine lacks this Debian package.
    Package(&'static str),
    /// The machine has only this many bytes of memory left.
    Memory(u64),
    /// The machine has only this many thousandths of a core left.
    Cpu(u32),
    /// The machine already has [`SLOTS_MAX`] slots.
    Slots,
    /// The machine already runs a member of this etcd.
    Member,
    /// The machine already runs a replica, and may not run two.
    Replica,
    /// The machine's agent does not understand the manifest.
    Version,
    /// The volume claim with this name does not exist.
    NoClaim(String),
    /// The volume with the first name is on the machine with the second.
    Claim(String, String),
    /// The volume with the first name was on the machine with the second, which is no member.
    Lost(String, String),
    /// The machine does not offer this.
    Share(Share),
    /// Several machines have data of the volume claim with this name.
    Contested(String),
    /// The machine already has [`CLAIMS_MAX`] volume claims.
    Claims,
}

/// A verdict for each machine, by name. Empty if the workload is unknown.
pub fn why(view: &View, workload: &str) -> Vec<Verdict> {
    let Some(spec) = view.workloads.get(workload) else {
        return Vec::new();
    };
    let verdict = |(node, machine): (&NodeId, &Machine)| Verdict {
        node: node.clone(),
        name: machine.name.clone(),
        ordinals: active(&machine.slots, workload, spec)
            .map(|slot| slot.ordinal)
            .collect(),
        obstacle: obstacle(view, workload, spec, node, machine, &machine.slots),
    };
    let mut verdicts: Vec<_> = view.machines.iter().map(verdict).collect();
    verdicts.sort_by(|a, b| a.name.cmp(&b.name));
    verdicts
}

/// Why a machine could not run a new version of a workload, even after its current replicas have
/// ended. A machine that has some keeps them through a drain, and may return if it is silent.
pub fn obstacle_to_change(view: &View, name: &str, spec: &Spec, node: &str) -> Option<Obstacle> {
    let mut machine = view.machines.get(node)?.clone();
    if machine.slots.iter().any(|slot| slot.workload == name) {
        if !machine.is_alive {
            return None;
        }
        machine.slots.retain(|slot| slot.workload != name);
        machine.is_cordoned = false;
        machine.is_drained = false;
    }
    obstacle(view, name, spec, node, &machine, &machine.slots)
}

/// Why a machine could not run one replica of each of these workloads, if it had their volumes.
pub fn obstacle_to_move(view: &View, users: &[(&str, &Spec)], node: &str) -> Option<Obstacle> {
    let machine = view.machines.get(node)?;
    let mut slots = machine.slots.clone();
    // Volumes without users still need a machine that accepts work.
    let idle = Spec::default();
    for (name, spec) in users.iter().copied().chain([("", &idle)]) {
        let free = Spec {
            claims: BTreeMap::new(),
            homes: Vec::new(),
            ..spec.clone()
        };
        if let Some(obstacle) = obstacle(view, name, &free, node, machine, &slots) {
            return Some(obstacle);
        }
        slots.push(Slot {
            needs: spec.needs,
            ..Slot::default()
        });
    }
    None
}

/// The emptiest `spec.replicas` machines that can run a member of a new etcd.
///
/// # Errors
/// If there are too few: the names of the other machines, each with its obstacle.
pub fn founders(view: &View, spec: &Spec) -> Result<Vec<Founder>, Vec<(String, Obstacle)>> {
    let spec = Spec {
        founders: vec![Founder::default()],
        ..spec.clone()
    };
    let mut able = Vec::new();
    let mut unable = Vec::new();
    for (node, machine) in &view.machines {
        if let Some(obstacle) = obstacle(view, "", &spec, node, machine, &machine.slots) {
            unable.push((machine.name.clone(), obstacle));
        } else if let Some(offer) = &machine.offer {
            let founder = Founder {
                node: node.clone(),
                name: machine.name.clone(),
                disk: offer.disk,
            };
            let load = Resources::reserved(&machine.slots).share_of(offer.capacity);
            able.push((load, hash(spec.uid, node), founder));
        }
    }
    able.sort();
    let emptiest = able.get(..spec.replicas as usize).ok_or(unable)?;
    Ok(emptiest
        .iter()
        .map(|(.., founder)| founder.clone())
        .collect())
}

/// The slots of one workload that reserve resources.
pub(crate) fn active<'a>(
    slots: &'a [Slot],
    workload: &'a str,
    spec: &'a Spec,
) -> impl Iterator<Item = &'a Slot> {
    slots.iter().filter(move |slot| {
        slot.uid == spec.uid && slot.workload == workload && slot.state.is_active()
    })
}

/// The reason why a machine with these slots cannot take another one.
pub(crate) fn obstacle(
    view: &View,
    workload: &str,
    spec: &Spec,
    node: &str,
    machine: &Machine,
    slots: &[Slot],
) -> Option<Obstacle> {
    let has_replica = || active(slots, workload, spec).next().is_some();
    let new_claims = spec
        .claims
        .values()
        .flatten()
        .filter(|uid| !machine.claims.contains_key(uid));
    (!machine.is_alive)
        .then_some(Obstacle::Silent)
        .or_else(|| mismatch(view, spec, node, machine))
        .or_else(|| lacks_all_volumes(view, spec, node))
        .or_else(|| {
            spec.missing_claim()
                .map(|name| Obstacle::NoClaim(name.into()))
        })
        .or_else(|| spec.unable.contains(node).then_some(Obstacle::Unable))
        .or_else(|| {
            (machine.is_cordoned && !spec.ignores_drain(machine)).then_some(Obstacle::Cordoned)
        })
        .or_else(|| (spec.is_etcd() && has_replica()).then_some(Obstacle::Member))
        .or_else(|| {
            ((spec.is_one_per_machine || spec.mode == Mode::Daemon) && has_replica())
                .then_some(Obstacle::Replica)
        })
        .or_else(|| {
            (machine.claims.len() + new_claims.count() > CLAIMS_MAX).then_some(Obstacle::Claims)
        })
        .or_else(|| (slots.len() >= SLOTS_MAX).then_some(Obstacle::Slots))
        .or_else(|| shortage(spec.needs, machine, Resources::reserved(slots)))
}

/// The obstacle of a machine that lacks the volume of every slot.
fn lacks_all_volumes(view: &View, spec: &Spec, node: &str) -> Option<Obstacle> {
    let elsewhere = |ordinal| spec.home_elsewhere(ordinal, node);
    let first = elsewhere(0)?;
    let lacks_all = (0..spec.replicas).all(|ordinal| elsewhere(ordinal).is_some());
    lacks_all.then(|| first.obstacle(view))
}

/// The reason why a machine should not even keep the replicas that it has.
pub(crate) fn mismatch(
    view: &View,
    spec: &Spec,
    node: &str,
    machine: &Machine,
) -> Option<Obstacle> {
    let Some(offer) = &machine.offer else {
        return Some(Obstacle::NoOffer);
    };
    let label = |key: &str| {
        if key == "node" {
            Some(&machine.name)
        } else {
            offer.labels.get(key)
        }
    };
    let missing = spec
        .selector
        .iter()
        .find(|(key, value)| label(key) != Some(value));
    let elsewhere = |(name, uid): (&String, &Option<u64>)| {
        if view.is_contested((*uid)?) {
            return Some(Obstacle::Contested(name.clone()));
        }
        let (_, home) = view.home((*uid)?).filter(|(home, _)| *home != node)?;
        Some(Obstacle::Claim(name.clone(), home.name.clone()))
    };
    let claim_elsewhere = spec
        .homes
        .iter()
        .find(|home| home.ordinal.is_none() && !home.holders.contains_key(node));
    let unoffered = spec
        .shares
        .iter()
        .find(|share| share.find_in(&offer.shares).is_none());
    (spec.forbidden.contains(node).then_some(Obstacle::Forbidden))
        .or_else(|| (offer.version < spec.version).then_some(Obstacle::Version))
        .or_else(|| {
            (machine.is_drained && !spec.ignores_drain(machine)).then_some(Obstacle::Drained)
        })
        .or_else(|| claim_elsewhere.map(|home| home.obstacle(view)))
        .or_else(|| spec.claims.iter().find_map(elsewhere))
        .or_else(|| unoffered.cloned().map(Obstacle::Share))
        .or_else(|| missing.map(|(key, value)| Obstacle::Label(key.clone(), value.clone())))
        .or_else(|| (spec.needs_images && !offer.has_images).then_some(Obstacle::Package("podman")))
        .or_else(|| (spec.is_etcd() && !offer.has_etcd).then_some(Obstacle::Package("etcd-server")))
}

/// The resource that the machine is short of, if any.
pub(crate) fn shortage(
    needs: Resources,
    machine: &Machine,
    reserved: Resources,
) -> Option<Obstacle> {
    let capacity = machine
        .offer
        .as_ref()
        .map(|offer| offer.capacity)
        .unwrap_or_default();
    let memory = capacity.memory_bytes.saturating_sub(reserved.memory_bytes);
    let cpu = capacity.millicpus.saturating_sub(reserved.millicpus);
    (memory < needs.memory_bytes)
        .then_some(Obstacle::Memory(memory))
        .or((cpu < needs.millicpus).then_some(Obstacle::Cpu(cpu)))
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Silent => write!(f, "does not answer"),
            Self::NoOffer => write!(f, "offers nothing; run `hopmesh work offer` there"),
            Self::Forbidden => write!(f, "has no `host` grant for it in the access policy"),
            Self::Unable => write!(f, "cannot start it"),
            Self::Drained => write!(f, "is drained"),
            Self::Cordoned => write!(f, "is cordoned"),
            Self::Label(key, value) => write!(f, "lacks the label {key}={value}"),
            Self::Package(name) => write!(f, "lacks the package {name}"),
            Self::Memory(bytes) => write!(f, "has only {} MiB of memory left", bytes >> 20),
            Self::Cpu(millicpus) => {
                write!(f, "has only {} CPUs left", f64::from(*millicpus) / 1000.0)
            }
            Self::Slots => write!(f, "has the maximum of {SLOTS_MAX} replicas"),
            Self::Member => write!(f, "has a member of this etcd already"),
            Self::Replica => write!(f, "has a replica already, and may not have two"),
            Self::Version => write!(f, "has an older agent; upgrade hopmesh-work there"),
            Self::NoClaim(claim) => write!(f, "needs the volume claim {claim}; create it"),
            Self::Claim(claim, machine) => {
                write!(f, "lacks the volume {claim}, which is on {machine}")
            }
            Self::Lost(volume, machine) => write!(
                f,
                "lacks the volume {volume}, which was lost with {machine}: run \
                 `hopmesh work restore {volume}`, or start empty with \
                 `hopmesh work volumes abandon {volume}`"
            ),
            Self::Share(share) => write!(f, "needs `sudo hopmesh work offer {share}`"),
            Self::Contested(claim) => {
                write!(
                    f,
                    "needs {claim}, which several machines have: keep one, with \
                     `hopmesh work volumes`"
                )
            }
            Self::Claims => write!(f, "has the maximum of {CLAIMS_MAX} volume claims"),
        }
    }
}
