//! Local users without root look at a node.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use netns_tests::{Done, Lab, Machine, refused};

/// As two users, begins 64 pings of `b` within the rate limits, and then sends their requests at
/// once. The argument is the control socket.
const HOARD_PINGS: &str = r#"
import os, socket, sys, time
def frame(kind, flags, stream, body):
    return len(body).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + body
fields = [b":method POST", b":scheme http", b":path /hopmesh.v1.Diagnosis/Ping", b"content-type application/grpc"]
headers = b"".join(bytes([0, len(k)]) + k + bytes([len(v)]) + v for k, v in map(bytes.split, fields))
calls = []
for number in range(32):
    os.seteuid(60000 + number % 2)
    connection = socket.socket(socket.AF_UNIX)
    connection.connect(sys.argv[1])
    os.seteuid(0)
    connection.send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, b""))
    for stream in 1, 3:
        connection.send(frame(1, 4, stream, headers))
        calls.append((connection, stream))
        time.sleep(0.11 if number >= 7 else 0)
for connection, stream in calls:
    connection.send(frame(0, 1, stream, b"\0\0\0\0\6\x0a\1b\x10\xb8\x17"))
    time.sleep(0.002)
"#;

/// Runs a command as an ordinary user, who can reach the socket as in /run/hopmesh.
fn user_runs(machine: &Machine, words: &str) -> Done {
    fs::set_permissions(machine.state_dir(), Permissions::from_mode(0o755))
        .expect("the test created this folder");
    machine.nobody_runs(&machine.state_dir(), &words.split(' ').collect::<Vec<_>>())
}

#[test]
fn any_user_may_look_until_the_owner_switches_that_off() {
    let lab = Lab::new();
    let (a, _, _b, b_up) = lab.pair();
    let whois = format!("whois {}", b_up.v4);
    let looks = [
        "status",
        "peers",
        "services",
        "ping b -c 1",
        "exit list",
        "route list",
        "dns",
        "guest list",
        "netcheck",
        "why b",
        &whois,
        "can a b",
    ];
    for words in looks {
        let _ = user_runs(&a, words).ok();
    }
    refused(
        user_runs(&a, "ping b -c 1000 --interval-ms 0"),
        &["too many pings", "sudo"],
    );
    assert_eq!(
        a.json(&["ping", "b", "-c", "30", "--interval-ms", "0"])["received"],
        30
    );

    a.configure("[viewers]\nenabled = false\n");
    a.json(&["reload"]);
    for words in looks {
        refused(user_runs(&a, words), &["user 65534 may not", "sudo"]);
    }
}

#[test]
fn viewers_that_hold_back_their_pings_do_not_lock_out_root() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let _ = user_runs(&a, "status").ok();
    b.unplug();
    let socket = a.state_dir().join("control.sock");
    let _ = a
        .run(&["python3", "-c", HOARD_PINGS, &socket.to_string_lossy()])
        .ok();
    let done = a.hopmesh(&["ping", "b", "-c", "1"]);
    assert!(
        done.stdout.contains("\"received\""),
        "{}{}",
        done.stdout,
        done.stderr
    );
}

#[test]
fn a_viewer_cannot_build_the_link_of_an_open_network() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let up = a.run_node(&["up", "--open"]);
    assert_eq!(a.status()["network"]["id"], up.network);
    let shown = user_runs(&a, "status").ok();
    assert!(
        !shown.contains(&up.network) && !shown.contains("hopmesh1"),
        "{shown}"
    );
    for words in ["network link", "network status", "invite"] {
        refused(user_runs(&a, words), &["sudo"]);
    }
}
