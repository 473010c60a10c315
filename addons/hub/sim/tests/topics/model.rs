//! The guarantees of `addons/hub/reference.md` as a reference model, under random combinations of
//! partitions, crashes, restarts, lost writes, slow disks and wrong clocks.

mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use hub_engine::{Engine, Grants};
use hub_sim::UNIX;

use self::session::Session;
use super::client::{Client, Mesh, SECOND, mesh};

const HUBS: usize = 3;
const STEPS: usize = 250;

#[test]
fn the_guarantees_hold_under_random_faults() {
    run(0..60);
}

mod long {
    #[test]
    #[ignore = "slow: `cargo xtask test long-sim` runs it"]
    fn the_guarantees_hold_for_thousands_of_seeds() {
        super::run(60..3000);
    }
}

fn run(seeds: Range<u64>) {
    for seed in seeds {
        println!("seed {seed}");
        let mut world = World::new(seed);
        (0..STEPS).for_each(|_| world.step());
        world.recover();
        world.check_messages();
        world.check_retained();
    }
}

struct World {
    mesh: Mesh,
    /// One for each hub. It publishes, subscribes to all topics, and is a member of a group.
    sessions: Vec<Session>,
    model: Model,
}

/// All that the hubs have promised.
#[derive(Default)]
struct Model {
    /// The payloads by topic, in the order of their publication.
    published: BTreeMap<String, Vec<String>>,
    wills: Vec<String>,
    /// The retained messages. Each is identified by its length; a deletion has the length 0.
    writes: Vec<Write>,
}

struct Write {
    hub: usize,
    length: usize,
    is_acknowledged: bool,
    /// Whether an acknowledged write has followed it at a hub that had it.
    is_superseded: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut mesh = mesh(HUBS, seed);
        mesh.delay = Duration::from_millis([1, 20, 200][seed as usize % 3]);
        mesh.disk_delay = Duration::from_millis([0, 5, 50, 500][seed as usize % 4]);
        let sessions = (0..HUBS)
            .map(|hub| Session::new(&mut mesh, hub, &["data/#", "state", "$share/g/jobs"]))
            .collect();
        mesh.run(10 * SECOND);
        Self {
            mesh,
            sessions,
            model: Model::default(),
        }
    }

    fn step(&mut self) {
        let mesh = &mut self.mesh;
        let hub = mesh.below(HUBS);
        let other = mesh.below(HUBS);
        match mesh.below(40) {
            0 | 1 => mesh.cut(hub, other),
            2..6 => mesh.join(hub, other),
            6 => mesh.heal(),
            7 => mesh.power_off(hub),
            8..12 => mesh.power_on(hub),
            12 => mesh.set_clock(
                hub,
                [UNIX, SECOND, UNIX + 30 * SECOND, UNIX + 86_400 * SECOND][other + hub % 2],
            ),
            13 => {
                let seconds = [2, 70, 700][other];
                mesh.run(seconds * SECOND);
            }
            _ if mesh.is_off(hub) => {}
            14 => mesh.crash(hub),
            15 => mesh.restart(hub),
            16 => self.sessions[hub].disconnect(mesh),
            17 => self.leave_will(hub),
            18..21 => self.retain(hub, other == 0),
            21..23 => self.publish(hub, "jobs".into(), 1),
            23..30 => {
                let qos = 1 + other as u8 % 2;
                self.publish(hub, format!("data/{hub}/{qos}"), qos);
            }
            _ => self.sessions[hub].exchange(mesh),
        }
        let pause = Duration::from_millis(self.mesh.below(40) as u64);
        self.mesh.run(pause);
    }

    fn publish(&mut self, hub: usize, topic: String, qos: u8) {
        let payloads = self.model.published.entry(topic.clone()).or_default();
        payloads.push(payloads.len().to_string());
        self.sessions[hub].publish(&mut self.mesh, &topic, &payloads[payloads.len() - 1], qos);
    }

    /// Connects a client that stays until its hub fails.
    fn leave_will(&mut self, hub: usize) {
        let payload = format!("{:x}", self.mesh.below(usize::MAX));
        let flags = [2, 4][self.mesh.below(2)];
        let client = Client::with_will(&mut self.mesh, hub, "data/will", &payload, flags);
        self.mesh.run(self.mesh.disk_delay / 2);
        if !client.packets(&mut self.mesh).is_empty() {
            self.model.wills.push(payload);
        }
    }

    fn retain(&mut self, hub: usize, is_deletion: bool) {
        let seen = self.retained(hub);
        let length = if is_deletion {
            0
        } else {
            self.model.writes.len() + 1
        };
        let client = Client::clean(&mut self.mesh, hub);
        client.retain(&mut self.mesh, "state", &"x".repeat(length));
        self.mesh.run(self.mesh.disk_delay);
        let is_acknowledged = client.packets(&mut self.mesh).len() == 2;
        self.mesh.close(client.0);
        for write in self.model.writes.iter_mut().filter(|_| is_acknowledged) {
            write.is_superseded |=
                (write.hub == hub && write.is_acknowledged) || (seen > 0 && write.length == seen);
        }
        self.model.writes.push(Write {
            hub,
            length,
            is_acknowledged,
            is_superseded: false,
        });
    }

    /// The length of a hub's retained message.
    fn retained(&mut self, hub: usize) -> usize {
        let topics = self
            .mesh
            .with(hub, |broker, _| broker.topics("state", &Grants::all()));
        topics
            .first()
            .and_then(|topic| topic.retained_bytes)
            .unwrap_or(0)
    }

    /// Ends the clients with wills, repairs everything, and lets the sessions finish.
    fn recover(&mut self) {
        (0..HUBS).for_each(|hub| self.mesh.crash(hub));
        self.mesh.heal();
        for _ in 0..60 {
            self.sessions
                .iter_mut()
                .for_each(|session| session.exchange(&mut self.mesh));
            self.mesh.run(SECOND);
        }
    }

    /// QoS 2 arrives exactly once, and QoS 1 at least once, both in order. So do all wills, and one
    /// member gets each job.
    fn check_messages(&mut self) {
        for (hub, session) in self.sessions.iter().enumerate() {
            assert!(
                session.is_idle(),
                "hub {hub} has not acknowledged all messages"
            );
            for (topic, expected) in self
                .model
                .published
                .iter()
                .filter(|(topic, _)| *topic != "jobs")
            {
                let mut received = session.received(topic);
                let mut seen = BTreeSet::new();
                received.retain(|payload| topic.ends_with('2') || seen.insert(payload.clone()));
                assert_eq!(received, *expected, "{topic} at hub {hub}");
            }
            let wills = session.received("data/will");
            assert!(
                self.model.wills.iter().all(|will| wills.contains(will)),
                "hub {hub} lacks a will"
            );
            for (name, value) in self.mesh.with(hub, |broker, _| broker.statistics()) {
                assert!(
                    value == 0 || !(name.starts_with("dropped_") || name == "queued_bytes"),
                    "{name} at hub {hub}"
                );
            }
        }
        let done: BTreeSet<_> = self
            .sessions
            .iter()
            .flat_map(|session| session.received("jobs"))
            .collect();
        assert_eq!(
            done.len(),
            self.model.published.get("jobs").map_or(0, Vec::len),
            "a job is lost"
        );
    }

    /// All hubs and their subscribers have the same value, no later one has replaced it, and each
    /// hub keeps it without the others.
    fn check_retained(&mut self) {
        let value = self.retained(0);
        let writes = &self.model.writes;
        let is_newest = writes
            .iter()
            .any(|write| write.length == value && !write.is_superseded);
        let is_initial = value == 0 && writes.iter().all(|write| !write.is_acknowledged);
        assert!(
            is_newest || is_initial,
            "the outdated value {value} has won"
        );
        for hub in 0..HUBS {
            let last = self.sessions[hub]
                .received("state")
                .pop()
                .unwrap_or_default();
            assert_eq!(last.len(), value, "the subscriber at hub {hub}");
            self.mesh.crash(hub);
            self.mesh.run(3600 * SECOND);
            assert_eq!(self.retained(hub), value, "hub {hub}");
        }
    }
}
