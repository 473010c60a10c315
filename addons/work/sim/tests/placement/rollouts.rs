//! Strategies for a new revision, and the rules for where and when a replica starts.

use work_placement::limits::DRAIN_MS;
use work_placement::{Mode, Rollout, SlotState, Spec};
use work_sim::{BROKEN, Condition, GIB, World, spec};

use crate::{running, worlds};

fn version(replicas: u32, revision: u64, rollout: Rollout) -> Spec {
    Spec {
        revision,
        rollout,
        fallback: Some(0),
        ..spec(replicas)
    }
}

fn is_updated(world: &World, replicas: u32, revision: u64) -> bool {
    world.has_exactly("web", replicas) && world.pods().all(|(_, pod)| pod.revision == revision)
}

#[test]
fn a_rolling_update_keeps_to_its_surge_and_its_unavailable_replicas() {
    for (replicas, surge, unavailable) in [(1, 1, 0), (4, 1, 0), (4, 2, 1), (4, 0, 2)] {
        for (mut world, _) in running(3, spec(replicas)).take(20) {
            world.submit(
                0,
                "web",
                version(replicas, 1, Rollout::Rolling { surge, unavailable }),
            );
            world.always(120, |world| {
                world.ready("web").len() >= (replicas - unavailable) as usize
                    && world.pods().all(|(_, pod)| pod.ordinal < replicas + surge)
            });
            assert!(is_updated(&world, replicas, 1));
        }
    }
}

#[test]
fn an_old_replica_serves_until_its_clients_have_moved() {
    for (mut world, _) in running(3, spec(1)) {
        world.submit(0, "web", version(1, 1, Rollout::SurgeIfRoom(1)));
        world.until(30, |world| {
            world
                .pods()
                .all(|(_, pod)| pod.revision == 1 || pod.state != SlotState::Ready)
        });
        let withdrawn_ms = world.now_ms;
        world.until(60, |world| is_updated(world, 1, 1));
        let old = world.history.iter().filter(|run| run.slot.revision == 0);
        assert!(old.map(|run| run.until_ms + 200).max() >= Some(withdrawn_ms + DRAIN_MS));
    }
}

#[test]
fn a_broken_update_leaves_a_single_replica_serving_through_an_agents_restart() {
    let rollout = Rollout::Rolling {
        surge: 1,
        unavailable: 0,
    };
    for (mut world, hosts) in running(3, spec(1)) {
        world.submit(0, "web", version(1, BROKEN, rollout));
        world.always(60, |world| world.ready("web") == hosts);
        world.restart_agent(hosts[0]);
        world.always(60, |world| world.ready("web") == hosts);
        world.submit(1, "web", version(1, 0, rollout));
        world.always(30, |world| world.ready("web") == hosts);
        assert!(is_updated(&world, 1, 0));
    }
}

#[test]
fn a_replica_returns_to_its_revision_after_a_reboot_while_its_update_is_stuck() {
    let broken = version(
        1,
        BROKEN,
        Rollout::Rolling {
            surge: 1,
            unavailable: 0,
        },
    );
    let misspelt = Spec {
        lacks_images: true,
        ..version(1, 1, Rollout::Descending)
    };
    for stuck in [broken, misspelt] {
        for (mut world, hosts) in running(2, spec(1)) {
            world.submit(0, "web", stuck.clone());
            world.run(30);
            world.set(hosts[0], Condition::Off);
            world.set(hosts[0], Condition::Up);
            world.until(20, |world| world.ready("web") == hosts);
            world.always(30, |world| world.ready("web") == hosts);
            world.submit(0, "web", version(1, 2, stuck.rollout));
            world.until(60, |world| is_updated(world, 1, 2));
        }
    }
}

#[test]
fn a_rollout_finishes_although_a_machine_fails() {
    for (mut world, _) in running(3, spec(4)) {
        world.submit(
            0,
            "web",
            version(
                4,
                1,
                Rollout::Rolling {
                    surge: 1,
                    unavailable: 0,
                },
            ),
        );
        let (seconds, machine) = (world.pick(40), world.pick(3));
        world.run(5 + seconds as u64);
        world.set(machine, Condition::Off);
        world.until(200, |world| is_updated(world, 4, 1));
    }
}

#[test]
fn without_room_only_the_default_strategy_stops_first() {
    for (mut world, hosts) in running(1, spec(1)).take(1) {
        world.configure(0, |machine| {
            machine
                .offer
                .iter_mut()
                .for_each(|offer| offer.capacity.memory_bytes = GIB)
        });
        world.submit(
            0,
            "web",
            version(
                1,
                1,
                Rollout::Rolling {
                    surge: 1,
                    unavailable: 0,
                },
            ),
        );
        world.always(60, |world| world.ready("web") == hosts);
        world.submit(0, "web", version(1, 1, Rollout::SurgeIfRoom(1)));
        world.until(20, |world| is_updated(world, 1, 1));
    }
}

#[test]
fn a_replica_that_stops_first_waits_for_the_new_image() {
    for (mut world, hosts) in running(3, spec(2)) {
        world.submit(
            0,
            "web",
            Spec {
                lacks_images: true,
                ..version(2, 1, Rollout::Descending)
            },
        );
        world.always(60, |world| world.ready("web") == hosts);
        let before = world.history.len();
        world.submit(0, "web", version(2, 1, Rollout::Descending));
        world.always(60, |world| !world.ready("web").is_empty());
        assert!(
            world.history[before..]
                .iter()
                .map(|run| run.slot.ordinal)
                .eq([1, 0])
        );
    }
}

#[test]
fn recreate_never_runs_two_revisions() {
    for (mut world, _) in running(3, spec(4)) {
        world.submit(0, "web", version(4, 1, Rollout::Recreate));
        world.until(40, |world| is_updated(world, 4, 1));
        let runs = |revision| {
            world
                .history
                .iter()
                .filter(move |run| run.slot.revision == revision)
        };
        assert!(runs(0).map(|run| run.until_ms).max() < runs(1).map(|run| run.from_ms).min());
    }
}

#[test]
fn replicas_start_after_their_predecessors_and_dependencies() {
    for mut world in worlds(3) {
        let dependencies = vec![("db".into(), SlotState::Ready)];
        world.submit(
            0,
            "web",
            Spec {
                starts_in_order: true,
                dependencies,
                ..spec(3)
            },
        );
        world.submit(
            0,
            "db",
            Spec {
                revision: BROKEN,
                ..spec(1)
            },
        );
        world.always(30, |world| {
            world.pods().all(|(_, pod)| pod.workload == "db")
        });
        world.submit(0, "db", spec(1));
        world.until(40, |world| world.has_exactly("web", 3));
        let web = world
            .history
            .iter()
            .filter(|run| run.slot.workload == "web");
        assert!(web.map(|run| run.slot.ordinal).is_sorted());
    }
}

#[test]
fn single_workloads_spread_over_the_machines() {
    for pause_s in [0, 1, 10] {
        let mut even = 0;
        for mut world in worlds(3) {
            for number in 0..9 {
                world.submit(
                    0,
                    &format!("web{number}"),
                    Spec {
                        needs: Default::default(),
                        ..spec(1)
                    },
                );
                world.run(pause_s);
            }
            world.run(30);
            let most = (0..3)
                .map(|machine| world.pods().filter(|pod| pod.0 == machine).count())
                .max();
            even += u64::from(most <= Some(4));
        }
        assert!(
            even >= crate::SEEDS * 9 / 10,
            "{even} networks have at most four on a machine, with {pause_s} s"
        );
    }
}

#[test]
fn a_daemon_runs_once_on_each_machine_even_if_that_is_drained() {
    for mut world in worlds(4) {
        let daemon = |revision| Spec {
            mode: Mode::Daemon,
            ..version(
                0,
                revision,
                Rollout::Rolling {
                    surge: 0,
                    unavailable: 1,
                },
            )
        };
        let hosts = |world: &World| std::collections::BTreeSet::from_iter(world.ready("web")).len();
        world.set(3, Condition::Off);
        world.configure(1, |machine| machine.is_drained = true);
        world.submit(0, "web", daemon(0));
        world.until(40, |world| hosts(world) == 3);
        world.set(3, Condition::Up);
        world.until(40, |world| hosts(world) == 4);
        world.run(20);
        world.submit(0, "web", daemon(1));
        world.always(120, |world| hosts(world) >= 3);
        assert!(world.pods().map(|(_, pod)| pod.revision).eq([1; 4]));
    }
}

#[test]
fn the_users_of_a_claim_stay_on_its_machine() {
    let user = Spec {
        claims: [("data".into(), Some(7))].into(),
        ..spec(1)
    };
    for mut world in worlds(3) {
        world.submit(0, "db", user.clone());
        world.submit(1, "backup", user.clone());
        world.run(40);
        let home = world.ready("db");
        assert_eq!((home.len(), &world.ready("backup")), (1, &home));
        world.set(home[0], Condition::Off);
        world.always(120, |world| world.pods().count() == 0);
        world.set(home[0], Condition::Up);
        world.until(30, |world| {
            world.ready("db") == home && world.ready("backup") == home
        });
    }
}

#[test]
fn a_second_copy_of_a_claim_never_replaces_the_one_in_use() {
    let user = |replicas| Spec {
        claims: [("data".into(), Some(7))].into(),
        ..spec(replicas)
    };
    for (mut world, hosts) in running(2, user(1)) {
        world.configure(1 - hosts[0], |machine| machine.claims = [(7, 0)].into());
        world.always(60, |world| world.ready("web") == hosts);
        world.submit(0, "web", user(0));
        world.run(20);
        world.submit(0, "web", user(1));
        world.always(60, |world| world.pods().count() == 0);
        world.configure(1 - hosts[0], |machine| machine.claims.clear());
        world.until(30, |world| world.ready("web") == hosts);
    }
}

#[test]
fn a_power_failure_does_not_spread_a_broken_revision() {
    for (mut world, hosts) in running(2, spec(3)) {
        world.submit(0, "web", version(3, BROKEN, Rollout::Descending));
        world.run(40);
        reboot_all(&mut world, 2);
        world.run(40);
        assert_eq!(world.ready("web"), hosts[..2]);
    }
}

#[test]
fn the_surge_returns_after_a_reboot_while_it_is_the_only_working_replica() {
    let rollout = Rollout::Rolling {
        surge: 1,
        unavailable: 0,
    };
    for (mut world, _) in running(1, spec(1)).take(1) {
        world.submit(0, "web", version(1, 1, rollout));
        world.until(30, |world| {
            world
                .pods()
                .all(|(_, pod)| pod.revision == 1 || pod.state != SlotState::Ready)
        });
        world.submit(
            0,
            "web",
            Spec {
                fallback: Some(1),
                ..version(1, BROKEN, rollout)
            },
        );
        world.run(30);
        reboot_all(&mut world, 1);
        world.until(20, |world| !world.ready("web").is_empty());
    }
}

fn reboot_all(world: &mut World, machines: usize) {
    for condition in [Condition::Off, Condition::Up] {
        (0..machines).for_each(|machine| world.set(machine, condition));
    }
}
