//! Machines and networks that fail.

use work_placement::{Slot, SlotState, Spec};
use work_sim::Condition::{Asleep, Hung, Off, Up};
use work_sim::{name, overlap, spec};

use crate::running;

const MONTH_MS: u64 = 30 * 86_400_000;

#[test]
fn the_last_machine_needs_neither_a_quorum_nor_the_submitter() {
    for (mut world, _) in running(2, spec(4)) {
        world.set(0, Off);
        world.always(20, |world| world.pods().count() == 2);
        world.until(30, |world| world.ready("web") == [1; 4]);
    }
}

/// Records contain no addresses, so a change of address is such an absence too.
#[test]
fn a_short_partition_neither_restarts_nor_duplicates_replicas() {
    for (mut world, hosts) in running(5, spec(3)) {
        let starts = world.history.len();
        world.partition(&hosts[..1]);
        world.run(22);
        world.partition(&[]);
        world.always(60, |world| {
            world.ready("web") == hosts && world.history.len() == starts
        });
    }
}

#[test]
fn a_machine_that_reboots_within_the_grace_period_keeps_its_slot() {
    for (mut world, hosts) in running(5, spec(3)) {
        world.set(hosts[0], Off);
        world.run(20);
        world.set(hosts[0], Up);
        world.run(60);
        assert_eq!(world.ready("web"), hosts);
    }
}

#[test]
fn both_sides_of_a_partition_run_everything_and_one_copy_remains() {
    for (mut world, _) in running(5, spec(4)) {
        world.partition(&[0, 1]);
        world.run(50);
        assert_eq!(world.ready("web").len(), 8);
        assert!(
            overlap(&world.history).is_some(),
            "the history must show the duplicates"
        );
        world.partition(&[]);
        world.always(15, |world| {
            (0..4).all(|ordinal| {
                world
                    .pods()
                    .any(|(_, pod)| (pod.ordinal, pod.state) == (ordinal, SlotState::Ready))
            })
        });
        assert!(world.has_exactly("web", 4));
    }
}

#[test]
fn exclusive_work_moves_without_overlap_after_any_fault() {
    for fault in [Up, Hung, Asleep, Off] {
        for (mut world, hosts) in running(
            3,
            Spec {
                is_exclusive: true,
                grace_s: 0,
                ..spec(1)
            },
        ) {
            world.partition(&hosts);
            world.set(hosts[0], fault);
            world.until(30, |world| {
                world.ready("web").iter().any(|host| *host != hosts[0])
            });
            // A reply from before the fault arrives now.
            world.set(hosts[0], Up);
            world.run(30);
            world.partition(&[]);
            world.until(15, |world| world.has_exactly("web", 1));
        }
    }
}

#[test]
fn a_laptop_that_wakes_up_claims_nothing_and_its_duplicates_end() {
    for (mut world, _) in running(
        4,
        Spec {
            grace_s: 0,
            ..spec(4)
        },
    ) {
        world.set(1, Asleep);
        world.run(600);
        assert!(world.has_exactly("web", 4));
        // Its Wi-Fi needs a moment.
        world.partition(&[1]);
        world.set(1, Up);
        world.always(3, |world| world.view(1).machines[&name(1)].slots.len() <= 1);
        world.partition(&[]);
        world.always(20, |world| {
            world.view(1).machines[&name(1)].slots.len() <= 1 && world.ready("web").len() >= 4
        });
        assert!(world.has_exactly("web", 4));
    }
}

#[test]
fn a_returning_machine_stops_its_outdated_replica() {
    for (mut world, _) in running(3, spec(3)) {
        world.set(1, Asleep);
        world.submit(
            0,
            "web",
            Spec {
                revision: 1,
                ..spec(3)
            },
        );
        world.run(90);
        let hosts = world.ready("web");
        world.set(1, Up);
        world.always(20, |world| {
            world.pods().filter(|(_, pod)| pod.revision == 1).count() == 3
        });
        assert_eq!(world.ready("web"), hosts);
    }
}

#[test]
fn deleted_work_stays_deleted_when_its_submitter_returns_after_a_month() {
    for (mut world, _) in running(3, spec(3)) {
        world.partition(&[0]);
        (4..8).for_each(|replicas| world.submit(0, "web", spec(replicas)));
        world.set(0, Asleep);
        world.submit(1, "web", None);
        world.run(10);
        [1, 2]
            .into_iter()
            .for_each(|machine| world.set(machine, Off));
        world.now_ms += MONTH_MS;
        world.partition(&[]);
        [0, 2]
            .into_iter()
            .for_each(|machine| world.set(machine, Up));
        world.always(10, |world| world.pods().count() <= 1);
        world.always(60, |world| world.pods().count() == 0);
        world.submit(0, "web", spec(2));
        world.until(15, |world| world.has_exactly("web", 2));
    }
}

#[test]
fn a_volume_pins_its_slot_through_a_drain_and_an_outage() {
    for (mut world, hosts) in running(
        3,
        Spec {
            is_pinned: true,
            ..spec(1)
        },
    ) {
        world.configure(hosts[0], |machine| machine.is_drained = true);
        world.always(60, |world| world.ready("web") == hosts);
        world.set(hosts[0], Off);
        world.always(300, |world| world.pods().count() == 0);
        world.set(hosts[0], Up);
        world.until(10, |world| world.ready("web") == hosts);
    }
}

#[test]
fn nothing_starts_in_place_of_a_lost_volume_until_it_is_restored() {
    let pinned = Spec {
        is_pinned: true,
        ..spec(1)
    };
    for (mut world, hosts) in running(3, pinned.clone()) {
        // Two machines have started it at once, so both have data.
        if world.history.len() > 1 {
            continue;
        }
        let [other, last] = [1, 2].map(|step| (hosts[0] + step) % 3);
        world.revoke(hosts[0]);
        world.always(120, |world| world.pods().count() == 0);
        world.submit(other, "web", None);
        world.run(10);
        world.submit(other, "web", pinned.clone());
        world.always(120, |world| world.pods().count() == 0);

        world.pass_volume("web", 0, last);
        world.until(30, |world| world.ready("web") == [last]);
    }
}

#[test]
fn a_replica_follows_its_volume_and_never_returns_to_outdated_data() {
    let pinned = Spec {
        is_pinned: true,
        ..spec(1)
    };
    for (mut world, hosts) in running(3, pinned) {
        let [old, new] = [hosts[0], (hosts[0] + 1) % 3];
        world.partition(&[old]);
        world.pass_volume("web", 0, new);
        world.until(30, |world| world.ready("web").contains(&new));

        world.partition(&[]);
        world.until(30, |world| world.ready("web") == [new]);
        world.set(new, Off);
        world.always(300, |world| world.ready("web").is_empty());
    }
}

#[test]
fn a_restarted_agent_adopts_its_pods_and_stops_orphans() {
    for (mut world, hosts) in running(3, spec(3)) {
        world.submit(0, "old", spec(3));
        world.run(20);
        let starts = world.history.len();
        world.set(1, Hung);
        world.submit(0, "old", None);
        world.run(5);
        world.restart_agent(1);
        world.set(1, Up);
        world.always(30, |world| {
            world.ready("web") == hosts && world.history.len() == starts
        });
        assert!(world.has_exactly("old", 0));
    }
}

#[test]
fn healthy_work_never_moves_for_balance() {
    for (mut world, _) in running(2, spec(4)) {
        world.set(1, Off);
        world.run(60);
        world.set(1, Up);
        world.always(300, |world| world.ready("web") == [0; 4]);
    }
}

#[test]
fn claims_of_a_machine_without_the_grant_are_ignored() {
    for (mut world, hosts) in running(
        3,
        Spec {
            forbidden: [name(2)].into(),
            grace_s: 600,
            ..spec(1)
        },
    ) {
        let web = world.view(0).workloads["web"].clone();
        let lie = |ordinal| Slot {
            workload: "web".into(),
            ordinal,
            uid: web.uid,
            state: SlotState::Ready,
            ..Slot::default()
        };
        world.set(2, Hung);
        world.configure(2, |liar| liar.slots = vec![lie(0), lie(1)]);
        world.submit(0, "web", Spec { replicas: 2, ..web });
        world.always(20, |world| world.ready("web").starts_with(&hosts));
        assert!(world.has_exactly("web", 2));
    }
}
