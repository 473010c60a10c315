//! All machines, and the faults that tests cause.

use std::collections::BTreeMap;
use std::rc::Rc;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use work_placement::{Head, Offer, Planner, Resources, Slot, SlotState, Spec, View};

use crate::etcd::Etcd;
use crate::machine::Machine;
use crate::registry::{Record, Registry, delay_ms};
use crate::{Condition, Run, STEP_MS, overlap};

/// One GiB in bytes. Each machine offers 32 GiB at first.
pub const GIB: u64 = 1 << 30;

/// A workload that needs 1 GiB for each replica, with a grace period of 20 s.
pub fn spec(replicas: u32) -> Spec {
    Spec {
        replicas,
        needs: Resources {
            memory_bytes: GIB,
            millicpus: 100,
        },
        grace_s: 20,
        ..Spec::default()
    }
}

/// The name and ID of a machine.
pub fn name(machine: usize) -> String {
    format!("m{machine}")
}

/// A network. Machines are numbered from 0.
pub struct World {
    /// The time. A test may advance it while no machine runs.
    pub now_ms: u64,
    /// All processes so far.
    pub history: Vec<Run>,
    seed: u64,
    random: ChaCha8Rng,
    machines: Vec<Machine>,
    etcd: Etcd,
    /// Records with their receivers, by the step of their arrival.
    in_flight: BTreeMap<u64, Vec<(usize, Record)>>,
}

impl World {
    /// Creates a network of machines that know each other.
    pub fn new(machines: usize, seed: u64) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let offer = Offer {
            capacity: Resources {
                memory_bytes: 32 * GIB,
                millicpus: 8000,
            },
            has_etcd: true,
            ..Offer::default()
        };
        let machine = |index| Machine {
            index,
            condition: Condition::Up,
            side: 0,
            own: Rc::new(work_placement::Machine {
                name: name(index),
                offer: Some(offer.clone()),
                ..Default::default()
            }),
            registry: Registry::default(),
            planner: Planner::new(name(index), Vec::new(), random.next_u64(), 0),
            pods: Vec::new(),
            renewal_ms: random.next_u64() % 5000,
            deadline_ms: 0,
            writes: 0,
        };
        let machines = (0..machines).map(machine).collect();
        let mut world = Self {
            now_ms: 0,
            history: Vec::new(),
            seed,
            random,
            machines,
            etcd: Etcd::default(),
            in_flight: BTreeMap::new(),
        };
        world.run(10);
        world
    }

    /// A random number below `limit`.
    pub fn pick(&mut self, limit: usize) -> usize {
        self.random.next_u32() as usize % limit
    }

    /// Creates or changes a workload, or deletes it with `None`.
    pub fn submit(&mut self, machine: usize, workload: &str, spec: impl Into<Option<Spec>>) {
        let spec = spec.into();
        let previous = self.machines[machine]
            .registry
            .heads
            .get(workload)
            .map(|kept| &kept.0);
        let head = Head::next(
            previous,
            spec.as_ref().map(|_| String::new()),
            name(machine),
            self.random.next_u64(),
            0,
        );
        let spec = Spec {
            uid: head.uid,
            ..spec.unwrap_or_default()
        };
        self.publish(
            machine,
            &Record::Head(workload.to_owned(), Rc::new((head, spec))),
        );
    }

    /// Changes the offer or the settings of a machine, even of a silent one.
    pub fn configure(&mut self, machine: usize, change: impl Fn(&mut work_placement::Machine)) {
        change(Rc::make_mut(&mut self.machines[machine].own));
        self.machines
            .iter_mut()
            .filter_map(|other| other.registry.view.machines.get_mut(&name(machine)))
            .for_each(change);
    }

    /// Sets the round-trip time that a machine measures.
    pub fn set_latency(&mut self, machine: usize, latency_ms: u64) {
        self.machines[machine].registry.view.latency_ms = latency_ms;
    }

    /// Causes or ends a fault.
    pub fn set(&mut self, machine: usize, condition: Condition) {
        if std::mem::replace(&mut self.machines[machine].condition, condition) == Condition::Off {
            self.restart_agent(machine);
        }
        match condition {
            Condition::Up => self.synchronise(machine),
            Condition::Off => self.machines[machine].pods.clear(),
            Condition::Hung | Condition::Asleep => {}
        }
    }

    /// Switches a machine off, and removes its records once the last ones have arrived.
    pub fn revoke(&mut self, machine: usize) {
        self.set(machine, Condition::Off);
        self.run(work_placement::limits::LEASE_S.into());
        self.machines
            .iter_mut()
            .for_each(|other| drop(other.registry.view.machines.remove(&name(machine))));
    }

    /// Gives a machine the data of a slot's volume, as a move or a restore does.
    pub fn pass_volume(&mut self, workload: &str, ordinal: u32, to: usize) {
        let known = &self.machines[to].registry.custody[&(workload.to_owned(), ordinal)];
        let custody = known.passed_to(&name(to), &name(to));
        self.publish(to, &Record::Custody(workload.into(), ordinal, custody));
    }

    /// Restarts an agent. It forgets everything that is not in its records or its runtime.
    pub fn restart_agent(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        machine.pods.retain_mut(|pod| pod.adopt(self.now_ms));
        machine.planner = Planner::new(
            name(index),
            machine.own.slots.clone(),
            self.random.next_u64(),
            self.now_ms,
        );
    }

    /// Cuts these machines off from the others and from etcd. An empty list heals the network.
    pub fn partition(&mut self, cut: &[usize]) {
        self.machines
            .iter_mut()
            .for_each(|machine| machine.side = usize::from(cut.contains(&machine.index)));
        (0..self.machines.len()).for_each(|machine| self.synchronise(machine));
    }

    /// Lets time pass.
    pub fn run(&mut self, seconds: u64) {
        self.always(seconds, |_| true);
    }

    /// Lets time pass, and checks an invariant after each step.
    #[track_caller]
    pub fn always(&mut self, seconds: u64, invariant: impl Fn(&Self) -> bool) {
        for _ in 0..seconds * 1000 / STEP_MS {
            self.step();
            assert!(
                invariant(self),
                "seed {}: the invariant must hold at {} ms",
                self.seed,
                self.now_ms
            );
        }
    }

    /// Runs until the goal is reached, for at most `seconds`. Returns the milliseconds that it
    /// took.
    #[track_caller]
    pub fn until(&mut self, seconds: u64, goal: impl Fn(&Self) -> bool) -> u64 {
        let start_ms = self.now_ms;
        while !goal(self) {
            assert!(
                self.now_ms < start_ms + seconds * 1000,
                "seed {}: the goal must be reached within {seconds} s",
                self.seed
            );
            self.step();
        }
        self.now_ms - start_ms
    }

    /// The pods on machines that are awake.
    pub fn pods(&self) -> impl Iterator<Item = (usize, &Slot)> {
        let awake = self
            .machines
            .iter()
            .filter(|machine| machine.condition != Condition::Asleep);
        awake.flat_map(|machine| machine.pods.iter().map(|pod| (machine.index, &pod.slot)))
    }

    /// The machines with a healthy replica, ordered by its ordinal.
    pub fn ready(&self, workload: &str) -> Vec<usize> {
        let mut pods = Vec::from_iter(
            self.pods()
                .filter(|(_, pod)| pod.workload == workload && pod.state == SlotState::Ready),
        );
        pods.sort_by_key(|(_, pod)| pod.ordinal);
        pods.into_iter().map(|(machine, _)| machine).collect()
    }

    /// Whether each of these slots has one healthy pod, and the workload has no other.
    pub fn has_exactly(&self, workload: &str, replicas: u32) -> bool {
        let mut pods = Vec::from_iter(
            self.pods()
                .filter(|(_, pod)| pod.workload == workload)
                .map(|(_, pod)| (pod.ordinal, pod.state)),
        );
        pods.sort();
        pods.into_iter()
            .eq((0..replicas).map(|ordinal| (ordinal, SlotState::Ready)))
    }

    /// The records that a machine sees.
    pub fn view(&self, machine: usize) -> &View {
        &self.machines[machine].registry.view
    }

    /// How often any machine has published changed slots.
    pub fn writes(&self) -> usize {
        self.machines.iter().map(|machine| machine.writes).sum()
    }

    fn step(&mut self) {
        self.now_ms += STEP_MS;
        for (receiver, record) in self
            .in_flight
            .remove(&(self.now_ms / STEP_MS))
            .unwrap_or_default()
        {
            self.machines[receiver]
                .registry
                .receive(record, self.now_ms);
        }
        for index in 0..self.machines.len() {
            let machine = &mut self.machines[index];
            if machine.condition != Condition::Asleep {
                machine
                    .pods
                    .iter_mut()
                    .for_each(|pod| pod.step_runtime(index, &mut self.history, self.now_ms));
            }
            if machine.condition == Condition::Up {
                for record in machine.step_agent(&mut self.etcd, &mut self.random, self.now_ms) {
                    self.publish(index, &record);
                }
            }
        }
    }

    /// The working machines that this one reaches.
    fn peers(&self, machine: usize) -> Vec<usize> {
        let is_reachable = |other: &Machine| {
            other.condition == Condition::Up && other.side == self.machines[machine].side
        };
        let peers = self
            .machines
            .iter()
            .filter(|other| is_reachable(other) && is_reachable(&self.machines[machine]));
        peers
            .map(|peer| peer.index)
            .filter(|peer| *peer != machine)
            .collect()
    }

    fn publish(&mut self, machine: usize, record: &Record) {
        self.machines[machine]
            .registry
            .receive(record.clone(), self.now_ms);
        self.peers(machine)
            .into_iter()
            .for_each(|peer| self.send(peer, vec![record.clone()]));
    }

    /// Exchanges all records with up to eight peers, as a node does when it reconnects.
    fn synchronise(&mut self, machine: usize) {
        let peers = self.peers(machine);
        for &peer in peers.iter().step_by(peers.len().div_ceil(8).max(1)) {
            self.send(peer, self.machines[machine].registry.records());
            self.send(machine, self.machines[peer].registry.records());
        }
    }

    fn send(&mut self, receiver: usize, records: Vec<Record>) {
        let step = (self.now_ms + delay_ms(&mut self.random)).div_ceil(STEP_MS);
        self.in_flight
            .entry(step)
            .or_default()
            .extend(records.into_iter().map(|record| (receiver, record)));
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {} at {} ms", self.seed, self.now_ms);
        } else {
            assert_eq!(
                overlap(self.history.iter().filter(|run| run.is_exclusive)),
                None,
                "seed {}",
                self.seed
            );
        }
    }
}
