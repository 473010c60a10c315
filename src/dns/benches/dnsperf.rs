//! Measures the DNS server with `dnsperf`, for docs/reference/names.md.
//!
//! Run it with `cargo bench -p hopmesh --bench dns`. dnsperf and the server share the machine, so
//! the rate is the number of responses divided by the CPU time of the server's thread. The server
//! has one core, and dnsperf's two threads have another. An echo loop is measured as a baseline: it
//! shows the overhead of dnsperf and the kernel.

#[path = "../world.rs"]
#[expect(dead_code, reason = "only the server needs the ranges")]
mod world;

use std::fs;
use std::io::Write;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Number of nodes in the zone.
const NODES: u16 = 1000;
/// Number of services in the zone, with eight instances each.
const SERVICES: u16 = 200;
/// How long each run takes, in seconds.
const SECONDS: &str = "5";
/// Name of the thread that echoes queries.
const MIRROR: &str = "mirror";
/// Cores of the server and of dnsperf.
const CORES: [&str; 2] = ["0", "1"];
/// The cores of dnsperf while latency is measured. On one core, its two threads would wait for each
/// other.
const ALL_CORES: &str = "0,1";
/// The query rate for the latency measurement: the rate that one core must sustain.
const RATE: &str = "50000";

/// Maximum number of outstanding queries at that rate. With the default of 100, dnsperf follows its
/// own pauses with bursts, which raise the 99th percentile even for the echo loop.
const OUTSTANDING: &str = "20";

fn main() {
    if Command::new("dnsperf").arg("-h").output().is_err() {
        println!("dns: install dnsperf to measure it");
        return;
    }
    println!(
        "{:<28} {:>10} {:>14} {:>9} {:>9} {:>9}",
        "questions", "answers/s", "/s of a core", "p50 µs", "p99 µs", "lost"
    );
    let turned_around = mirror();
    let questions = questions();
    measure("turned around", &questions[0].1, turned_around, MIRROR);
    let counters = hopmesh::fuzz::with_dns_server(zone(), |port| {
        for (what, questions) in &questions {
            measure(what, questions, port, "dns");
        }
    });
    println!("{counters:?}");
}

/// Starts a thread that echoes every query, and returns its port.
fn mirror() -> u16 {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("binding a free port must succeed");
    let port = socket
        .local_addr()
        .expect("the socket has a local address")
        .port();
    let turn_around = move || {
        let mut bytes = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut bytes) {
            bytes[2] |= 0x80;
            let _unsent = socket.send_to(&bytes[..length], from);
        }
    };
    std::thread::Builder::new()
        .name(MIRROR.to_owned())
        .spawn(turn_around)
        .expect("the thread must start");
    port
}

/// The test zone, with many more nodes and services.
fn zone() -> node::Zone {
    let mut zone = world::home();
    for at in 0..NODES {
        world::add_node(&mut zone, &format!("node-{at}"), 1000 + at);
    }
    for at in 0..SERVICES {
        let instances = (0..8).map(|port| world::instance("server", 8000 + port));
        world::add_service(&mut zone, &format!("service-{at}"), instances);
    }
    zone
}

/// The queries, one per line.
fn questions() -> [(&'static str, String); 4] {
    let nodes: String = (0..NODES)
        .map(|at| format!("node-{at}.home.internal A\n"))
        .collect();
    let services: String = (0..SERVICES)
        .map(|at| format!("service-{at}.home.internal SRV\n"))
        .collect();
    let nothing: String = (0..NODES)
        .map(|at| format!("nobody-{at}.home.internal AAAA\n"))
        .collect();
    let others: String = (0..NODES)
        .map(|at| format!("host-{at}.example.com A\n"))
        .collect();
    let mixed = [&nodes, &services, &nothing, &others]
        .map(|kind| kind.lines().take(200).collect::<Vec<_>>());
    let mixed = (0..200)
        .flat_map(|at| mixed.iter().map(move |kind| format!("{}\n", kind[at])))
        .collect();
    [
        ("A of nodes", nodes),
        ("SRV of eight instances", services),
        ("no such name", nothing),
        ("all of these", mixed),
    ]
}

fn measure(what: &str, questions: &str, port: u16, thread: &str) {
    let mut file = tempfile::NamedTempFile::new().expect("the temporary file must open");
    file.write_all(questions.as_bytes())
        .expect("the queries must be written");
    let path = file.path().to_str().expect("the path must be UTF-8");
    let port = port.to_string();
    // Write the report to a file, so that no reader competes for a core.
    let dnsperf = |cores: &str, more: &[&str]| {
        let report = tempfile::NamedTempFile::new().expect("the temporary file must open");
        let mut command = Command::new("taskset");
        command.args(["-c", cores, "dnsperf", "-W", "-s", "127.0.0.1", "-p", &port]);
        command
            .args(["-d", path, "-l", SECONDS, "-c", "4", "-T", "1"])
            .args(more);
        let output = command.stdout(report.reopen().expect("the temporary file must open"));
        assert!(
            output
                .status()
                .expect("dnsperf must be installed")
                .success(),
            "dnsperf must succeed"
        );
        fs::read_to_string(report.path()).expect("the report must be readable")
    };
    let task = task(thread);
    let number = task
        .file_name()
        .and_then(|name| name.to_str())
        .expect("the thread ID must be UTF-8");
    let pinned = Command::new("taskset")
        .args(["-p", "-c", CORES[0], number])
        .output();
    assert!(
        pinned.expect("taskset must be installed").status.success(),
        "taskset must pin the server to its own core"
    );
    let before = seconds_of(&task);
    let full = dnsperf(CORES[1], &["-q", "100"]);
    let spent = seconds_of(&task) - before;
    let answers = figure(&full, "Queries completed:");
    let rate = figure(&full, "Queries per second:");
    let mut latencies = latencies(&dnsperf(ALL_CORES, &["-q", OUTSTANDING, "-Q", RATE, "-v"]));
    latencies.sort_unstable();
    let at = |percent: usize| {
        latencies
            .get(latencies.len() * percent / 100)
            .copied()
            .unwrap_or(0)
    };
    let median = at(50);
    let p99 = at(99);
    let lost = figure(&full, "Queries lost:");
    println!(
        "{what:<28} {rate:>10.0} {:>14.0} {median:>9} {p99:>9} {lost:>9}",
        answers / spent
    );
}

/// The number that follows a label in dnsperf's report.
fn figure(report: &str, word: &str) -> f64 {
    let line = report
        .lines()
        .find_map(|line| line.trim().strip_prefix(word))
        .unwrap_or_default();
    line.split_whitespace()
        .next()
        .and_then(|number| number.parse().ok())
        .unwrap_or(f64::NAN)
}

/// Latencies in microseconds, parsed from lines like `> NOERROR node-1.home.internal A 0.000123`.
fn latencies(report: &str) -> Vec<u32> {
    let answers = report.lines().filter(|line| line.starts_with("> "));
    let seconds = answers.filter_map(|line| line.split_whitespace().last()?.parse::<f64>().ok());
    seconds.map(|seconds| (seconds * 1e6) as u32).collect()
}

/// The procfs directory of one of our threads.
fn task(name: &str) -> PathBuf {
    let find = || {
        let mut threads = fs::read_dir("/proc/self/task")
            .expect("procfs must be readable")
            .filter_map(Result::ok);
        let has_name = |path: &Path| {
            fs::read_to_string(path.join("comm")).is_ok_and(|comm| comm.trim() == name)
        };
        threads.find_map(|thread| Some(thread.path()).filter(|path| has_name(path)))
    };
    // A thread gets its name when it first runs.
    std::iter::repeat_with(find)
        .flatten()
        .next()
        .expect("the search repeats until it finds the thread")
}

/// Processor time of a thread, in seconds.
fn seconds_of(task: &Path) -> f64 {
    let schedule = fs::read_to_string(task.join("schedstat")).expect("procfs must be readable");
    let nanoseconds = schedule
        .split_whitespace()
        .next()
        .and_then(|first| first.parse::<f64>().ok());
    nanoseconds.expect("schedstat must start with a number") / 1e9
}
