//! Tests with rules in the formats of `iptables-save` and `nft --json list ruleset`.

use serde_json::{Value, json};

use super::*;
use crate::firewall::Audience;

const SERVER: Audience = Audience {
    is_dialled: true,
    is_server: true,
    expects_clients: true,
};
const LAPTOP: Audience = Audience {
    is_dialled: false,
    is_server: true,
    expects_clients: true,
};
const OFFICE: &str = "192.168.9.0/24";
const EXIT: &str = "0.0.0.0/0";
/// Drops new incoming packets.
const CLOSED: &str =
    ":INPUT DROP [0:0]\n-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT\n";
const PORT: &str = "-A INPUT -p udp -m udp --dport 41820 -j ACCEPT\n";
const MESH: &str = "-A INPUT -i hm-home -j ACCEPT\n";

fn net(text: &str) -> IpNet {
    text.parse().unwrap()
}

/// Inspects a machine with IPv4 on `eth0`, which forwards `routes` to the named interfaces.
fn inspected(ruleset: &Ruleset, routes: &[(&str, &[&str])]) -> Findings {
    inspected_with(ruleset, routes, &[])
}

fn inspected_with(ruleset: &Ruleset, routes: &[(&str, &[&str])], servers: &[&str]) -> Findings {
    let servers = servers
        .iter()
        .map(|server| server.parse().unwrap())
        .collect();
    let needs = Needs {
        interface: "hm-home".to_owned(),
        ranges: vec![net("10.77.0.0/16")],
        port: 41820,
        stream_port: Some(41820),
        routes: routes
            .iter()
            .map(|(prefix, _)| (net(prefix), net(prefix)))
            .collect(),
        two_way: vec![],
        bridges: vec![],
    };
    let owned = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
    let egress = Egress {
        underlay: [(Family::V4, "eth0".to_owned())].into(),
        subnets: routes
            .iter()
            .map(|(prefix, names)| (net(prefix), owned(names)))
            .collect(),
    };
    Inspection {
        needs: &needs,
        egress: &egress,
        servers: &servers,
        ruleset,
    }
    .findings()
}

fn saved(lines: &[&str]) -> Ruleset {
    let mut ruleset = Ruleset::default();
    ruleset.add(iptables::parse(&lines.concat(), "iptables", Family::V4));
    ruleset
}

/// A table of nftables with one base chain for input. Each rule is a list of statements.
fn listed(table: &str, policy: &str, rules: &[Value]) -> Ruleset {
    let chain = json!({ "chain": { "family": "inet", "table": table, "name": "in", "hook": "input", "policy": policy } });
    let rule = |expr: &Value| json!({ "rule": { "family": "inet", "table": table, "chain": "in", "handle": 4, "expr": expr } });
    let items: Vec<Value> = [chain].into_iter().chain(rules.iter().map(rule)).collect();
    let mut ruleset = Ruleset::default();
    ruleset.add_nftables(&items, &[]);
    ruleset
}

/// The commands in the problems.
fn commands(findings: &Findings, audience: Audience) -> Vec<String> {
    findings
        .problems(audience)
        .iter()
        .map(|problem| problem.to_string().split('`').nth(1).unwrap().to_owned())
        .collect()
}

fn is_open(lines: &[&str]) -> bool {
    inspected(&saved(lines), &[]).problems(SERVER).is_empty()
}

#[test]
fn only_a_closed_udp_port_keeps_machines_outside_away() {
    let keeps_away = |lines: &[&str]| {
        let mut findings = inspected(&saved(lines), &[]);
        // A stream port that the owner has chosen is this urgent.
        for obstacle in &mut findings.obstacles {
            obstacle.urgency = Urgency::IfDialled;
        }
        let problems = findings.problems(SERVER);
        assert_eq!(problems.len(), 1);
        problem::OutsideAccess::of_firewall(&problems).is_some()
    };
    assert!(keeps_away(&[CLOSED, MESH]));
    assert!(!keeps_away(&[CLOSED, MESH, PORT]));
}

#[test]
fn a_closed_port_is_a_problem_only_if_others_must_dial_it() {
    let findings = inspected(&saved(&[CLOSED, MESH]), &[]);
    let both = "iptables -I INPUT -p udp --dport 41820 -j ACCEPT && iptables -I INPUT -p tcp \
        --dport 41820 -j ACCEPT";
    assert_eq!(commands(&findings, SERVER), [both]);
    assert_eq!(findings.outcome(SERVER).word(), "failed");
    assert!(findings.problems(LAPTOP).is_empty());
    assert_eq!(findings.outcome(LAPTOP).word(), "ok");
    let stateless = inspected(&saved(&[":INPUT DROP [0:0]\n", MESH]), &[]);
    assert_eq!(
        commands(&stateless, LAPTOP),
        [both],
        "a laptop needs the replies"
    );
    assert!(is_open(&[CLOSED, MESH, PORT]), "streams are optional");
}

#[test]
fn rules_for_other_traffic_do_not_hide_a_drop_policy() {
    for rule in [
        "-s 192.0.2.7/32 -j ACCEPT",
        "-i tailscale0 -j ACCEPT",
        "-i lo -j ACCEPT",
        "-p icmp -m icmp --icmp-type 8 -j ACCEPT",
        "-p udp -m udp --sport 53 -j ACCEPT",
        "-p udp -m multiport --dports 53,60000:61000 -j ACCEPT",
        "-m mark --mark 0x40000/0xff0000 -j ACCEPT",
        "-m addrtype --dst-type MULTICAST -j ACCEPT",
        "-m set --match-set admins src -j ACCEPT",
        r#"-m comment --comment "a \" -j ACCEPT" -j LOG"#,
    ] {
        assert!(!is_open(&[CLOSED, MESH, "-A INPUT ", rule]), "{rule}");
    }
}

#[test]
fn rules_that_may_accept_our_datagrams_cause_no_alarm() {
    for rule in [
        "-s 198.51.100.0/24 -p udp -m udp --dport 41820 -j ACCEPT",
        "-i wlan0 -p udp -m udp --dport 41820 -j ACCEPT",
        "-i eth+ -j ACCEPT",
        "! -p tcp -j ACCEPT",
        "-p 17 -m multiport --dports 53,41000:42000 -j ACCEPT",
        "-m limit --limit 9/sec -j ACCEPT",
        "-j NFQUEUE --queue-num 0",
    ] {
        assert!(is_open(&[CLOSED, MESH, "-A INPUT ", rule]), "{rule}");
    }
    assert!(is_open(&[
        ":INPUT ACCEPT [0:0]\n-A INPUT -s 192.0.2.7/32 -j DROP"
    ]));
}

#[test]
fn an_owner_who_has_written_a_rule_for_the_mesh_is_left_alone() {
    let ssh_only = inspected(
        &saved(&[CLOSED, PORT, "-A INPUT -p tcp -m tcp --dport 22 -j ACCEPT"]),
        &[],
    );
    assert_eq!(
        commands(&ssh_only, LAPTOP),
        ["iptables -I INPUT -i hm-home -j ACCEPT"]
    );
    assert_eq!(ssh_only.outcome(LAPTOP).word(), "warning");
    for rule in [
        "-i hm-home -p tcp -m tcp --dport 22 -j ACCEPT",
        "-s 10.77.0.5/32 -j ACCEPT",
        "-i hm-+ -j DROP",
    ] {
        assert!(is_open(&[CLOSED, PORT, "-A INPUT ", rule]), "{rule}");
    }
}

#[test]
fn jumps_return_gotos_do_not_and_loops_end() {
    let accepts = ":INPUT ACCEPT [0:0]\n:empty - [0:0]\n";
    assert!(is_open(&[accepts, "-A INPUT -g empty\n-A INPUT -j DROP"]));
    assert!(!is_open(&[accepts, "-A INPUT -j empty\n-A INPUT -j DROP"]));
    assert!(!is_open(&[
        accepts,
        "-A INPUT -i docker0 -g empty\n-A INPUT -j REJECT --reject-with tcp-reset"
    ]));
    assert!(is_open(&[CLOSED, "-A INPUT -j INPUT"]));
}

#[test]
fn ufw_is_advised_only_if_its_rules_would_help() {
    let ufw = ":ufw-user-input - [0:0]\n-A INPUT -j ufw-user-input\n";
    let first = |lines: &[&str]| commands(&inspected(&saved(lines), &[]), SERVER).remove(0);
    assert_eq!(
        first(&[CLOSED, ufw]),
        "ufw allow 41820/udp && ufw allow 41820/tcp"
    );
    assert!(first(&[CLOSED, ufw, "-A ufw-user-input -j DROP"]).starts_with("ufw prepend allow"));
    assert!(first(&[CLOSED, "-A INPUT -j REJECT\n", ufw]).starts_with("iptables -I INPUT"));
}

#[test]
fn outgoing_packets_are_checked() {
    let expected = [
        "iptables -I OUTPUT -p udp --sport 41820 -j ACCEPT",
        "iptables -I OUTPUT -o hm-home -j ACCEPT",
    ];
    assert_eq!(
        commands(&inspected(&saved(&[":OUTPUT DROP [0:0]"]), &[]), LAPTOP),
        expected
    );
}

#[test]
fn each_route_has_its_own_fault() {
    let docker = ":FORWARD DROP [0:0]\n:DOCKER-USER - [0:0]\n-A FORWARD -j DOCKER-USER\n-A \
        FORWARD -i docker0 -j ACCEPT\n";
    let routes: [(&str, &[&str]); 3] = [
        (EXIT, &["eth0"]),
        ("172.20.0.0/16", &[]),
        (OFFICE, &["eth1"]),
    ];
    let causes = |findings: &Findings| {
        findings
            .faults
            .iter()
            .map(|fault| fault.cause)
            .collect::<Vec<_>>()
    };
    let closed = inspected(&saved(&[docker]), &routes);
    assert_eq!(
        causes(&closed),
        [
            FaultCause::Firewall,
            FaultCause::NoRoute,
            FaultCause::Firewall
        ]
    );
    let both = "iptables -I DOCKER-USER -i hm-home -j ACCEPT && iptables -I DOCKER-USER -o \
        hm-home -j ACCEPT";
    assert_eq!(commands(&closed, LAPTOP), [both]);
    let office_only =
        "-A FORWARD -i hm-home -d 192.168.9.0/24 -j ACCEPT\n-A FORWARD -o hm-home -j ACCEPT";
    let partly = inspected(&saved(&[docker, office_only]), &routes);
    assert_eq!(causes(&partly), [FaultCause::Firewall, FaultCause::NoRoute]);
    assert!(
        inspected(&saved(&[docker]), &[])
            .problems(SERVER)
            .is_empty(),
        "only routers forward"
    );
}

#[test]
fn an_exit_must_accept_dns_queries() {
    let ssh = "-A INPUT -i hm-home -p tcp -m tcp --dport 22 -j ACCEPT";
    let findings = inspected(&saved(&[CLOSED, PORT, ssh]), &[(EXIT, &["eth0"])]);
    assert_eq!(
        commands(&findings, SERVER),
        ["iptables -I INPUT -i hm-home -p udp --dport 53 -j ACCEPT"]
    );
    assert_eq!(findings.faults.len(), 1);
}

#[test]
fn rules_and_verdict_maps_of_nftables_are_evaluated() {
    let port = json!({ "match": { "op": "==", "left": { "payload": { "protocol": "udp", "field": "dport" } }, "right": 41820 } });
    let dropped = inspected(
        &listed(
            "mine",
            "accept",
            &[json!([port, { "counter": {} }, { "drop": null }])],
        ),
        &[],
    );
    assert!(
        dropped.problems(LAPTOP)[0]
            .to_string()
            .contains("rule 4 of chain in in table inet mine")
    );
    assert_eq!(
        commands(&dropped, LAPTOP),
        ["nft insert rule inet mine in udp dport 41820 accept"]
    );
    let states =
        |data: Value| [json!([{ "vmap": { "key": { "ct": { "key": "state" } }, "data": data } }])];
    let literal = states(
        json!({ "set": [["established", { "accept": null }], ["invalid", { "drop": null }]] }),
    );
    let stateful = inspected(&listed("mine", "drop", &literal), &[]);
    assert_eq!(
        commands(&stateful, LAPTOP),
        ["nft insert rule inet mine in iifname hm-home accept"]
    );
    assert_eq!(
        inspected(&listed("mine", "drop", &states(json!("@states"))), &[]),
        Findings::default()
    );
    assert_eq!(
        inspected(&listed("hopmesh-home-exit", "drop", &[]), &[]),
        Findings::default()
    );
}

#[test]
fn a_closed_mesh_interface_is_a_problem_only_if_a_server_listens_on_a_closed_port() {
    let member = Audience {
        expects_clients: false,
        ..LAPTOP
    };
    let ruleset = saved(&[CLOSED, "-A INPUT -p tcp -m tcp --dport 80 -j ACCEPT"]);
    for (servers, count) in [
        (&[][..], 0),
        (&["0.0.0.0:80", "127.0.0.1:631"], 0),
        (&["0.0.0.0:22"], 1),
        (&["[::]:22"], 1),
        (&["10.77.0.2:22"], 1),
    ] {
        let findings = inspected_with(&ruleset, &[], servers);
        assert_eq!(findings.problems(member).len(), count, "{servers:?}");
        assert_eq!(findings.outcome(member).word(), "warning");
    }
}

#[test]
fn the_dns_port_of_an_exit_is_not_opened_in_a_zone_of_firewalld() {
    let zone = ":INPUT_direct - [0:0]\n:IN_public - [0:0]\n-A INPUT -j INPUT_direct\n-A INPUT -j \
        IN_public\n";
    let findings = inspected(
        &saved(&[CLOSED, PORT, zone, "-A INPUT -i hm-home -j DROP"]),
        &[(EXIT, &["eth0"])],
    );
    let trust = "firewall-cmd --permanent --zone=trusted --change-interface=hm-home && \
        firewall-cmd --reload";
    assert_eq!(commands(&findings, SERVER), [trust]);
}

#[test]
fn tables_that_only_translate_addresses_are_not_kept() {
    let chain = json!({ "chain": { "family": "ip", "table": "nat", "name": "OUTPUT", "hook": "output", "type": "nat" } });
    let mut ruleset = Ruleset::default();
    ruleset.add_nftables(&[chain], &[]);
    assert_eq!(
        ruleset.base_chains(Family::V4, Direction::Output).count(),
        0
    );
}
