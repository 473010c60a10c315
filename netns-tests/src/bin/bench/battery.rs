//! `bench battery`: counts the wake-ups and the bytes of an idle laptop behind a NAT. Its peers are
//! a public machine and two in other homes, and all use a DHT. Each situation has its own lab, and
//! all run at once.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use netns_tests::bench::{host, page};
use netns_tests::{DEADLINE, Internet, Machine, NatKind, wait_until};

use crate::arguments::Arguments;

/// By then, the nodes have measured their NATs, and the peers that are off count as absent.
const SETTLING: Duration = Duration::from_secs(240);
/// The part of that time without a network.
const SETTLING_OFFLINE: Duration = Duration::from_secs(20);
const MEASUREMENT: Duration = Duration::from_secs(200);
/// A thread's count disappears with it, and idle threads of a pool end after 10 s.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
const DAY_S: f64 = 86_400.0;

/// Each situation from `Peers` on includes the previous ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Situation {
    Metered,
    MeteredBesideService,
    Peers,
    Service,
    PeersOff,
    NoNetwork,
}

const SITUATIONS: [(Situation, &str); 6] = [
    (Situation::Peers, "three peers"),
    (Situation::Service, "and a published service"),
    (Situation::PeersOff, "two of the peers are off"),
    (Situation::NoNetwork, "no network"),
    (Situation::Metered, "metered, three peers"),
    (
        Situation::MeteredBesideService,
        "metered, and a peer's service",
    ),
];

/// Measures all situations and prints the table.
///
/// # Errors
/// Returns an error message if the page cannot be written.
pub(crate) fn measure(arguments: &Arguments) -> Result<(), String> {
    let rows: String = thread::scope(|scope| {
        let labs = SITUATIONS.map(|(situation, name)| scope.spawn(move || row(situation, name)));
        let rows = labs.map(|lab| lab.join().expect("the lab works"));
        rows.concat()
    });
    let head = "| situation | wake-ups a second | MB a day |\n|---|---|---|";
    let text = format!("{head}\n{rows}\n{}\n", host::machine());
    println!("{text}");
    if arguments.writes {
        page::write("battery", &text)
    } else {
        Ok(())
    }
}

fn row(situation: Situation, name: &str) -> String {
    let internet = Internet::new();
    let public = internet.public("vps");
    let routers = [(); 3].map(|()| internet.home(NatKind::PortRestricted));
    let nas = routers[0].machine("nas");
    let pc = routers[1].machine("pc");
    let laptop = routers[2].machine("laptop");
    let dht = internet.public_dht();
    for machine in [&public, &nas, &pc, &laptop] {
        dht.announce_to(machine);
    }
    if situation < Situation::Peers {
        laptop.configure("[uplinks]\nmetered = ['eth0']\n");
    }
    public.up();
    for machine in [&nas, &pc, &laptop] {
        machine.join(&public.invite(&[]));
    }
    for peer in ["vps", "nas", "pc"] {
        let answer = || (laptop.hopmesh(&["ping", peer, "-c", "1"]).code == Some(0)).then_some(());
        wait_until("the peer answers", DEADLINE, answer);
    }

    let publisher = match situation {
        Situation::Metered | Situation::Peers => None,
        Situation::MeteredBesideService => Some(&nas),
        Situation::Service | Situation::PeersOff | Situation::NoNetwork => Some(&laptop),
    };
    let _server = publisher.map(|machine| {
        let _output = machine.hopmesh(&["publish", "web", "--port", "3000"]).ok();
        machine.enter(|| TcpListener::bind("0.0.0.0:3000").expect("the port is free"))
    });
    if situation >= Situation::PeersOff {
        nas.kill();
        pc.kill();
    }
    sleep(SETTLING.saturating_sub(SETTLING_OFFLINE));
    if situation == Situation::NoNetwork {
        laptop.ip("link set eth0 down");
    }
    sleep(SETTLING_OFFLINE);

    let (wake_ups, bytes) = rates(&laptop);
    format!("| {name} | {wake_ups:.2} | {:.1} |\n", bytes * DAY_S / 1e6)
}

/// The wake-ups of a machine's node, and the bytes on its interface in both directions, per second.
fn rates(machine: &Machine) -> (f64, f64) {
    let bytes = || {
        let bytes = machine.underlay_bytes();
        bytes.received + bytes.sent
    };
    let mut threads = switches(machine.pid());
    let (switches_before, bytes_before) = (threads.values().sum::<u64>(), bytes());
    let start = Instant::now();
    while start.elapsed() < MEASUREMENT {
        sleep(SAMPLE_INTERVAL);
        threads.extend(switches(machine.pid()));
    }

    let rate = |count: u64| count as f64 / start.elapsed().as_secs_f64();
    let wake_ups = threads.values().sum::<u64>() - switches_before;
    (rate(wake_ups), rate(bytes() - bytes_before))
}

/// The voluntary context switches of each thread of a process.
fn switches(pid: u32) -> BTreeMap<std::ffi::OsString, u64> {
    let of_thread = |thread: fs::DirEntry| {
        let status = fs::read_to_string(thread.path().join("status")).ok()?;
        let mut lines = status.lines();
        let count = lines.find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
        Some((thread.file_name(), count.trim().parse().ok()?))
    };
    let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("the node runs");
    threads.flatten().filter_map(of_thread).collect()
}
