//! Tests of the JSON output of every command, field by field, because programs depend on it.

use serde_json::json;
use tonic::Status;

use super::{FakeDaemon, status};

#[test]
fn status_and_peers() {
    let daemon = FakeDaemon::new().on(|_: api::StatusRequest| Ok(status()));
    let none = json!({
        "kind": "none", "remote": null, "rtt_ms": null, "loss_per_mille": null, "mtu": null, "hops": [], "pending": false,
    });
    let peers = json!([
        { "name": "c", "id": "c0c1", "addresses": ["10.7.0.3", "fd12::3"], "state": "offline", "path": none,
          "rx_bytes": 0, "tx_bytes": 0, "rx_packets": 0, "tx_packets": 0, "last_handshake_s": null,
          "clock_ahead_s": null, "revision": null, "revision_lowest": null, "revision_highest": null, "post_quantum": null,
          "is_online": false, "last_seen_s": null, "is_provisional": false, "shaping": null },
        { "name": "b", "id": "b0b1b2b3b4b5b6b7", "addresses": ["10.7.0.2", "fd12::2"], "state": "connected",
          "path": { "kind": "direct", "remote": "203.0.113.5:41641", "rtt_ms": 0.812, "loss_per_mille": 15, "mtu": 1440,
                    "hops": [], "pending": false },
          "rx_bytes": 1_250_000, "tx_bytes": 812, "rx_packets": 900, "tx_packets": 8, "last_handshake_s": 61.5,
          "clock_ahead_s": null, "revision": null, "revision_lowest": null, "revision_highest": null, "post_quantum": null,
          "is_online": false, "last_seen_s": null, "is_provisional": false, "shaping": null },
        { "name": "d", "id": "d0d1", "addresses": ["10.7.0.4", "fd12::4"], "state": "revoked", "path": none,
          "rx_bytes": 0, "tx_bytes": 0, "rx_packets": 0, "tx_packets": 0, "last_handshake_s": null,
          "clock_ahead_s": null, "revision": null, "revision_lowest": null, "revision_highest": null, "post_quantum": null,
          "is_online": false, "last_seen_s": null, "is_provisional": false, "shaping": null },
    ]);
    let done = daemon.run(&["status", "--json"]);
    assert_eq!((done.code, done.err.as_str()), (0, ""));
    assert_eq!(
        done.json(),
        json!({
            "version": "0.1.0",
            "newer_version": null,
            "outside": null,
            "config_file": null,
            "is_viewer": false,
            "network": { "name": "home", "id": "00112233445566778899aabbccddeeff",
                         "ipv4_range": "10.7.0.0/16", "ipv6_prefix": "fd12::/48", "epoch": 3, "admission": null,
                         "is_broadcast_on": false, "takes_part_in_broadcast": false },
            "node": { "name": "a", "id": "a0a1a2a3a4a5a6a7", "addresses": ["10.7.0.1", "fd12::1"],
                      "roles": ["admin"] },
            "interface": { "name": "hm-home", "mtu": 1420 },
            "listen": ["0.0.0.0:41641", "[::]:41641"],
            "uptime_s": 7500,
            "peers": peers,
            "omitted_members": 0,
            "suspended_machines": [],
            "drops": { "no route": 30, "replay": 2 },
            "dns": { "domain": "home.internal", "listen": ["10.7.0.1:53"],
                     "host_resolver": "names under home.internal are resolved by systemd-resolved" },
            "registry": { "records": 812, "sharded": 790, "full_replication_max": 1000, "shards": 4, "is_complete": true },
            "proxied_services": vec![json!({ "name": "printer", "version": "2", "protocol": "tcp", "port": 631,
                "to": "192.168.1.9:80", "connections": 3, "proxied": 40, "refused": 7, "unreachable": 0 }); 4],
            "exit": { "node": "b", "id": "b0b1b2", "state": "reachable", "ipv4": true, "ipv6": false, "is_selected": true,
                      "is_standby": false, "is_in_use": true, "only": [], "except": [],
                "problem": null, "problem_detail": null },
            "nat64_prefix": null,
            "allow_lan": true,
            "is_exit": false,
            "is_root_key_only_here": false,
            "is_revoked": false,
            "is_userspace": false,
            "proxy": null,
            "firewall": null,
            "guests": [],
            "wires": [],
            "shares": [],
            "add_ons": [],
            "problems": ["UDP is blocked: open port 41641"],
            "problem_details": [{
                "code": "udp-blocked", "severity": "warning", "fields": {},
                "summary": "UDP is blocked.", "remedy": "Open port 41641.",
            }],
        })
    );
    assert_eq!(
        daemon.run(&["--json", "peers"]).json(),
        json!({ "peers": peers, "omitted_members": 0, "suspended_machines": [], "guests": [] })
    );
}

#[test]
fn metrics_and_reload() {
    let text = "# HELP hopmesh_epoch Number.\n# TYPE hopmesh_epoch gauge\nhopmesh_epoch 3\n";
    let reloaded = api::ReloadReply {
        applied: vec!["log.level".to_owned()],
        at_start: vec!["listen.port".to_owned()],
        at_joining: vec![],
        overridden: vec![],
    };
    let daemon = FakeDaemon::new()
        .on(move |_: api::MetricsRequest| {
            Ok(api::MetricsReply {
                text: text.to_owned(),
            })
        })
        .on(move |_: api::ReloadRequest| Ok(reloaded.clone()));
    assert_eq!(daemon.run(&["metrics"]).out, text);
    assert_eq!(
        daemon.run(&["metrics", "--json"]).json(),
        json!({ "text": text })
    );
    let reloaded = json!({ "applied": ["log.level"], "at_start": ["listen.port"], "at_joining": [], "overridden": [] });
    assert_eq!(daemon.run(&["reload", "--json"]).json(), reloaded);
    let refusal = || {
        Err::<(), _>(Status::failed_precondition(
            "the node keeps its current configuration: line 2: no",
        ))
    };
    let refused = FakeDaemon::new().on(move |_: api::ReloadRequest| refusal());
    let done = refused.run(&["reload"]);
    assert_eq!((done.code, done.out.as_str()), (1, ""));
    assert_eq!(
        done.err,
        "hopmesh: the node keeps its current configuration: line 2: no\n"
    );
}

#[test]
fn every_kind_of_path() {
    let remote = || Some("203.0.113.5:443".to_owned());
    let hops = || vec!["b".to_owned(), "c".to_owned()];
    let plain = api::Path::default;
    for (kind, path, golden) in [
        (
            api::PathKind::None,
            plain(),
            json!({ "kind": "none", "remote": null, "hops": [], "pending": false }),
        ),
        (
            api::PathKind::Direct,
            api::Path {
                remote: remote(),
                ..plain()
            },
            json!({ "kind": "direct", "remote": "203.0.113.5:443", "hops": [], "pending": false }),
        ),
        (
            api::PathKind::Stream,
            api::Path {
                remote: remote(),
                ..plain()
            },
            json!({ "kind": "stream", "remote": "203.0.113.5:443", "hops": [], "pending": false }),
        ),
        (
            api::PathKind::Via,
            api::Path {
                hops: hops(),
                ..plain()
            },
            json!({ "kind": "via", "remote": null, "hops": ["b", "c"], "pending": false }),
        ),
        (
            api::PathKind::Via,
            api::Path {
                hops: hops(),
                pending: true,
                ..plain()
            },
            json!({ "kind": "via", "remote": null, "hops": ["b", "c"], "pending": true }),
        ),
    ] {
        let path = api::Path {
            kind: kind.into(),
            ..path
        };
        let daemon = FakeDaemon::new().on(move |_: api::StatusRequest| {
            let state = api::PeerState::Connecting.into();
            let peer = api::Peer {
                state,
                path: Some(path.clone()),
                ..api::Peer::default()
            };
            Ok(api::StatusReply {
                peers: vec![peer],
                ..<_>::default()
            })
        });
        let mut peer = daemon.run(&["peers", "--json"]).json()["peers"][0].take();
        assert_eq!(peer["state"], "connecting");
        let said = peer["path"].as_object_mut().unwrap();
        for unmeasured in ["rtt_ms", "loss_per_mille", "mtu"] {
            assert_eq!(said.remove(unmeasured), Some(json!(null)), "{unmeasured}");
        }
        assert_eq!(peer["path"], golden);
    }
}

#[test]
fn invite_assign_revoke_down_leave() {
    let daemon = admin();
    for (arguments, golden) in [
        (
            &["invite"][..],
            json!({ "invite": "hopmesh1x", "expires_unix": 1_800_000_000, "older_machines": [], "id": null, "outside": null, "user": null }),
        ),
        (
            &["assign", "b", "10.7.0.9"],
            json!({ "node": "b", "id": "b0", "address": "10.7.0.9", "warnings": [],
                    "warning_details": [] }),
        ),
        (
            &["delegate", "b", "web"],
            json!({ "node": "b", "id": "b0", "services": ["web"], "warnings": [],
                    "warning_details": [] }),
        ),
        (
            &["revoke", "b"],
            json!({ "ok": true, "node": "b", "id": "b0", "keeps_key": false, "was_removed": false, "host": null, "warnings": [],
                    "warning_details": [], "open_invites": [], "cancelled_invites": [], "kept_members": [],
                    "guests": [] }),
        ),
        (&["down"], json!({ "ok": true, "changed": false })),
        (&["leave"], json!({ "ok": true, "changed": true })),
    ] {
        let done = daemon.run(&[arguments, &["--json"]].concat());
        assert_eq!(done.code, 0, "{done:?}");
        assert_eq!(done.json(), golden, "{arguments:?}");
    }
}

#[test]
fn ping_counts_replies() {
    let mut sent = 0;
    let daemon = FakeDaemon::new().on(move |request: api::PingRequest| {
        assert_eq!(request.node, "10.7.0.2");
        sent += 1;
        if sent == 2 {
            return Err(Status::deadline_exceeded("no answer"));
        }
        Ok(pong())
    });
    let done = daemon.run(&[
        "ping",
        "10.7.0.2",
        "-c",
        "3",
        "--interval-ms",
        "0",
        "--json",
    ]);
    assert_eq!(done.code, 0);
    let path = json!({
        "kind": "direct", "remote": "203.0.113.5:41641", "rtt_ms": null, "loss_per_mille": null, "mtu": null,
        "hops": [], "pending": false,
    });
    assert_eq!(
        done.json(),
        json!({ "node": "b", "sent": 3, "received": 2, "replies": [
            { "sequence": 1, "node": "b", "id": "b0", "address": "10.7.0.2", "rtt_ms": 0.813, "path": path },
            { "sequence": 3, "node": "b", "id": "b0", "address": "10.7.0.2", "rtt_ms": 0.813, "path": path },
        ]})
    );
}

#[test]
fn ping_fails_for_silent_and_unknown_nodes() {
    let done = silent().run(&["ping", "b", "-c", "1", "--json"]);
    assert_eq!((done.code, done.err.as_str()), (1, ""));
    assert_eq!(
        done.json(),
        json!({ "node": "b", "sent": 1, "received": 0, "replies": [] })
    );
    let refusal = || Err::<(), _>(Status::not_found("no node is called b"));
    let unknown = FakeDaemon::new().on(move |_: api::PingRequest| refusal());
    let done = unknown.run(&["ping", "b", "--json"]);
    assert_eq!(
        (done.code, done.err.as_str()),
        (1, "hopmesh: no node is called b\n")
    );
    assert_eq!(
        done.json(),
        json!({ "error": "no node is called b", "code": "not-found" })
    );
}

/// A daemon that accepts an admin's commands.
pub(super) fn admin() -> FakeDaemon {
    let id = || "b0".to_owned();
    FakeDaemon::new()
        .on(|_: api::InviteRequest| {
            Ok(api::InviteReply {
                invite: "hopmesh1x".to_owned(),
                expires_unix: 1_800_000_000,
                ..<_>::default()
            })
        })
        .on(move |api::AssignRequest { node, address }| {
            Ok(api::AssignReply {
                node,
                id: id(),
                address,
                warnings: vec![],
                warning_details: vec![],
            })
        })
        .on(move |api::DelegateRequest { node, services }| {
            Ok(api::DelegateReply {
                node,
                id: id(),
                services,
                warnings: vec![],
                warning_details: vec![],
            })
        })
        .on(super::ledger::revokes(api::RevokeReply {
            node: "b".into(),
            id: id(),
            ..<_>::default()
        }))
        .on(|_: api::DownRequest| Ok(api::DownReply {}))
        .on(|_: api::LeaveRequest| Ok(api::LeaveReply {}))
}

/// A daemon whose peers do not answer pings.
pub(super) fn silent() -> FakeDaemon {
    FakeDaemon::new().on(|_: api::PingRequest| Err::<(), _>(Status::deadline_exceeded("no answer")))
}

pub(super) fn pong() -> api::PingReply {
    api::PingReply {
        node: "b".to_owned(),
        id: "b0".to_owned(),
        address: "10.7.0.2".to_owned(),
        rtt_ms: 0.8131,
        path: Some(api::Path {
            kind: api::PathKind::Direct.into(),
            remote: Some("203.0.113.5:41641".to_owned()),
            ..api::Path::default()
        }),
    }
}

#[test]
fn version_and_completions() {
    let version = super::hopmesh(&["version", "--json"]);
    assert_eq!(
        (version.code, version.json()),
        (0, json!({ "version": env!("CARGO_PKG_VERSION") }))
    );
    let script = super::hopmesh(&["completions", "zsh", "--json"]).json();
    assert_eq!(script["shell"], "zsh");
    assert!(
        script["script"]
            .as_str()
            .unwrap()
            .starts_with("#compdef hopmesh")
    );
}
