//! Tests of `dns`: arguments and text output.

use super::screens::assert_snapshot;
use super::{FakeDaemon, assert_sends};

#[test]
fn dns_says_which_entries_apply_and_why_others_do_not() {
    let entry = |[name, kind, value, obstacle]: [&str; 4]| api::DnsEntry {
        name: name.to_owned(),
        kind: kind.to_owned(),
        value: value.to_owned(),
        obstacle: obstacle.to_owned(),
    };
    let entries = [
        ["printer.home.internal", "A", "192.168.9.20", ""],
        ["git.example.com", "CNAME", "nas.home.internal", ""],
        [
            "everything",
            "forward",
            "pihole",
            "the exit in use resolves all other names",
        ],
    ];
    let reply = api::DnsEntries {
        entries: entries.map(entry).into(),
        ignored_by: vec![],
        ..<_>::default()
    };
    let daemon = FakeDaemon::new().on(move |_: api::ListDnsRequest| Ok(reply.clone()));
    assert_snapshot("dns", &daemon.run(&["dns"]).out);
}

#[test]
fn dns_arguments_reach_the_daemon() {
    let name = || "printer".to_owned();
    let add = api::AddDnsRecordRequest {
        name: name(),
        kind: "TXT".to_owned(),
        value: "-x y".to_owned(),
        replace: false,
    };
    assert_sends::<_, api::DnsEntries>(&["dns", "add", "printer", "TXT", "--", "-x y"], add);
    let remove = api::RemoveDnsRecordsRequest {
        name: name(),
        kind: Some("A".to_owned()),
        value: None,
    };
    assert_sends::<_, api::DnsEntries>(&["dns", "remove", "printer", "A"], remove);
    let forward = |servers| api::ForwardDnsRequest {
        domain: "everything".to_owned(),
        servers,
        seen: None,
    };
    assert_sends::<_, api::DnsEntries>(
        &["dns", "forward", "everything", "pi"],
        forward(vec!["pi".to_owned()]),
    );
    assert_sends::<_, api::DnsEntries>(
        &["dns", "remove", "--forward", "everything"],
        forward(vec![]),
    );
}
