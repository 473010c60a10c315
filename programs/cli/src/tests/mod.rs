//! Tests of the command line from its arguments to the exit status, with a real control socket and
//! a fake daemon.

mod broadcast;
mod commands;
mod diagnosis;
mod dns;
mod doctor;
mod exits;
mod fake;
mod golden;
mod guest;
mod identity;
mod invite;
mod ledger;
mod live;
mod log;
mod machines;
mod people;
mod record;
mod routes;
pub(super) mod screens;
pub(super) mod services;
mod usage;

use sdk::Screen;
use serde_json::Value;

pub(super) use self::fake::FakeDaemon;
use self::fake::assert_sends;

/// The result of a command.
#[derive(Debug)]
pub(super) struct Done {
    code: u8,
    out: String,
    err: String,
}

impl Done {
    /// Parses the output, which must be a single line of JSON.
    fn json(&self) -> Value {
        assert_eq!(self.out.lines().count(), 1, "{self:?}");
        serde_json::from_str(&self.out).unwrap()
    }
}

/// Runs `hopmesh` with these arguments.
fn hopmesh(arguments: &[&str]) -> Done {
    hopmesh_on(Screen::default(), arguments)
}

/// Like [`hopmesh`], on another screen than a pipe.
fn hopmesh_on(screen: Screen, arguments: &[&str]) -> Done {
    let mut out = Vec::new();
    let mut err = Vec::new();
    let arguments = ["hopmesh"].iter().chain(arguments).map(Into::into);
    let code = super::run(arguments, screen, &mut out, &mut err);
    Done {
        code,
        out: String::from_utf8(out).unwrap(),
        err: String::from_utf8(err).unwrap(),
    }
}

/// A proxied printer.
fn proxied() -> api::ProxiedService {
    api::ProxiedService {
        name: "printer".to_owned(),
        version: Some("2".to_owned()),
        protocol: api::Protocol::Tcp.into(),
        port: 631,
        to: "192.168.1.9:80".to_owned(),
        connections: 3,
        proxied: 40,
        refused: 7,
        unreachable: 0,
    }
}

fn exit() -> api::Exit {
    let state = api::ExitState::Reachable.into();
    api::Exit {
        is_standby: false,
        is_in_use: true,
        only: vec![],
        except: vec![],
        node: "b".to_owned(),
        id: "b0b1b2".to_owned(),
        state,
        ipv4: true,
        ipv6: false,
        is_selected: true,
        problem: String::new(),
        problem_detail: None,
    }
}

/// The status of a node with three peers, an exit, proxied services and a problem.
pub(super) fn status() -> api::StatusReply {
    let text = str::to_owned;
    let direct = api::Path {
        kind: api::PathKind::Direct.into(),
        remote: Some(text("203.0.113.5:41641")),
        rtt_ms: Some(0.812_345),
        loss_per_mille: Some(15),
        mtu: Some(1440),
        ..api::Path::default()
    };
    let peer = |name, id, last, state: api::PeerState, path| api::Peer {
        name: text(name),
        id: text(id),
        addresses: vec![format!("10.7.0.{last}"), format!("fd12::{last}")],
        state: state.into(),
        path,
        ..api::Peer::default()
    };
    let none = api::Path {
        kind: api::PathKind::None.into(),
        ..api::Path::default()
    };
    api::StatusReply {
        outside: None,
        config_file: None,
        is_viewer: false,
        omitted_members: 0,
        suspended_machines: vec![],
        newer_version: None,
        nat64_prefix: None,
        exit: Some(exit()),
        allow_lan: true,
        is_exit: false,
        is_root_key_only_here: false,
        is_revoked: false,
        is_userspace: false,
        proxy: None,
        firewall: None,
        wires: vec![],
        version: text("0.1.0"),
        network: Some(network()),
        node: Some(api::Node {
            name: text("a"),
            id: text("a0a1a2a3a4a5a6a7"),
            addresses: vec![text("10.7.0.1"), text("fd12::1")],
            roles: vec![text("admin")],
        }),
        interface: Some(api::Interface {
            name: text("hm-home"),
            mtu: 1420,
        }),
        listen: vec![text("0.0.0.0:41641"), text("[::]:41641")],
        uptime_s: 7500,
        peers: vec![
            peer("c", "c0c1", 3, api::PeerState::Offline, Some(none.clone())),
            api::Peer {
                rx_bytes: 1_250_000,
                tx_bytes: 812,
                rx_packets: 900,
                tx_packets: 8,
                last_handshake_s: Some(61.5),
                ..peer(
                    "b",
                    "b0b1b2b3b4b5b6b7",
                    2,
                    api::PeerState::Connected,
                    Some(direct),
                )
            },
            peer("d", "d0d1", 4, api::PeerState::Revoked, Some(none)),
        ],
        drops: [("replay", 2), ("no route", 30)]
            .map(|(reason, count)| (text(reason), count))
            .into(),
        dns: Some(api::DnsServer {
            domain: text("home.internal"),
            listen: vec![text("10.7.0.1:53")],
            host_resolver: text("names under home.internal are resolved by systemd-resolved"),
        }),
        registry: Some(api::RegistryStats {
            records: 812,
            sharded: 790,
            full_replication_max: 1000,
            shards: 4,
            is_complete: true,
        }),
        guests: vec![],
        proxied_services: vec![proxied(); 4],
        problems: vec![text("UDP is blocked: open port 41641")],
        problem_details: vec![api::Problem {
            code: text("udp-blocked"),
            severity: api::Severity::Warning.into(),
            fields: [].into(),
            summary: text("UDP is blocked."),
            remedy: text("Open port 41641."),
        }],
    }
}

fn network() -> api::Network {
    api::Network {
        name: "home".to_owned(),
        id: "00112233445566778899aabbccddeeff".to_owned(),
        ipv4_range: "10.7.0.0/16".to_owned(),
        ipv6_prefix: "fd12::/48".to_owned(),
        epoch: 3,
        admission: None,
        is_broadcast_on: false,
        takes_part_in_broadcast: false,
    }
}
