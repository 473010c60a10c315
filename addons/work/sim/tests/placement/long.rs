//! 100 machines and 200 workloads, with churn, sleep and partitions.

use std::collections::{BTreeMap, BTreeSet};

use work_placement::{SlotState, Spec};
use work_sim::{Condition, World, spec};

use crate::percentiles;

const MACHINES: usize = 100;
const GRACE_MS: u64 = 20_000;

struct Trial {
    world: World,
    workloads: Vec<(String, Spec)>,
    /// The faulty machines, each with the time of its return.
    faulty: BTreeMap<usize, u64>,
    cut: Vec<usize>,
    /// The time since which a slot has had no healthy replica, by side, workload and ordinal.
    vacant: BTreeMap<(bool, String, u32), u64>,
    replacements_ms: Vec<u64>,
}

#[test]
#[ignore = "slow: `cargo xtask test long-sim` runs it"]
fn a_hundred_machines_keep_two_hundred_workloads_running() {
    let mut world = World::new(MACHINES, 23);
    let workloads = Vec::from_iter((0..200).map(|index| {
        (
            format!("w{index}"),
            Spec {
                is_exclusive: index % 5 == 0,
                ..spec(1 + index % 3)
            },
        )
    }));
    for (index, (name, spec)) in workloads.iter().enumerate() {
        world.submit(index % MACHINES, name, spec.clone());
    }
    let mut trial = Trial {
        world,
        workloads,
        faulty: BTreeMap::new(),
        cut: Vec::new(),
        vacant: BTreeMap::new(),
        replacements_ms: Vec::new(),
    };
    trial.converge();
    trial.churn(120);
    percentiles(
        "from a lost machine to a replacement, less the grace period",
        std::mem::take(&mut trial.replacements_ms),
    );
    for cut in [0..30, 50..100] {
        trial.cut = cut.collect();
        trial.world.partition(&trial.cut);
        trial.churn(55);
        trial.converge();
    }
    percentiles("the same in partitions", trial.replacements_ms);
}

impl Trial {
    fn churn(&mut self, seconds: u64) {
        for second in 0..seconds {
            let machine = self.world.pick(MACHINES);
            let now_ms = self.world.now_ms;
            if second % 4 == 0 && !self.faulty.contains_key(&machine) {
                // A slot whose successor fails too gets another grace period.
                for slot in &self.world.view(machine).machines[&work_sim::name(machine)].slots {
                    self.vacant.remove(&(
                        self.cut.contains(&machine),
                        slot.workload.clone(),
                        slot.ordinal,
                    ));
                }
                let fault =
                    [Condition::Off, Condition::Asleep, Condition::Hung][self.world.pick(3)];
                self.world.set(machine, fault);
                self.faulty
                    .insert(machine, now_ms + 5000 + self.world.pick(120_000) as u64);
            }
            self.repair(now_ms);
            self.world.run(1);
            self.check_vacancies();
        }
    }

    fn repair(&mut self, until_ms: u64) {
        self.faulty
            .extract_if(.., |_, return_ms| *return_ms <= until_ms)
            .for_each(|(machine, _)| self.world.set(machine, Condition::Up));
    }

    /// Each side fills every slot within 30 s after its grace period. Exclusive work runs only on
    /// the side with its etcd.
    fn check_vacancies(&mut self) {
        let now_ms = self.world.now_ms;
        let ready = self.world.pods().filter(|(machine, pod)| {
            pod.state == SlotState::Ready && !self.faulty.contains_key(machine)
        });
        let ready = BTreeSet::from_iter(ready.map(|(machine, pod)| {
            (
                self.cut.contains(&machine),
                pod.workload.clone(),
                pod.ordinal,
            )
        }));
        for (name, spec) in &self.workloads {
            let sides = if spec.is_exclusive || self.cut.is_empty() {
                &[false][..]
            } else {
                &[false, true]
            };
            for slot in sides
                .iter()
                .flat_map(|side| (0..spec.replicas).map(|ordinal| (*side, name.clone(), ordinal)))
            {
                if ready.contains(&slot) {
                    self.replacements_ms.extend(
                        self.vacant
                            .remove(&slot)
                            .and_then(|since_ms| now_ms.checked_sub(since_ms + GRACE_MS)),
                    );
                } else {
                    let since_ms = *self.vacant.entry(slot.clone()).or_insert(now_ms - 1000);
                    assert!(
                        now_ms < since_ms + GRACE_MS + 30_000,
                        "{slot:?} must be filled in time, but has been vacant since {since_ms} ms"
                    );
                }
            }
        }
    }

    /// After all faults have ended, exactly the requested number runs.
    fn converge(&mut self) {
        self.cut.clear();
        self.vacant.clear();
        self.world.partition(&[]);
        self.repair(u64::MAX);
        self.world.run(30);
        for (name, spec) in &self.workloads {
            assert!(
                self.world.has_exactly(name, spec.replicas),
                "{name} must have exactly its replicas, but runs on {:?}",
                self.world.ready(name)
            );
        }
    }
}
