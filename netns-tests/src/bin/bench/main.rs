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

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let (what, words) = match words.split_first() {
        Some((first, rest))
            if [
                "battery",
                "flood",
                "guest",
                "hop",
                "idle",
                "links",
                "many",
                "policy",
                "scale",
                "start",
                "userspace",
            ]
            .contains(&first.as_str()) =>
        {
            (first.clone(), rest.to_vec())
        }
        _ => (String::new(), words),
    };
    let defaults = if what == "links" {
        &links::DEFAULTS[..]
    } else {
        &[]
    };
    let defaults = defaults.iter().map(|word| (*word).to_owned());
    let Some(arguments) = Arguments::parse(&defaults.chain(words).collect::<Vec<_>>()) else {
        eprint!("{HELP}");
        return ExitCode::from(2);
    };
    let missing = needs::missing(needs::is_on_path);
    if !missing.is_empty() {
        eprintln!("{}", missing.join("\n"));
        return ExitCode::FAILURE;
    }
    let done = match what.as_str() {
        "battery" => battery::measure(&arguments),
        "flood" => flood::measure(&arguments),
        "guest" => guest::measure(&arguments),
        "hop" => hop::measure(&arguments),
        "idle" => idle::measure(&arguments),
        "links" => links::measure(&arguments),
        "many" => many::measure(&arguments),
        "policy" => policy::measure(&arguments),
        "scale" => scale::measure(&arguments),
        "start" => start::measure(arguments.rounds, arguments.writes),
        "userspace" => userspace::measure(&arguments),
        _ => compare(&arguments),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(sentence) => {
            eprintln!("{sentence}");
            ExitCode::FAILURE
        }
    }
}

/// Measures all peers in turn and prints the table.
fn compare(arguments: &Arguments) -> Result<(), String> {
    let peers = present(arguments);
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

/// The requested peers, or all, if they are installed. Prints where to get the others.
fn present(arguments: &Arguments) -> Vec<&'static Peer> {
    let wanted: Vec<&'static Peer> = arguments
        .peers
        .clone()
        .unwrap_or_else(|| peers::ALL.iter().collect());
    let is_present = |peer: &&Peer| {
        let lacks = peer.lacks();
        if let Some(lacks) = &lacks {
            eprintln!("{} is skipped: {lacks}", peer.name);
        }
        lacks.is_none()
    };
    wanted.into_iter().filter(is_present).collect()
}

fn reference(arguments: &Arguments, peers: &[&'static Peer]) -> &'static Peer {
    let usual = || peers.iter().find(|peer| peer.name == "wireguard-go");
    let other = || peers.iter().find(|peer| peer.name != "veth");
    let found = arguments
        .reference
        .or_else(|| usual().or_else(other).copied());
    found.unwrap_or(peers[0])
}
