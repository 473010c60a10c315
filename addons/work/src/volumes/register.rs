//! The [`Custody`] of every volume, as this machine remembers it.
//!
//! A holder publishes the entries of its volumes. Its records end with its membership, so all other
//! machines save them, and one of these then publishes them instead.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use serde::{Deserialize, Serialize};
use work_model::NodeId;
use work_placement::limits::{HOLDERS_MAX, REPLICAS_MAX};
use work_placement::{Custody, Home, SlotState, View};
use work_runtime::transfer::Volume;

use super::{etcd_owner, is_claim_of};
use crate::access::{DEPLOY, HOST};
use crate::agent::Agent;
use crate::limits::{CLOCK_SKEW_MAX_S, ENTRIES_MAX, PUBLISHED_ENTRIES_MAX};
use crate::program::{Program, Programs};
use crate::records::{self, Row};

/// By label.
pub(crate) type Entries = BTreeMap<String, Entry>;

/// The part of the agent's settings that concerns the data of volumes.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Register {
    /// The ID under which this machine holds its volumes. It changes with the node's keys.
    pub(super) node: NodeId,
    pub(super) entries: Entries,
    /// The labels of volumes that this machine has taken over, and whose data is still staged.
    pub(super) arriving: BTreeSet<String>,
    /// The IDs of the latest moves to this machine.
    pub(super) arrived: VecDeque<u64>,
    /// The moves from this machine whose result is unknown, by ID.
    pub(crate) departures: BTreeMap<u64, Departure>,
}

/// Volumes whose data has been sent completely. Their receiver may have taken them over.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Departure {
    pub(crate) to: NodeId,
    pub(crate) volumes: Vec<Volume>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) volume: Volume,
    pub(crate) custody: Custody,
    /// The time of its last complete copy, or 0.
    pub(crate) copied_unix: u64,
}

/// The record of an entry.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Published {
    pub(crate) entry: Entry,
    /// Only a holder has one.
    pub(super) attempt: Option<Attempt>,
}

/// A copy that has not succeeded yet.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Attempt {
    Running,
    Failed(String),
}

impl Row for Published {
    const PREFIX: &str = "volumes/work/";

    fn is_same(&self, other: &Self) -> bool {
        self.entry.volume.label == other.entry.volume.label
    }
}

impl Register {
    /// Whether no replica may use a volume, because its move is unfinished.
    pub(super) fn is_in_transit(&self, label: &str) -> bool {
        let mut leaving = self.departures.values().flat_map(|it| &it.volumes);
        self.arriving.contains(label) || leaving.any(|volume| volume.label == label)
    }

    pub(crate) fn merge(&mut self, entry: &Entry) {
        merge(&mut self.entries, entry);
    }
}

impl Entry {
    /// A volume that has never had data.
    pub(super) fn unused(volume: Volume) -> Self {
        Self {
            volume,
            custody: Custody::default(),
            copied_unix: 0,
        }
    }

    pub(super) fn with(&self, custody: Custody) -> Self {
        Self {
            custody,
            ..self.clone()
        }
    }

    pub(crate) fn has_data(&self) -> bool {
        !self.custody.holders.is_empty()
    }

    pub(crate) fn is_held_by(&self, node: &str) -> bool {
        self.custody.holders.contains_key(node)
    }

    /// Whether the data that a node may have is from before a move, a restoration or a deletion.
    pub(crate) fn is_outdated_on(&self, node: &str) -> bool {
        (self.has_data() || self.custody.epoch > 0) && !self.is_held_by(node)
    }

    /// Whether it has data, but no member holds it.
    pub(crate) fn is_lost(&self, view: &View) -> bool {
        let is_member = |node| view.machines.contains_key(node);
        self.has_data() && !self.custody.holders.keys().any(is_member)
    }

    pub(crate) fn running_holder(&self, view: &View) -> Option<&NodeId> {
        let is_alive = |node: &&NodeId| view.machines.get(*node).is_some_and(|it| it.is_alive);
        self.custody.holders.keys().find(is_alive)
    }

    /// The names of its holders, for people.
    pub(crate) fn machines(&self, view: &View) -> String {
        let name = |(node, last_name): (&NodeId, &String)| {
            let current = view.machines.get(node).map(|machine| &machine.name);
            current.unwrap_or(last_name).clone()
        };
        let names = BTreeSet::from_iter(self.custody.holders.iter().map(name));
        Vec::from_iter(names).join(", ")
    }

    fn covers(&self, other: &Self) -> bool {
        let mut merged = self.custody.clone();
        merged.merge(&other.custody);
        merged == self.custody && self.copied_unix >= other.copied_unix
    }
}

/// The volume of a slot. Its label is the name of the pod.
pub(super) fn slot_volume(label: String) -> Volume {
    Volume {
        name: label.clone(),
        label,
        is_claim: false,
    }
}

/// The workload and the ordinal of a slot's volume.
pub(crate) fn slot_of(volume: &Volume) -> Option<(&str, u32)> {
    let (workload, ordinal) = volume.name.rsplit_once('-')?;
    let ordinal = ordinal.parse().ok().filter(|it| *it < REPLICAS_MAX)?;
    let is_slot = !volume.is_claim && etcd_owner(&volume.name).is_none();
    is_slot.then_some((workload, ordinal))
}

/// The name for which a machine needs `deploy` to read or replace a volume.
pub(crate) fn scope(volume: &Volume) -> &str {
    slot_of(volume).map_or(&volume.name, |(workload, _)| workload)
}

/// Whether a workload must run on the machine of a volume.
pub(crate) fn needs(name: &str, program: &Program, volume: &Volume) -> bool {
    match slot_of(volume) {
        Some((workload, _)) => workload == name && program.may_have_slot_volumes(),
        None => program.workload.claims().any(|claim| claim == volume.name),
    }
}

/// Whether the replicas of a workload can read a volume.
pub(super) fn mounts(name: &str, program: &Program, volume: &Volume) -> bool {
    let mut claims = program.workload.template.claims();
    needs(name, program, volume) && (!volume.is_claim || claims.any(|it| it == volume.name))
}

fn merge(entries: &mut Entries, new: &Entry) {
    let known = entries.entry(new.volume.label.clone());
    let known = known.or_insert_with(|| Entry::unused(new.volume.clone()));
    known.custody.merge(&new.custody);
    known.copied_unix = if_past(known.copied_unix).max(if_past(new.copied_unix));
}

/// The time, or 0 if it comes from a clock that was far ahead. It would hold back all later copies.
pub(crate) fn if_past(time_unix: u64) -> u64 {
    if time_unix <= sdk::unix_time().as_secs() + CLOCK_SKEW_MAX_S {
        time_unix
    } else {
        0
    }
}

impl Agent {
    /// The entry of a volume, including the changes since the last plan.
    pub(crate) fn entry(&self, volume: &Volume) -> Entry {
        let mut entries = Entries::new();
        merge(&mut entries, &Entry::unused(volume.clone()));
        let planned = &self.network.borrow().volumes;
        let saved = &self.settings.borrow().register.entries;
        for entry in [planned, saved].iter().flat_map(|it| it.get(&volume.label)) {
            merge(&mut entries, entry);
        }
        entries.into_values().next().expect("we have inserted it")
    }

    /// Saves what the records say about volumes. Returns all volumes, including unused ones.
    pub(crate) fn update_register(&self, programs: &Programs, view: &View) -> Entries {
        let mut entries = self.settings.borrow().register.entries.clone();
        let declared = self.declared_volumes(programs);

        let records = self.volume_records.borrow();
        let rows = records::rows::<Published>(&records, |it| it.owner_id != self.node.id);
        for (record, Published { entry, .. }) in rows {
            let label = &entry.volume.label;
            let has_room = entries.len() < ENTRIES_MAX || declared.contains_key(label);
            if has_room && self.is_credible(programs, &record.owner_id, &entry) {
                merge(&mut entries, &entry);
            }
        }
        entries.retain(|_, entry| !self.is_deleted_claim(&entry.volume));
        for entry in entries.values_mut() {
            self.settle_tie(entry, programs, view);
        }

        let has_changed = entries != self.settings.borrow().register.entries;
        if has_changed
            && let Err(error) = self.change_settings(|it| it.register.entries = entries.clone())
        {
            tracing::warn!("{error:#}; check the disk");
        }
        for volume in declared.into_values() {
            merge(&mut entries, &Entry::unused(volume));
        }
        entries
    }

    /// Whether a node may have the data of a volume.
    pub(super) fn may_hold(&self, programs: &Programs, node: &str, volume: &Volume) -> bool {
        let hosts_user = |(name, program): (&String, &Rc<Program>)| {
            needs(name, program, volume) && self.access.allows(node, HOST, name)
        };
        let has_grant = |action| self.access.allows(node, action, scope(volume));
        has_grant(DEPLOY) || has_grant(HOST) || programs.iter().any(hosts_user)
    }

    /// Whether an entry from this node counts. The clock limits its epoch, so that a later change
    /// can always beat it.
    pub(super) fn is_credible(&self, programs: &Programs, node: &str, entry: &Entry) -> bool {
        let volume = &entry.volume;
        let is_well_formed = match volume.is_claim {
            true => self.claim_volume(&volume.name).as_ref() == Some(volume),
            false => volume.name == volume.label && slot_of(volume).is_some(),
        };
        let latest = sdk::unix_time().as_secs() + CLOCK_SKEW_MAX_S;
        is_well_formed
            && work_runtime::transfer::check(std::slice::from_ref(volume)).is_ok()
            && entry.custody.holders.len() <= HOLDERS_MAX
            && entry.custody.epoch <= latest
            && self.may_hold(programs, node, volume)
    }

    /// The claims, and the volumes of the slots that workloads have now, by label.
    fn declared_volumes(&self, programs: &Programs) -> BTreeMap<String, Volume> {
        let claims = self.claim_labels().into_values();
        let mut volumes = Vec::from_iter(claims.flat_map(|(name, _)| self.claim_volume(&name)));
        for (name, program) in programs.iter().filter(|(_, it)| it.has_slot_volumes()) {
            let slot = |ordinal| slot_volume(crate::pod::name(name, ordinal));
            let slots = (0..program.workload.replicas).map(slot);
            volumes.extend(slots.filter(|volume| slot_of(volume).is_some()));
        }
        let by_label = |volume: Volume| (volume.label.clone(), volume);
        volumes.into_iter().map(by_label).collect()
    }

    /// Whether its claim was deleted or created again. An unknown claim may still arrive.
    fn is_deleted_claim(&self, volume: &Volume) -> bool {
        let key = super::claim_key(&volume.name);
        is_claim_of(&volume.label, &volume.name)
            && self.store.borrow().heads.contains_key(&key)
            && self.claim_volume(&volume.name).as_ref() != Some(volume)
    }

    /// After a partition, the holder that goes on serving outdates the data of the others.
    /// Otherwise they would take its place when it fails.
    fn settle_tie(&self, entry: &mut Entry, programs: &Programs, view: &View) {
        let us = &self.node.id;
        if entry.custody.holders.len() < 2 || !entry.is_held_by(us) {
            return;
        }
        let volume = &entry.volume;
        let furthest_user = |node: &NodeId| {
            let slots = view.machines.get(node).into_iter().flat_map(|it| &it.slots);
            let users = slots.filter(|slot| {
                let program = programs.get(&slot.workload);
                program.is_some_and(|program| needs(&slot.workload, program, volume))
                    && slot_of(volume).is_none_or(|(_, ordinal)| ordinal == slot.ordinal)
                    && !slot.state.is_finished()
            });
            users.map(|slot| slot.state).max()
        };
        let is_idle = |node: &NodeId| {
            let is_silent = view.machines.get(node).is_some_and(|it| !it.is_alive);
            !is_silent && furthest_user(node) <= Some(SlotState::Parked)
        };
        let mut others = entry.custody.holders.keys().filter(|node| *node != us);
        if furthest_user(us) == Some(SlotState::Ready) && others.all(is_idle) {
            entry.custody = entry.custody.without(|node| node != us);
        }
    }

    /// The volumes of a workload that have data.
    pub(crate) fn homes(&self, name: &str, program: &Program, volumes: &Entries) -> Vec<Home> {
        let is_home = |it: &&Entry| it.has_data() && needs(name, program, &it.volume);
        let home = |Entry {
                        volume, custody, ..
                    }: &Entry| Home {
            volume: volume.name.clone(),
            ordinal: slot_of(volume).map(|(_, ordinal)| ordinal),
            holders: custody.holders.clone(),
            is_busy: self.is_busy(&volume.label) && mounts(name, program, volume),
        };
        volumes.values().filter(is_home).map(home).collect()
    }

    /// The entries of our volumes, and then those that no holder and no node with a lower ID
    /// publishes.
    pub(crate) fn entries_to_publish(&self) -> Vec<Published> {
        let us = &self.node.id;
        let network = self.network.borrow();
        let records = self.volume_records.borrow();
        let mut covered = BTreeSet::new();
        for (record, row) in records::rows::<Published>(&records, |it| it.owner_id != *us) {
            let node = &record.owner_id;
            if let Some(own) = network.volumes.get(&row.entry.volume.label)
                && (own.is_held_by(node) || node < us)
                && row.entry.covers(own)
                && self.may_hold(&network.programs, node, &own.volume)
            {
                covered.insert(row.entry.volume.label);
            }
        }

        let settings = self.settings.borrow();
        let mut entries = Vec::from_iter(settings.register.entries.values().filter(|entry| {
            let is_witness = || self.may_hold(&network.programs, us, &entry.volume);
            entry.is_held_by(us) || !covered.contains(&entry.volume.label) && is_witness()
        }));
        entries.sort_by_key(|entry| (!entry.is_held_by(us), !entry.has_data()));

        let attempts = self.backups.attempts.borrow();
        let row = |entry: &Entry| Published {
            entry: entry.clone(),
            attempt: attempts.get(&entry.volume.label).cloned(),
        };
        let rows = entries.into_iter().map(row).filter(records::fits);
        rows.take(PUBLISHED_ENTRIES_MAX).collect()
    }

    /// The unfinished copy of a volume, according to its running holder.
    pub(crate) fn attempt(&self, entry: &Entry) -> Option<Attempt> {
        let holder = entry.running_holder(&self.network.borrow().view)?.clone();
        let records = self.volume_records.borrow();
        let mut rows = records::rows::<Published>(&records, |it| it.owner_id == holder);
        let (_, row) = rows.find(|(_, row)| row.entry.volume == entry.volume)?;
        row.attempt
    }
}
