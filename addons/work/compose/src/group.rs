//! Keeps the data of a project on one machine, unless its constraints say otherwise.
//!
//! The first service of a group that starts chooses the machine. So each of them needs the claims
//! and the constraints of all.

use std::collections::BTreeSet;
use std::path::Path;

use work_model::{Folder, Kind, Labels, Mode};

use crate::findings::Findings;
use crate::service::{Service, Services};
use crate::{Project, key};

/// The claim that no service mounts. It keeps services with the folders that they write to.
const MARKER: &str = "machine-folders";

/// Services that run on one machine.
struct Group {
    services: BTreeSet<String>,
    claims: BTreeSet<String>,
    /// The paths of its machine folders that a service of the project writes to.
    folders: Vec<String>,
    selector: Labels,
}

pub(crate) fn keep_together(services: &mut Services, project: &Project, findings: &Findings) {
    let members = || {
        services
            .values()
            .filter(|service| service.workload.mode != Mode::Daemon)
    };
    let folders = members().flat_map(|service| service.container().folders.values());
    let written: Vec<_> = folders.filter(|folder| !folder.is_read_only).collect();
    let alone = members()
        .map(|service| Group::new(service, &written))
        .collect();

    let mut groups = join(alone, |one, other| one.must_join(other, findings));
    for group in &mut groups {
        group
            .claims
            .retain(|claim| project.external.iter().all(|key| key.name != *claim));
    }
    let (mut with_data, others): (Vec<_>, Vec<_>) = groups.into_iter().partition(Group::has_data);
    let is_split = have_conflict(&with_data);
    with_data = if is_split {
        join(with_data, |one, other| {
            one.shares_folder(other) && one.conflict(other).is_none()
        })
    } else {
        join(with_data, |_, _| true)
    };

    for mut group in with_data.into_iter().chain(others) {
        group.claims.extend(group.marker(is_split, &project.name));
        group.apply(services);
    }
}

impl Group {
    fn new(service: &Service, written: &[&Folder]) -> Self {
        let is_written = |path: &String| written.iter().any(|other| overlap(path, &other.path));
        let folders = service
            .container()
            .folders
            .values()
            .map(|folder| folder.path.clone());
        Self {
            services: [service.name.clone()].into(),
            claims: service
                .workload
                .template
                .claims()
                .map(str::to_owned)
                .collect(),
            folders: folders.filter(is_written).collect(),
            selector: service.workload.selector.clone(),
        }
    }

    /// Whether two groups share a volume. It is a problem if they cannot share a machine.
    fn must_join(&self, other: &Self, findings: &Findings) -> bool {
        let shares_volume = !self.claims.is_disjoint(&other.claims);
        if shares_volume && let Some(label) = self.conflict(other) {
            let problem = format!(
                "it shares a volume, and so a machine, with {}: give both the same {label}",
                other.name()
            );
            findings.refuse(&format!("services.{}.volumes", self.name()), problem);
        }
        shares_volume
    }

    fn shares_folder(&self, other: &Self) -> bool {
        let is_shared = |own: &String| other.folders.iter().any(|path| overlap(own, path));
        self.folders.iter().any(is_shared)
    }

    /// A label for which the two groups need different values.
    fn conflict(&self, other: &Self) -> Option<&String> {
        let differs = |label: &&String| {
            let value = other.selector.get(*label);
            value.is_some_and(|value| *value != self.selector[*label])
        };
        self.selector.keys().find(differs)
    }

    fn has_data(&self) -> bool {
        !self.claims.is_empty() || !self.folders.is_empty()
    }

    fn absorb(&mut self, other: Self) {
        self.services.extend(other.services);
        self.claims.extend(other.claims);
        self.folders.extend(other.folders);
        self.selector.extend(other.selector);
    }

    /// The name of the claim that stands for its machine folders, if it has any.
    fn marker(&self, is_split: bool, project: &str) -> Option<String> {
        let name = if is_split {
            format!("{MARKER}-{}", self.name())
        } else {
            MARKER.into()
        };
        (!self.folders.is_empty()).then(|| key(Kind::Claim, &name, project).name)
    }

    fn apply(&self, services: &mut Services) {
        let is_member = |service: &&mut Service| self.services.contains(&service.name);
        for Service { workload, .. } in services.values_mut().filter(is_member) {
            let mounted = workload.template.claims().map(str::to_owned).collect();
            workload.companions = &self.claims - &mounted;
            workload.selector = self.selector.clone();
        }
    }

    /// The name of its first service.
    fn name(&self) -> &str {
        self.services.first().map_or("", String::as_str)
    }
}

/// Joins the groups that belong together, directly or through others.
fn join(groups: Vec<Group>, belong_together: impl Fn(&Group, &Group) -> bool) -> Vec<Group> {
    let mut joined: Vec<Group> = vec![];
    for mut group in groups {
        while let Some(position) = joined
            .iter()
            .position(|other| belong_together(&group, other))
        {
            group.absorb(joined.remove(position));
        }
        joined.push(group);
    }
    joined
}

fn have_conflict(groups: &[Group]) -> bool {
    let has_rival = |one: &Group| groups.iter().any(|other| one.conflict(other).is_some());
    groups.iter().any(has_rival)
}

/// Whether one path contains the other.
fn overlap(one: &str, other: &str) -> bool {
    Path::new(one).starts_with(other) || Path::new(other).starts_with(one)
}
