//! Many daemons with public addresses: all join, restart at once, and then idle.

use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use netns_tests::{Internet, Machine, Process};

use super::size::{PATIENCE, await_up};
use crate::arguments::Arguments;
use crate::idle::sent;
use crate::peers::hopmesh::OFFLINE;

/// The pause after the pings, in which their sessions end.
const SETTLING: Duration = Duration::from_secs(300);
/// The idle measurement includes a round of dial-backs, and a renewal of each lighthouse's lease.
const IDLE: Duration = Duration::from_secs(900);
/// Replaces both with `--quick`.
const IDLE_QUICK: Duration = Duration::from_secs(10);

/// Returns the table.
///
/// # Panics
/// If a daemon does not join, start or connect.
pub(super) fn measure(arguments: &Arguments) -> String {
    // On one segment, the daemons would overflow the kernel's neighbour table, which all namespaces
    // share.
    let internet = Internet::new();
    let machine = |number| {
        let machine = internet.public(&format!("n{number}"));
        machine.configure(OFFLINE);
        machine
    };
    let machines: Vec<Machine> = (1..=arguments.live).map(machine).collect();

    let begun = Instant::now();
    let addresses = join(&machines);
    let join_s = begun.elapsed().as_secs_f64();
    let restart_s = restart(&machines, &addresses).as_secs_f64();

    let idle = if arguments.is_quick { IDLE_QUICK } else { IDLE };
    sleep(idle.min(SETTLING));
    let before = sent(&machines);
    sleep(idle);
    let bytes = sent(&machines)
        .into_iter()
        .zip(before)
        .map(|(now, before)| now - before);
    let rates: Vec<f64> = bytes.map(|it| it as f64 / idle.as_secs_f64()).collect();

    let count = machines.len();
    let mean = rates.iter().sum::<f64>() / count as f64;
    let busiest = rates.into_iter().fold(0.0, f64::max);
    format!(
        "| daemons | all join, s | all restart and connect, s | idle, B/s | busiest node |\n\
         |---|---|---|---|---|\n\
         | {count} | {join_s:.0} | {restart_s:.0} | {mean:.0} | {busiest:.0} |\n"
    )
}

/// The first machine creates the network, and the others join with one invite. Returns their mesh
/// addresses when each reaches another.
fn join(machines: &[Machine]) -> Vec<Ipv4Addr> {
    let mut addresses = vec![machines[0].up().v4];
    let invite = machines[0].invite(&["--reusable"]);
    for machine in &machines[1..] {
        let words = ["join", &invite, "--machine-name", machine.name()];
        addresses.push(await_up(machine, machine.launch(&[], &words, None)).v4);
        eprintln!("{} has joined", machine.name());
    }
    await_replies(start_pings(machines, &addresses));
    addresses
}

/// Stops all daemons, and returns the time from their start until each reaches another.
fn restart(machines: &[Machine], addresses: &[Ipv4Addr]) -> Duration {
    for machine in machines {
        machine.stop();
    }

    // Starting hundreds of programs takes long once the daemons are busy.
    let pings = start_pings(machines, addresses);
    let begun = Instant::now();
    let launch = |machine: &Machine| machine.launch(&[], &["up"], None);
    let daemons: Vec<Process> = machines.iter().map(launch).collect();
    for (machine, daemon) in machines.iter().zip(daemons) {
        await_up(machine, daemon);
    }
    await_replies(pings);
    begun.elapsed()
}

/// Lets each machine ping the next one until it answers.
fn start_pings(machines: &[Machine], addresses: &[Ipv4Addr]) -> Vec<Process> {
    let deadline = PATIENCE.as_secs().to_string();
    let next = addresses.iter().cycle().skip(1);
    let start = |(machine, to): (&Machine, &Ipv4Addr)| {
        // Unlike `ping -w`, this continues after an ICMP error.
        let script = format!("ping -n -i 2 {to} 2>&1 | grep -m 1 'bytes from'");
        machine.start(&["timeout", &deadline, "sh", "-c", &script])
    };
    machines.iter().zip(next).map(start).collect()
}

fn await_replies(pings: Vec<Process>) {
    for ping in pings {
        let _answered = ping.done(PATIENCE).ok();
    }
}
