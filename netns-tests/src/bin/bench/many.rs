//! `bench many`: compares the throughput of a node with one peer and with several.

use std::net::IpAddr;
use std::time::Duration;

use netns_tests::bench::{host, page};
use netns_tests::{Lab, Machine, Process, cpu_seconds};

use crate::arguments::Arguments;
use crate::iperf::{Iperf, Stream};
use crate::pair::{in_turn, middle, ratio};
use crate::peers::hopmesh::node;

/// Number of peers with light traffic.
const LIGHT_PEERS: usize = 100;
/// Light traffic: two pings of 1000 bytes per second.
const LIGHT: [&str; 7] = ["ping", "-n", "-q", "-i", "0.5", "-s", "1000"];
/// Maximum time until a new peer answers.
const PATIENCE: Duration = Duration::from_secs(60);
/// Time for the members to exchange their records and find their neighbours after the last one has
/// joined.
const SETTLES: Duration = Duration::from_secs(30);

/// A peer and its mesh address.
type Peer = (Machine, IpAddr);

/// The sum of all TCP streams, and the CPU time of the node that sends them.
struct Sample {
    gbit_s: f64,
    cpu_s_per_gb: f64,
}

/// Measures and prints the table.
///
/// # Errors
/// Returns an error message if the page cannot be written.
pub(crate) fn measure(arguments: &Arguments) -> Result<(), String> {
    let lab = Lab::new();
    let centre = lab.machine("centre");
    node(&centre, "", &["up"]);
    let busy = ["a", "b"].map(|name| add_peer(&lab, &centre, name));
    let two = in_turn(arguments.rounds, ["one peer", "two peers"], |which| {
        send(&centre, &busy[..=which], arguments.seconds)
    });

    // The reference is a network of two nodes, so that the cost of knowing many peers counts too.
    let alone = lab.machine("alone");
    node(&alone, "", &["up"]);
    let only = [add_peer(&lab, &alone, "only")];
    let light: Vec<Peer> = (0..LIGHT_PEERS)
        .map(|n| add_peer(&lab, &centre, &format!("n{n}")))
        .collect();
    let ping = |(_, address): &Peer| centre.start(&[&LIGHT[..], &[&address.to_string()]].concat());
    let _pings: Vec<Process> = light.iter().map(ping).collect();
    std::thread::sleep(SETTLES);
    let many = in_turn(
        arguments.rounds,
        ["one peer", "many peers"],
        |which| match which {
            0 => send(&alone, &only, arguments.seconds),
            _ => send(&centre, &busy[..1], arguments.seconds),
        },
    );

    let text = format!(
        "| median, and ratio to one peer | TCP in total, Gbit/s | CPU of the sending node, s/GB \
         |\n|---|---|---|\n{}{}\n\
         {} alternating rounds of {} s, cubic. {}\n",
        row("two busy peers", &two),
        row(
            &format!("one busy peer, and {LIGHT_PEERS} with light traffic"),
            &many
        ),
        arguments.rounds,
        arguments.seconds,
        host::machine(),
    );
    println!("{text}");
    if arguments.writes {
        page::write("many", &text)
    } else {
        Ok(())
    }
}

fn add_peer(lab: &Lab, founder: &Machine, name: &str) -> Peer {
    let machine = lab.machine(name);
    let address = IpAddr::from(node(&machine, "", &["join", &founder.invite(&[])]).v4);
    founder.await_ping(address, PATIENCE);
    (machine, address)
}

/// Sends one TCP stream to each peer, all at the same time.
fn send(from: &Machine, peers: &[Peer], seconds: u32) -> Sample {
    let before = cpu_seconds(from.pid());
    let began = std::time::Instant::now();
    let runs: Vec<Iperf> = peers
        .iter()
        .map(|(to, address)| Iperf::start(from, to, *address, seconds, &["-C", "cubic"]))
        .collect();
    let received = |run: Iperf| {
        Stream::read(&run.end())
            .expect("iperf3 reports the received bytes")
            .bytes
    };
    let gigabytes = runs.into_iter().map(received).sum::<f64>() / 1e9;
    Sample {
        gbit_s: gigabytes * 8.0 / began.elapsed().as_secs_f64(),
        cpu_s_per_gb: (cpu_seconds(from.pid()) - before) / gigabytes,
    }
}

fn row(title: &str, samples: &[Vec<Sample>; 2]) -> String {
    let cell = |of: fn(&Sample) -> f64| {
        format!(
            "{:.2} (×{:.2})",
            middle(&samples[1], of),
            ratio(samples, of)
        )
    };
    format!(
        "| {title} | {} | {} |\n",
        cell(|sample| sample.gbit_s),
        cell(|sample| sample.cpu_s_per_gb)
    )
}
