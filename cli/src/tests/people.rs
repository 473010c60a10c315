//! Tests of the text output.

use tonic::Status;

use super::super::observe::status_lines;
use super::golden::{admin, pong, silent};
use super::{FakeDaemon, hopmesh, status};

#[test]
fn status_prints_problems_first() {
    let daemon = FakeDaemon::new().on(|_: api::StatusRequest| Ok(status()));
    let done = daemon.run(&["status"]);
    assert_eq!((done.code, done.err.as_str()), (0, ""));
    let golden = "\
! UDP is blocked: open port 41641

network    home  10.7.0.0/16  fd12::/48  id 0011223344  epoch 3
node       a  admin  id a0a1a2a3a4
addresses  10.7.0.1  fd12::1
interface  hm-home  MTU 1420
listening  0.0.0.0:41641  [::]:41641
names      names under home.internal are resolved by systemd-resolved
exit       all traffic goes through b (reachable), LAN allowed
records    812  1/4 of all services
up         2 h 5 min  version 0.1.0
proxied    printer 2 to 192.168.1.9:80, printer 2 to 192.168.1.9:80, 2 more; 12 connections, 28 refused
peers      1 connected, 1 offline, 1 revoked
drops      30 no route, 2 replay

NAME  ADDRESS   STATE      PATH                      RTT     LOSS
b     10.7.0.2  connected  direct 203.0.113.5:41641  0.8 ms  1.5 %
c     10.7.0.3  offline    none                      -       -
d     10.7.0.4  revoked    none                      -       -
";
    assert_eq!(done.out, golden);
}

/// A network with eight peers, IPv6 paths and names of a dozen letters. One peer is offline.
fn ordinary() -> api::StatusReply {
    let mut reply = status();
    reply.problems.clear();
    reply.registry = None;
    reply.exit = None;
    reply.proxied_services.clear();
    reply.network.as_mut().unwrap().ipv6_prefix = "fd12:3456:789a::/48".to_owned();
    reply.node.as_mut().unwrap().addresses[1] = "fd12:3456:789a:7c3f:19b2:ee01:a2b3:4c5d".to_owned();
    let connected = reply.peers[1].clone();
    reply.peers = (2..10)
        .map(|n| api::Peer {
            name: format!("living-room-{n}"),
            addresses: vec![format!("10.107.134.{}", 100 + n)],
            path: Some(api::Path {
                remote: Some(format!("[2001:db8:8a2e:370:7334:1:2:{n}]:41641")),
                ..connected.path.clone().unwrap()
            }),
            ..connected.clone()
        })
        .collect();
    reply.peers[7].set_state(api::PeerState::Offline);
    reply.peers[7].path = None;
    reply
}

#[test]
fn the_status_of_an_ordinary_network_fits_one_screen() {
    let golden = "\
network    home  10.7.0.0/16  fd12:3456:789a::/48  id 0011223344  epoch 3
node       a  admin  id a0a1a2a3a4
addresses  10.7.0.1  fd12:3456:789a:7c3f:19b2:ee01:a2b3:4c5d
interface  hm-home  MTU 1420
listening  0.0.0.0:41641  [::]:41641
names      names under home.internal are resolved by systemd-resolved
up         2 h 5 min  version 0.1.0
peers      7 connected, 1 offline
drops      30 no route, 2 replay

NAME           ADDRESS         STATE      PATH                     RTT     LOSS
living-room-2  10.107.134.102  connected  direct [2001:db8:8a2e:…  0.8 ms  1.5 %
living-room-3  10.107.134.103  connected  direct [2001:db8:8a2e:…  0.8 ms  1.5 %
living-room-4  10.107.134.104  connected  direct [2001:db8:8a2e:…  0.8 ms  1.5 %
living-room-5  10.107.134.105  connected  direct [2001:db8:8a2e:…  0.8 ms  1.5 %
living-room-6  10.107.134.106  connected  direct [2001:db8:8a2e:…  0.8 ms  1.5 %
living-room-7  10.107.134.107  connected  direct [2001:db8:8a2e:…  0.8 ms  1.5 %
living-room-8  10.107.134.108  connected  direct [2001:db8:8a2e:…  0.8 ms  1.5 %
living-room-9  10.107.134.109  offline    none                     -       -
";
    assert_eq!(status_lines(&ordinary(), &[], "hopmesh").join("\n") + "\n", golden);
}

#[test]
fn problems_come_first_and_each_has_a_solution() {
    let mut reply = ordinary();
    reply.problems = [
        "No peer answers: check that this machine's network allows outgoing UDP; `hopmesh netcheck` and `hopmesh why NODE` show details. After missing more than 16 revocations, rejoin with `hopmesh leave` and a new invite.",
        "Cannot save a state file: no space is left to write /var/lib/hopmesh/home/records.state: free some; the previous state is kept. The node retries every few seconds; until then, a restart loses new changes.",
        "The configuration of listen.port, interface.mtu has changed: restart the node to apply it.",
        "This machine does not resolve names of the mesh: the system bus (unix:path=/run/dbus/system_bus_socket) does not answer: no such file; start dbus.",
        "This machine has IPv6 switched off, so it uses only IPv4. To use both, run `sysctl net.ipv6.conf.all.disable_ipv6=0` and restart the node.",
    ]
    .map(str::to_owned)
    .into();
    let golden = "\
! No peer answers: check that this machine's network allows outgoing UDP;
  `hopmesh netcheck` and `hopmesh why NODE` show details. After missing more
  than 16 revocations, rejoin with `hopmesh leave` and a new invite.
! Cannot save a state file: no space is left to write
  /var/lib/hopmesh/home/records.state: free some; the previous state is kept.
  The node retries every few seconds; until then, a restart loses new changes.
! and 3 more: `hopmesh --network lab status --json` shows all

network    home  10.7.0.0/16  fd12:3456:789a::/48  id 0011223344  epoch 3
";
    let lines = status_lines(&reply, &[], "hopmesh --network lab");
    let shown = lines.join("\n") + "\n";
    assert!(shown.starts_with(golden), "{shown}");
    assert!(lines.len() < 24 && lines.iter().all(|line| line.chars().count() <= 80), "{shown}");
    assert!(shown.ends_with("and 5 more: `hopmesh --network lab peers`\n"), "{shown}");
}

#[test]
fn the_status_of_any_network_fits_a_screen() {
    let mut reply = status();
    reply.guests = vec![api::Guest::default(); 50];
    reply.peers = vec![reply.peers[0].clone(); 500];
    reply.problems = vec!["something: do something".to_owned(); 50];
    reply.drops = (0..50).map(|n| (format!("reason {n}"), n)).collect();
    let lines = status_lines(&reply, &[], "hopmesh");
    assert!(lines.len() < 24, "the status must fit a screen, but has {} lines", lines.len());
    let shown = lines.join("\n");
    for words in [
        "! and 46 more: `hopmesh status --json` shows all",
        "and 499 more: `hopmesh peers`",
        "49 reason 49, ",
    ] {
        assert!(shown.contains(words), "expected {words:?} in\n{shown}");
    }
    // An empty reply from the daemon must not cause an error.
    assert!(!status_lines(&api::StatusReply::default(), &[], "").is_empty());
    // The path is shown even if the line becomes wider than the screen.
    reply.peers[0].name = "a".repeat(63);
    assert!(status_lines(&reply, &[], "hopmesh").iter().any(|line| line.contains(" none ")));
}

#[test]
fn peers_show_everything() {
    let daemon = FakeDaemon::new().on(|_: api::StatusRequest| Ok(status()));
    let out = daemon.run(&["peers"]).out;
    let golden = "\
NAME  ID          STATE      PATH                      RTT     LOSS   MTU   RECEIVED  SENT   LAST HANDSHAKE  KEYS  ADDRESSES
c     c0c1        offline    none                      -       -      -     0 B       0 B    -               -     10.7.0.3 fd12::3
b     b0b1b2b3b4  connected  direct 203.0.113.5:41641  0.8 ms  1.5 %  1440  1.2 MB    812 B  1 min 1 s ago   -     10.7.0.2 fd12::2
d     d0d1        revoked    none                      -       -      -     0 B       0 B    -               -     10.7.0.4 fd12::4
";
    assert_eq!(out, golden);
    let alone = FakeDaemon::new().on(|_: api::StatusRequest| Ok(api::StatusReply::default()));
    assert!(alone.run(&["peers"]).out.starts_with("no peers yet: `hopmesh --state-dir "));
}

#[test]
fn names_cannot_inject_terminal_escapes() {
    let daemon = FakeDaemon::new().on(|_: api::StatusRequest| {
        let mut reply = status();
        reply.peers[0].name = "evil\x1b]0;owned\x07\nb".to_owned();
        reply.problems = vec!["\x1b[2Jnothing\u{202e}".to_owned()];
        Ok(reply)
    });
    for command in ["status", "peers"] {
        let out = daemon.run(&[command]).out;
        assert!(out.contains("evil]0;ownedb "), "{out}");
        assert!(!out.contains(|c: char| c != '\n' && c.is_control()), "{out:?}");
        assert!(!out.contains('\u{202e}'));
    }
    let refusal = || Err::<(), _>(Status::not_found("no\x1b[1m node\n is"));
    let daemon = FakeDaemon::new().on(move |_: api::RevokeRequest| refusal());
    assert_eq!(daemon.run(&["revoke", "b"]).err, "hopmesh: no[1m node is\n");
}

#[test]
fn ping_prints_one_line_per_reply_and_a_summary() {
    let mut sent = 0;
    let daemon = FakeDaemon::new().on(move |_: api::PingRequest| {
        sent += 1;
        match sent {
            1 => Ok(pong()),
            2 => Err(Status::deadline_exceeded("no answer")),
            _ => {
                let kind = api::PathKind::Via.into();
                let path = api::Path { kind, hops: vec!["c".to_owned()], ..api::Path::default() };
                Ok(api::PingReply { rtt_ms: 2.4, path: Some(path), ..pong() })
            }
        }
    });
    let done = daemon.run(&["ping", "b", "-c3", "--interval-ms=0"]);
    let golden = "\
from b 10.7.0.2: sequence 1, direct 203.0.113.5:41641, 0.8 ms
no answer from b within 3 s: sequence 2
from b 10.7.0.2: sequence 3, via c, 2.4 ms
3 sent, 2 received, 33.3 % lost, time min 0.8 ms, avg 1.6 ms, max 2.4 ms
";
    assert_eq!((done.code, done.out.as_str()), (0, golden));
    let done = silent().run(&["ping", "b", "-c1"]);
    assert_eq!(done.code, 1);
    assert!(done.out.ends_with("1 sent, 0 received: no answer, see `hopmesh status`\n"), "{}", done.out);
}

#[test]
fn an_admins_commands_answer_in_one_line() {
    let daemon = admin();
    for (arguments, said) in [
        (&["invite"][..], "hopmesh1x\n"),
        (&["assign", "b", "10.7.0.9"], "b now has the address 10.7.0.9\n"),
        (&["delegate", "b", "web", "db"], "b owns web, db\n"),
        (&["delegate", "b"], "b no longer has reserved service names\n"),
        (&["revoke", "b"], "revoked b (id b0); rotating the network key\n"),
        (&["down"], "network home: the node is down\n"),
        (&["leave"], "network home: this machine is no longer a member\n"),
    ] {
        let done = daemon.run(arguments);
        assert_eq!((done.code, done.out.as_str(), done.err.as_str()), (0, said, ""), "{arguments:?}");
    }
}

#[test]
fn version_and_completions_are_plain() {
    assert_eq!(hopmesh(&["version"]).out, format!("hopmesh {}\n", env!("CARGO_PKG_VERSION")));
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let done = hopmesh(&["completions", shell]);
        assert_eq!(done.code, 0);
        assert!(done.out.contains("hopmesh") && done.out.contains("invite"), "{shell}");
    }
}
