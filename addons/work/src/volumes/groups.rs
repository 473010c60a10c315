//! Finds the volumes that a person means by a name, and the machines that can take them.
//!
//! A *group* are volumes that must share a machine, because workloads need them together.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use work_model::{Key, NodeId};
use work_placement::{Resources, Spec, View, obstacle_to_move};
use work_runtime::transfer::Volume;

use super::register::{Entry, needs, slot_of};
use crate::view::Network;

pub(crate) type Group = Vec<Entry>;

/// A name can be that of a volume, a workload or a project.
const MEANINGS: usize = 3;

impl Network {
    /// The volume with this name.
    pub(crate) fn volume(&self, name: &str) -> Result<Entry> {
        let entry = self.volumes.values().find(|it| it.volume.name == name);
        entry.cloned().with_context(|| {
            let related = self.groups(name).concat();
            match super::names(related.iter().map(|entry| &entry.volume)) {
                none if none.is_empty() => unknown(name),
                names => format!("name one of the volumes of {name}: {names}"),
            }
        })
    }

    /// The groups of the volume, the workload and the project with this name. A backup covers all,
    /// so that a new object cannot change what its name means.
    pub(crate) fn groups(&self, name: &str) -> Vec<Group> {
        self.groups_where(|entry| self.meanings(name, &entry.volume).contains(&true))
    }

    /// Like [`Self::groups`], but they must exist, and the name must have one meaning.
    pub(crate) fn require_groups(&self, name: &str) -> Result<Vec<Group>> {
        let groups = self.groups(name);
        ensure!(!groups.is_empty(), unknown(name));

        let with_data = || groups.iter().filter(|it| it.iter().any(Entry::has_data));
        let covers_all = |meaning: usize| {
            with_data().all(|it| it.iter().any(|it| self.meanings(name, &it.volume)[meaning]))
        };
        ensure!(
            (0..MEANINGS).any(covers_all),
            "{name} has several meanings: name one of the volumes {}",
            super::names(with_data().flatten().map(|entry| &entry.volume))
        );
        Ok(groups)
    }

    /// Whether a name is that of a volume, of its workload, and of its project.
    fn meanings(&self, name: &str, volume: &Volume) -> [bool; MEANINGS] {
        let is_workload = match self.programs.get(name) {
            Some(program) => needs(name, program, volume),
            None => slot_of(volume).is_some_and(|(workload, _)| workload == name),
        };
        [
            volume.name == name,
            is_workload,
            project(volume) == Some(name),
        ]
    }

    /// The groups that contain a wanted volume.
    pub(crate) fn groups_where(&self, is_wanted: impl Fn(&Entry) -> bool) -> Vec<Group> {
        let mut groups: Vec<BTreeSet<&String>> = vec![];
        for mut bundle in self.bundles() {
            for touched in Vec::from_iter(groups.extract_if(.., |it| !it.is_disjoint(&bundle))) {
                bundle.extend(touched);
            }
            groups.push(bundle);
        }
        let entries = |labels: BTreeSet<&String>| {
            Group::from_iter(labels.into_iter().map(|label| self.volumes[label].clone()))
        };
        let groups = groups.into_iter().map(entries);
        groups.filter(|it| it.iter().any(&is_wanted)).collect()
    }

    /// Sets of labels that belong to one group. They overlap, and cover all volumes.
    fn bundles(&self) -> Vec<BTreeSet<&String>> {
        let mut bundles = vec![];
        // All replicas of a workload run on the machine of its claims.
        for (name, program) in &self.programs {
            if program.workload.claims().next().is_some() {
                let all = self.volumes.iter();
                let needed = all.filter(|(_, entry)| needs(name, program, &entry.volume));
                bundles.push(BTreeSet::from_iter(needed.map(|(label, _)| label)));
            }
        }

        // After `down`, only their names show that the claims of a project belong together.
        let mut unused = BTreeMap::<_, BTreeSet<_>>::new();
        let bundled = BTreeSet::from_iter(bundles.iter().flatten().copied());
        for (label, entry) in self.volumes.iter().filter(|it| !bundled.contains(it.0)) {
            let project = project(&entry.volume).filter(|_| entry.volume.is_claim);
            let holders = Vec::from_iter(entry.custody.holders.keys());
            let bundle = unused.entry((project.unwrap_or(label), holders));
            bundle.or_default().insert(label);
        }
        bundles.extend(unused.into_values());
        bundles
    }

    /// The workloads that need a volume of a group.
    pub(crate) fn users(&self, group: &[Entry]) -> Vec<(&str, &Spec)> {
        let mut users = vec![];
        for (name, program) in &self.programs {
            if group.iter().any(|it| needs(name, program, &it.volume)) {
                users.push((name.as_str(), &self.view.workloads[name]));
            }
        }
        users
    }

    /// Whether a user of a group also writes into a folder of its machine.
    pub(crate) fn writes_to_machine(&self, group: &[Entry]) -> bool {
        let programs = self.users(group).into_iter().map(|it| &self.programs[it.0]);
        let containers = programs.flat_map(|it| &it.workload.template.containers);
        let mut folders = containers.flat_map(|container| container.folders.values());
        folders.any(|folder| !folder.is_read_only)
    }

    /// The ID of the machine with this name.
    pub(crate) fn machine_named(&self, name: &str) -> Result<NodeId> {
        let machines = self.view.machines.iter();
        let named = machines.filter(|(_, machine)| machine.name == name);
        let (node, _) = named
            .max_by_key(|(_, machine)| machine.is_alive)
            .with_context(|| {
                format!("{name} is off or has no agent: `hopmesh work list` shows the machines")
            })?;
        Ok(node.clone())
    }

    /// The name of a machine, or else its ID.
    pub(crate) fn name_of(&self, node: &str) -> String {
        let machine = self.view.machines.get(node);
        machine.map_or(node, |machine| &machine.name).into()
    }

    /// The machines that can take a group, the best first. `wanted` is the name of the only one
    /// that counts.
    pub(crate) fn takers(&self, group: &[Entry], wanted: Option<&str>) -> Result<Vec<NodeId>> {
        let wanted = wanted.map(|name| self.machine_named(name)).transpose()?;
        let is_candidate = |node: &str| wanted.as_ref().is_none_or(|wanted| wanted == node);
        takers(&self.view, &self.users(group), is_candidate).with_context(|| {
            let names = super::names(group.iter().map(|entry| &entry.volume));
            format!("no machine can take {names}")
        })
    }
}

/// The candidates that can run these workloads, those with the most free memory first.
pub(crate) fn takers(
    view: &View,
    users: &[(&str, &Spec)],
    is_candidate: impl Fn(&str) -> bool,
) -> Result<Vec<NodeId>> {
    let users = Vec::from_iter(users.iter().copied().filter(|(_, spec)| spec.replicas > 0));
    let mut able = vec![];
    let mut reasons = vec![];
    for (node, machine) in view.machines.iter().filter(|(node, _)| is_candidate(node)) {
        let offer = machine.offer.clone().unwrap_or_default();
        match obstacle_to_move(view, &users, node) {
            Some(obstacle) => reasons.push(format!("{} {obstacle}", machine.name)),
            None => {
                let used = Resources::reserved(&machine.slots).memory_bytes;
                let free = offer.capacity.memory_bytes.saturating_sub(used);
                able.push((Reverse(free), node.clone()));
            }
        }
    }
    if able.is_empty() {
        reasons.sort();
        bail!("{}", reasons.join("; "));
    }
    able.sort();
    Ok(able.into_iter().map(|(_, node)| node).collect())
}

/// The Compose project or Kubernetes namespace of a volume, except for the default one.
fn project(volume: &Volume) -> Option<&str> {
    let (_, namespace) = Key::split(super::register::scope(volume));
    Some(namespace).filter(|namespace| *namespace != "default")
}

fn unknown(name: &str) -> String {
    format!("no volume belongs to the name {name}: `hopmesh work volumes` shows all")
}
