//! Changes that people make.

use std::collections::BTreeSet;

use work_placement::{Resources, Spec, founders, why};
use work_sim::{BROKEN, Condition, GIB, World, name, spec};

use crate::{SEEDS, percentiles, running, worlds};

fn offer(world: &mut World, machine: usize, gib: u64) {
    world.configure(machine, |machine| {
        machine
            .offer
            .iter_mut()
            .for_each(|offer| offer.capacity.memory_bytes = gib * GIB)
    });
}

#[test]
fn replicas_spread_and_rarely_start_twice() {
    let mut surplus = 0;
    for (world, hosts) in running(20, spec(3)) {
        assert_eq!(BTreeSet::from_iter(hosts).len(), 3);
        surplus += world.history.len() as u64 - 3;
    }
    assert!(surplus <= SEEDS / 10, "{surplus}");
}

#[test]
fn a_hundred_replicas_fill_five_machines_in_one_round() {
    let times = running(5, spec(0)).map(|(mut world, _)| {
        world.submit(0, "web", spec(100));
        let time_ms = world.until(15, |world| world.has_exactly("web", 100));
        assert_eq!(world.history.len(), 100);
        assert!((0..5).all(|machine| world.pods().filter(|pod| pod.0 == machine).count() == 20));
        time_ms
    });
    assert!(percentiles("from 0 to 100 replicas", times.collect())[0] < 6000);
}

#[test]
fn loaded_distant_or_restarted_machines_get_fewer_replicas() {
    let handicaps: [fn(&mut World); 3] = [
        |world| {
            world.submit(
                0,
                "load",
                Spec {
                    selector: [("node".into(), name(1))].into(),
                    ..spec(24)
                },
            )
        },
        |world| world.set_latency(1, 200),
        |world| {
            world.run(12 * 3600);
            world.restart_agent(1);
        },
    ];
    for handicap in handicaps {
        let mut world = World::new(3, 0);
        let mut wins = 0;
        world.configure(2, |submitter| submitter.offer = None);
        handicap(&mut world);
        for job in (0..200).map(|number| format!("job{number}")) {
            world.run(10);
            world.submit(2, &job, spec(1));
            world.until(20, |world| world.has_exactly(&job, 1));
            wins += world.ready(&job)[0];
            world.submit(2, &job, None);
        }
        assert!(
            wins < 70,
            "the handicapped machine must get fewer than 70 of 200 jobs, but got {wins}"
        );
    }
}

#[test]
fn only_eligible_machines_take_replicas_and_why_reports_the_obstacles() {
    for mut world in worlds(6) {
        for machine in 0..5 {
            world.configure(machine, |machine| {
                machine
                    .offer
                    .iter_mut()
                    .for_each(|offer| offer.labels = [("gpu".into(), "yes".into())].into())
            });
        }
        offer(&mut world, 0, 2);
        world.configure(1, |machine| machine.offer = None);
        world.configure(2, |machine| machine.is_cordoned = true);
        world.set(3, Condition::Off);
        world.run(10);
        world.submit(
            0,
            "web",
            Spec {
                selector: [("gpu".into(), "yes".into())].into(),
                forbidden: [name(4)].into(),
                ..spec(3)
            },
        );
        world.run(30);
        assert_eq!(world.ready("web"), [0, 0]);
        let reasons = Vec::from_iter(
            why(world.view(0), "web")
                .into_iter()
                .filter_map(|verdict| verdict.obstacle),
        );
        for (index, expected) in [
            "0 MiB",
            "offers nothing",
            "cordoned",
            "does not answer",
            "`host` grant",
            "gpu=yes",
        ]
        .iter()
        .enumerate()
        {
            assert!(reasons[index].to_string().contains(expected), "{reasons:?}");
        }
    }
}

#[test]
fn a_rollout_replaces_one_replica_at_a_time_in_order() {
    for (mut world, _) in running(3, spec(5)) {
        let before = world.history.len();
        world.submit(
            0,
            "web",
            Spec {
                revision: 1,
                ..spec(5)
            },
        );
        world.always(70, |world| world.ready("web").len() >= 4);
        assert!(
            world.history[before..]
                .iter()
                .map(|run| (run.slot.ordinal, run.slot.revision))
                .eq((0..5).zip([1; 5]))
        );
    }
}

#[test]
fn a_broken_version_stops_at_the_first_replica_and_can_be_replaced() {
    for (mut world, hosts) in running(3, spec(3)) {
        world.submit(
            0,
            "web",
            Spec {
                revision: BROKEN,
                ..spec(3)
            },
        );
        world.always(120, |world| world.ready("web").ends_with(&hosts[1..]));
        world.submit(
            1,
            "web",
            Spec {
                revision: 2,
                ..spec(3)
            },
        );
        world.until(40, |world| {
            world.has_exactly("web", 3) && world.pods().all(|(_, pod)| pod.revision == 2)
        });
    }
}

#[test]
fn a_version_that_outgrows_its_machine_moves_without_a_gap() {
    for (mut world, hosts) in running(2, spec(1)) {
        offer(&mut world, hosts[0], 1);
        world.submit(
            0,
            "web",
            Spec {
                revision: 1,
                needs: Resources {
                    memory_bytes: 2 * GIB,
                    millicpus: 0,
                },
                ..spec(1)
            },
        );
        world.always(30, |world| !world.ready("web").is_empty());
        assert_eq!(world.ready("web"), [1 - hosts[0]]);
    }
}

#[test]
fn scaling_down_stops_the_highest_ordinals() {
    for (mut world, hosts) in running(3, spec(6)) {
        world.submit(1, "web", spec(2));
        world.always(20, |world| world.ready("web").starts_with(&hosts[..2]));
        assert!(world.has_exactly("web", 2));
    }
}

#[test]
fn a_drain_stops_replicas_only_when_their_successors_are_healthy() {
    for (mut world, _) in running(3, spec(6)) {
        world.configure(1, |machine| machine.is_drained = true);
        world.always(30, |world| world.ready("web").len() >= 6);
        assert!(world.has_exactly("web", 6) && !world.ready("web").contains(&1));
    }
}

#[test]
fn a_drain_moves_exclusive_work() {
    for (mut world, hosts) in running(
        3,
        Spec {
            is_exclusive: true,
            ..spec(1)
        },
    ) {
        world.configure(hosts[0], |machine| machine.is_drained = true);
        world.until(50, |world| {
            world.has_exactly("web", 1) && world.ready("web") != hosts
        });
    }
}

#[test]
fn an_owner_can_shrink_and_withdraw_an_offer() {
    for (mut world, _) in running(2, spec(8)) {
        offer(&mut world, 1, 1);
        world.always(30, |world| world.ready("web").len() >= 8);
        assert_eq!(world.pods().filter(|pod| pod.0 == 1).count(), 1);
        world.configure(1, |machine| machine.offer = None);
        world.until(20, |world| world.ready("web") == [0; 8]);
    }
}

#[test]
fn a_slot_returns_to_its_volume_after_scaling_to_zero() {
    let pinned = |replicas| Spec {
        is_pinned: true,
        ..spec(replicas)
    };
    for (mut world, hosts) in running(5, pinned(2)) {
        world.submit(0, "web", pinned(0));
        world.run(60);
        assert_eq!(world.pods().count(), 0);
        world.submit(0, "web", pinned(2));
        world.until(10, |world| world.ready("web") == hosts);
    }
}

#[test]
fn a_workload_that_is_run_again_finds_its_volumes() {
    let pinned = Spec {
        is_pinned: true,
        ..spec(3)
    };
    for (mut world, hosts) in running(5, pinned.clone()) {
        let was_doubled = world.history.len() > 3;
        world.configure(hosts[0], |machine| {
            machine.is_drained = true;
            machine.is_cordoned = true;
        });
        world.submit(0, "web", None);
        world.run(60);
        world.submit(1, "web", pinned.clone());
        world.run(30);
        assert!(was_doubled || world.ready("web") == hosts);
    }
}

#[test]
fn members_of_an_etcd_start_on_the_founders_and_never_share_a_machine() {
    for mut world in worlds(4) {
        assert!(founders(world.view(0), &spec(5)).is_err());
        let founders = founders(world.view(0), &spec(3))
            .expect("four machines must be enough for three founders");
        world.submit(
            0,
            "db-etcd",
            Spec {
                founders: founders.clone(),
                is_pinned: true,
                ..spec(3)
            },
        );
        world.run(20);
        let hosts = world.ready("db-etcd");
        assert!(
            hosts
                .iter()
                .map(|host| name(*host))
                .eq(founders.into_iter().map(|founder| founder.node))
        );
        world.set(hosts[0], Condition::Off);
        world.until(50, |world| world.has_exactly("db-etcd", 3));
        world.set(hosts[1], Condition::Off);
        world.always(100, |world| world.pods().count() == 2);
    }
}

/// A member finds its data only in the same slot.
#[test]
fn members_of_an_etcd_keep_their_slots_through_a_mistake_in_the_policy() {
    for mut world in worlds(3) {
        let members = Spec {
            founders: founders(world.view(0), &spec(3))
                .expect("three machines must be enough for three founders"),
            is_pinned: true,
            ..spec(3)
        };
        world.submit(0, "db-etcd", members.clone());
        world.run(20);
        for (forbidden, running) in [(0..3, 0), (0..0, 3)] {
            world.submit(
                0,
                "db-etcd",
                Spec {
                    forbidden: forbidden.map(name).collect(),
                    ..members.clone()
                },
            );
            world.always(30, |world| {
                world
                    .view(0)
                    .machines
                    .values()
                    .all(|machine| machine.slots.len() == 1)
            });
            assert!(world.has_exactly("db-etcd", running));
        }
    }
}

#[test]
fn a_stable_network_publishes_no_slot_changes() {
    for (mut world, _) in running(5, spec(7)) {
        world.submit(0, "too-many", spec(u32::MAX));
        world.run(60);
        let writes = world.writes();
        world.always(60, |world| {
            world.writes() == writes && world.pods().count() == 5 * 32
        });
    }
}

#[test]
fn a_volume_pins_its_slot_through_a_mistake_in_the_policy() {
    let pinned = Spec {
        is_pinned: true,
        ..spec(1)
    };
    for (mut world, hosts) in running(3, pinned.clone()) {
        world.submit(
            0,
            "web",
            Spec {
                forbidden: [name(hosts[0])].into(),
                ..pinned.clone()
            },
        );
        world.run(60);
        assert!(world.has_exactly("web", 0));
        world.submit(0, "web", pinned.clone());
        world.until(20, |world| world.ready("web") == hosts);
    }
}

#[test]
fn a_replica_serves_until_some_machine_can_start_the_next_version() {
    for (mut world, hosts) in running(3, spec(1)) {
        world.submit(
            0,
            "web",
            Spec {
                revision: BROKEN,
                unable: (0..3).map(name).collect(),
                ..spec(1)
            },
        );
        world.always(30, |world| world.ready("web") == hosts);
        world.submit(
            0,
            "web",
            Spec {
                revision: 1,
                unable: [name(hosts[0])].into(),
                ..spec(1)
            },
        );
        world.always(40, |world| !world.ready("web").is_empty());
        assert!(world.has_exactly("web", 1) && world.ready("web") != hosts);
    }
}
