//! Upgrades from the oldest supported version: its frozen state, and networks in which it runs next
//! to this version. See tests/compatibility/README.md.

#![expect(clippy::unwrap_used, reason = "the helpers of a test are part of it")]

mod frozen;
mod long;

use std::io::ErrorKind;
use std::net::{IpAddr, TcpStream};
use std::time::Duration;

use netns_tests::{AddOn, DEADLINE, Machine, Process, wait_for, wait_until};
use serde_json::Value;

/// Time for one attempt to connect. The caller repeats it.
const ATTEMPT: Duration = Duration::from_secs(1);

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Repeats a command until it succeeds and its output contains `text`, and returns that output.
fn await_output(machine: &Machine, line: &str, text: &str) -> Value {
    let mut last = None;
    let found = wait_for(DEADLINE, || {
        let done = last.insert(machine.hopmesh(&words(line)));
        (done.code == Some(0) && done.stdout.contains(text))
            .then(|| done.stdout.parse().unwrap_or_default())
    });
    found.unwrap_or_else(|| panic!("no {text:?} on {}: {last:?}", machine.name()))
}

/// Waits until a machine can open a TCP connection.
fn await_open(from: &Machine, to: IpAddr, port: u16) {
    wait_until(
        &format!("{} reaches port {port} of {to}", from.name()),
        DEADLINE,
        || {
            from.enter(|| TcpStream::connect_timeout(&(to, port).into(), ATTEMPT))
                .ok()
        },
    );
}

/// Waits until the policy rejects a TCP connection to an IPv4 address. A timeout or a closed port
/// does not count.
fn await_denied(from: &Machine, to: IpAddr, port: u16) {
    wait_until(
        &format!("{} is denied port {port} of {to}", from.name()),
        DEADLINE,
        || {
            let result = from.enter(|| TcpStream::connect_timeout(&(to, port).into(), ATTEMPT));
            result
                .err()
                .filter(|error| error.kind() == ErrorKind::HostUnreachable)
        },
    );
}

/// Waits until the DNS server at `server` has exactly this IPv4 address for a name of the network.
fn await_name(machine: &Machine, server: IpAddr, name: &str, address: IpAddr) {
    let line = format!("dig +short +time=1 +tries=1 @{server} {name}.home.internal A");
    wait_until(
        &format!("{} resolves {name}", machine.name()),
        DEADLINE,
        || (machine.run(&words(&line)).stdout.trim() == address.to_string()).then_some(()),
    );
}

/// Starts `hopmesh open` as the visitor that the machine's state directory describes.
fn open(machine: &Machine, link: &str) -> Process {
    machine.launch(&[], &["open", "--bootstrap", "127.0.0.1:9", link], None)
}

fn add_on<'m>(machine: &'m Machine, line: &str) -> AddOn<'m> {
    AddOn::start(machine, &[], &words(line))
}
