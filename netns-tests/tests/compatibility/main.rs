//! Upgrades: the frozen state of earlier versions, and networks in which the oldest supported one runs
//! next to this version. See tests/compatibility/README.md.

#![expect(clippy::unwrap_used, reason = "the helpers of a test are part of it")]

mod frozen;
mod long;

use std::io::ErrorKind;
use std::net::{IpAddr, TcpStream};
use std::time::Duration;

use netns_tests::{DEADLINE, Machine, wait_until, words};

/// Time for one attempt to connect. The caller repeats it.
const ATTEMPT: Duration = Duration::from_secs(1);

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
