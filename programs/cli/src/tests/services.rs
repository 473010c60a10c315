//! Tests of `publish`, `unpublish`, `services`, `resolve` and `watch`: requests, JSON and text
//! output.

use std::collections::BTreeMap;

use api::{ChangeKind, OwnershipBasis};
use serde_json::{Value, json};
use tonic::Status;

use super::{FakeDaemon, assert_sends};

fn instance(name: &str, number: u8, version: &str, rtt_ms: Option<f64>) -> api::Instance {
    api::Instance {
        node: name.to_owned(),
        id: format!("id{number}"),
        addresses: vec![format!("10.7.0.{number}"), format!("fd12::{number}")],
        port: 8080,
        protocol: api::Protocol::Tcp.into(),
        version: Some(version.to_owned()),
        labels: BTreeMap::from([("zone".to_owned(), format!("z{number}"))]),
        is_healthy: true,
        rtt_ms,
        ttl_s: 60,
        to: None,
        health: api::Health::Healthy.into(),
        problem: String::new(),
    }
}

/// Two services. `web` has four instances, one of them unhealthy. `db` has no instances, and its
/// owner is not a member.
pub(crate) fn services() -> api::ListServicesReply {
    let service =
        |name: &str, owner: &str, owner_id: &str, basis: OwnershipBasis, instances| api::Service {
            name: name.to_owned(),
            owner: owner.to_owned(),
            owner_id: owner_id.to_owned(),
            instances,
            ownership_basis: basis.into(),
        };
    let ill = api::Instance {
        is_healthy: false,
        health: api::Health::Unhealthy.into(),
        ..instance("d", 4, "2", None)
    };
    let instances = vec![
        instance("c", 3, "2", Some(12.0)),
        instance("b", 2, "2", Some(1.0)),
        instance("a", 1, "1", Some(0.0)),
        ill,
    ];
    let db = service("db", "", "id9", OwnershipBasis::Claimed, vec![]);
    let web = service("web", "a", "id1", OwnershipBasis::Attested, instances);
    api::ListServicesReply {
        services: vec![db, web],
        shards: 1,
    }
}

/// A daemon that lists these services.
fn daemon(services: api::ListServicesReply) -> FakeDaemon {
    FakeDaemon::new().on(move |_: api::ListServicesRequest| Ok(services.clone()))
}

fn json_of(name: &str, number: u8, version: &str, rtt_ms: Value) -> Value {
    json!({
        "node": name, "id": format!("id{number}"), "version": version, "protocol": "tcp", "port": 8080,
        "addresses": [format!("10.7.0.{number}"), format!("fd12::{number}")],
        "labels": { "zone": format!("z{number}") }, "is_healthy": true, "rtt_ms": rtt_ms, "ttl_s": 60, "to": null,
        "health": "healthy", "problem": null,
    })
}

#[test]
fn services_prints_a_table_of_names_and_versions() {
    let daemon = daemon(services());
    let golden = "\
NAME  VERSION  HEALTHY  NEAREST        ON  OWNER
db    -        0/0      -              -   former member
web   1        1/1      10.7.0.1:8080  a   a
web   2        2/3      10.7.0.2:8080  b   a
";
    let done = daemon.run(&["services"]);
    assert_eq!(
        (done.code, done.out.as_str(), done.err.as_str()),
        (0, golden, "")
    );
    let mut ill = json_of("d", 4, "2", json!(null));
    ill["is_healthy"] = json!(false);
    ill["health"] = json!("unhealthy");
    assert_eq!(
        daemon.run(&["services", "--json"]).json(),
        json!({ "shards": 1, "services": [
            { "name": "db", "owner": null, "owner_id": "id9", "ownership_basis": "claimed", "instances": [] },
            { "name": "web", "owner": "a", "owner_id": "id1", "ownership_basis": "attested", "instances": [
                json_of("c", 3, "2", json!(12.0)), json_of("b", 2, "2", json!(1.0)),
                json_of("a", 1, "1", json!(0.0)), ill,
            ] },
        ] })
    );
}

#[test]
fn a_proxy_to_a_loopback_address_is_listed_with_a_warning() {
    let mut services = services();
    services.services[1].instances[2].to = Some("[::1]:80".to_owned());
    let out = daemon(services).run(&["services"]).out;
    assert!(
        out.ends_with("proxied to [::1]:80 (callers look local).\n"),
        "{out}"
    );
}

#[test]
fn only_our_own_instance_has_a_target() {
    let mut services = services();
    services.services[1].instances[2].to = Some("printer:80".to_owned());
    let daemon = daemon(services);
    let out = daemon.run(&["services"]).out;
    assert!(
        out.ends_with("  a\nweb 1 on this machine is proxied to printer:80.\n"),
        "{out}"
    );
    let services = daemon.run(&["services", "--json"]).json();
    let instances = services["services"][1]["instances"].as_array().unwrap();
    let targets: Vec<_> = instances
        .iter()
        .map(|instance| instance["to"].as_str())
        .collect();
    assert_eq!(targets, [None, None, Some("printer:80"), None]);
}

#[test]
fn services_warns_when_the_list_is_incomplete() {
    let part = |shards| {
        daemon(api::ListServicesReply {
            shards,
            ..services()
        })
    };
    let done = part(4).run(&["services"]);
    let last = "This machine stores 1/4 of the services, and recently requested ones; \
        `hopmesh services resolve NAME` also queries other machines.\n";
    assert!(
        done.out.ends_with(last) && done.out.contains("db "),
        "{}",
        done.out
    );
    assert_eq!(
        part(4).run(&["services", "--json"]).json()["shards"],
        json!(4)
    );
    let out = part(0).run(&["services"]).out;
    assert!(
        out.contains("This machine does not know the services yet"),
        "{out}"
    );
}

#[test]
fn an_owner_that_no_admin_has_confirmed_is_marked() {
    let mut claimed = services();
    claimed
        .services
        .iter_mut()
        .for_each(|service| service.set_ownership_basis(OwnershipBasis::Claimed));
    let out = daemon(claimed).run(&["services"]).out;
    assert!(
        out.contains("  a (unconfirmed)\n") && out.contains("  former member\n"),
        "{out}"
    );
}

#[test]
fn an_empty_list_suggests_publishing_a_service() {
    let out = daemon(api::ListServicesReply {
        services: vec![],
        shards: 1,
    })
    .run(&["services"])
    .out;
    assert!(
        out.starts_with("No services yet: publish one with `hopmesh --state-dir "),
        "{out}"
    );
    assert!(out.ends_with(" publish NAME --port P`.\n"), "{out}");
}

#[test]
fn resolve_prints_addresses_that_a_script_can_use() {
    let daemon = FakeDaemon::new().on(|api::ResolveRequest { name, .. }| {
        let instances = vec![
            instance("c", 3, "2", Some(12.0)),
            instance("a", 1, "1", None),
        ];
        Ok(api::ResolveReply { name, instances })
    });
    let done = daemon.run(&["services", "resolve", "web"]);
    let golden = "10.7.0.3:8080\n10.7.0.1:8080\n";
    assert_eq!(
        (done.code, done.out.as_str(), done.err.as_str()),
        (0, golden, "")
    );
    assert_eq!(
        daemon.run(&["services", "resolve", "web", "--json"]).json(),
        json!({ "name": "web", "instances": [
            json_of("c", 3, "2", json!(12.0)), json_of("a", 1, "1", json!(null)),
        ] })
    );
}

#[test]
fn arguments_of_resolve_reach_the_daemon() {
    let web = || api::ResolveRequest {
        name: "web".to_owned(),
        ..api::ResolveRequest::default()
    };
    let labels = BTreeMap::from([("zone".to_owned(), "z2".to_owned())]);
    for (words, request) in [
        (&["services", "resolve", "web"][..], web()),
        (
            &["services", "resolve", "web", "--nearest"],
            api::ResolveRequest {
                nearest: true,
                ..web()
            },
        ),
        (
            &["services", "resolve", "WEB", "--version", "2"],
            api::ResolveRequest {
                version: Some("2".to_owned()),
                ..web()
            },
        ),
        (
            &["services", "resolve", "web", "--label", "zone=z2"],
            api::ResolveRequest { labels, ..web() },
        ),
    ] {
        assert_sends::<_, api::ResolveReply>(words, request);
    }
}

#[test]
fn resolve_explains_an_empty_result() {
    let sentence = "db has no instances: its owner only reserves the name";
    let daemon = FakeDaemon::new()
        .on(move |_: api::ResolveRequest| Err::<(), _>(Status::failed_precondition(sentence)));
    let done = daemon.run(&["services", "resolve", "db"]);
    let golden = format!("hopmesh: {sentence}\n");
    assert_eq!(
        (done.code, done.out.as_str(), done.err.as_str()),
        (1, "", golden.as_str())
    );
    let done = daemon.run(&["services", "resolve", "db", "--json"]);
    assert_eq!(
        done.json(),
        json!({ "error": sentence, "code": "failed-precondition" })
    );
}

/// A daemon that sends these changes and then stops.
fn changing(changes: Vec<api::WatchReply>) -> FakeDaemon {
    FakeDaemon::new().on_stream(move |_: api::WatchRequest| {
        let end = Err(Status::unavailable("the daemon is shutting down"));
        changes.iter().cloned().map(Ok).chain([end]).collect()
    })
}

fn owned(service: &str, owner: &str, owner_id: &str) -> api::WatchReply {
    api::WatchReply {
        owner: owner.to_owned(),
        owner_id: owner_id.to_owned(),
        ..change(ChangeKind::Owned, service, None)
    }
}

fn change(kind: ChangeKind, service: &str, instance: Option<api::Instance>) -> api::WatchReply {
    api::WatchReply {
        change: kind.into(),
        service: service.to_owned(),
        instance,
        ..api::WatchReply::default()
    }
}

#[test]
fn watch_prints_existing_instances_and_then_each_change() {
    let ill = |instance| api::Instance {
        is_healthy: false,
        health: api::Health::Unhealthy.into(),
        ..instance
    };
    let web = |kind, instance| change(kind, "web", Some(instance));
    let done = changing(vec![
        owned("db", "", "id9"),
        owned("web", "a", "id1"),
        web(ChangeKind::Added, instance("a", 1, "1", Some(0.0))),
        web(ChangeKind::Added, instance("b", 2, "2", Some(1.0))),
        web(ChangeKind::Added, instance("c", 3, "2", Some(12.0))),
        web(ChangeKind::Added, ill(instance("d", 4, "2", None))),
        change(ChangeKind::Present, "", None),
        change(ChangeKind::Released, "db", None),
        owned("web", "", "id3"),
        web(ChangeKind::Removed, instance("a", 1, "1", Some(0.0))),
        web(ChangeKind::Changed, ill(instance("c", 3, "2", Some(12.0)))),
    ])
    .run(&["services", "watch"]);
    let golden = "\
= db belongs to a former member
= web belongs to a
+ web 1 on a at 10.7.0.1:8080 tcp, healthy, zone=z1
+ web 2 on b at 10.7.0.2:8080 tcp, healthy, zone=z2
+ web 2 on c at 10.7.0.3:8080 tcp, healthy, zone=z3
+ web 2 on d at 10.7.0.4:8080 tcp, unhealthy, zone=z4
-- end of current services; changes follow --
= db no longer has an owner
= web belongs to a former member
- web 1 on a at 10.7.0.1:8080 tcp, healthy, zone=z1
~ web 2 on c at 10.7.0.3:8080 tcp, unhealthy, zone=z3
";
    assert_eq!(done.out, golden);
    assert_eq!(
        (done.code, done.err.as_str()),
        (1, "hopmesh: the daemon is shutting down\n")
    );
}

#[test]
fn watch_prints_one_json_line_per_change() {
    let added = change(
        ChangeKind::Added,
        "web",
        Some(instance("a", 1, "1", Some(0.0))),
    );
    let released = change(ChangeKind::Released, "db", None);
    let present = change(ChangeKind::Present, "", None);
    let done = changing(vec![owned("db", "", "id9"), added, present, released])
        .run(&["services", "watch", "--json"]);
    let lines: Vec<Value> = done
        .out
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(
        lines,
        [
            json!({ "change": "owned", "service": "db", "owner": null, "owner_id": "id9", "instance": null }),
            json!({ "change": "added", "service": "web", "owner": null, "owner_id": null,
                    "instance": json_of("a", 1, "1", json!(0.0)) }),
            json!({ "change": "present", "service": null, "owner": null, "owner_id": null, "instance": null }),
            json!({ "change": "released", "service": "db", "owner": null, "owner_id": null, "instance": null }),
            json!({ "error": "the daemon is shutting down", "code": "unavailable" }),
        ]
    );
}

#[test]
fn watch_asks_for_one_name_or_for_all() {
    for (words, name) in [
        (&["services", "watch", "DB"][..], Some("db")),
        (&["services", "watch"], None),
    ] {
        let (sender, asked) = std::sync::mpsc::channel();
        let daemon = FakeDaemon::new().on_stream(move |request: api::WatchRequest| {
            sender.send(request.name).unwrap();
            vec![Ok(change(ChangeKind::Present, "", None))]
        });
        let done = daemon.run(words);
        assert_eq!(
            (done.code, asked.recv().unwrap().as_deref()),
            (1, name),
            "a watch that ends must fail"
        );
    }
}

#[test]
fn publish_prints_the_name_and_unpublish_confirms() {
    let daemon = FakeDaemon::new()
        .on(
            |api::PublishRequest {
                 name, version, to, ..
             }| {
                let addresses = vec!["10.7.0.1:80".to_owned(), "[fd12::1]:80".to_owned()];
                let warning = (name == "dead").then(|| "Nothing listens.".to_owned());
                let dns_name = format!("{name}.home.internal");
                Ok(api::PublishReply {
                    name,
                    version,
                    addresses,
                    to,
                    dns_name,
                    port: 80,
                    warning,
                    ..Default::default()
                })
            },
        )
        .on(|api::UnpublishRequest { name, version }| {
            let withdrawn = if version.is_some() { 1 } else { 2 };
            Ok(api::UnpublishReply {
                name,
                withdrawn,
                is_configured: version.is_none(),
            })
        });
    let publish = ["publish", "web", "--port", "80", "--version", "2"];
    assert_eq!(
        daemon.run(&publish).out,
        "web version 2 is published at web.home.internal:80\n"
    );
    assert_eq!(
        daemon.run(&[&publish[..], &["--json"]].concat()).json(),
        json!({ "name": "web", "version": "2", "addresses": ["10.7.0.1:80", "[fd12::1]:80"], "to": null,
            "dns_name": "web.home.internal", "port": 80, "warning": null, "url": null, "proxy_protocol": false, "server_uid": null,
                "is_own_domain": false, "name_without_record": null,
            "warning_details": [] })
    );
    assert!(
        daemon
            .run(&["publish", "dead", "--port", "80"])
            .out
            .ends_with(":80\nWarning: Nothing listens.\n")
    );
    let to = ["publish", "web", "--port", "80", "--to", "[fd00::9]:631"];
    let said = "web is published at web.home.internal:80, proxied to [fd00::9]:631\n";
    assert_eq!(daemon.run(&to).out, said);
    let said = daemon.run(&[&to[..], &["--json"]].concat()).json();
    assert_eq!(said["to"], json!("[fd00::9]:631"));
    for bad in ["printer", "printer:0", "0.0.0.0:1", "[fe80::1]:1", ":1"] {
        assert_eq!(
            daemon
                .run(&["publish", "web", "--port", "80", "--to", bad])
                .code,
            2,
            "{bad}"
        );
    }
    assert_eq!(
        daemon
            .run(&["services", "remove", "web", "--version", "2"])
            .out,
        "Removed the service web.\n"
    );
    assert_eq!(
        daemon.run(&["services", "remove", "web"]).out,
        "Removed the service web (2 versions).\n\
         It is also in the configuration: remove it there, or the next start publishes it again.\n"
    );
    assert_eq!(
        daemon.run(&["services", "remove", "web", "--json"]).json(),
        json!({ "name": "web", "withdrawn": 2, "is_configured": true })
    );
}

#[test]
fn arguments_of_publish_reach_the_daemon() {
    let (sender, asked) = std::sync::mpsc::channel();
    let daemon = FakeDaemon::new().on(move |request: api::PublishRequest| {
        sender.send(request).unwrap();
        Err::<(), _>(Status::failed_precondition(
            "the service name web belongs to b",
        ))
    });
    let text = str::to_owned;
    let plain = api::PublishRequest {
        name: text("web"),
        protocol: api::Protocol::Tcp.into(),
        port: 80,
        ttl_s: 60,
        sharing: api::Sharing::Owner.into(),
        proxy_loopback: true,
        ..api::PublishRequest::default()
    };
    let full = api::PublishRequest {
        version: Some(text("2")),
        protocol: api::Protocol::Udp.into(),
        labels: BTreeMap::from([(text("a"), text("1")), (text("b"), text("x=y"))]),
        ttl_s: 300,
        sharing: api::Sharing::Nodes.into(),
        sharing_nodes: vec![text("b"), text("10.7.0.3")],
        health: text("http:/up"),
        ..plain.clone()
    };
    let full_words: Vec<_> =
        "publish Web --port 80 --protocol udp --version 2 --label a=1 --label b=x=y \
        --health http:/up --ttl 5m --allow-publisher b --allow-publisher 10.7.0.3"
            .split_whitespace()
            .collect();
    let any = api::PublishRequest {
        sharing: api::Sharing::Members.into(),
        ..plain.clone()
    };
    let passed_on = api::PublishRequest {
        to: Some(text("printer.office:80")),
        ..plain.clone()
    };
    let unchecked = api::PublishRequest {
        health: text("none"),
        ..passed_on.clone()
    };
    let to = [
        "publish",
        "web",
        "--port",
        "80",
        "--to",
        "Printer.office:80",
    ];
    let to_unchecked = [&to[..], &["--health", "none"]].concat();
    for (words, request) in [
        (&["publish", "web", "--port", "80"][..], plain),
        (&full_words, full),
        (&to, passed_on),
        (&to_unchecked, unchecked),
        (
            &[
                "publish",
                "web",
                "--port",
                "80",
                "--allow-publisher",
                "b",
                "--allow-publisher",
                "any",
            ],
            any,
        ),
    ] {
        let done = daemon.run(words);
        assert_eq!(
            (done.code, done.err.as_str()),
            (1, "hopmesh: the service name web belongs to b\n")
        );
        assert_eq!(asked.recv().unwrap(), request);
    }
    let request = api::UnpublishRequest {
        name: text("web"),
        version: Some(text("2")),
    };
    assert_sends::<_, api::UnpublishReply>(
        &["services", "remove", "web", "--version", "2"],
        request,
    );
}
