//! `netns-tests/bench names`: measures how long after `publish` each node of a network resolves the
//! name through DNS.
//!
//! All nodes are on one segment. Each is queried at its own mesh address, from its own namespace,
//! until it answers. The measurement starts with the command `publish`, so it includes the time of
//! that command.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use netns_tests::{Lab, Machine, quantile, wait_until};

const HELP: &str = "\
Usage: bench names [--nodes N] [--services N]

  --nodes N     number of nodes on one segment (20)
  --services N  number of services that the first node publishes, one after the other (30)
";
/// Interval between queries to a node that does not answer yet, which is also the error of the
/// results.
const QUERY_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for all preparations, and for a name that does not propagate.
const PATIENCE: Duration = Duration::from_secs(120);
/// The header of a DNS query (RFC 1035): an ID, no recursion, one question.
const HEADER: [u8; 12] = [0x4d, 0x48, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
/// Type A, class IN.
const A_IN: [u8; 4] = [0, 1, 0, 1];

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Some((nodes, services)) = read(&arguments) else {
        eprint!("{HELP}");
        return ExitCode::from(2);
    };
    let lab = Lab::new();
    let (machines, resolvers) = network(&lab, nodes);
    let mut each = Vec::new();
    let mut all = Vec::new();
    for number in 1..=services {
        let name = format!("service-{number}");
        let seconds = spread(&machines[0], &resolvers, &name);
        let last = quantile(&seconds, 1.0);
        eprintln!("{name}: {last:.2} s");
        all.push(last);
        each.extend(seconds);
    }
    println!(
        "\n| from `publish` until DNS answers, {nodes} nodes | names | p50, s | p99, s | most, s |"
    );
    println!("|---|---|---|---|---|");
    row("at all nodes", services, &all);
    row("at each node", services, &each);
    ExitCode::SUCCESS
}

fn read(arguments: &[String]) -> Option<(usize, usize)> {
    let mut nodes = 20;
    let mut services = 30;
    for pair in arguments.chunks(2) {
        match pair {
            [name, value] if name == "--nodes" => nodes = value.parse().ok().filter(|n| *n > 0)?,
            [name, value] if name == "--services" => {
                services = value.parse().ok().filter(|n| *n > 0)?
            }
            _ => return None,
        }
    }
    Some((nodes, services))
}

/// Connected nodes, and for each a UDP socket that is connected to its DNS server.
fn network(lab: &Lab, nodes: usize) -> (Vec<Machine>, Vec<UdpSocket>) {
    let mut machines: Vec<Machine> = Vec::new();
    let mut resolvers = Vec::new();
    for number in 1..=nodes {
        let machine = lab.machine(&format!("n{number}"));
        let up = match machines.first() {
            None => machine.up(),
            Some(first) => machine.join(&first.invite(&[])),
        };
        resolvers.push(resolver(&machine, up.v4));
        machines.push(machine);
    }
    for machine in &machines {
        wait_until(
            &format!("{} knows all others", machine.name()),
            PATIENCE,
            || (machine.status()["peers"].as_array()?.len() == nodes - 1).then_some(()),
        );
    }
    (machines, resolvers)
}

fn resolver(machine: &Machine, address: Ipv4Addr) -> UdpSocket {
    let socket =
        machine.enter(|| UdpSocket::bind((address, 0)).expect("a mesh address can be bound"));
    socket
        .connect(SocketAddr::from((address, 53)))
        .expect("the node's own address must be reachable");
    socket
        .set_read_timeout(Some(QUERY_INTERVAL))
        .expect("the timeout is not zero");
    socket
}

/// Publishes a name and returns how many seconds each node took to resolve it.
fn spread(publisher: &Machine, resolvers: &[UdpSocket], name: &str) -> Vec<f64> {
    let question = question(name);
    let begun = Instant::now();
    std::thread::scope(|scope| {
        let asking: Vec<_> = resolvers
            .iter()
            .map(|resolver| scope.spawn(|| answered(resolver, &question)))
            .collect();
        publisher.json(&["publish", name, "--port", "80", "--health", "none"]);
        let ends = asking
            .into_iter()
            .map(|asks| asks.join().expect("the query thread must not panic"));
        ends.map(|end| end.duration_since(begun).as_secs_f64())
            .collect()
    })
}

/// Repeats a query until the response contains addresses, and returns when it arrived.
fn answered(resolver: &UdpSocket, question: &[u8]) -> Instant {
    let begun = Instant::now();
    let mut reply = [0; 512];
    loop {
        let asked = Instant::now();
        assert!(
            asked.duration_since(begun) < PATIENCE,
            "a node does not answer the name"
        );
        resolver
            .send(question)
            .expect("DNS is served at a node's own address");
        match resolver.recv(&mut reply) {
            // The header contains the number of answers and is followed by the question.
            Ok(size) if reply[12..size].starts_with(&question[12..]) && reply[6..8] != [0, 0] => {
                return Instant::now();
            }
            Ok(_) => std::thread::sleep(QUERY_INTERVAL.saturating_sub(asked.elapsed())),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            Err(error) => panic!("DNS is served at a node's own address: {error}"),
        }
    }
}

/// A query for the IPv4 addresses of a service.
fn question(name: &str) -> Vec<u8> {
    let labels = [name, "home", "internal", ""];
    let length = |label: &str| u8::try_from(label.len()).expect("a label has at most 63 bytes");
    let name = labels
        .into_iter()
        .flat_map(|label| [&[length(label)], label.as_bytes()].concat());
    HEADER.into_iter().chain(name).chain(A_IN).collect()
}

fn row(what: &str, names: usize, seconds: &[f64]) {
    let [p50, p99, most] = [0.5, 0.99, 1.0].map(|share| quantile(seconds, share));
    println!("| {what} | {names} | {p50:.2} | {p99:.2} | {most:.2} |");
}
