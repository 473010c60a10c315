//! Measures what members and guests suffer while a stranger replays a guest's initiation to their
//! host.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use netns_tests::bench::p50_p95;
use netns_tests::{Guest, Lab, Machine, stop_ping_at_once};

use super::PATIENCE;

/// Rate of the flood in datagrams per second.
const FLOOD_PER_S: u32 = 20_000;
/// Duration of the flood after the new guest has its session.
const DURATION: Duration = Duration::from_secs(5);
/// Interval between pings, in milliseconds.
const PING_MS: u32 = 50;

/// Prints the table. The targets are at most 1 % of lost pings, and a session within 2 s.
pub(crate) fn measure(runs: usize) {
    let lab = Lab::new();
    let (host, up, member, joined) = lab.pair();
    let [device, stranger] = ["device", "stranger"].map(|name| lab.machine(name));
    let (phone, initiation) =
        Guest::up_with_initiation(&device, &add_guest(&host, "phone"), joined.v4.into());

    let _flood = stranger.flood(
        SocketAddr::new(host.underlay()[0], up.port),
        initiation,
        FLOOD_PER_S,
    );
    let steady = [up.v4.into(), phone.addresses[0]].map(|to| member.ping_on(to, PING_MS));
    let mut session_s = Vec::new();
    for run in 0..runs {
        let newcomer = lab.machine(&format!("new{run}"));
        let _tunnel = Guest::up(&newcomer, &add_guest(&host, newcomer.name()));
        let start = Instant::now();
        newcomer.await_ping(joined.v4.into(), PATIENCE);
        session_s.push(start.elapsed().as_secs_f64());
        std::thread::sleep(DURATION);
    }
    let [to_host, to_guest] = steady
        .map(stop_ping_at_once)
        .map(|ping| format!("{} of {}", ping.lost().len(), ping.sent));

    println!(
        "\n| initiations per second | lost pings to the host | to a guest | new guest p50, s | \
         p95, s |"
    );
    println!("|---|---|---|---|---|");
    println!(
        "| {FLOOD_PER_S} | {to_host} | {to_guest} | {} |",
        p50_p95(&session_s, 2)
    );
}

/// Adds a guest and returns its configuration.
fn add_guest(host: &Machine, name: &str) -> String {
    host.json(&["guest", "add", name])["configuration"]
        .as_str()
        .expect("a guest has a configuration")
        .to_owned()
}
