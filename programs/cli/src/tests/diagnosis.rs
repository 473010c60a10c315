//! Tests of `netcheck` and `why`: the JSON fields that programs depend on, and the text output.

use serde_json::json;
use tonic::Status;

use super::FakeDaemon;

fn text(text: &str) -> String {
    text.to_owned()
}

fn hard_nat() -> api::NatProfile {
    api::NatProfile {
        summary: text("a NAT that is hard"),
        translates: true,
        mapping: api::Dependence::AddressAndPortDependent.into(),
        filtering: api::Dependence::AddressDependent.into(),
        ports: api::PortAllocation::Block.into(),
        port_first: Some(10240),
        port_last: Some(10751),
        ..api::NatProfile::default()
    }
}

fn path(kind: api::PathKind) -> api::Path {
    api::Path {
        kind: kind.into(),
        rtt_ms: Some(12.4),
        ..api::Path::default()
    }
}

fn netcheck() -> api::NetcheckReply {
    let seen = |address, by| api::Observation {
        address: text(address),
        observer: text(by),
    };
    let anchor = api::Anchor {
        name: text("b"),
        id: text("b0"),
        path: Some(path(api::PathKind::Direct)),
    };
    api::NetcheckReply {
        outside: None,
        nat: Some(hard_nat()),
        observed: vec![
            seen("198.51.100.1:3462", "d"),
            seen("198.51.100.1:10300", "b"),
            seen("198.51.100.1:10300", "c"),
        ],
        reflexive: vec![text("198.51.100.1:10300")],
        candidates: vec![text("192.168.1.5:41820"), text("198.51.100.1:10300")],
        port_mapping: Some(api::PortMapping {
            state: api::PortMappingState::Mapped.into(),
            summary: text("198.51.100.1:41820 via UPnP"),
            external: Some(text("198.51.100.1:41820")),
            protocol: Some(text("UPnP")),
        }),
        udp: api::Reachability::Works.into(),
        tcp: api::Reachability::Blocked.into(),
        ipv6: Some(api::Ipv6 {
            has_address: true,
            reachability: api::Reachability::Unspecified.into(),
        }),
        anchors: vec![anchor],
        is_anchor: false,
        lighthouses: vec![],
        lan: Some(api::Lan { beacons: 2 }),
        dht: Some(api::Dht {
            is_silent: false,
            enabled: true,
            nodes: 120,
            bootstrapped: true,
            last_published_s: Some(305.0),
            bootstrap: vec![],
        }),
        keepalive_s: Some(25.0),
        nat64_prefix: None,
        web_access: Some(api::WebAccess {
            members: vec![text("b")],
        }),
        problems: vec![text("The NAT is hard: do something.")],
        problem_details: vec![],
    }
}

fn why() -> api::WhyReply {
    let hops = vec![text("c")];
    api::WhyReply {
        roles: vec![],
        role_details: vec![],
        shaping: None,
        node: text("b"),
        id: text("b0"),
        path: Some(api::Path {
            hops,
            loss_per_mille: Some(0),
            ..path(api::PathKind::Via)
        }),
        local_nat: Some(hard_nat()),
        remote_nat: Some(api::NatProfile {
            summary: text("a NAT at b"),
            ..api::NatProfile::default()
        }),
        attempts: vec![
            api::Attempt {
                strategy: text("birthday"),
                probes: 1024,
                duration_s: 3.5,
                result: text("no answer"),
                age_s: 61.0,
            },
            api::Attempt {
                strategy: text("plain"),
                probes: 30,
                duration_s: 0.15,
                result: text("no answer"),
                age_s: 70.0,
            },
        ],
        next_attempt_s: Some(250.0),
        reason: text("both NATs are hard"),
        advice: vec![text("Forward a port."), text("Give both IPv6.")],
        reason_detail: None,
        advice_details: vec![],
    }
}

fn daemon() -> FakeDaemon {
    FakeDaemon::new()
        .on(|_: api::NetcheckRequest| Ok(netcheck()))
        .on(|request: api::WhyRequest| match request.node.as_str() {
            "b" => Ok(why()),
            _ => Err(Status::not_found("no node is called so")),
        })
}

#[test]
fn netcheck_as_json() {
    let done = daemon().run(&["netcheck", "--json"]);
    assert_eq!((done.code, done.err.as_str()), (0, ""));
    let nat = json!({
        "summary": "a NAT that is hard", "translates": true, "mapping": "address-and-port-dependent",
        "filtering": "address-dependent", "ports": "block", "port_step": null,
        "port_first": 10240, "port_last": 10751,
    });
    let path = json!({
        "kind": "direct", "remote": null, "rtt_ms": 12.4, "loss_per_mille": null, "mtu": null, "hops": [], "pending": false,
    });
    assert_eq!(
        done.json(),
        json!({
            "nat": nat,
            "observed": [
                { "address": "198.51.100.1:3462", "observer": "d" },
                { "address": "198.51.100.1:10300", "observer": "b" },
                { "address": "198.51.100.1:10300", "observer": "c" },
            ],
            "reflexive": ["198.51.100.1:10300"],
            "candidates": ["192.168.1.5:41820", "198.51.100.1:10300"],
            "port_mapping": { "state": "mapped", "summary": "198.51.100.1:41820 via UPnP",
                              "external": "198.51.100.1:41820", "protocol": "UPnP" },
            "udp": "works",
            "tcp": "blocked",
            "ipv6": { "has_address": true, "reachability": "unknown" },
            "anchors": [{ "name": "b", "id": "b0", "path": path }],
            "is_anchor": false,
            "lighthouses": [],
            "lan": { "beacons": 2 },
            "dht": { "enabled": true, "nodes": 120, "bootstrapped": true, "last_published_s": 305.0, "bootstrap": [], "is_silent": false },
            "keepalive_s": 25.0,
            "nat64_prefix": null,
            "outside": null,
            "web_access": { "members": ["b"] },
            "problems": ["The NAT is hard: do something."],
        "problem_details": [],
        })
    );
}

#[test]
fn why_as_json() {
    let done = daemon().run(&["why", "b", "--json"]);
    assert_eq!((done.code, done.err.as_str()), (0, ""));
    let nat = |words, mapping, filtering, ports, translates, [first, last]: [Option<u32>; 2]| {
        json!({ "summary": words, "translates": translates, "mapping": mapping, "filtering": filtering,
                "ports": ports, "port_step": null, "port_first": first, "port_last": last })
    };
    let apdm = "address-and-port-dependent";
    let adm = "address-dependent";
    assert_eq!(
        done.json(),
        json!({
            "node": "b",
            "id": "b0",
            "path": { "kind": "via", "remote": null, "rtt_ms": 12.4, "loss_per_mille": 0, "mtu": null,
                      "hops": ["c"], "pending": false },
            "local_nat": nat("a NAT that is hard", apdm, adm, "block", true, [Some(10240), Some(10751)]),
            "remote_nat": nat("a NAT at b", "unknown", "unknown", "unknown", false, [None; 2]),
            "attempts": [
                { "strategy": "birthday", "probes": 1024, "duration_s": 3.5, "result": "no answer", "age_s": 61.0 },
                { "strategy": "plain", "probes": 30, "duration_s": 0.15, "result": "no answer", "age_s": 70.0 },
            ],
            "next_attempt_s": 250.0,
            "reason": "both NATs are hard",
            "advice": ["Forward a port.", "Give both IPv6."],
            "reason_detail": null,
            "advice_details": [],
            "roles": [],
            "role_details": [],
            "shaping": null,
            "access": [],
        })
    );
}

#[test]
fn netcheck_prints_problems_first() {
    let golden = "\
! The NAT is hard: do something.

NAT           a NAT that is hard
              mapping address-and-port-dependent, filtering address-dependent,
              ports block 10240 to 10751
UDP           works
TCP           blocked
IPv6          global address, connectivity unknown
seen as       198.51.100.1:10300 by b, c; 198.51.100.1:3462 by d
candidates    192.168.1.5:41820  198.51.100.1:10300
port mapping  198.51.100.1:41820 via UPnP
anchors       b 12.4 ms
web access    TLS on port 443 at b
LAN           on, 2 beacons received
DHT           120 nodes known, published 5 min 5 s ago
keepalive     every 25 s
";
    assert_eq!(daemon().run(&["netcheck"]).out, golden);
}

#[test]
fn netcheck_marks_unknown_values() {
    let daemon = FakeDaemon::new().on(|_: api::NetcheckRequest| Ok(api::NetcheckReply::default()));
    let golden = "\
NAT           not known yet
UDP           unknown
TCP           unknown
IPv6          no global address
seen as       not known yet
candidates    none
port mapping  not known
anchors       none known
LAN           off
DHT           not known
keepalive     not known yet
";
    assert_eq!(daemon.run(&["netcheck"]).out, golden);
    let json = daemon.run(&["netcheck", "--json"]).json();
    for absent in ["nat", "port_mapping", "lan", "dht", "keepalive_s"] {
        assert_eq!(json[absent], json!(null), "{absent}");
    }
    assert_eq!(json["udp"], "unknown");
}

#[test]
fn netcheck_shows_the_anchor_role_and_the_dht_state() {
    let said = |reply: api::NetcheckReply| {
        FakeDaemon::new()
            .on(move |_: api::NetcheckRequest| Ok(reply.clone()))
            .run(&["netcheck"])
            .out
    };
    let out = said(api::NetcheckReply {
        is_anchor: true,
        ..<_>::default()
    });
    assert!(
        out.contains("anchors       this machine is one; others: none known\n"),
        "{out}"
    );
    let out = said(api::NetcheckReply {
        lighthouses: vec!["b".to_owned(), "c".to_owned()],
        ..<_>::default()
    });
    assert!(out.contains("lighthouses   b, c\n"), "{out}");
    let out = said(api::NetcheckReply {
        web_access: Some(<_>::default()),
        ..<_>::default()
    });
    assert!(
        out.contains("web access    none: no member") && out.contains("`stream.url`"),
        "{out}"
    );
    let seen = |n| api::Observation {
        address: format!("192.0.2.{n}:7"),
        observer: text("b"),
    };
    let out = said(api::NetcheckReply {
        observed: (1..=9).map(seen).collect(),
        ..<_>::default()
    });
    assert!(out.contains(" by b; and 5 more\n"), "{out}");
    for (dht, words) in [
        (api::Dht::default(), "DHT           off\n"),
        (
            api::Dht {
                enabled: true,
                ..<_>::default()
            },
            "DHT           does not answer yet\n",
        ),
        (
            api::Dht {
                enabled: true,
                bootstrapped: true,
                nodes: 3,
                ..<_>::default()
            },
            "DHT           3 nodes known, not published yet\n",
        ),
    ] {
        let out = said(api::NetcheckReply {
            dht: Some(dht),
            ..<_>::default()
        });
        assert!(out.contains(words), "{out}");
    }
}

#[test]
fn why_prints_reason_and_advice_before_the_details() {
    let golden = "\
b: via c (RTT 12.4 ms, loss 0 %)

reason     both NATs are hard
to do      Forward a port.
or         Give both IPv6.
NAT here   a NAT that is hard
NAT there  a NAT at b
next try   in 4 min 10 s

STRATEGY  DATAGRAMS  DURATION  RESULT     STARTED
birthday  1024       3 s       no answer  1 min 1 s ago
plain     30         150 ms    no answer  1 min 10 s ago
";
    assert_eq!(daemon().run(&["why", "b"]).out, golden);
    let done = daemon().run(&["why", "x"]);
    assert_eq!(
        (done.code, done.out.as_str(), done.err.as_str()),
        (1, "", "hopmesh: no node is called so\n")
    );
}

#[test]
fn why_omits_the_reason_for_a_direct_path_and_figures_for_a_silent_node() {
    let said = |reply: api::WhyReply| {
        FakeDaemon::new()
            .on(move |_: api::WhyRequest| Ok(reply.clone()))
            .run(&["why", "b"])
            .out
    };
    let remote = Some(text("203.0.113.5:41641"));
    let direct = api::Path {
        remote,
        mtu: Some(1440),
        ..path(api::PathKind::Direct)
    };
    let reply = api::WhyReply {
        node: text("b"),
        path: Some(direct),
        reason: text("the path is direct"),
        ..api::WhyReply::default()
    };
    let golden = "\
b: direct 203.0.113.5:41641 (RTT 12.4 ms, MTU 1440)

NAT here   not known yet
NAT there  not known yet
";
    assert_eq!(said(reply), golden);
    let out = said(api::WhyReply {
        node: text("b"),
        reason: text("silence"),
        ..<_>::default()
    });
    assert!(
        out.starts_with("b: no path\n\nreason     silence\n"),
        "{out}"
    );
    let out = said(api::WhyReply {
        attempts: vec![api::Attempt::default(); 13],
        ..<_>::default()
    });
    assert!(
        out.ends_with("\nand 3 earlier attempts: see --json\n"),
        "{out}"
    );
    let evil = api::Attempt {
        result: text("\x1b[2J"),
        duration_s: f64::NAN,
        age_s: -1.0,
        ..<_>::default()
    };
    let out = said(api::WhyReply {
        node: text("b\x1b"),
        attempts: vec![evil],
        ..<_>::default()
    });
    assert!(
        !out.contains(|c: char| c != '\n' && c.is_control()),
        "{out:?}"
    );
}

#[test]
fn peers_show_hops_and_streams() {
    let shown = |path: api::Path| {
        let peer = api::Peer {
            name: text("b"),
            path: Some(path),
            ..api::Peer::default()
        };
        let reply = api::StatusReply {
            peers: vec![peer],
            ..<_>::default()
        };
        let daemon = FakeDaemon::new().on(move |_: api::StatusRequest| Ok(reply.clone()));
        ["peers", "status"].map(|command| daemon.run(&[command]).out)
    };
    let hops = vec![text("b"), text("c")];
    let via = api::Path {
        hops,
        ..path(api::PathKind::Via)
    };
    let stream = api::Path {
        remote: Some(text("203.0.113.5:443")),
        ..path(api::PathKind::Stream)
    };
    for (path, words) in [
        (via.clone(), " via b, c  12.4 ms\n"),
        (
            api::Path {
                pending: true,
                ..via
            },
            " via b, c (being set up)  12.4 ms\n",
        ),
        (stream, " stream (TCP) 203.0.113.5:443  12.4 ms\n"),
    ] {
        for out in shown(path) {
            assert!(out.contains(words), "expected {words:?} in\n{out}");
        }
    }
}
