//! The costs of an admin and of a new machine, in a network whose other members are off.

use std::thread::sleep;
use std::time::{Duration, Instant};

use netns_tests::{
    Crowded, Lab, Machine, Process, Up, anonymous_kib, cpu_seconds, cpu_seconds_exact, hopmesh,
    median, peak_rss_kib, rss_kib, wait_until, written_bytes,
};

use super::Column;
use super::console::{Console, PAGES};
use crate::arguments::Arguments;
use crate::peers::hopmesh::OFFLINE;

/// Timeout for each step. It is long, so that a slow step gets a figure instead of a failure.
pub(super) const PATIENCE: Duration = Duration::from_secs(600);
/// The work that a start or a join leaves for later is done within this time.
const SETTLING: Duration = Duration::from_secs(3);
/// Long enough for the timers of an idle node, and the same with `--quick`.
const IDLE: Duration = Duration::from_secs(120);
const IDLE_QUICK: Duration = Duration::from_secs(10);
const COMMANDS: [(&str, &str); 3] = [
    ("status, s", "status"),
    ("machines, s", "machines"),
    ("log, s", "log"),
];
const MEGABYTE: f64 = 1e6;

/// Adds all costs to the column.
///
/// # Panics
/// If a step fails.
pub(super) fn measure(column: &mut Column, arguments: &Arguments) {
    let lab = Lab::new();
    let [admin, joiner] = ["admin", "joiner"].map(|name| lab.machine(name));
    let network = admin.found_with(column.crowd);
    column.add("ledger, MB", network.ledger_size as f64 / MEGABYTE, 2);

    let idle = if arguments.is_quick { IDLE_QUICK } else { IDLE };
    start(column, &admin, idle);
    join(column, &admin, &joiner, network, idle);

    for (name, command) in COMMANDS {
        let seconds = median_seconds(arguments.rounds, || drop(run(&admin, command)));
        column.add(name, seconds, 3);
    }
    let console = Console::start(&admin);
    for (name, requests) in PAGES {
        let seconds = median_seconds(arguments.rounds, || console.load(requests));
        column.add(name, seconds, 3);
    }
    column.add(
        "RSS after these commands, MB",
        megabytes(rss_kib(admin.pid())),
        1,
    );
    column.add("highest RSS, MB", megabytes(peak_rss_kib(admin.pid())), 1);
}

fn start(column: &mut Column, admin: &Machine, idle: Duration) {
    await_up(admin, admin.launch(&[], &["up"], None));
    sleep(SETTLING);
    let pid = admin.pid();
    column.add("start, CPU s", cpu_seconds(pid), 2);

    let before = cpu_seconds_exact(pid);
    sleep(idle);
    let share = (cpu_seconds_exact(pid) - before) / idle.as_secs_f64();
    column.add("idle, % of a core", 100.0 * share, 3);
    column.add("RSS, MB", megabytes(rss_kib(pid)), 1);
    column.add("anonymous RSS, MB", megabytes(anonymous_kib(pid)), 1);
}

fn join(column: &mut Column, admin: &Machine, joiner: &Machine, network: Crowded, idle: Duration) {
    joiner.configure(OFFLINE);
    let invite = admin.invite(&[]);
    let admin_wrote = written_bytes(admin.pid());

    let begun = Instant::now();
    let words = ["join", &invite, "--machine-name", joiner.name()];
    let daemon = joiner.launch(&[], &words, None);
    // The tunnel works before the command reports it, because that waits up to 2 s for all names.
    let script = format!(
        "until ping -n -c 1 -W 0.1 {}; do sleep 0.02; done",
        network.founder
    );
    let ping = joiner.start(&["sh", "-c", &script]);
    let reply = ping.wait_stdout(PATIENCE, |text| text.find("bytes from"));
    reply.expect("the joiner must reach the admin");
    column.add("join until a ping, s", begun.elapsed().as_secs_f64(), 2);
    await_up(joiner, daemon);

    wait_until("the joiner knows all members", PATIENCE, || {
        joiner.knows(network.last).then_some(())
    });
    column.add(
        "join until it knows all, s",
        begun.elapsed().as_secs_f64(),
        2,
    );

    sleep(SETTLING);
    let received = joiner.underlay_bytes().received;
    column.add("joiner receives, MB", received as f64 / MEGABYTE, 2);
    column.add(
        "joiner writes, MB",
        written_bytes(joiner.pid()) as f64 / MEGABYTE,
        2,
    );
    let admin_wrote = written_bytes(admin.pid()) - admin_wrote;
    column.add("admin writes for it, kB", admin_wrote as f64 / 1e3, 0);

    sleep(idle);
    let peak = megabytes(peak_rss_kib(joiner.pid()));
    column.add("joiner's highest RSS, MB", peak, 1);
    column.add("joiner's idle RSS, MB", megabytes(rss_kib(joiner.pid())), 1);
    column.add(
        "joiner's anonymous RSS, MB",
        megabytes(anonymous_kib(joiner.pid())),
        1,
    );

    // One line for each member, the admin and the joiner, and the headings.
    let lines = run(joiner, "machines --wide").lines().count();
    assert_eq!(
        lines,
        column.crowd.members + 3,
        "the joiner must list all machines"
    );
}

/// Like [`Machine::adopt`], with more patience.
pub(super) fn await_up(machine: &Machine, daemon: Process) -> Up {
    let _reported_by_adopt = daemon.wait_stdout(PATIENCE, |text| text.lines().find_map(Up::parse));
    machine.adopt(daemon)
}

/// Runs a command as a person does, without `--json`.
fn run(machine: &Machine, line: &str) -> String {
    let [program, state] = [hopmesh(), machine.state_dir()].map(|it| it.display().to_string());
    let mut words = vec![program.as_str(), "--state-dir", &state];
    words.extend(line.split(' '));
    machine.start(&words).done(PATIENCE).ok()
}

/// After each round, it waits for longer than the console keeps a reply.
fn median_seconds(rounds: usize, work: impl Fn()) -> f64 {
    let mut seconds = vec![];
    for _ in 0..rounds {
        let begun = Instant::now();
        work();
        let duration = begun.elapsed();
        seconds.push(duration.as_secs_f64());
        sleep(Duration::from_secs(1) + 4 * duration);
    }
    median(&seconds)
}

fn megabytes(kib: u64) -> f64 {
    kib as f64 * 1024.0 / MEGABYTE
}
