//! Secrets and permissions: invites stay hidden from other users of a machine, recorded packets
//! stay encrypted, and users cannot lock out root.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use netns_tests::{DEADLINE, Lab, Machine, as_nobody, peer, stop_ping, wait_until};

/// Runs its arguments in a terminal, with standard input as keyboard, and copies the output.
const ON_A_TERMINAL: [&str; 3] = [
    "python3",
    "-c",
    "import pty, sys; sys.exit(pty.spawn(sys.argv[1:]) >> 8)",
];

/// Drops the control messages that are as long as a key or a ciphertext of ML-KEM. One of the two
/// must arrive at each machine.
const STRIP_POST_QUANTUM: &str = "table inet strip { chain input { \
    type filter hook input priority 0; udp length 1100-1250 @th,64,8 0xa5 drop; }; }";

/// Keeps the given number of idle connections to a socket open until it is stopped.
const HOLD: &str = r#"
for (1..$ARGV[1]) {
    my $one;
    socket($one, AF_UNIX, SOCK_STREAM, 0) && connect($one, pack_sockaddr_un($ARGV[0])) or die $!;
    push @held, $one;
}
$| = 1;
print "held\n";
sleep 3600;"#;

#[test]
fn no_process_argument_contains_the_invite() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let c = lab.machine("c");
    a.up();
    let invite = a.invite(&[]);
    b.join(&invite);
    let shown = |file: &str| {
        let bytes =
            fs::read(format!("/proc/{}/{file}", b.pid())).expect("the node runs, and we are root");
        String::from_utf8_lossy(&bytes).replace('\0', " ")
    };
    let arguments = shown("cmdline");
    assert!(
        arguments.ends_with("join - --machine-name b "),
        "{arguments}"
    );
    assert!(
        !arguments.contains(&invite) && !shown("environ").contains(&invite),
        "{arguments}"
    );
    // Users do not have to pass it as an argument, either.
    c.adopt(c.launch(
        &[],
        &["join", "--machine-name", "c"],
        Some(a.invite(&[]).as_bytes()),
    ));
    let typed = lab
        .machine("d")
        .launch(&ON_A_TERMINAL, &["join"], Some(b"nonsense\n"))
        .done(DEADLINE);
    // The terminal echoes the input before or after the prompt.
    let shown = typed.stdout.replace("nonsense\r\n", "");
    assert!(
        shown.contains("Invite: hopmesh: this is not an invite"),
        "{typed:?}"
    );
}

#[test]
fn idle_connections_of_a_user_do_not_block_root() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let up = a.up();
    let socket = a.state_dir().join("control.sock");
    // Every user can connect, as in /run/hopmesh.
    fs::set_permissions(a.state_dir(), Permissions::from_mode(0o755))
        .expect("the test must be able to set the permissions");
    let socket = socket.display().to_string();
    let hold = [
        &as_nobody()[..],
        &["perl", "-MSocket", "-e", HOLD, &socket, "100"],
    ]
    .concat();
    let holder = a.start(&hold);
    let is_held = holder
        .wait_stdout(DEADLINE, |text| text.contains("held").then_some(()))
        .is_some();
    assert!(is_held, "{}", holder.stderr());
    assert_eq!(a.status()["node"]["id"], up.id);
}

#[test]
fn a_descriptor_of_a_user_does_not_block_the_daemon() {
    let a = Lab::new().machine("a");
    let up = a.up();
    let user = netns_tests::pass_unclosable_file(&a, &a.state_dir().join("control.sock"));
    let sent = user.wait_stdout(DEADLINE, |text| text.find("sent"));
    assert!(sent.is_some(), "{}", user.stderr());
    assert_eq!(a.status()["node"]["id"], up.id);
}

#[test]
fn a_firewall_that_drops_the_post_quantum_exchange_gets_no_packets() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let _ = a.run(&["nft", STRIP_POST_QUANTUM]).ok();
    // The setting is still accepted, but no longer lets packets pass.
    b.configure("[session]\nrequire_post_quantum = false\n");
    let founder = a.up();
    b.join(&a.invite(&[]));

    let pings = b.ping_on(founder.v4.into(), 200);
    wait_until("both ends report the exchange", 2 * DEADLINE, || {
        let reports = |machine: &Machine| {
            let problems = machine.status()["problems"].to_string();
            problems.contains("post-quantum key exchange (ML-KEM) fails")
        };
        (reports(&a) && reports(&b)).then_some(())
    });
    assert_eq!(peer(&b.status(), "a")["tx_bytes"], 0);
    drop(pings);

    let _ = a.run(&["nft", "delete table inet strip"]).ok();
    b.await_ping(founder.v4.into(), DEADLINE);
    assert_eq!(peer(&b.status(), "a")["post_quantum"], true);
}

#[test]
fn post_quantum_sessions_lose_no_ping() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    // Each rekey starts with an exchange of ML-KEM keys.
    a.configure("[session]\nrekey_after_s = 2\n");
    b.configure("[session]\nrekey_after_s = 2\n");
    a.up();
    let joiner = b.join(&a.invite(&[]));
    a.must_ping(joiner.v4.into());
    let pings = a.ping_on(joiner.v4.into(), 20);
    let is_secret = |machine: &Machine, name| peer(&machine.status(), name)["post_quantum"] == true;
    wait_until("both ends report a post-quantum session", DEADLINE, || {
        (is_secret(&a, "b") && is_secret(&b, "a")).then_some(())
    });
    let mut rekeys = 0;
    let mut age = f64::MAX;
    wait_until("keys have changed several times", DEADLINE, || {
        let now = peer(&a.status(), "b")["last_handshake_s"]
            .as_f64()
            .expect("the peer must have a session");
        rekeys += u32::from(now < age && age < f64::MAX);
        age = now;
        (rekeys >= 4).then_some(())
    });
    assert!(is_secret(&a, "b") && is_secret(&b, "a"));
    // Only a later reply distinguishes a lost request from one that is still under way.
    let replies = || pings.stdout().matches("bytes from").count();
    let so_far = replies();
    wait_until("the last session carries a ping", DEADLINE, || {
        (replies() > so_far).then_some(())
    });
    let pings = stop_ping(pings);
    assert!(pings.lost().is_empty(), "{}", pings.text);
}
