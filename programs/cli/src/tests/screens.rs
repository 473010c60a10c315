//! Snapshots of the main screens, in `programs/cli/snapshots`. `UPDATE=1 cargo test -p hopmesh-cli` rewrites
//! them.

use std::fs;
use std::path::Path;

use sdk::Screen;

use super::super::status::status_lines;
use super::{FakeDaemon, hopmesh_on, services, status};

/// Compares a screen with its file. Only the output of `--wide` may be wider than 80 columns.
pub(crate) fn assert_snapshot(name: &str, screen: &str) {
    let fits = screen.lines().all(|line| sdk::width(line) <= 80);
    assert!(
        fits || name.ends_with("-wide"),
        "{name} is wider than 80 columns:\n{screen}"
    );
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("snapshots/{name}.txt"));
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, screen).unwrap();
    }
    let stored = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        screen == stored,
        "{name} has changed; if that is intended, run with UPDATE=1:\n{stored}\nis now\n{screen}"
    );
}

/// A healthy home network with every kind of path.
fn home() -> api::StatusReply {
    let mut reply = status();
    reply.problems.clear();
    reply.exit = None;
    reply.proxied_services.clear();
    reply.drops.insert("bad_mac1".to_owned(), 3);
    reply.node.as_mut().unwrap().addresses[1] =
        "fd12:3456:789a:7c3f:19b2:ee01:a2b3:4c5d".to_owned();
    let connected = reply.peers[1].clone();
    let direct = connected.path.clone().unwrap();
    let to = |remote: &str| api::Path {
        remote: Some(remote.to_owned()),
        ..direct.clone()
    };
    let via = api::Path {
        kind: api::PathKind::Via.into(),
        hops: vec!["vps".to_owned()],
        ..to("")
    };
    let peer = |name: &str, last: u8, path| api::Peer {
        name: name.to_owned(),
        addresses: vec![
            format!("10.7.134.{last}"),
            format!("fd12:3456:789a:7c3f:19b2:ee01:a2b3:{last}"),
        ],
        path: Some(path),
        is_online: true,
        ..connected.clone()
    };
    reply.peers = vec![
        peer("nas", 2, to("192.168.178.20:55601")),
        api::Peer {
            name: "old-laptop".to_owned(),
            last_seen_s: Some(200_000.0),
            ..reply.peers[0].clone()
        },
        peer(
            "living-room-tv",
            104,
            to("[2001:db8:8a2e:370:7334:1:2:3]:41641"),
        ),
        peer("office-desktop", 105, via),
        peer(
            "vps",
            106,
            api::Path {
                kind: api::PathKind::Stream.into(),
                ..to("203.0.113.5:443")
            },
        ),
    ];
    reply
}

/// The same network with problems, an exit, proxied services and the longest possible name.
fn troubled() -> api::StatusReply {
    let mut reply = api::StatusReply {
        peers: home().peers,
        ..status()
    };
    reply.peers[0].name = "runner-".repeat(9);
    reply.problems = [
        "No peer answers: check that this machine's network allows outgoing UDP; \
         `hopmesh netcheck` and `hopmesh why MACHINE` show details. After missing more than 16 \
         revocations, rejoin with `hopmesh leave` and a new invite.",
        "Cannot save a state file: no space is left to write /var/lib/hopmesh/home/records.state: \
         free some; the previous state is kept. The node retries every few seconds; until then, a \
         restart loses new changes.",
        "The configuration of listen.port, interface.mtu has changed: restart the node to apply \
         it.",
        "This machine does not resolve names of the mesh: the system bus \
         (unix:path=/run/dbus/system_bus_socket) does not answer: no such file; start dbus.",
        "This machine has IPv6 switched off, so it uses only IPv4. To use both, run \
         `sysctl net.ipv6.conf.all.disable_ipv6=0` and restart the node.",
    ]
    .map(str::to_owned)
    .into();
    reply
}

fn daemon(reply: api::StatusReply) -> FakeDaemon {
    FakeDaemon::new().on(move |_: api::StatusRequest| Ok(reply.clone()))
}

fn status_text(reply: &api::StatusReply) -> String {
    status_lines(reply, &<_>::default(), "hopmesh", Screen::default())
        .iter()
        .map(|line| format!("{line}\n"))
        .collect()
}

#[test]
fn a_healthy_status_has_no_internals() {
    let daemon = daemon(home());
    let short = daemon.run(&["status"]).out;
    let wide = daemon.run(&["status", "--wide"]).out;
    for internal in ["epoch", "bad_mac1", "MTU", "0011223344", "records"] {
        assert!(
            !short.contains(internal) && wide.contains(internal),
            "{internal}:\n{short}\n{wide}"
        );
    }
    assert_snapshot("status", &short);
    assert_snapshot("status-wide", &wide);
}

#[test]
fn a_status_with_problems_starts_with_them() {
    assert_snapshot("status-problems", &status_text(&troubled()));
    let wide = daemon(troubled())
        .run(&["status", "--wide", "--network", "lab"])
        .out;
    assert_eq!(
        wide.lines().filter(|line| line.starts_with("! ")).count(),
        troubled().problems.len(),
        "{wide}"
    );
    assert!(
        wide.contains("rejoin with `hopmesh --network lab "),
        "{wide}"
    );
}

#[test]
fn the_status_of_any_network_fits_a_screen() {
    let mut reply = troubled();
    reply.guests = vec![api::Guest::default(); 50];
    reply.peers = vec![reply.peers[0].clone(); 500];
    for problems in [0, 1, 50] {
        reply.problems = vec!["something: do something".to_owned(); problems];
        let shown = status_text(&reply);
        assert!(
            shown.lines().count() <= 24 && shown.lines().all(|line| sdk::width(line) <= 80),
            "{shown}"
        );
        assert!(shown.ends_with(" more: `hopmesh peers`\n"), "{shown}");
    }
    assert!(!status_text(&api::StatusReply::default()).is_empty());
}

#[test]
fn peers_fit_80_columns() {
    let daemon = daemon(home());
    assert_snapshot("peers", &daemon.run(&["peers"]).out);
    assert_snapshot("peers-wide", &daemon.run(&["peers", "--wide"]).out);
}

#[test]
fn services_fit_80_columns() {
    let mut reply = services::services();
    let mut photos = reply.services[1].clone();
    photos.name = "family-photos".to_owned();
    photos.owner = "living-room-tv".to_owned();
    photos.set_ownership_basis(api::OwnershipBasis::Claimed);
    photos.instances.truncate(1);
    photos.instances[0].node = "living-room-tv".to_owned();
    reply.services.push(photos);
    let daemon = FakeDaemon::new().on(move |_: api::ListServicesRequest| Ok(reply.clone()));
    assert_snapshot("services", &daemon.run(&["services"]).out);
}

#[test]
fn a_terminal_gets_colours_and_its_whole_width() {
    let daemon = daemon(home());
    let terminal = Screen {
        columns: 120,
        has_colour: true,
        ..Screen::default()
    };
    let out = hopmesh_on(
        terminal,
        &["--state-dir", daemon.directory().to_str().unwrap(), "peers"],
    )
    .out;
    assert!(
        out.contains("\x1b[32mconnected\x1b[0m  direct [2001:db8:8a2e:370:7334:1:2:3]:41641"),
        "{out}"
    );
}
