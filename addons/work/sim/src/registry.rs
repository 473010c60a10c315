//! Models the propagation of records.

use std::collections::BTreeMap;
use std::rc::Rc;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;
use work_placement::limits::LEASE_S;
use work_placement::{Custody, Head, Home, Machine, Spec, View, winner};

#[derive(Clone)]
pub(crate) enum Record {
    /// A head, and the manifest that it names.
    Head(String, Rc<(Head, Spec)>),
    /// The records of a machine, and the time at which it has renewed its lease.
    Machine(usize, Rc<Machine>, u64),
    /// The custody of the volume of a slot, by workload and ordinal.
    Custody(String, u32, Custody),
}

/// The records that one machine has.
#[derive(Default)]
pub(crate) struct Registry {
    pub(crate) view: View,
    pub(crate) heads: BTreeMap<String, Rc<(Head, Spec)>>,
    /// The records of each machine, with the time of its last renewal and whether the view shows
    /// its lease.
    machines: BTreeMap<usize, (Rc<Machine>, u64, bool)>,
    pub(crate) has_changed: bool,
    /// By workload and ordinal. It outlasts the records of its holders.
    pub(crate) custody: BTreeMap<(String, u32), Custody>,
}

/// A random delay. The median is 0.1 s, the 99th percentile is 1.7 s, and a few records take longer
/// than a claim needs to settle.
pub(crate) fn delay_ms(random: &mut ChaCha8Rng) -> u64 {
    match random.next_u32() % 100 {
        0..50 => 100,
        50..90 => 100 + random.next_u64() % 400,
        90..99 => 500 + random.next_u64() % 1200,
        _ => 1700 + random.next_u64() % 2300,
    }
}

fn is_alive(renewed_ms: u64, now_ms: u64) -> bool {
    now_ms < renewed_ms + u64::from(LEASE_S) * 1000
}

impl Registry {
    pub(crate) fn receive(&mut self, record: Record, now_ms: u64) {
        match record {
            Record::Head(name, new) => {
                if self
                    .heads
                    .get(&name)
                    .is_some_and(|kept| winner([&kept.0, &new.0]) == Some(&kept.0))
                {
                    return;
                }
                if new.0.is_gone() {
                    self.view.workloads.remove(&name);
                    self.view.gone.insert(name.clone());
                } else {
                    self.view.gone.remove(&name);
                    self.view.workloads.insert(name.clone(), new.1.clone());
                }
                self.update_homes(&name);
                self.heads.insert(name, new);
            }
            Record::Custody(name, ordinal, new) => {
                let known = self.custody.entry((name.clone(), ordinal)).or_default();
                known.merge(&new);
                self.update_homes(&name);
            }
            Record::Machine(index, new, renewed_ms) => {
                if self
                    .machines
                    .get(&index)
                    .is_some_and(|known| known.1 > renewed_ms)
                {
                    return;
                }
                let is_alive = is_alive(renewed_ms, now_ms);
                let old = self
                    .machines
                    .insert(index, (Rc::clone(&new), renewed_ms, is_alive));
                if old.is_some_and(|old| Rc::ptr_eq(&old.0, &new) && old.2 == is_alive) {
                    return;
                }
                self.view.machines.insert(
                    new.name.clone(),
                    Machine {
                        is_alive,
                        ..Machine::clone(&new)
                    },
                );
            }
        }
        self.has_changed = true;
    }

    fn update_homes(&mut self, workload: &str) {
        let Some(spec) = self.view.workloads.get_mut(workload) else {
            return;
        };
        spec.homes.clear();
        for ((name, ordinal), custody) in &self.custody {
            if name == workload && spec.is_pinned && !custody.holders.is_empty() {
                spec.homes.push(Home {
                    volume: format!("{name}-{ordinal}"),
                    ordinal: Some(*ordinal),
                    holders: custody.holders.clone(),
                    is_busy: false,
                });
            }
        }
    }

    pub(crate) fn expire(&mut self, now_ms: u64) {
        for (machine, _, is_shown) in self
            .machines
            .values_mut()
            .filter(|known| known.2 && !is_alive(known.1, now_ms))
        {
            self.view
                .machines
                .entry(machine.name.clone())
                .or_default()
                .is_alive = false;
            *is_shown = false;
            self.has_changed = true;
        }
    }

    pub(crate) fn records(&self) -> Vec<Record> {
        let heads = self
            .heads
            .iter()
            .map(|(name, head)| Record::Head(name.clone(), Rc::clone(head)));
        let custody = self.custody.clone().into_iter();
        heads
            .chain(custody.map(|((name, ordinal), it)| Record::Custody(name, ordinal, it)))
            .chain(
                self.machines
                    .iter()
                    .map(|(index, known)| Record::Machine(*index, Rc::clone(&known.0), known.1)),
            )
            .collect()
    }
}
