//! The switches of three hubs in virtual time, with a model of the webmesh package as their
//! programs.

#![cfg(test)]

mod program;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hub_engine::{Action, Engine, Grants, NodeId};
use hub_sim::{Mesh, node};
use hub_switch::Switch;
use program::Program;
use sample::sample;

/// The registered names with their hubs.
const NAMES: [(&str, usize); 5] = [("ana", 0), ("amy", 0), ("bob", 1), ("ben", 1), ("cat", 2)];
const STEP_MS: u64 = 5;

#[test]
fn messages_arrive_once_and_in_order_despite_crashes_partitions_and_stalls() {
    // The first three seeds of each ten cover all pairs of delays.
    let units = sample([0..3, 3..10]).flatten();
    for seed in units.flat_map(|unit| [0, 10, 20, 30].map(|tens| tens + unit)) {
        let mut world = World::new(seed);
        world.mesh.delay = Duration::from_millis([1, 30, 300][seed as usize % 3]);
        world.mesh.disk_delay = Duration::from_millis([0, 10, 60, 300][seed as usize / 10]);
        let ends = world.pair("ana", if seed % 4 == 0 { "amy" } else { "bob" });
        ends.iter()
            .for_each(|end| world.programs[*end].unsent = numbers(200).into());
        for _ in 0..40 {
            let victim = world.mesh.below(2);
            let duration = world.mesh.below(250) as u64;
            match world.mesh.below(7) {
                0 => world.mesh.crash(victim),
                1 => world.mesh.cut(0, 1),
                2 => world.mesh.close(world.connection(victim)),
                3 => world.programs[victim].stalled_until = world.now_ms + duration,
                _ => world.heal(),
            }
            world.run(duration);
        }
        world.heal();
        world.run(60_000 + 1000 * world.mesh.disk_delay.as_millis() as u64);
        for end in ends {
            assert_eq!(world.programs[end].received, numbers(200), "seed {seed}");
            assert_eq!(world.counter(end, "queued_bytes"), 0, "seed {seed}");
        }
    }
}

#[test]
fn a_channel_that_only_one_end_creates_is_reported_with_its_name() {
    let mut world = World::new(0);
    let [_, bob] = world.pair("ana", "bob");
    world.programs[bob].peer = "nobody".into();
    world.run(5000);
    let problems: Vec<_> = world
        .mesh
        .reports(1)
        .iter()
        .filter(|report| report.is_problem)
        .collect();
    assert!(
        problems[0]
            .text
            .contains("\"bob\" has not created the channel"),
        "{problems:?}"
    );

    let mut world = World::new(0);
    world.open("ana", "bob");
    world.run(5000);
    assert!(world.mesh.reports(0).is_empty() && world.mesh.reports(1).is_empty());
}

#[test]
fn a_resend_is_ignored_after_a_stall_of_any_length() {
    let mut world = World::new(0);
    let [ana, bob] = world.open("ana", "bob");
    for stall in 0..100 {
        world.programs[ana].unsent.push_back(stall.to_string());
        world.run(STEP_MS * (1 + stall % 2));
        world.programs[ana].stalled_until = world.now_ms + stall * 3;
        world.run(3000);
    }
    assert_eq!(world.programs[bob].received, numbers(100));
    assert!(world.counter(0, "resends_ignored") > 50);
}

#[test]
fn identical_messages_arrive_at_any_interval() {
    for interval in (0..300).step_by(5) {
        let mut world = World::new(interval);
        let [ana, bob] = world.open("ana", "bob");
        for _ in 0..10 {
            world.programs[ana].unsent.push_back("ping".into());
            world.run(interval);
        }
        world.run(3000);
        assert_eq!(
            world.programs[bob].received, ["ping"; 10],
            "every {interval} ms"
        );
    }
}

#[test]
fn a_late_or_restarted_peer_gets_its_messages_even_after_the_sender_has_left() {
    let mut world = World::new(0);
    let ana = world.start("ana", "bob");
    world.run(1000);
    assert_eq!(world.programs[ana].combined, None);
    let first = world.start("bob", "ana");
    world.send(ana, &["1"]);
    world.mesh.close(world.connection(first));
    world.send(ana, &["2", "3"]);
    world.mesh.restart(0);
    world.mesh.heal();
    let second = world.start("bob", "ana");
    world.run(1000);
    assert_eq!(world.programs[first].received, ["1"]);
    assert_eq!(world.programs[second].received, ["2", "3"]);
}

#[test]
fn a_stuck_channel_slows_only_its_sender_and_loses_nothing() {
    for (count, width, queued) in [(1100, 1, 1024), (30, 60_000, 18)] {
        let mut world = World::new(0);
        let [ana, bob] = world.open("ana", "bob");
        let [amy, ben] = world.open("amy", "ben");
        let messages: Vec<_> = (0..count)
            .map(|number| format!("{number:width$}"))
            .collect();
        world.programs[bob].stalled_until = world.now_ms + 14_000;
        world.programs[ana].unsent = messages.clone().into();
        world.run(12_000);
        world.send(amy, &["through"]);
        assert_eq!(world.programs[ben].received, ["through"]);
        assert_eq!(world.counter(0, "queued_messages"), queued);
        assert!(world.counter(0, "refused_queue_full") > 0);
        world.run(20_000);
        assert!(world.programs[bob].received == messages);
    }
}

#[test]
fn a_congested_program_misses_broadcasts_but_no_messages() {
    let mut world = World::new(0);
    let [ana, bob] = world.open("ana", "bob");
    world.programs[bob].stalled_until = u64::MAX;
    (0..50).for_each(|_| world.broadcast(ana, "ana", &"x".repeat(60_000)));
    world.send(ana, &["1", "2"]);
    world.programs[bob].stalled_until = 0;
    world.run(1000);
    assert_eq!(world.programs[bob].received, ["1", "2"]);
    assert_eq!(
        (
            world.programs[bob].broadcasts.len(),
            world.counter(1, "dropped_broadcasts")
        ),
        (35, 15)
    );
}

#[test]
fn links_are_silent_when_idle_and_abandoned_messages_expire() {
    let mut world = World::new(0);
    let [ana, bob] = world.open("ana", "bob");
    world.mesh.close(world.connection(bob));
    world.send(ana, &["expires"]);
    let before = world.mesh.link_bytes();
    world.mesh.run(Duration::from_hours(74));
    assert_eq!(world.mesh.link_bytes(), before);
    assert_eq!(
        ["dropped_undeliverable", "channels"].map(|name| world.counter(0, name)),
        [1, 0]
    );
    world.heal();
    world.send(ana, &["arrives"]);
    assert_eq!(world.programs[bob].received, ["arrives"]);
}

#[test]
fn one_permission_opens_a_channel_and_both_hubs_check_it() {
    let mut world = World::new(0);
    let [ana, bob] = world.pair("ana", "bob");
    let none = Grants::default();
    let to_bob = Grants(vec![(Action::Channel, "bob".into())]);
    world.grant(bob, &none);
    for (program, hub, count) in [
        (&none, &to_bob, 0),
        (&to_bob, &to_bob, 2),
        (&to_bob, &none, 2),
        (&to_bob, &to_bob, 4),
        (&none, &to_bob, 4),
    ] {
        world.grant(ana, program);
        world.mesh.set_grants(0, hub);
        let message = world.now_ms.to_string();
        [ana, bob]
            .iter()
            .for_each(|end| world.send(*end, &[&message]));
        assert_eq!(
            [ana, bob].map(|end| world.programs[end].received.len()),
            [count; 2]
        );
    }
}

#[test]
fn a_broadcast_reaches_each_permitted_listener_once() {
    let mut world = World::new(0);
    let all @ [ana, _, _, ben, cat] = NAMES.map(|(name, _)| world.start(name, "nobody"));
    world.grant(ben, &Grants::default());
    world
        .mesh
        .set_grants(2, &Grants(vec![(Action::Subscribe, "webmesh/c".into())]));
    world.run(100);
    for (program, name) in [(ana, "ana"), (ben, "ben"), (cat, "cat")] {
        world.broadcast(program, name, name);
    }
    assert_eq!(
        all.map(|program| world.programs[program].broadcasts.concat()),
        ["", "ana", "ana", "", "ana"]
    );
}

#[test]
fn no_program_or_hub_can_take_the_name_of_another() {
    let mut world = World::new(0);
    let [ana, bob] = world.open("ana", "bob");
    let cat = world.start("cat", "nobody");
    let twin = world.start("bob", "ana");
    world.broadcast(bob, "worker", "genuine");
    assert!(world.mesh.is_closed(world.connection(twin)));
    ["worker", "bob", "ben", "ws"]
        .iter()
        .for_each(|name| world.broadcast(cat, name, "forged"));
    // A hostile hub ignores the other owners.
    world.mesh.with(2, |switch, now| {
        switch.handle_owners(
            [("cat".into(), node(2)), ("ana".into(), node(0))].into(),
            now,
        )
    });
    ["worker", "bob", "ben"]
        .iter()
        .for_each(|name| world.broadcast(cat, name, "forged"));
    assert_eq!(world.programs[ana].broadcasts, ["genuine"]);
    assert_eq!(world.counter(0, "dropped_foreign_name"), 3);
    world.programs[ana].emit("NetworkTopologyRequest", &[]);
    world.send(ana, &["unaffected"]);
    assert_eq!(world.programs[bob].received, ["unaffected"]);
    assert!(world.programs[ana].topology.iter().eq([
        "ana",
        "bob",
        "cat",
        "hub:node1",
        "hub:node2",
        "worker",
        "ws"
    ]));

    numbers(40)
        .iter()
        .for_each(|name| world.broadcast(ana, name, name));
    assert_eq!(world.programs[bob].broadcasts, numbers(31));
    world.mesh.with(1, |switch, now| {
        switch.handle_owners([("bob".into(), node(2))].into(), now)
    });
    world.mesh.run(Duration::ZERO);
    assert!(world.mesh.is_closed(world.connection(bob)));
}

#[test]
fn the_next_owner_of_a_name_gets_no_earlier_messages() {
    let mut world = World::new(0);
    let [ana, _] = world.open("ana", "bob");
    world.mesh.cut(0, 1);
    world.send(ana, &["private"]);
    let owners = [("ana".into(), node(0)), ("bob".into(), node(2))];
    world
        .mesh
        .with(0, |switch, now| switch.handle_owners(owners.into(), now));
    assert_eq!(
        ["dropped_undeliverable", "queued_bytes"].map(|name| world.counter(0, name)),
        [1, 0]
    );
}

#[test]
fn damaged_frames_and_link_messages_do_not_affect_a_channel() {
    let mut world = World::new(0);
    let cat = world.start("cat", "bob");
    let [ana, bob] = world.open("ana", "bob");
    let link = world.mesh.link(1, 2).unwrap();
    for _ in 0..3000 {
        world.programs[cat].emit("ProxyChannelRequest", &[("channelIdCandidate", "x")]);
        let frame = world.programs[cat].output.remove(0);
        // `Data` from ana to bob, which this hub may not send.
        let forged =
            b"\x82\x02\x83\x83\x63bob\x63ana\x61c\xf5\x82\x01\x83\x82\x01\x01\x00\x44\xda\x00\x01x"
                .to_vec();
        for (id, mut bytes) in [(world.connection(cat), frame), (link, forged)] {
            let index = world.mesh.below(bytes.len());
            bytes[index] = world.mesh.below(256) as u8;
            world.mesh.send(id, bytes);
        }
    }
    world.send(ana, &["intact"]);
    assert_eq!(world.programs[bob].received, ["intact"]);
    assert!(
        world.counter(1, "dropped_malformed") > 0 && world.counter(1, "dropped_foreign_name") > 0
    );
    assert!(world.counter(2, "channels") <= 256);
}

struct World {
    mesh: Mesh<Switch>,
    programs: Vec<Program>,
    now_ms: u64,
}

impl World {
    #[expect(
        clippy::disallowed_methods,
        reason = "virtual time needs a starting point"
    )]
    fn new(seed: u64) -> Self {
        let create = |start, now| {
            let owners: BTreeMap<String, NodeId> =
                NAMES.map(|(name, hub)| (name.into(), node(hub))).into();
            let mut switch = Switch::new(start, now);
            switch.handle_owners(owners, now);
            switch
        };
        Self {
            mesh: Mesh::new(3, seed, create, Instant::now()),
            programs: vec![],
            now_ms: 0,
        }
    }

    fn start(&mut self, name: &str, peer: &str) -> usize {
        let index = self.programs.len();
        let mut program = Program::default();
        program.hub = BTreeMap::from(NAMES)[name];
        program.name = name.into();
        program.peer = peer.into();
        program.candidate = format!("{}{index}", ["a", "z"][index % 2]);
        self.programs.push(program);
        self.connect(index);
        index
    }

    fn pair(&mut self, first: &str, second: &str) -> [usize; 2] {
        [self.start(first, second), self.start(second, first)]
    }

    fn open(&mut self, first: &str, second: &str) -> [usize; 2] {
        let ends = self.pair(first, second);
        self.run(1000);
        ends
    }

    fn connect(&mut self, index: usize) {
        let program = &mut self.programs[index];
        program.connection = Some(self.mesh.connect(program.hub, &program.name, Grants::all()));
        program.greet();
    }

    fn connection(&self, program: usize) -> hub_engine::ConnectionId {
        self.programs[program].connection.unwrap()
    }

    fn heal(&mut self) {
        self.mesh.heal();
        for index in 0..self.programs.len() {
            if self.mesh.is_closed(self.connection(index)) {
                self.connect(index);
            }
        }
    }

    fn grant(&mut self, program: usize, grants: &Grants) {
        let id = self.connection(program);
        self.mesh.with(self.programs[program].hub, |switch, now| {
            switch.handle_grants(id, grants.clone(), now)
        });
    }

    fn send(&mut self, program: usize, messages: &[&str]) {
        self.programs[program]
            .unsent
            .extend(messages.iter().map(ToString::to_string));
        self.run(1000);
    }

    fn broadcast(&mut self, program: usize, source: &str, payload: &str) {
        self.programs[program].emit(
            "BroadcastChannelPacket",
            &[("source", source), ("payload", payload)],
        );
        self.run(100);
    }

    /// Runs the simulation. Frames take one step in each direction, so a closing connection loses
    /// some.
    fn run(&mut self, duration_ms: u64) {
        for _ in 0..duration_ms / STEP_MS {
            for program in self
                .programs
                .iter_mut()
                .filter(|program| program.stalled_until <= self.now_ms)
            {
                if let Some(id) = program.connection.filter(|id| !self.mesh.is_closed(*id)) {
                    let frames = self.mesh.receive(id);
                    program
                        .output
                        .drain(..)
                        .for_each(|frame| self.mesh.send(id, frame));
                    frames
                        .iter()
                        .for_each(|frame| program.handle(frame, self.now_ms));
                }
                program.run_timers(self.now_ms);
            }
            self.mesh.run(Duration::from_millis(STEP_MS));
            self.now_ms += STEP_MS;
        }
    }

    fn counter(&mut self, hub: usize, name: &str) -> u64 {
        self.mesh.with(hub, |switch, _| {
            switch.statistics().get(name).copied().unwrap_or(0)
        })
    }
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}
