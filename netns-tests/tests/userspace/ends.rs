//! Connections that must end, and must not look complete: with a TUN device and in userspace.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};

use netns_tests::{DEADLINE, Lab, refused};

use super::incoming::connect;

/// The error with which a connection ends, after any data.
fn failure_of(mut stream: &TcpStream) -> Option<ErrorKind> {
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream
        .read_to_end(&mut vec![])
        .err()
        .map(|error| error.kind())
}

#[test]
fn an_upload_whose_nc_is_killed_ends_with_a_reset() {
    let lab = Lab::new();
    let [a, u] = ["a", "u"].map(|name| lab.machine(name));
    let server = a.up().v4.to_string();
    u.join_userspace(&a.invite(&[]));
    let listener = a.enter(|| TcpListener::bind("[::]:8")).unwrap();

    // The input stays open, and the shell becomes the command.
    let endless = [
        "bash",
        "-c",
        r#"exec "$@" < <(echo a part; exec sleep 600 >&1 2>&-)"#,
        "-",
    ];
    for machine in [&u, &a] {
        let mut upload = machine.launch(&endless, &["nc", &server, "8"], None);
        let (mut accepted, _) = listener.accept().unwrap();
        accepted.read_exact(&mut [0; 6]).unwrap();
        upload.signal(rustix::process::Signal::KILL);
        assert_eq!(failure_of(&accepted), Some(ErrorKind::ConnectionReset));
    }
}

#[test]
fn a_revocation_ends_idle_connections_at_once() {
    let lab = Lab::new();
    let (a, founder, b, thief) = lab.pair();
    let u = lab.machine("u");
    u.join_userspace(&a.invite(&[]));
    let listeners = [&a, &b].map(|it| it.enter(|| TcpListener::bind("[::]:8")).unwrap());

    let _login = connect(&b, (founder.v4, 8)).unwrap();
    let (at_server, _) = listeners[0].accept().unwrap();
    let download = u.launch(&[], &["nc", &thief.v4.to_string(), "8"], Some(b""));
    let _accepted = listeners[1].accept().unwrap();

    // It sends no reset of its own.
    b.unplug();
    a.json(&["revoke", "b", "--yes"]);
    assert_eq!(failure_of(&at_server), Some(ErrorKind::ConnectionAborted));
    refused(download.done(DEADLINE), &["lost"]);
}

#[test]
fn the_first_policy_ends_a_connection_although_its_server_may_reach_the_client() {
    let lab = Lab::new();
    let (a, founder, b, _) = lab.pair();
    let listener = a.enter(|| TcpListener::bind("[::]:50051")).unwrap();
    let mut client = connect(&b, (founder.v4, 50_051)).unwrap();
    let (mut accepted, _) = listener.accept().unwrap();

    let policy = a.folder().join("policy.toml");
    let rules = "default = 'deny'\n[[allow]]\nfrom = 'node:a'\nto = 'node:b'\n";
    fs::write(&policy, rules).unwrap();
    a.json(&["policy", "set", policy.to_str().unwrap()]);

    client.write_all(b"forbidden").unwrap();
    assert_eq!(failure_of(&client), Some(ErrorKind::ConnectionReset));
    accepted.set_nonblocking(true).unwrap();
    assert!(accepted.read(&mut [0]).is_err());
}
