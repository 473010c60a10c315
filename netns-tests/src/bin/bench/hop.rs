//! `bench hop`: measures the overhead of a Hopmesh relay, compared with a plain datagram forwarder
//! that uses the same sockets and the same loop.
//!
//! ```text
//! a ── internet ── hop ── internet ── b      all other paths between a and b are blocked
//! ```
//!
//! Both ends are Hopmesh nodes. The machine in the middle is either a node as well, which relays a
//! circuit, or it runs `examples/forwarder.rs`, which forwards datagrams between the ends. In that
//! case, each end takes the forwarder's address for that of the other end.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use netns_tests::bench::page;
use netns_tests::{Internet, Machine, Process, await_path, cpu_seconds};

use crate::arguments::Arguments;
use crate::iperf::{Iperf, Stream};
use crate::meter::Meter;
use crate::pair;
use crate::peers::CLEAN;
use crate::peers::hopmesh::node;

/// Maximum time until the nodes are connected through the machine in the middle.
const PATIENCE: Duration = Duration::from_secs(60);
/// The port of the plain forwarder and of the founder.
const PORT: u16 = 41_000;

/// A path to measure.
struct Line {
    name: &'static str,
    a: Machine,
    b: Machine,
    target: IpAddr,
    /// Process ID of the program in the middle.
    middle: u32,
    daemons: Vec<u32>,
    _kept: (Internet, Machine, Option<Process>),
}

/// Results of one stream.
#[derive(Debug, Clone, Copy)]
struct Sample {
    gbit_s: f64,
    middle_s_gb: f64,
    all_s_gb: f64,
    foreign: f64,
}

/// Measures both paths in turn and prints the table.
///
/// # Errors
/// Returns an error message if the forwarder is not built or the page cannot be written.
pub(crate) fn measure(arguments: &Arguments) -> Result<(), String> {
    let lines = [plain(&forwarder()?), circuit()];
    let names = lines.each_ref().map(|line| line.name);
    let samples = pair::in_turn(arguments.rounds, names, |which| {
        lines[which].stream(arguments.seconds)
    });
    let text = table(names, &samples, arguments);
    println!("{text}");
    if arguments.writes {
        page::write("hop", &text)
    } else {
        Ok(())
    }
}

/// The path of the compiled `examples/forwarder.rs`.
fn forwarder() -> Result<PathBuf, String> {
    let own = std::env::current_exe().map_err(|error| error.to_string())?;
    let path = own.with_file_name("examples").join("forwarder");
    let needed = "cargo build --release --package hopmesh-netns-tests --example forwarder";
    if path.is_file() {
        Ok(path)
    } else {
        Err(format!("the forwarder is not built: run `{needed}`"))
    }
}

/// Three machines. The outer two cannot reach each other directly.
fn machines() -> (Internet, [Machine; 3]) {
    let internet = Internet::new();
    let line = internet.line(["a", "hop", "b"]);
    (internet, line)
}

/// The machine in the middle is a Hopmesh node.
fn circuit() -> Line {
    let (internet, [a, hop, b]) = machines();
    node(&hop, "", &["up"]);
    node(&a, "", &["join", &hop.invite(&[])]);
    let joined = node(&b, "", &["join", &hop.invite(&[])]);
    for (from, to) in [(&a, "b"), (&b, "a")] {
        await_path(from, to, PATIENCE, |path| path.is_via());
    }
    let target = joined.v4.into();
    a.await_ping(target, PATIENCE);
    let middle = hop.pid();
    let daemons = vec![a.pid(), hop.pid(), b.pid()];
    Line {
        name: "Hopmesh hop",
        a,
        b,
        target,
        middle,
        daemons,
        _kept: (internet, hop, None),
    }
}

/// The machine in the middle only forwards datagrams.
fn plain(forwarder: &std::path::Path) -> Line {
    let (internet, [a, hop, b]) = machines();
    let address =
        |machine: &Machine| -> Ipv4Addr { machine.underlay4().expect("public machines have IPv4") };
    let port = PORT.to_string();
    let founder = format!("{}:{PORT}", address(&a));
    let program = forwarder.display().to_string();
    let process = hop.start(&[&CLEAN[..], &[&program, &port, &founder]].concat());
    let ready = process.wait_stdout(PATIENCE, |said| said.contains("forwards").then_some(()));
    assert!(
        ready.is_some(),
        "the forwarder did not start: {}",
        process.stderr()
    );
    let advertised = format!(
        "[listen]\nport = {PORT}\n[addresses]\nadvertise = [\"{}:{PORT}\"]\n",
        address(&hop)
    );
    node(&a, &advertised, &["up"]);
    let joined = node(&b, "", &["join", &a.invite(&[])]);
    let target = joined.v4.into();
    a.await_ping(target, PATIENCE);
    for (from, to) in [(&a, "b"), (&b, "a")] {
        await_path(from, to, PATIENCE, |path| path.is_direct());
    }
    let middle = process.pid();
    let daemons = vec![a.pid(), process.pid(), b.pid()];
    Line {
        name: "plain forwarder",
        a,
        b,
        target,
        middle,
        daemons,
        _kept: (internet, hop, Some(process)),
    }
}

impl Line {
    fn stream(&self, seconds: u32) -> Sample {
        let used = || {
            (
                cpu_seconds(self.middle),
                self.daemons
                    .iter()
                    .map(|pid| cpu_seconds(*pid))
                    .sum::<f64>(),
            )
        };
        let meter = Meter::begin(&self.daemons);
        let before = used();
        let end = Iperf::start(&self.a, &self.b, self.target, seconds, &["-C", "cubic"]).end();
        let now = used();
        let foreign = meter.foreign();
        let Stream { gbit_s, bytes } = Stream::read(&end).expect("iperf3 reports what arrived");
        let gb = bytes / 1e9;
        Sample {
            gbit_s,
            middle_s_gb: (now.0 - before.0) / gb,
            all_s_gb: (now.1 - before.1) / gb,
            foreign,
        }
    }
}

/// Creates the table. Ratios compare the second path with the first, and are medians of the ratios
/// within each round.
fn table(names: [&str; 2], samples: &[Vec<Sample>; 2], arguments: &Arguments) -> String {
    let mut text = "| one TCP stream over | Gbit/s | CPU in the middle, s/GB | CPU of all three, \
        s/GB |\n|---|---|---|---|\n"
        .to_owned();
    let columns: [fn(&Sample) -> f64; 3] = [|s| s.gbit_s, |s| s.middle_s_gb, |s| s.all_s_gb];
    let mut row = |name: &str, [rate, own, all]: [f64; 3]| {
        text += &format!("| {name} | {rate:.2} | {own:.2} | {all:.2} |\n");
    };
    for (name, samples) in names.iter().zip(samples) {
        row(name, columns.map(|of| pair::middle(samples, of)));
    }
    row("ratio", columns.map(|of| pair::ratio(samples, of)));
    text += &pair::foot(arguments, "", samples, |sample| sample.foreign);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_compare_the_hop_with_the_plain_forwarder() {
        let sample = |gbit_s, middle_s_gb| Sample {
            gbit_s,
            middle_s_gb,
            all_s_gb: 4.0,
            foreign: 0.02,
        };
        let samples = [
            vec![sample(2.0, 1.0), sample(4.0, 1.0)],
            vec![sample(1.0, 1.5), sample(4.0, 0.5)],
        ];
        let arguments = Arguments::parse(&[]).unwrap();
        let text = table(["plain", "hop"], &samples, &arguments);
        assert!(text.contains("| plain | 3.00 | 1.00 | 4.00 |\n"), "{text}");
        assert!(text.contains("| ratio | 0.75 | 1.00 | 1.00 |\n"), "{text}");
        assert!(text.contains("at most 2.0 % of the machine"), "{text}");
    }
}
