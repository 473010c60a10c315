//! Turns records and manifests into the planner's view.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use sdk::Records;
use work_consensus::owner;
use work_model::{Content, Key, Kind, Manifest, NodeId, Workload};
use work_placement::{Head, Machine, Slot, SlotState, Spec, View};

use crate::access::HOST;
use crate::agent::Agent;
use crate::program::{Program, Programs};
use crate::records::{self, Bindings, Claim, LEASE, Lease};
use crate::schedule;
use crate::volumes::register::{Entries, Published};

/// Selectors see the processor of a machine under this label.
pub(crate) const ARCHITECTURE_LABEL: &str = "kubernetes.io/arch";

/// [`crate::agent::Settings::pins`].
type Pins = BTreeSet<(NodeId, u64, u32)>;

#[derive(Default)]
pub(crate) struct Network {
    pub(crate) view: View,
    /// Has the same keys as the workloads of `view`.
    pub(crate) programs: Programs,
    /// The claims of the other machines.
    pub(crate) claims: Vec<(NodeId, Claim)>,
    /// All volumes, including unused ones.
    pub(crate) volumes: Entries,
    /// The machines that have data of a claim, even if it is outdated, each with the claim's `uid`.
    pub(crate) bindings: Vec<(NodeId, u64)>,
    own: Vec<Claim>,
}

impl Network {
    pub(crate) fn all_claims(&self) -> impl Iterator<Item = &Claim> {
        self.claims.iter().map(|(_, claim)| claim).chain(&self.own)
    }
}

impl Agent {
    pub(crate) fn read_network(&self, own: &[Claim]) -> Network {
        let records = self.records.borrow();
        let us = &self.node.id;
        let mut view = View {
            latency_ms: self.survey.borrow().latency_ms,
            ..View::default()
        };
        view.volumes
            .extend(self.survey.borrow().volumes.iter().cloned());
        let programs = self.programs();
        let mut claims = vec![];
        let mut unable = BTreeMap::new();
        for record in records.values().filter(|record| record.name == LEASE) {
            let lease: Lease = serde_json::from_slice(&record.value).unwrap_or_default();
            view.machines.insert(
                record.owner_id.clone(),
                self.machine(&record.owner, Some(&lease)),
            );
            unable.insert(&record.owner_id, lease.unable);
        }
        let mut pins = self.remembered_pins(&records);
        for (record, claim) in self.valid_claims(&records, &programs, &mut pins) {
            let machine = view.machines.entry(record.owner_id.clone());
            machine
                .or_insert_with(|| self.machine(&record.owner, None))
                .slots
                .push(claim.slot.clone());
            claims.push((record.owner_id.clone(), claim));
        }
        for (record, binding) in self.valid_bindings(&records, &programs, &mut pins) {
            let machine = view.machines.entry(record.owner_id.clone());
            machine
                .or_insert_with(|| self.machine(&record.owner, None))
                .claims
                .extend([binding]);
        }
        self.save_pins(pins);
        let slots = own.iter().map(|claim| claim.slot.clone()).collect();
        let machine = self.machine(&self.mirror.borrow().node_name, Some(&self.lease()));
        view.machines.insert(
            us.clone(),
            Machine {
                slots,
                claims: self.settings.borrow().claims.clone(),
                ..machine
            },
        );
        let bindings = bindings(&view);
        let volumes = self.apply_custody(&programs, &mut view);
        for (name, program) in &programs {
            let all = claims.iter().map(|(_, claim)| claim).chain(own);
            let mut spec = self.spec(name, program, &view, &volumes, all);
            let others = unable
                .iter()
                .filter(|(node, names)| **node != us && names.contains(name));
            spec.unable.extend(others.map(|(node, _)| (*node).clone()));
            view.workloads.insert(name.clone(), spec);
        }
        pool_shares(&mut view.workloads);
        let slots = view
            .machines
            .values()
            .flat_map(|machine| &machine.slots)
            .map(|slot| slot.workload.clone());
        let pods: Vec<_> = self
            .pods
            .borrow()
            .values()
            .map(|pod| pod.context.slot.workload.clone())
            .collect();
        view.gone = slots
            .chain(pods)
            .filter(|name| !programs.contains_key(name) && self.has_latest_version(name))
            .collect();
        Network {
            view,
            programs,
            claims,
            volumes,
            bindings,
            own: own.into(),
        }
    }

    /// Updates the register, and hides outdated data from the planner. Returns all volumes.
    fn apply_custody(&self, programs: &Programs, view: &mut View) -> Entries {
        // A holder that is switched off may have no other records.
        let records = self.volume_records.borrow().clone();
        for (record, row) in records::rows::<Published>(&records, |_| true) {
            if row.entry.is_held_by(&record.owner_id) {
                let machine = view.machines.entry(record.owner_id.clone());
                machine.or_insert_with(|| self.machine(&record.owner, None));
            }
        }

        let volumes = self.update_register(programs, view);
        let claims = self.claim_labels();
        for (label, entry) in &volumes {
            let is_held = entry.is_held_by(&self.node.id);
            if entry.is_outdated_on(&self.node.id) {
                view.volumes.remove(label);
            } else if is_held && !entry.volume.is_claim {
                view.volumes.insert(label.clone());
            }

            let others = view.machines.iter_mut();
            for (_, machine) in others.filter(|(node, _)| entry.is_outdated_on(node)) {
                if let Some((_, uid)) = claims.get(label) {
                    machine.claims.remove(uid);
                } else if !machine.is_alive {
                    let is_other = |it: &Slot| crate::pod::name(&it.workload, it.ordinal) != *label;
                    machine
                        .slots
                        .retain(|slot| is_other(slot) || slot.state.is_finished());
                }
            }
        }
        volumes
    }

    /// What the planner would see of a workload that has not been submitted. No runtime has checked
    /// it, and its missing claims may still be created.
    pub(crate) fn preview(&self, name: &str, workload: &Workload) -> Spec {
        let Network { view, volumes, .. } = &*self.network.borrow();
        let key = crate::objects::workload_key(name);
        let head = self.store.borrow().heads.get(&key).cloned();
        let program = Program {
            keeps_image_volumes: self.keeps_image_volumes(name),
            ..Program::new(&head.unwrap_or_default(), workload)
        };

        let mut spec = self.spec(name, &program, view, volumes, [].iter());
        spec.unable.clear();
        spec.claims.retain(|_, uid| uid.is_some());
        spec
    }

    /// `unable` lacks the other machines.
    fn spec<'a>(
        &self,
        name: &str,
        program: &Program,
        view: &View,
        volumes: &Entries,
        all: impl Iterator<Item = &'a Claim>,
    ) -> Spec {
        let claims: Vec<_> = all
            .filter(|claim| claim.slot.uid == program.head.uid)
            .collect();
        let hosts = view
            .machines
            .values()
            .filter(|machine| machine.offer.is_some())
            .count();
        let can_run = self.can_run(name, program);
        let has_images = matches!(self.prefetched(name, program.revision), Some(Ok(_)));
        let homes = self.homes(name, program, volumes);
        let needed = self.needed_claims(&program.workload);
        Spec {
            forbidden: self.forbidden(view, owner(name)),
            unable: (can_run != Some(true))
                .then(|| self.node.id.clone())
                .into_iter()
                .collect(),
            is_checking: can_run.is_none(),
            mode: schedule::mode(program, &claims, sdk::unix_time().as_secs()),
            fallback: self
                .fallbacks
                .borrow()
                .get(name, program.head.uid)
                .map(|old| old.revision),
            lacks_images: program.needs_images() && !has_images,
            claims: needed
                .into_iter()
                .map(|claim| (claim.into(), self.claim_uid(claim)))
                .collect(),
            ..program.spec(name, hosts.try_into().unwrap_or(u32::MAX), homes)
        }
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
        Some(
            survey
                .checks
                .get(name)
                .filter(|check| check.revision == program.revision)?
                .problem
                .is_none(),
        )
    }

    /// The pins of nodes without records, which a restarted daemon briefly lacks.
    fn remembered_pins(&self, records: &Records) -> Pins {
        let owners: BTreeSet<_> = records.keys().map(|(_, owner)| owner).collect();
        self.settings
            .borrow()
            .pins
            .iter()
            .filter(|(node, ..)| !owners.contains(node))
            .cloned()
            .collect()
    }

    fn save_pins(&self, mut pins: Pins) {
        let mut uids: BTreeSet<_> = self
            .store
            .borrow()
            .heads
            .values()
            .filter(|head| !head.is_gone())
            .map(|head| head.uid)
            .collect();
        uids.extend(self.claim_labels().into_values().map(|(_, uid)| uid));
        pins.retain(|(_, uid, _)| uids.contains(uid));
        let has_changed = pins != self.settings.borrow().pins;
        if has_changed && let Err(error) = self.change_settings(|settings| settings.pins = pins) {
            tracing::warn!("{error:#}; check the disk");
        }
    }

    /// The volume claims of other machines that may host one of their users, or could when they got
    /// them.
    fn valid_bindings<'a>(
        &self,
        records: &'a Records,
        programs: &Programs,
        pins: &mut Pins,
    ) -> Vec<(&'a api::Record, (u64, u64))> {
        let mut users = BTreeMap::<_, Vec<_>>::new();
        for (name, program) in programs {
            let uids = program
                .workload
                .claims()
                .filter_map(|claim| self.claim_uid(claim));
            uids.for_each(|uid| users.entry(uid).or_default().push(name));
        }
        let mut bindings = vec![];
        for (record, page) in
            records::rows::<Bindings>(records, |record| record.owner_id != self.node.id)
        {
            for binding @ (uid, _) in page.claims {
                let pin = (record.owner_id.clone(), uid, 0);
                let may_host = |name: &&String| self.access.allows(&record.owner_id, HOST, name);
                if users.get(&uid).into_iter().flatten().any(may_host)
                    || self.settings.borrow().pins.contains(&pin)
                {
                    pins.insert(pin);
                    bindings.push((record, binding));
                }
            }
        }
        bindings
    }

    /// The claims of other machines that have the grant. A machine that loses the grant keeps the
    /// slots of its volumes, parked.
    fn valid_claims<'a>(
        &self,
        records: &'a Records,
        programs: &Programs,
        pins: &mut Pins,
    ) -> Vec<(&'a api::Record, Claim)> {
        let earlier = &self.settings.borrow().pins;
        let mut claims = vec![];
        for (record, mut claim) in
            records::rows::<Claim>(records, |record| record.owner_id != self.node.id)
        {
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
                claim = Claim {
                    slot: Slot {
                        state: SlotState::Parked,
                        ..claim.slot
                    },
                    ..Claim::default()
                };
            }
            pins.extend(may_pin.then_some(pin));
            claims.push((record, claim));
        }
        claims
    }

    /// The machines that lack the grant for a workload.
    pub(crate) fn forbidden(&self, view: &View, name: &str) -> BTreeSet<NodeId> {
        view.machines
            .keys()
            .filter(|node| !self.access.allows(node, HOST, name))
            .cloned()
            .collect()
    }

    fn machine(&self, name: &str, lease: Option<&Lease>) -> Machine {
        let mut offer = lease.and_then(|lease| lease.offer.clone());
        if let Some((offer, architecture)) = offer
            .as_mut()
            .zip(lease.and_then(|lease| lease.architecture.clone()))
        {
            offer.labels.insert(ARCHITECTURE_LABEL.into(), architecture);
        }
        let mut machine = Machine {
            name: name.into(),
            is_alive: lease.is_some(),
            offer,
            ..Machine::default()
        };
        let store = self.store.borrow();
        let settings = store
            .versions
            .get(&Key {
                kind: Kind::Node,
                name: name.into(),
            })
            .map(|version| &version.manifest);
        if let Some(Manifest {
            content:
                Content::Node {
                    is_cordoned,
                    is_drained,
                    labels,
                },
            ..
        }) = settings
        {
            machine.is_cordoned = *is_cordoned;
            machine.is_drained = *is_drained;
            machine
                .offer
                .iter_mut()
                .for_each(|offer| offer.labels.extend(labels.clone()));
        }
        machine
    }

    pub(crate) fn programs(&self) -> Programs {
        let store = self.store.borrow();
        let earlier = self.network.borrow();
        let mut programs = BTreeMap::new();
        // The next manifest may never arrive, so the last one stays in force.
        for (key, version) in store
            .versions
            .iter()
            .filter(|(key, last)| store.heads[key].uid == last.head.uid)
        {
            let Some(workload) = version.workload() else {
                continue;
            };
            let members = work_consensus::members(&key.name, workload);
            for (name, workload) in members
                .iter()
                .map(|(name, members)| (name, members))
                .chain([(&key.name, workload)])
            {
                let known = earlier
                    .programs
                    .get(name)
                    .filter(|program| program.head == version.head)
                    .cloned();
                let program = known.unwrap_or_else(|| {
                    Rc::new(Program {
                        keeps_image_volumes: self.keeps_image_volumes(name),
                        ..Program::new(&version.head, workload)
                    })
                });
                programs.insert(name.clone(), program);
            }
        }
        programs
    }
}

fn bindings(view: &View) -> Vec<(NodeId, u64)> {
    let mut bindings = vec![];
    for (node, machine) in &view.machines {
        bindings.extend(machine.claims.keys().map(|uid| (node.clone(), *uid)));
    }
    bindings
}

/// The first user of a claim decides the machine of all others. So until the claim has a holder,
/// each user also needs the folders and devices of the others.
fn pool_shares(workloads: &mut BTreeMap<String, Spec>) {
    let mut needed = BTreeMap::<String, BTreeSet<_>>::new();
    for spec in workloads.values() {
        for claim in spec.claims.keys() {
            needed
                .entry(claim.clone())
                .or_default()
                .extend(spec.shares.clone());
        }
    }
    for spec in workloads.values_mut().filter(|spec| spec.homes.is_empty()) {
        let of_others = spec.claims.keys().flat_map(|claim| &needed[claim]);
        spec.shares.extend(of_others.cloned());
    }
}
