//! Replicas that end.

use work_placement::{Concurrency, Job, Mode, Runs, SlotState, Spec};
use work_sim::{BROKEN, Condition, World, spec};

use crate::{SEEDS, worlds};

const RULES: Job = Job {
    parallelism: 2,
    failures_max: 2,
    overdue_below: 0,
};

fn scheduled(due: u32, concurrency: Concurrency, successes_kept: u32) -> Spec {
    let runs = Runs {
        due: Some(due),
        horizon: due + 10,
        concurrency,
        successes_kept,
        ..Runs::default()
    };
    Spec {
        mode: Mode::Scheduled(RULES, runs),
        ..spec(1)
    }
}

/// The ordinals that have this state in the records.
fn ordinals(world: &World, state: SlotState) -> Vec<u32> {
    let slots = world
        .view(0)
        .machines
        .values()
        .flat_map(|machine| &machine.slots);
    let found = slots
        .filter(|slot| slot.state == state)
        .map(|slot| slot.ordinal);
    std::collections::BTreeSet::from_iter(found)
        .into_iter()
        .collect()
}

#[test]
fn a_job_completes_its_slots_and_never_runs_again() {
    let mut surplus = 0;
    for mut world in worlds(3) {
        world.submit(
            0,
            "job",
            Spec {
                mode: Mode::Job(RULES),
                ..spec(5)
            },
        );
        world.until(90, |world| {
            ordinals(world, SlotState::Succeeded) == [0, 1, 2, 3, 4]
        });
        world.run(10);
        let runs = world.history.len();
        surplus += runs as u64 - 5;
        world.restart_agent(0);
        world.set(1, Condition::Off);
        world.set(2, Condition::Off);
        world.set(2, Condition::Up);
        world.always(120, |world| world.history.len() == runs);
    }
    assert!(surplus <= SEEDS / 5, "{surplus}");
}

#[test]
fn a_failing_job_backs_off_and_then_gives_up() {
    for mut world in worlds(1).take(1) {
        world.submit(
            0,
            "job",
            Spec {
                mode: Mode::Job(RULES),
                revision: BROKEN,
                ..spec(1)
            },
        );
        world.run(300);
        let pauses = world
            .history
            .windows(2)
            .map(|runs| (runs[1].from_ms - runs[0].until_ms) / 1000);
        assert_eq!(Vec::from_iter(pauses), [10, 20]);
        assert_eq!(ordinals(&world, SlotState::Failed), [0]);
    }
}

#[test]
fn a_job_moves_if_its_machine_fails_and_stops_at_its_deadline() {
    for mut world in worlds(3) {
        world.submit(
            0,
            "job",
            Spec {
                mode: Mode::Job(RULES),
                forbidden: [work_sim::name(0)].into(),
                ..spec(1)
            },
        );
        world.until(20, |world| !world.ready("job").is_empty());
        world.set(world.ready("job")[0], Condition::Off);
        world.until(60, |world| !world.ready("job").is_empty());
        world.submit(
            0,
            "job",
            Spec {
                mode: Mode::Job(Job {
                    overdue_below: 1,
                    ..RULES
                }),
                ..spec(1)
            },
        );
        world.run(60);
        assert!(
            ordinals(&world, SlotState::Failed) == [0]
                || ordinals(&world, SlotState::Succeeded) == [0]
        );
    }
}

#[test]
fn each_scheduled_run_happens_once_and_only_the_last_ones_are_kept() {
    for kept in [0, 2] {
        let mut surplus = 0;
        for mut world in worlds(3) {
            for due in 1..=4 {
                world.submit(0, "cron", scheduled(due, Concurrency::Allow, kept));
                world.run(60);
            }
            surplus += world.history.len() as u64 - 4;
            assert!(
                ordinals(&world, SlotState::Succeeded)
                    .into_iter()
                    .eq(5 - kept..5)
            );
            assert_eq!(world.pods().count(), kept as usize);
        }
        assert!(surplus <= SEEDS / 5, "{surplus}");
    }
}

#[test]
fn a_scheduled_run_waits_for_the_previous_one_or_replaces_it() {
    for (concurrency, expected) in [
        (Concurrency::Forbid, &[1, 2][..]),
        (Concurrency::Replace, &[2]),
    ] {
        let mut world = World::new(1, 0);
        world.submit(0, "cron", scheduled(1, concurrency, 3));
        world.until(20, |world| !world.history.is_empty());
        world.submit(0, "cron", scheduled(2, concurrency, 3));
        world.run(60);
        assert!(world.history[0].until_ms < world.history[1].from_ms);
        assert_eq!(ordinals(&world, SlotState::Succeeded), expected);
    }
}

#[test]
fn a_job_stays_finished_when_its_machine_is_revoked() {
    for job in [
        Spec {
            mode: Mode::Job(RULES),
            ..spec(1)
        },
        scheduled(1, Concurrency::Allow, 0),
    ] {
        for mut world in worlds(3) {
            world.submit(0, "job", job.clone());
            world.run(40);
            let runs = world.history.len();
            world.revoke(world.history[0].machine);
            world.always(60, |world| world.history.len() == runs);
        }
    }
}

#[test]
fn a_run_from_a_wrong_clock_does_not_stop_the_schedule() {
    let mut world = World::new(2, 0);
    for due in [500_000, 1, 2] {
        world.submit(0, "cron", scheduled(due, Concurrency::Forbid, 1));
        world.run(60);
    }
    assert!(
        world
            .history
            .iter()
            .map(|run| run.slot.ordinal)
            .eq([500_000, 1, 2])
    );
}

#[test]
fn a_machine_that_returns_does_not_repeat_an_overtaken_run() {
    let mut world = World::new(2, 0);
    world.submit(0, "cron", scheduled(1, Concurrency::Forbid, 1));
    world.until(20, |world| !world.history.is_empty());
    let lost = world.history[0].machine;
    world.set(lost, Condition::Off);
    world.submit(1 - lost, "cron", scheduled(2, Concurrency::Forbid, 1));
    world.run(120);
    world.set(lost, Condition::Up);
    world.run(60);
    assert!(world.history.iter().map(|run| run.slot.ordinal).eq([1, 2]));
}
