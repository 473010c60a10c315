//! Runs many seeds: random networks with random faults, and histories of service names. A failing
//! test prints its seed, which reproduces the failure.

use sim::scenario::Failure;
use sim::{names, scenario};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Number of seeds for networks in a normal run. `cargo xtask test seeds` runs more of both kinds.
const SEEDS: u64 = 20;
/// Number of seeds for histories of names in a normal run.
const HISTORIES: u64 = 8;
/// Number of threads that run them.
const THREADS: usize = 2;

/// A number from the environment: `HOPMESH_SIM_SEED=7` runs one seed with its trace,
/// `HOPMESH_SIM_SEEDS=100` sets the number of seeds.
fn from_environment(name: &str) -> Option<u64> {
    #[expect(
        clippy::disallowed_methods,
        reason = "a person who looks for a failing seed says which one"
    )]
    let value = std::env::var(name).ok()?;
    Some(
        value
            .parse()
            .unwrap_or_else(|_| panic!("{name} is no number")),
    )
}

/// Runs one seed, with or without a trace.
type Play = fn(u64, bool) -> Result<(), Failure>;

fn play(run: Play, seed: u64, keep_lines: bool) -> Result<(), String> {
    match catch_unwind(AssertUnwindSafe(|| run(seed, keep_lines))) {
        Ok(Ok(())) => Ok(()),
        Ok(Err(failure)) => Err(format!("{}{}", failure.lines.join("\n"), failure.violation)),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().cloned();
            Err(text
                .or(panic.downcast_ref::<&str>().map(ToString::to_string))
                .unwrap_or_default())
        }
    }
}

fn failure_report(test: &str, seed: u64, why: &str) -> String {
    format!(
        "seed {seed} failed: {why}\nreproduce: HOPMESH_SIM_SEED={seed} cargo test -p hopmesh-sim \
         seeds::{test}"
    )
}

#[test]
fn random_networks_reconnect_after_faults() {
    play_all("random_networks", SEEDS, |seed, keep_lines| {
        scenario::run(seed, keep_lines).map(drop)
    });
}

#[test]
fn names_resolve_consistently_and_never_to_stale_values() {
    play_all("names", HISTORIES, names::run);
}

fn play_all(test: &str, seeds: u64, run: Play) {
    if let Some(seed) = from_environment("HOPMESH_SIM_SEED") {
        return play(run, seed, true)
            .unwrap_or_else(|why| panic!("{}", failure_report(test, seed, &why)));
    }
    let seeds = from_environment("HOPMESH_SIM_SEEDS").unwrap_or(seeds);
    let next = AtomicU64::new(0);
    let work = || {
        let mut failed = vec![];
        loop {
            let seed = next.fetch_add(1, Relaxed);
            if seed >= seeds {
                return failed;
            }
            if let Err(why) = play(run, seed, false) {
                // At once, so that a run that is interrupted still shows its findings.
                eprintln!("{}", failure_report(test, seed, &why));
                failed.push(seed);
            }
        }
    };
    #[expect(
        clippy::disallowed_methods,
        reason = "seeds have nothing to do with each other"
    )]
    let failed: Vec<u64> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..THREADS).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .flat_map(|worker| {
                worker
                    .join()
                    .expect("panics are caught where a seed is played")
            })
            .collect()
    });
    assert!(
        failed.is_empty(),
        "{} of {seeds} seeds failed: {failed:?}",
        failed.len()
    );
}
