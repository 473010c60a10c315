//! `netns-tests/bench paths`: measures the cost of paths between machines behind NATs, for the
//! tables in `docs/internals/paths.md`.
//!
//! Absolute values vary between machines and over time. Each run uses a separate lab if state could
//! influence the next run, and the alternatives of a comparison take turns.

mod event;
mod flood;
mod join;
mod keepalive;
mod switch;
mod throughput;

use std::process::ExitCode;
use std::time::Duration;

use netns_tests::{Internet, LinkConditions, Machine, NatKind, Plan, Router};

const HELP: &str = "\
Usage: bench paths [--runs N] [WHAT...]

  --runs N  runs of each measurement (join: 10, keepalive: 1, others: 5)
  WHAT      any of join, switch, event, throughput, keepalive, flood (all)
";
/// A benchmark: its name, its default number of runs, and its function.
type Benchmark = (&'static str, usize, fn(usize));
const ALL: [Benchmark; 6] = [
    ("join", 10, join::measure),
    ("switch", 5, switch::measure),
    ("event", 5, event::measure),
    ("throughput", 5, throughput::measure),
    ("keepalive", 1, keepalive::measure),
    ("flood", 5, flood::measure),
];
/// Delay between a home and the internet, in milliseconds.
const WIRE_MS: u64 = 10;
/// Timeout for all preparations.
const PATIENCE: Duration = Duration::from_secs(120);

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Some((runs, chosen)) = read(&arguments) else {
        eprint!("{HELP}");
        return ExitCode::from(2);
    };
    for (name, usual, measure) in ALL {
        if chosen.is_empty() || chosen.iter().any(|one| one == name) {
            measure(runs.unwrap_or(usual));
        }
    }
    ExitCode::SUCCESS
}

fn read(arguments: &[String]) -> Option<(Option<usize>, Vec<String>)> {
    let (runs, chosen) = match arguments {
        [name, runs, chosen @ ..] if name == "--runs" => {
            (Some(runs.parse().ok().filter(|n| *n > 0)?), chosen)
        }
        chosen => (None, chosen),
    };
    let known = |one: &String| ALL.iter().any(|(name, ..)| name == one);
    chosen.iter().all(known).then(|| (runs, chosen.to_vec()))
}

/// A home behind a router of this kind, with the common delay to the internet.
fn home(internet: &Internet, kind: NatKind) -> Router {
    internet.home(Plan::new(kind).wire(LinkConditions::delay_ms(WIRE_MS)))
}

/// The first mesh address of the node on a machine.
fn address(machine: &Machine) -> std::net::IpAddr {
    let status = machine.status();
    status["node"]["addresses"][0]
        .as_str()
        .and_then(|text| text.parse().ok())
        .expect("a node has addresses")
}
