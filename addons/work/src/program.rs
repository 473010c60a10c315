//! Translates a workload into the terms of the planner.

use std::collections::BTreeMap;
use std::rc::Rc;

use work_consensus::owner;
use work_model::{Amount, Condition, Container, Mode, Role, Strategy, Workload};
use work_placement::{Head, Home, Resources, Rollout, SlotState, Spec};

use crate::limits::{MEMORY_DEFAULT, MILLICPUS_DEFAULT, SURGE_DEFAULT};

/// By the name of the workload.
pub(crate) type Programs = BTreeMap<String, Rc<Program>>;

/// The current version of a workload, or of the members of its etcd.
pub(crate) struct Program {
    pub(crate) head: Head,
    pub(crate) workload: Workload,
    pub(crate) revision: u64,
    /// Whether the paths that its images declare as volumes are persistent: see
    /// [`crate::volumes::images`].
    pub(crate) keeps_image_volumes: bool,
    pub(crate) version: u32,
}

impl Program {
    pub(crate) fn new(head: &Head, workload: &Workload) -> Self {
        let revision = workload.revision();
        Self {
            head: head.clone(),
            workload: workload.clone(),
            revision,
            keeps_image_volumes: false,
            version: workload.version(),
        }
    }

    pub(crate) fn is_pinned(&self) -> bool {
        let mut volumes = self
            .workload
            .template
            .containers
            .iter()
            .flat_map(|one| one.volumes.values());
        volumes.any(|volume| volume.is_persistent && volume.claim.is_none())
    }

    /// Whether its manifest gives its slots volumes that follow their ordinals.
    pub(crate) fn has_slot_volumes(&self) -> bool {
        self.is_pinned() && self.has_lasting_ordinals()
    }

    /// Whether its manifest or its images can do so.
    pub(crate) fn may_have_slot_volumes(&self) -> bool {
        (self.is_pinned() || self.keeps_image_volumes) && self.has_lasting_ordinals()
    }

    /// The replicas of a daemon and the runs of a schedule have no lasting ordinals.
    pub(crate) fn has_lasting_ordinals(&self) -> bool {
        matches!(self.workload.mode, Mode::Replicated | Mode::Job(_))
    }

    pub(crate) fn needs_images(&self) -> bool {
        self.workload
            .template
            .containers
            .iter()
            .any(|one| one.image.is_some())
    }

    /// The parts that depend only on the manifest, the number of machines, and its homes.
    pub(crate) fn spec(&self, name: &str, machines: u32, homes: Vec<Home>) -> Spec {
        let workload = &self.workload;
        let is_pinned = self.is_pinned() || homes.iter().any(|home| home.ordinal.is_some());
        let replicas = if workload.mode == Mode::Daemon {
            machines
        } else {
            workload.replicas
        };
        let state = |condition| match condition {
            Condition::Started => SlotState::Starting,
            Condition::Ready => SlotState::Ready,
            Condition::Succeeded => SlotState::Succeeded,
        };
        let dependencies = workload
            .dependencies
            .iter()
            .map(|one| (one.workload.clone(), state(one.condition)));
        Spec {
            uid: self.head.uid,
            revision: self.revision,
            replicas: workload.replicas,
            needs: needs(&workload.template.containers),
            selector: workload.selector.clone(),
            needs_images: self.needs_images(),
            grace_s: workload.grace_s,
            is_pinned,
            homes,
            is_exclusive: workload.is_exclusive,
            founders: if owner(name) == name {
                vec![]
            } else {
                self.head.founders.clone()
            },
            rollout: self.rollout(replicas, is_pinned),
            min_ready_ms: u64::from(workload.min_ready_s) * 1000,
            starts_in_order: workload.starts_in_order,
            is_one_per_machine: workload.is_one_per_machine,
            dependencies: dependencies.collect(),
            shares: workload
                .template
                .containers
                .iter()
                .flat_map(Container::shares)
                .collect(),
            version: self.version,
            ..Spec::default()
        }
    }

    fn rollout(&self, replicas: u32, is_pinned: bool) -> Rollout {
        let workload = &self.workload;
        let may_surge = workload.mode == Mode::Replicated
            && !workload.is_exclusive
            && !is_pinned
            && workload.template.claims().next().is_none();
        let hundredths = |amount| match amount {
            Amount::Count(count) => count.saturating_mul(100),
            Amount::Percent(percent) => percent.saturating_mul(replicas),
        };
        match workload.strategy {
            None if may_surge => Rollout::SurgeIfRoom(hundredths(SURGE_DEFAULT).div_ceil(100)),
            None => Rollout::Ascending,
            Some(Strategy::Rolling { surge, unavailable }) => {
                let surge = if may_surge {
                    hundredths(surge).div_ceil(100)
                } else {
                    0
                };
                let unavailable = (hundredths(unavailable) / 100).max((surge == 0).into());
                Rollout::Rolling { surge, unavailable }
            }
            Some(Strategy::Recreate) => Rollout::Recreate,
            Some(Strategy::Descending) => Rollout::Descending,
            Some(Strategy::OnDelete) => Rollout::OnDelete,
        }
    }
}

/// Init containers run one at a time and before the others, so they need no resources of their own.
fn needs(containers: &[Container]) -> Resources {
    let total = |request: fn(&Container) -> u64| {
        let (inits, others): (Vec<_>, Vec<_>) =
            containers.iter().partition(|one| one.role == Role::Init);
        let sum = others.into_iter().map(request).fold(0, u64::saturating_add);
        inits.into_iter().map(request).fold(sum, u64::max)
    };
    let memory_bytes = total(|one| {
        let limit = Some(one.memory_bytes).filter(|bytes| *bytes > 0);
        one.memory_request_bytes.or(limit).unwrap_or(MEMORY_DEFAULT)
    });
    let millicpus = total(|one| {
        let limit = Some(one.millicpus).filter(|millicpus| *millicpus > 0);
        one.millicpus_request
            .or(limit)
            .unwrap_or(MILLICPUS_DEFAULT)
            .into()
    });
    Resources {
        memory_bytes,
        millicpus: millicpus.try_into().unwrap_or(u32::MAX),
    }
}

#[cfg(test)]
mod tests {
    use work_model::{Template, Volume};

    use super::*;

    fn spec(containers: Vec<Container>, strategy: Option<Strategy>) -> Spec {
        let template = Template {
            containers,
            ..Template::default()
        };
        let workload = Workload {
            replicas: 5,
            template,
            strategy,
            ..Workload::default()
        };
        Program::new(&Head::default(), &workload).spec("web", 1, vec![])
    }

    #[test]
    fn the_request_is_reserved_instead_of_the_limit() {
        let main = Container {
            memory_bytes: 900,
            memory_request_bytes: Some(100),
            ..Container::default()
        };
        let init = Container {
            role: Role::Init,
            memory_bytes: 150,
            ..Container::default()
        };
        assert_eq!(
            spec(vec![main.clone(), init.clone()], None)
                .needs
                .memory_bytes,
            150
        );
        assert_eq!(
            spec(vec![main.clone(), main, init], None)
                .needs
                .memory_bytes,
            200
        );
    }

    #[test]
    fn replicas_with_volumes_stop_before_their_successors_start() {
        let rolling = Some(Strategy::Rolling {
            surge: Amount::Percent(25),
            unavailable: Amount::Percent(10),
        });
        let volume = Volume {
            claim: Some("data".into()),
            ..Volume::default()
        };
        let stateful = vec![Container {
            volumes: [("/data".into(), volume)].into(),
            ..Container::default()
        }];
        assert_eq!(
            spec(vec![], rolling).rollout,
            Rollout::Rolling {
                surge: 2,
                unavailable: 0
            }
        );
        assert_eq!(spec(vec![], None).rollout, Rollout::SurgeIfRoom(2));
        assert_eq!(
            spec(stateful.clone(), rolling).rollout,
            Rollout::Rolling {
                surge: 0,
                unavailable: 1
            }
        );
        assert_eq!(spec(stateful, None).rollout, Rollout::Ascending);
    }
}
