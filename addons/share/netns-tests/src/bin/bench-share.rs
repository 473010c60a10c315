//! `bench share`: how long a visitor waits for the service's first answer, if only the DHT connects
//! the two homes.

use std::process::ExitCode;
use std::time::Instant;

use netns_tests::bench::{self, Options, attempt, p50_p95};
use netns_tests::{Echo, Implementation, Internet, LinkConditions, NatKind, Plan};
use share_netns_tests::{Share, Visitor};

/// The promised time from the start of `open` to the first answer, in seconds.
const TARGET_S: f64 = 3.0;
/// Delay between a home and the internet, in milliseconds.
const WIRE_MS: u64 = 10;

fn main() -> ExitCode {
    bench::run(
        Options {
            rounds: 5,
            ..Options::USUAL
        },
        |options| {
            measure(options.rounds);
            Ok(())
        },
    )
}

/// Prints the table.
fn measure(runs: usize) {
    println!(
        "\n| a visitor opens a link, both behind | runs | within {TARGET_S} s | first answer p50, \
         s | p95, s |"
    );
    println!("|---|---|---|---|---|");
    let internet = Internet::new();
    let dht = internet.mainline();
    let home = |kind| internet.home(Plan::new(kind).wire(LinkConditions::delay_ms(WIRE_MS)));
    let cases = [
        (NatKind::LinuxOpenInput, Implementation::Libtorrent),
        (NatKind::PortRestricted, Implementation::Ours),
    ];
    for (number, (kind, entry)) in cases.into_iter().enumerate() {
        let routers = [home(kind), home(kind)];
        let owner = routers[0].machine(&format!("owner{number}"));
        let friend = routers[1].machine(&format!("friend{number}"));
        owner.up();
        let _echo = Echo::start(&owner, 8000);
        let agent = Share::start(&owner, &dht.entries(entry), &[]);

        let run = || {
            let link = agent.create(&["web", "--port", "8000"]);
            let start = Instant::now();
            Visitor::open(&friend, &link, &[]).must_echo();
            start.elapsed().as_secs_f64()
        };
        let seconds: Vec<f64> = (0..runs).filter_map(|_| attempt(run)).collect();
        let in_time = seconds
            .iter()
            .filter(|seconds| **seconds <= TARGET_S)
            .count();
        println!(
            "| {} | {} of {runs} | {in_time} | {} |",
            kind.name(),
            seconds.len(),
            p50_p95(&seconds, 2)
        );
    }
}
