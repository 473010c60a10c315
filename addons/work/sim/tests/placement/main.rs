//! Scenarios for the placement of workloads. `--nocapture` prints the figures of
//! `addons/work/reference.md`.

mod changes;
mod faults;
mod jobs;
mod long;
mod rollouts;

use work_placement::Spec;
use work_sim::World;

/// Each scenario runs with this many seeds.
const SEEDS: u64 = 50;

fn worlds(machines: usize) -> impl Iterator<Item = World> {
    (0..SEEDS).map(move |seed| World::new(machines, seed))
}

/// Networks in which machine 0 has submitted `web`, each with the machines of the replicas.
fn running(machines: usize, spec: Spec) -> impl Iterator<Item = (World, Vec<usize>)> {
    worlds(machines).map(move |mut world| {
        world.submit(0, "web", spec.clone());
        world.run(40);
        assert!(world.has_exactly("web", spec.replicas));
        let hosts = world.ready("web");
        (world, hosts)
    })
}

/// Prints and returns the median and the 99th percentile.
fn percentiles(what: &str, mut times_ms: Vec<u64>) -> [u64; 2] {
    times_ms.sort_unstable();
    let [p50, p99] = [50, 99].map(|percent| times_ms[times_ms.len() * percent / 100]);
    println!(
        "{what}: p50 {p50} ms, p99 {p99} ms ({} samples)",
        times_ms.len()
    );
    [p50, p99]
}
