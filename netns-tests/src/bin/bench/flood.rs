//! `bench flood`: measures how much a node and its peers suffer when an attacker replays a captured
//! initiation at a high rate.
//!
//! ```text
//! b ── TCP, one stream ──▶ a ◀── new sessions ── c, which is restarted repeatedly
//!                          ▲
//!                       attacker
//! ```

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use netns_tests::bench::{host, page};
use netns_tests::{Lab, Machine, Up, median, quantile};

use crate::arguments::Arguments;
use crate::iperf::{Iperf, Stream};
use crate::meter::Meter;
use crate::peers::hopmesh::node;

/// Datagrams per second. The other results are compared with the first.
const FLOODS: [u32; 3] = [0, 20_000, 50_000];
/// Number of new sessions per flood and round.
const SESSIONS: usize = 40;
const PATIENCE: Duration = Duration::from_secs(30);

/// Results for one flood rate.
#[derive(Debug, Clone, Default)]
struct Flooded {
    /// The rate that the attacker reached, in datagrams per second, by round.
    sent: Vec<f64>,
    /// Throughput of the TCP stream, by round.
    gbit_s: Vec<f64>,
    /// Time from the start of a node until the first answered ping.
    session_s: Vec<f64>,
}

/// The machines, and the attacker's datagram with its destination.
struct Scene {
    a: Machine,
    b: Machine,
    c: Machine,
    stranger: Machine,
    target: Up,
    listen_address: SocketAddr,
    initiation: Vec<u8>,
}

/// Measures each flood rate in turn and prints the table.
///
/// # Errors
/// Returns an error message if the page cannot be written.
pub(crate) fn measure(arguments: &Arguments) -> Result<(), String> {
    let lab = Lab::new();
    let scene = Scene::new(&lab);
    let mut all = FLOODS.map(|_| Flooded::default());
    let mut foreign = 0.0_f64;
    for round in 0..arguments.rounds {
        for turn in 0..FLOODS.len() {
            let which = (round + turn) % FLOODS.len();
            eprintln!(
                "round {} of {}: {} datagrams per second",
                round + 1,
                arguments.rounds,
                FLOODS[which]
            );
            foreign = foreign.max(scene.turn(FLOODS[which], arguments.seconds, &mut all[which]));
        }
    }
    let text = format!(
        "{}\n{} alternating rounds, each with a stream of {} s and {SESSIONS} new sessions. Other \
         programs used at most {:.1} % of the machine. {}\n",
        table(&all),
        arguments.rounds,
        arguments.seconds,
        foreign * 100.0,
        host::machine()
    );
    println!("{text}");
    if arguments.writes {
        page::write("flood", &text)
    } else {
        Ok(())
    }
}

impl Scene {
    fn new(lab: &Lab) -> Self {
        let [a, b, c, stranger] = ["a", "b", "c", "stranger"].map(|name| lab.machine(name));
        let target = node(&a, "", &["up"]);
        for member in [&b, &c] {
            node(member, "", &["join", &a.invite(&[])]);
        }
        let initiation = b.begin_again_with(&a);
        let listen_address =
            SocketAddr::new(a.underlay4().expect("a lab has IPv4").into(), target.port);
        Self {
            a,
            b,
            c,
            stranger,
            target,
            listen_address,
            initiation,
        }
    }

    /// Measures one flood rate. Returns the share of the machine that other processes used during
    /// the TCP stream.
    fn turn(&self, per_second: u32, seconds: u32, found: &mut Flooded) -> f64 {
        let inside = self.target.v4.into();
        self.b.await_ping(inside, PATIENCE);
        let flood = self
            .stranger
            .flood(self.listen_address, self.initiation.clone(), per_second);
        let daemons = [self.a.pid(), self.b.pid()];
        let meter = Meter::begin(&daemons);
        let end = Iperf::start(&self.b, &self.a, inside, seconds, &["-C", "cubic"]).end();
        let foreign = meter.foreign();
        found.gbit_s.push(
            Stream::read(&end)
                .expect("iperf3 reports what arrived")
                .gbit_s,
        );
        for _ in 0..SESSIONS {
            self.c.kill();
            let begun = Instant::now();
            self.c.up();
            self.c.await_ping(inside, PATIENCE);
            found.session_s.push(begun.elapsed().as_secs_f64());
        }
        found.sent.push(flood.end());
        foreign
    }
}

fn table(all: &[Flooded; FLOODS.len()]) -> String {
    let mut text = "| datagrams per second | TCP, Gbit/s | relative to no flood | new session \
        p50, s | p99 | longest |\n|---|---|---|---|---|---|\n"
        .to_owned();
    for flooded in all {
        let left: Vec<f64> = flooded
            .gbit_s
            .iter()
            .zip(&all[0].gbit_s)
            .map(|(ours, calm)| ours / calm)
            .collect();
        let [p50, p99, longest] = [0.5, 0.99, 1.0].map(|share| quantile(&flooded.session_s, share));
        text += &format!(
            "| {:.0} | {:.2} | {:.2} | {p50:.2} | {p99:.2} | {longest:.2} |\n",
            median(&flooded.sent),
            median(&flooded.gbit_s),
            median(&left),
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throughput_is_compared_with_the_same_round_without_a_flood() {
        let flooded = |gbit_s: [f64; 3]| Flooded {
            sent: vec![7.0],
            gbit_s: gbit_s.into(),
            session_s: (1..=100).map(f64::from).collect(),
        };
        let text = table(&[
            flooded([4.0, 8.0, 2.0]),
            flooded([2.0, 4.0, 1.0]),
            flooded([1.0, 8.0, 1.0]),
        ]);
        assert!(
            text.contains("| 7 | 4.00 | 1.00 | 50.00 | 99.00 | 100.00 |\n"),
            "{text}"
        );
        assert!(
            text.contains("| 7 | 2.00 | 0.50 |") && text.contains("| 7 | 1.00 | 0.50 |"),
            "{text}"
        );
    }
}
