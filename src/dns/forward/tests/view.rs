//! The names that only the replicas of this machine see.

use hickory_proto::op::Query;
use hickory_proto::rr::RecordType;

use super::entries::{answer_next, outcome};
use super::*;
use crate::dns::ViewData;

#[test]
fn only_replicas_resolve_the_names_of_the_cluster() {
    let upstream = upstream();
    let (_dns, server, forwarding) = server(&[&upstream], PATIENCE);
    let mut names = DnsView::default();
    let address = ViewData::Address("240.0.0.1".parse().unwrap());
    names.add("db.lab.svc.cluster.local", &address).unwrap();
    names.add("my-db.lab.svc.cluster.local", &address).unwrap();
    names
        .add(
            "pay.lab.svc.cluster.local",
            &ViewData::Alias("example.org".into()),
        )
        .unwrap();
    names
        .add("dns-version.cluster.local", &ViewData::Text("1.1.0".into()))
        .unwrap();
    assert_eq!(
        names.add("nas.home.internal", &address),
        None,
        "a program must not redirect other names"
    );
    forwarding.set_dns_view(names);
    let guest = client(GUEST, server);
    let ask = |name: &str| {
        guest.send(&question(1, name)).unwrap();
        outcome(&guest)
    };
    assert_eq!(
        ask("db.lab.svc.cluster.local").0,
        NXDOMAIN,
        "other guests cannot reach cluster addresses"
    );

    forwarding.set_replicas([guest.local_addr().unwrap().ip()].into());
    assert_eq!(
        ask("DB.lab.svc.cluster.local"),
        (0, vec!["240.0.0.1".into()])
    );
    assert_eq!(ask("my_db.lab.svc.cluster.local").1, ["240.0.0.1"]);
    assert_eq!(ask("dns-version.cluster.local"), (0, vec![]));
    for missing in [
        "db.default.svc.cluster.local",
        "x.db.lab.svc.cluster.local",
        "lab.svc.cluster.local",
    ] {
        assert_eq!(ask(missing).0, NXDOMAIN, "{missing}");
    }
    guest
        .send(&question(1, "pay.lab.svc.cluster.local"))
        .unwrap();
    answer_next(&upstream, "example.org");
    assert_eq!(outcome(&guest).1, ["example.org.", "192.0.2.7"]);
}

#[test]
fn the_search_for_an_ipv6_address_of_a_service_finds_none_in_the_mesh() {
    let mut names = DnsView::with_search_domain("default.svc.cluster.local").unwrap();
    names
        .add(
            "db.default.svc.cluster.local",
            &ViewData::Address("240.0.0.1".parse().unwrap()),
        )
        .unwrap();
    let is_hidden = |name: &str, wanted| {
        let question = Query::query(format!("{name}.home.internal.").parse().unwrap(), wanted);
        names
            .find(&question, &"home.internal.".parse().unwrap())
            .is_some()
    };
    assert!(is_hidden("db", RecordType::AAAA));
    assert!(!is_hidden("db", RecordType::A) && !is_hidden("nas", RecordType::AAAA));
}
