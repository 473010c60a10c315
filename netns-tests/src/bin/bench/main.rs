//! `netns-tests/bench`: compares Hopmesh with other installed tunnels and with a plain cable,
//! between two machines and in the same run. The result is the table in
//! `docs/internals/performance.md`.
//!
//! Absolute values vary between machines and over time, ratios less so. The peers take turns within
//! each round, and each round starts with a different peer, so that other load on the machine
//! affects all of them.

mod arguments;
mod battery;
mod caption;
mod chart;
mod figure;
mod flood;
mod guest;
mod hop;
mod idle;
mod iperf;
mod json;
mod links;
mod many;
mod measures;
mod meter;
mod nats;
mod needs;
mod pair;
mod peers;
mod policy;
mod round;
mod scale;
mod start;
mod table;
mod userspace;

use std::process::ExitCode;

use arguments::{Arguments, HELP};
use figure::Samples;
use json::Lines;
use netns_tests::bench::page;
use peers::Peer;

/// A measurement, which prints its tables.
type Measurement = fn(&Arguments) -> Result<(), String>;

/// Each measurement with its name and its default options. The first needs no name.
const MEASUREMENTS: [(&str, &[&str], Measurement); 15] = [
    ("tunnels", &[], tunnels),
    ("battery", &[], battery::measure),
    ("compare", &[], compare),
    ("flood", &[], flood::measure),
    ("guest", &[], guest::measure),
    ("hop", &[], hop::measure),
    ("idle", &[], idle::measure),
    ("links", &["--seconds", links::SECONDS], links::measure),
    ("many", &[], many::measure),
    ("nats", &[], nats::measure),
    ("policy", &[], policy::measure),
    ("scale", &[], scale::measure),
    ("shaping", &links::paired::DEFAULTS, links::paired::measure),
    ("start", &[], |it| start::measure(it.rounds, it.writes)),
    ("userspace", &[], userspace::measure),
];

fn main() -> ExitCode {
    let mut words: Vec<String> = std::env::args().skip(1).collect();
    if words.iter().any(|word| word == "--help" || word == "-h") {
        print!("{HELP}");
        return ExitCode::SUCCESS;
    }

    let named = MEASUREMENTS
        .iter()
        .find(|(name, ..)| words.first().is_some_and(|first| first == name));
    let (_, defaults, measure) = named.unwrap_or(&MEASUREMENTS[0]);
    let name = ..usize::from(named.is_some());
    words.splice(name, defaults.iter().map(|word| (*word).to_owned()));

    let Some(arguments) = Arguments::parse(&words) else {
        eprint!("{HELP}");
        return ExitCode::from(2);
    };
    if arguments.writes && !arguments.scenarios.is_empty() {
        eprintln!("--write needs all scenarios");
        return ExitCode::from(2);
    }
    let missing = needs::missing(needs::is_on_path);
    if !missing.is_empty() {
        eprintln!("{}", missing.join("\n"));
        return ExitCode::FAILURE;
    }

    match measure(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(sentence) => {
            eprintln!("{sentence}");
            ExitCode::FAILURE
        }
    }
}

/// Runs every comparison with Tailscale, wireguard-go and Nebula.
fn compare(arguments: &Arguments) -> Result<(), String> {
    let rivals = ["hopmesh", "wireguard-go", "tailscale", "nebula"];
    let rivals: Vec<&Peer> = rivals.into_iter().filter_map(peers::named).collect();
    if let Some(lacks) = rivals.iter().find_map(|peer| peer.lacks()) {
        return Err(format!("cannot compare: {lacks}"));
    }

    tunnels(&Arguments {
        peers: Some(rivals),
        ..arguments.clone()
    })?;
    links::measure(&Arguments {
        seconds: links::SECONDS.parse().expect("the literal is a number"),
        ..arguments.clone()
    })?;
    nats::measure(arguments)
}

/// Measures all peers in turn and prints the table.
fn tunnels(arguments: &Arguments) -> Result<(), String> {
    let peers = peers::present(arguments);
    if peers.is_empty() {
        return Err("nothing to measure: no peer is installed".to_owned());
    }
    let reference = reference(arguments, &peers);
    let mut lines = Lines::open(arguments.json.as_deref())?;
    let mut samples: Vec<Samples> = peers.iter().map(|_| Samples::default()).collect();
    for round in 0..arguments.rounds {
        for turn in 0..peers.len() {
            let which = (round + turn) % peers.len();
            eprintln!(
                "round {} of {}: {}",
                round + 1,
                arguments.rounds,
                peers[which].name
            );
            for (measure, figures) in round::run(peers[which], arguments) {
                lines.add(round, peers[which].name, measure, &figures)?;
                samples[which].add(round, &figures);
            }
        }
    }
    let columns: Vec<(&Peer, &Samples)> = peers.iter().copied().zip(&samples).collect();
    let text = format!(
        "{}\n{}",
        table::table(&columns, reference),
        caption::describe(arguments, &columns)
    );
    println!("{text}");
    if arguments.writes {
        page::write("bench", &text)
    } else {
        Ok(())
    }
}

fn reference(arguments: &Arguments, peers: &[&'static Peer]) -> &'static Peer {
    let usual = || peers.iter().find(|peer| peer.name == "wireguard-go");
    let other = || peers.iter().find(|peer| peer.name != "veth");
    let found = arguments
        .reference
        .or_else(|| usual().or_else(other).copied());
    found.unwrap_or(peers[0])
}
