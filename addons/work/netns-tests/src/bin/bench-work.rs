//! `bench work`: the idle cost of workloads, the time to replace a replica, and scaling from 0 to
//! 100 replicas.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use netns_tests::bench::{self, Options, host, page};
use netns_tests::{Booted, Lab, median, quantile, wait_until};
use serde_json::Value;
use work_netns_tests::Work;

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
/// Number of replicas in the failure measurement: two on each machine.
const FEW: usize = 10;
const MANY: usize = 100;
/// Duration of the idle measurement: six renewals.
const IDLE: Duration = Duration::from_secs(30);
/// Pause between two lists, so that they do not slow the machines down.
const POLL: Duration = Duration::from_millis(200);
const PATIENCE: Duration = Duration::from_secs(300);

fn main() -> ExitCode {
    bench::run(Options::USUAL, measure)
}

/// Prints the table.
///
/// # Errors
/// Returns an error message if the page cannot be written.
fn measure(arguments: &Options) -> Result<(), String> {
    let lab = Lab::new();
    let networks = NAMES.map(|name| lab.machine(name));
    let [first, others @ ..] = &mut Work::start(networks.each_ref());
    first.shell("hopmesh work run idle --replicas 0 --grace 0 -- /bin/sleep infinity");
    scale(first, FEW);
    let mut text = format!("| | result |\n|---|---|\n{}", idle_cost(first));
    let mut times = vec![];
    for (_, index) in (0..arguments.rounds).zip((0..others.len()).cycle()) {
        times.extend(replace(first, &mut others[index], NAMES[index + 1]));
    }
    let count = times.len();
    let p50 = median(&times);
    let p99 = quantile(&times, 0.99);
    text += &format!(
        "| replacement after the loss of a machine, {count} replicas | p50 {p50:.1} s, p99 \
         {p99:.1} s |\n"
    );
    scale(first, 0);
    text += &format!(
        "| from 0 to {MANY} ready replicas | {:.1} s |\n",
        scale(first, MANY)
    );
    text += &format!(
        "\n{} lost machines. {}\n",
        arguments.rounds,
        host::machine()
    );
    println!("{text}");
    if arguments.writes {
        page::write("work", &text)
    } else {
        Ok(())
    }
}

fn idle_cost(machine: &Booted) -> String {
    let sample = |unit| {
        let process = format!("cd /proc/$(systemctl show --value -p MainPID {unit})");
        let text = machine.shell(&format!(
            "{process} && cut -d' ' -f1 schedstat && grep VmRSS status"
        ));
        text.split_whitespace()
            .flat_map(str::parse)
            .collect::<Vec<f64>>()
    };
    let before = [
        ("agent", "hopmesh-work@home"),
        ("runner", "hopmesh-work-runner"),
    ]
    .map(|(name, unit)| (name, unit, sample(unit)));
    sleep(IDLE);
    let rows = before.map(|(name, unit, before)| {
        let after = sample(unit);
        let percent = (after[0] - before[0]) / 1e7 / IDLE.as_secs_f64();
        let mib = after[1] / 1024.0;
        format!(
            "| idle {name}, with {FEW} replicas in the network | {percent:.3} % of a core, \
             {mib:.1} MiB |\n"
        )
    });
    rows.concat()
}

/// The seconds until each replica of `victim` is ready elsewhere.
fn replace(observer: &Booted, victim: &mut Booted, name: &str) -> Vec<f64> {
    let lost: Vec<_> = list(observer, "replicas")
        .into_iter()
        .filter(|one| one["node"] == name)
        .map(|one| one["ordinal"].clone())
        .collect();
    let began = Instant::now();
    let mut times = BTreeMap::new();
    victim.power_off();
    wait_until("the replicas are replaced", PATIENCE, || {
        for one in list(observer, "replicas") {
            if lost.contains(&one["ordinal"]) && one["node"] != name && one["phase"] == "ready" {
                times
                    .entry(one["ordinal"].as_u64())
                    .or_insert(began.elapsed().as_secs_f64());
            }
        }
        (times.len() == lost.len()).then_some(())
    });
    victim.power_on();
    let is_back = || {
        list(observer, "machines")
            .iter()
            .any(|one| one["name"] == name && one["is_alive"] == true)
    };
    wait_until("the machine is back", PATIENCE, || is_back().then_some(()));
    scale(observer, FEW);
    times.into_values().collect()
}

/// The seconds until exactly `count` replicas exist, and are ready.
fn scale(machine: &Booted, count: usize) -> f64 {
    let began = Instant::now();
    machine.shell(&format!("hopmesh work scale idle {count}"));
    wait_until(&format!("{count} replicas are ready"), PATIENCE, || {
        let replicas = list(machine, "replicas");
        (replicas.len() == count && replicas.iter().all(|one| one["phase"] == "ready"))
            .then(|| began.elapsed().as_secs_f64())
    })
}

fn list(machine: &Booted, part: &str) -> Vec<Value> {
    sleep(POLL);
    let all: Value = machine
        .shell("hopmesh work list --json")
        .parse()
        .expect("the output must be JSON");
    all[part]
        .as_array()
        .cloned()
        .expect("the list has this part")
}
