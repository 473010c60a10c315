//! Turns records and manifests into the planner's view.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use sdk::Records;
use work_consensus::owner;
use work_model::{Content, Key, Kind, Manifest, NodeId, Workload};
use work_placement::{Head, Machine, Resources, Slot, SlotState, Spec, View};

use crate::access::HOST;
use crate::agent::Agent;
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
        let records = self.records.borrow();
        let us = &self.node.id;
        let mut view = View { latency_ms: self.survey.borrow().latency_ms, ..View::default() };
        view.volumes.extend(self.survey.borrow().volumes.iter().cloned());
        let programs = self.programs();
        let mut claims = vec![];
        let mut unable = BTreeMap::new();
        for record in records.values().filter(|record| record.name == LEASE) {
            let lease: Lease = serde_json::from_slice(&record.value).unwrap_or_default();
            view.machines.insert(record.owner_id.clone(), self.machine(&record.owner, Some(&lease)));
            unable.insert(&record.owner_id, lease.unable);
        }
        for (record, claim) in self.valid_claims(&records, &programs) {
            let machine = view.machines.entry(record.owner_id.clone());
            machine.or_insert_with(|| self.machine(&record.owner, None)).slots.push(claim.slot.clone());
            claims.push((record.owner_id.clone(), claim));
        }
        let slots = own.iter().map(|claim| claim.slot.clone()).collect();
        let machine = self.machine(&self.mirror.borrow().node_name, Some(&self.lease()));
        view.machines.insert(us.clone(), Machine { slots, ..machine });
        for (name, program) in &programs {
            let mut spec = program.spec(name, self.forbidden(&view, owner(name)));
            let others = unable.iter().filter(|(node, names)| **node != us && names.contains(name));
            let can_run = self.can_run(name, program);
            spec.unable =
                others.map(|(node, _)| *node).chain((can_run != Some(true)).then_some(us)).cloned().collect();
            spec.is_checking = can_run.is_none();
            view.workloads.insert(name.clone(), spec);
        }
        let slots =
            view.machines.values().flat_map(|machine| &machine.slots).map(|slot| slot.workload.clone());
        let pods: Vec<_> = self.pods.borrow().values().map(|pod| pod.context.slot.workload.clone()).collect();
        view.gone = slots
            .chain(pods)
            .filter(|name| !programs.contains_key(name) && self.has_latest_version(name))
            .collect();
        Network { view, programs, claims }
    }

    /// Whether this machine has the last version of a workload, which may be its deletion.
    fn has_latest_version(&self, name: &str) -> bool {
        let store = self.store.borrow();
        let key = crate::objects::workload_key(owner(name));
        store.heads.get(&key).is_some_and(Head::is_gone) || store.current(&key).is_some()
    }

    /// Whether this machine can run a program, or `None` until the runtime has answered.
    fn can_run(&self, name: &str, program: &Program) -> Option<bool> {
        let survey = self.survey.borrow();
        Some(survey.checks.get(name).filter(|check| check.revision == program.revision)?.problem.is_none())
    }

    /// The claims of other machines that have the grant. A machine that loses the grant keeps the slots of
    /// its volumes, parked.
    fn valid_claims<'a>(
        &self,
        records: &'a Records,
        programs: &BTreeMap<String, Rc<Program>>,
    ) -> Vec<(&'a api::Record, Claim)> {
        let earlier = self.settings.borrow().pins.clone();
        let mut claims = vec![];
        let owners: BTreeSet<_> = records.keys().map(|(_, owner)| owner).collect();
        let uids: BTreeSet<_> =
            self.store.borrow().heads.values().filter(|head| !head.is_gone()).map(|head| head.uid).collect();
        // A restarted daemon briefly lacks the records of other nodes.
        let mut pins = earlier.clone();
        pins.retain(|(node, uid, _)| !owners.contains(node) && uids.contains(uid));
        for (record, mut claim) in records::rows::<Claim>(records, |record| record.owner_id != self.node.id) {
            let name = owner(&claim.slot.workload);
            let slot = &claim.slot;
            let pin = (record.owner_id.clone(), slot.uid, slot.ordinal);
            let may_pin = name == slot.workload
                && slot.state != SlotState::Claimed
                && programs.get(name).is_none_or(|program| program.is_pinned());
            if !self.access.allows(&record.owner_id, HOST, name) {
                if !may_pin || !earlier.contains(&pin) {
                    continue;
                }
                claim = Claim { slot: Slot { state: SlotState::Parked, ..claim.slot }, ..Claim::default() };
            }
            pins.extend((may_pin && uids.contains(&pin.1)).then_some(pin));
            claims.push((record, claim));
        }
        if pins != earlier
            && let Err(error) = self.change_settings(|settings| settings.pins = pins)
        {
            tracing::warn!("{error:#}; check the disk");
        }
        claims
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
            machine.is_cordoned = *is_cordoned;
            machine.is_drained = *is_drained;
            machine.offer.iter_mut().for_each(|offer| offer.labels.extend(labels.clone()));
        }
        machine
    }

    fn programs(&self) -> BTreeMap<String, Rc<Program>> {
        let store = self.store.borrow();
        let earlier = self.network.borrow();
        let mut programs = BTreeMap::new();
        // The next manifest may never arrive, so the last one stays in force.
        for (key, version) in
            store.versions.iter().filter(|(key, last)| store.heads[key].uid == last.head.uid)
        {
            let Some(workload) = version.workload() else { continue };
            let members = work_consensus::members(&key.name, workload);
            for (name, workload) in
                members.iter().map(|(name, members)| (name, members)).chain([(&key.name, workload)])
            {
                let known =
                    earlier.programs.get(name).filter(|program| program.head == version.head).cloned();
                let program = known.unwrap_or_else(|| Rc::new(Program::new(&version.head, workload)));
                programs.insert(name.clone(), program);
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

    fn is_pinned(&self) -> bool {
        let mut volumes = self.workload.template.containers.iter().flat_map(|one| one.volumes.values());
        volumes.any(|volume| volume.is_persistent)
    }

    fn spec(&self, name: &str, forbidden: BTreeSet<NodeId>) -> Spec {
        let workload = &self.workload;
        let containers = &self.workload.template.containers;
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
            is_pinned: self.is_pinned(),
            is_exclusive: workload.is_exclusive,
            founders: if owner(name) == name { vec![] } else { self.head.founders.clone() },
            ..Spec::default()
        }
    }
}
