//! Turns records and manifests into the planner's view. Slots of machines without the grant are ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use model::{Content, Key, Kind, Manifest, NodeId, Workload};
use placement::{Head, Machine, Resources, Spec, View};

use crate::access::HOST;
use crate::agent::Agent;
use crate::consensus;
use crate::limits::{MEMORY_DEFAULT, MILLICPUS_DEFAULT};
use crate::records::{self, Claim, LEASE, Lease};

#[derive(Default)]
pub(crate) struct Network {
    pub(crate) view: View,
    /// Has the same keys as the workloads of `view`.
    pub(crate) programs: BTreeMap<String, Rc<Program>>,
    /// The claims of the other machines.
    pub(crate) claims: Vec<(NodeId, Claim)>,
}

/// The current version of a workload, or of the members of its etcd.
pub(crate) struct Program {
    pub(crate) head: Head,
    pub(crate) workload: Workload,
    pub(crate) revision: u64,
}

impl Agent {
    pub(crate) fn read_network(&self, own: &[Claim]) -> Network {
        let (records, us) = (self.records.borrow(), &self.node.id);
        let mut view = View { latency_ms: self.survey.borrow().latency_ms, ..View::default() };
        view.volumes.extend(self.survey.borrow().volumes.iter().cloned());
        let (programs, mut claims, mut unable) = (self.programs(), vec![], BTreeMap::new());
        for record in records.values().filter(|record| record.name == LEASE) {
            let lease: Lease = serde_json::from_slice(&record.value).unwrap_or_default();
            view.machines.insert(record.owner_id.clone(), self.machine(&record.owner, Some(&lease)));
            unable.insert(&record.owner_id, lease.unable);
        }
        for (record, claim) in records::rows::<Claim>(&records, |record| record.owner_id != *us) {
            if self.access.allows(&record.owner_id, HOST, consensus::owner(&claim.slot.workload)) {
                let machine = view.machines.entry(record.owner_id.clone());
                machine.or_insert_with(|| self.machine(&record.owner, None)).slots.push(claim.slot.clone());
                claims.push((record.owner_id.clone(), claim));
            }
        }
        let slots = own.iter().map(|claim| claim.slot.clone()).collect();
        view.machines.insert(
            us.clone(),
            Machine { slots, ..self.machine(&self.mirror.borrow().node_name, Some(&self.lease())) },
        );
        unable.insert(
            us,
            programs
                .iter()
                .filter(|(name, program)| !self.can_run(name, program))
                .map(|(name, _)| name.clone())
                .collect(),
        );
        for (name, program) in &programs {
            let mut forbidden = self.forbidden(&view, consensus::owner(name));
            // A machine keeps the slots that it has, or else one wrong command would stop all replicas.
            let has_slot = |node: &str| view.machines[node].slots.iter().any(|slot| slot.workload == *name);
            forbidden.extend(
                unable
                    .iter()
                    .filter(|(node, names)| names.contains(name) && !has_slot(node))
                    .map(|(node, _)| (*node).clone()),
            );
            view.workloads.insert(name.clone(), program.spec(name, forbidden));
        }
        let slots =
            view.machines.values().flat_map(|machine| &machine.slots).map(|slot| slot.workload.clone());
        let pods: Vec<_> = self.pods.borrow().values().map(|pod| pod.context.slot.workload.clone()).collect();
        view.gone =
            slots.chain(pods).filter(|name| !programs.contains_key(name) && self.is_decided(name)).collect();
        Network { view, programs, claims }
    }

    /// Whether this machine has the last version of a workload, which may be its deletion.
    fn is_decided(&self, name: &str) -> bool {
        let (store, key) = (self.store.borrow(), crate::objects::workload_key(consensus::owner(name)));
        store.heads.get(&key).is_some_and(Head::is_gone) || store.current(&key).is_some()
    }

    fn can_run(&self, name: &str, program: &Program) -> bool {
        self.survey
            .borrow()
            .checks
            .get(name)
            .is_some_and(|check| check.revision == program.revision && check.problem.is_none())
    }

    /// The machines that lack the grant for a workload.
    pub(crate) fn forbidden(&self, view: &View, name: &str) -> BTreeSet<NodeId> {
        view.machines.keys().filter(|node| !self.access.allows(node, HOST, name)).cloned().collect()
    }

    fn machine(&self, name: &str, lease: Option<&Lease>) -> Machine {
        let offer = lease.and_then(|lease| lease.offer.clone());
        let mut machine =
            Machine { name: name.into(), is_alive: lease.is_some(), offer, ..Machine::default() };
        let store = self.store.borrow();
        let settings =
            store.versions.get(&Key { kind: Kind::Node, name: name.into() }).map(|version| &version.manifest);
        if let Some(Manifest { content: Content::Node { is_cordoned, is_drained, labels }, .. }) = settings {
            (machine.is_cordoned, machine.is_drained) = (*is_cordoned, *is_drained);
            machine.offer.iter_mut().for_each(|offer| offer.labels.extend(labels.clone()));
        }
        machine
    }

    fn programs(&self) -> BTreeMap<String, Rc<Program>> {
        let (store, earlier, mut programs) = (self.store.borrow(), self.network.borrow(), BTreeMap::new());
        for (key, version) in store.versions.iter().filter(|(key, _)| store.current(key).is_some()) {
            let Some(workload) = version.workload() else { continue };
            let members = consensus::members(&key.name, workload);
            for (name, workload) in
                members.iter().map(|(name, members)| (name, members)).chain([(&key.name, workload)])
            {
                let known =
                    earlier.programs.get(name).filter(|program| program.head == version.head).cloned();
                programs.insert(
                    name.clone(),
                    known.unwrap_or_else(|| Rc::new(Program::new(&version.head, workload))),
                );
            }
        }
        programs
    }
}

impl Program {
    fn new(head: &Head, workload: &Workload) -> Self {
        let content = records::encode(&(&workload.template, workload.is_exclusive, workload.etcd_members));
        let hash = ring::digest::digest(&ring::digest::SHA256, &content);
        let revision = u64::from_be_bytes(*hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes"));
        Self { head: head.clone(), workload: workload.clone(), revision }
    }

    fn spec(&self, name: &str, forbidden: BTreeSet<NodeId>) -> Spec {
        let (workload, containers) = (&self.workload, &self.workload.template.containers);
        let memory = containers
            .iter()
            .map(|one| if one.memory_bytes == 0 { MEMORY_DEFAULT } else { one.memory_bytes });
        let cpus =
            containers.iter().map(|one| if one.millicpus == 0 { MILLICPUS_DEFAULT } else { one.millicpus });
        Spec {
            uid: self.head.uid,
            revision: self.revision,
            replicas: workload.replicas,
            needs: Resources {
                memory_bytes: memory.fold(0, u64::saturating_add),
                millicpus: cpus.fold(0, u32::saturating_add),
            },
            selector: workload.selector.clone(),
            needs_images: containers.iter().any(|one| one.image.is_some()),
            forbidden,
            grace_s: workload.grace_s,
            is_pinned: containers
                .iter()
                .flat_map(|one| one.volumes.values())
                .any(|volume| volume.is_persistent),
            is_exclusive: workload.is_exclusive,
            founders: if consensus::owner(name) == name { vec![] } else { self.head.founders.clone() },
        }
    }
}
