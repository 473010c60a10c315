//! Tests with rulesets in the format of `nft --json list ruleset`.

use super::*;

/// Judges a ruleset with one base chain. Each rule is given as the JSON of its statements.
fn judged(family: &str, hook: &str, policy: &str, rules: &[&str]) -> Outcome {
    let mut items = vec![
        r#"{"metainfo":{"version":"1.1.3","release_name":"Commodore Bullmoose #4","json_schema_version":1}}"#
            .to_owned(),
        format!(r#"{{"table":{{"family":"{family}","name":"filter","handle":1}}}}"#),
        format!(
            r#"{{"chain":{{"family":"{family}","table":"filter","name":"{hook}","handle":1,"type":"filter","hook":"{hook}","prio":0,"policy":"{policy}"}}}}"#
        ),
        format!(r#"{{"chain":{{"family":"{family}","table":"filter","name":"more","handle":2}}}}"#),
        format!(
            r#"{{"rule":{{"family":"{family}","table":"filter","chain":"more","handle":20,"expr":[{{"accept":null}}]}}}}"#
        ),
    ];
    for (at, rule) in rules.iter().enumerate() {
        items.push(format!(
            r#"{{"rule":{{"family":"{family}","table":"filter","chain":"{hook}","handle":{},"expr":[{rule}]}}}}"#,
            at + 4
        ));
    }
    let facts = FirewallFacts {
        network: "home".to_owned(),
        port: 41641,
        interface: "hm-home".to_owned(),
        underlay: Some("eth0".to_owned()),
        legacy: vec![],
    };
    judge(&facts, &Ruleset::parse(&format!(r#"{{"nftables":[{}]}}"#, items.join(","))).unwrap())
}

const ESTABLISHED: &str = r#"{"match":{"op":"in","left":{"ct":{"key":"state"}},"right":["established","related"]}},{"accept":null}"#;
const MESH: &str =
    r#"{"match":{"op":"==","left":{"meta":{"key":"iifname"}},"right":"hm-home"}},{"accept":null}"#;
const PORT_IN: &str =
    r#"{"match":{"op":"==","left":{"payload":{"protocol":"udp","field":"dport"}},"right":41641}}"#;

fn with(asked: &str, verdict: &str) -> String {
    format!(r#"{asked},{{"counter":{{"packets":0,"bytes":0}}}},{{"{verdict}":null}}"#)
}

#[test]
fn an_empty_ruleset_passes() {
    assert_eq!(judge_text(r#"{"nftables":[]}"#).word(), "ok");
    assert_eq!(judged("inet", "input", "accept", &[]).word(), "ok");
    assert!(Ruleset::parse("no JSON").is_err() && Ruleset::parse("{}").is_err());
}

fn facts(underlay: Option<&str>) -> FirewallFacts {
    let network = "home".to_owned();
    let interface = "hm-home".to_owned();
    FirewallFacts { network, port: 1, interface, underlay: underlay.map(str::to_owned), legacy: vec![] }
}

fn judge_text(text: &str) -> Outcome {
    judge(&facts(None), &Ruleset::parse(text).unwrap())
}

#[test]
fn a_rule_on_our_port_is_named() {
    for verdict in ["drop", "reject"] {
        let outcome = judged("inet", "input", "accept", &[&with(PORT_IN, verdict)]);
        assert_eq!(outcome.word(), "failed");
        assert!(outcome.reason().contains("rule 4 of chain input in table inet filter"), "{outcome:?}");
        assert!(outcome.to_do().unwrap().contains("udp dport 41641 accept"), "{outcome:?}");
    }
    let other = PORT_IN.replace("41641", "53");
    assert_eq!(judged("inet", "input", "accept", &[&with(&other, "drop")]).word(), "ok");
    let range = PORT_IN.replace("41641", r#"{"range":[40000,50000]}"#);
    assert_eq!(judged("ip", "input", "accept", &[&with(&range, "drop")]).word(), "failed");
    let set = PORT_IN.replace("41641", r#"{"set":[53,41641]}"#);
    assert_eq!(judged("ip", "input", "accept", &[&with(&set, "drop")]).word(), "failed");
    assert_eq!(
        judged("ip6", "input", "accept", &[&with(&set, "drop")]).word(),
        "warning",
        "an IPv6 rule must leave IPv4 usable"
    );
    let source = PORT_IN.replace("dport", "sport");
    assert_eq!(judged("ip", "output", "accept", &[&with(&source, "drop")]).word(), "failed");
}

#[test]
fn a_drop_policy_is_reported_unless_rules_accept_all_our_traffic() {
    let all = judged("inet", "input", "drop", &[]);
    assert!(all.word() == "failed" && all.reason().contains("the policy of chain input"), "{all:?}");
    let stateful = judged("inet", "input", "drop", &[ESTABLISHED]);
    assert!(stateful.word() == "warning" && stateful.reason().contains("send first"), "{stateful:?}");
    let port = with(PORT_IN, "accept");
    let no_mesh = judged("inet", "input", "drop", &[ESTABLISHED, &port]);
    assert!(no_mesh.word() == "warning" && no_mesh.reason().contains("hm-home"), "{no_mesh:?}");
    assert_eq!(judged("inet", "input", "drop", &[ESTABLISHED, &port, MESH]).word(), "ok");
    assert_eq!(judged("inet", "output", "drop", &[]).word(), "failed");
}

#[test]
fn an_unknown_match_does_not_count_against_a_rule() {
    let from =
        r#"{"match":{"op":"==","left":{"payload":{"protocol":"ip","field":"saddr"}},"right":"192.0.2.1"}}"#;
    assert_eq!(judged("ip", "input", "accept", &[&with(from, "drop")]).word(), "ok");
    assert_eq!(
        judged("ip", "input", "drop", &[&with(from, "accept")]).word(),
        "ok",
        "a rule that may accept our traffic must count as accepting"
    );
    let limited = r#"{"limit":{"rate":10,"burst":5,"per":"second"}}"#;
    assert_eq!(judged("inet", "input", "accept", &[&with(limited, "drop")]).word(), "ok");
    let map = r#"{"vmap":{"key":{"ct":{"key":"state"}},"data":"@states"}}"#;
    assert_eq!(judged("inet", "input", "drop", &[map]).word(), "ok");
    let tcp = r#"{"match":{"op":"!=","left":{"payload":{"protocol":"tcp","field":"dport"}},"right":22}}"#;
    assert_eq!(
        judged("inet", "input", "accept", &[&with(tcp, "drop")]).word(),
        "ok",
        "a rule for TCP must not match our traffic"
    );
}

#[test]
fn jumps_are_followed_and_loops_terminate() {
    assert_eq!(judged("inet", "input", "drop", &[r#"{"jump":{"target":"more"}}"#]).word(), "ok");
    let round = judged("inet", "input", "drop", &[r#"{"jump":{"target":"input"}}"#]);
    assert_eq!(round.word(), "ok", "a loop of jumps must not be reported");
    let late = judged("inet", "input", "accept", &[&with(PORT_IN, "drop"), r#"{"goto":{"target":"more"}}"#]);
    assert_eq!(late.word(), "failed", "the earlier drop must decide");
}

#[test]
fn interface_matches_distinguish_the_mesh_from_other_interfaces() {
    let on = |name: &str| MESH.replace("hm-home", name).replace("accept", "drop");
    assert!(judged("inet", "input", "accept", &[&on("hm-home")]).reason().contains("hm-home"));
    assert_eq!(judged("inet", "input", "accept", &[&on("hm-*")]).word(), "failed");
    assert_eq!(judged("inet", "input", "accept", &[&on("lo")]).word(), "ok");
    assert_eq!(judged("inet", "input", "accept", &[&on("wlan0")]).word(), "ok");
    assert_eq!(judged("inet", "input", "accept", &[&on("eth0")]).word(), "failed");
}

#[test]
fn legacy_iptables_is_not_evaluated() {
    let outcome =
        judge(&FirewallFacts { legacy: vec!["filter".to_owned()], ..facts(None) }, &Ruleset::default());
    assert!(outcome.word() == "skipped" && outcome.reason().contains("iptables-legacy"), "{outcome:?}");
}

#[test]
fn a_negated_match_on_an_absent_header_does_not_match() {
    let ssh = r#"{"match":{"op":"!=","left":{"payload":{"protocol":"tcp","field":"dport"}},"right":22}}"#;
    let rules = [&with(ssh, "accept"), r#"{"drop":null}"#];
    assert_eq!(judged("inet", "input", "accept", &rules).word(), "failed");
}

#[test]
fn goto_does_not_return_to_the_calling_chain() {
    let ruleset = |way: &str| {
        format!(
            r#"{{"nftables":[
            {{"chain":{{"family":"inet","table":"f","name":"in","hook":"input","prio":0,"policy":"accept"}}}},
            {{"chain":{{"family":"inet","table":"f","name":"empty"}}}},
            {{"rule":{{"family":"inet","table":"f","chain":"in","handle":3,"expr":[{{"{way}":{{"target":"empty"}}}}]}}}},
            {{"rule":{{"family":"inet","table":"f","chain":"in","handle":4,"expr":[{{"drop":null}}]}}}}]}}"#
        )
    };
    assert_eq!(judge_text(&ruleset("goto")).word(), "ok");
    assert_eq!(judge_text(&ruleset("jump")).word(), "failed");
}

/// Uses Docker's rules: a `drop` policy and a chain for the user's own rules.
#[test]
fn a_router_is_warned_of_a_policy_that_drops_forwarded_packets() {
    let docker = |ours: &str, user: &str| {
        let text = format!(
            r#"{{"nftables":[
            {{"chain":{{"family":"inet","table":"{ours}","name":"forward","hook":"forward","prio":0,"policy":"accept"}}}},
            {{"chain":{{"family":"ip","table":"filter","name":"FORWARD","hook":"forward","prio":0,"policy":"drop"}}}},
            {{"chain":{{"family":"ip","table":"filter","name":"DOCKER-USER"}}}},
            {{"rule":{{"family":"ip","table":"filter","chain":"DOCKER-USER","handle":3,"expr":[{user}]}}}},
            {{"rule":{{"family":"ip","table":"filter","chain":"FORWARD","handle":4,"expr":[{{"jump":{{"target":"DOCKER-USER"}}}}]}}}},
            {{"rule":{{"family":"ip","table":"filter","chain":"FORWARD","handle":5,"expr":[
                {{"match":{{"op":"==","left":{{"meta":{{"key":"oifname"}}}},"right":"docker0"}}}},{{"xt":{{"type":"match","name":"conntrack"}}}},{{"accept":null}}]}}}},
            {{"rule":{{"family":"ip","table":"filter","chain":"FORWARD","handle":6,"expr":[
                {{"match":{{"op":"==","left":{{"meta":{{"key":"iifname"}}}},"right":"docker0"}}}},{{"accept":null}}]}}}}]}}"#
        );
        judge(&facts(Some("eth0")), &Ruleset::parse(&text).unwrap())
    };
    let nothing = r#"{"counter":{"packets":0,"bytes":0}}"#;
    let there = docker("hopmesh-home", nothing);
    assert!(there.word() == "failed" && there.reason().contains("from hm-home to eth0 (IPv4)"), "{there:?}");
    assert!(there.to_do().unwrap().contains("DOCKER-USER -i hm-home"), "{there:?}");
    let back = docker("hopmesh-home", MESH);
    assert!(back.word() == "failed" && back.reason().contains("from eth0 to hm-home"), "{back:?}");
    let answers = docker("hopmesh-home", &MESH.replace("iifname", "oifname"));
    assert!(
        answers.reason().contains("from hm-home"),
        "the reverse direction must be checked too: {answers:?}"
    );
    assert_eq!(docker("hopmesh-home", r#"{"accept":null}"#).word(), "ok");
    assert_eq!(
        docker("hopmesh-lab", nothing).word(),
        "ok",
        "a machine that does not route for this network must pass"
    );
}
