//! Tests of parsing requests, and of the replies that are created from a zone.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use hopmesh::engine::ZONES_MAX;
use node::{Instance, OwnershipBasis, ZoneNode, ZoneService};
use tokio::sync::{broadcast, mpsc};
use tonic::Code;
use wire::{NodeId, Shard, ShardKey};

use super::*;

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn node(number: u8) -> NodeId {
    NodeId([number; NodeId::LENGTH])
}

fn instance(name: &str, number: u8, version: &str, round_trip_ms: Option<u64>) -> Instance {
    Instance {
        node: node(number),
        node_name: name.parse().unwrap(),
        v4: Ipv4Addr::new(10, 7, 0, number),
        v6: Ipv6Addr::new(0xfd12, 0, 0, 0, 0, 0, 0, number.into()),
        version: Some(version.parse().unwrap()),
        protocol: Protocol::Tcp,
        port: 8080,
        labels: BTreeMap::from([("zone".to_owned(), format!("z{number}"))]),
        is_healthy: true,
        is_checked: true,
        round_trip: round_trip_ms.map(Duration::from_millis),
        ttl_s: 60,
    }
}

/// A zone in which `web` has four instances, one of them unhealthy. `db` has no instances, and its
/// owner is not a member.
fn zone() -> Zone {
    let mut zone = Zone::empty(name("home"), node(1));
    Arc::make_mut(&mut zone.nodes).insert(
        name("a"),
        ZoneNode {
            node: node(1),
            v4: Ipv4Addr::new(10, 7, 0, 1),
            v6: Ipv6Addr::LOCALHOST,
        },
    );
    let ill = Instance {
        is_healthy: false,
        ..instance("d", 4, "2", None)
    };
    let instances = vec![
        instance("c", 3, "2", Some(12)),
        instance("b", 2, "2", Some(1)),
        instance("a", 1, "1", Some(0)),
        ill,
    ];
    let web = ZoneService {
        owner: node(1),
        basis: OwnershipBasis::Attested,
        instances,
    };
    let db = ZoneService {
        owner: node(9),
        basis: OwnershipBasis::Claimed,
        instances: vec![],
    };
    zone.services.extend([(name("web"), web), (name("db"), db)]);
    zone
}

/// A zone that contains a quarter of the key space.
fn quarter() -> Zone {
    Zone {
        known: Shard::around(ShardKey::of_name("web"), 2),
        ..zone()
    }
}

#[test]
fn services_are_listed_by_name_with_their_owners() {
    let reply = zone::services(&zone(), &<_>::default());
    let [db, web] = &reply.services[..] else {
        panic!("{reply:?}")
    };
    assert_eq!(
        (db.name.as_str(), db.owner.as_str(), &db.owner_id),
        ("db", "", &node(9).to_string())
    );
    assert_eq!(
        (db.ownership_basis(), db.instances.len()),
        (api::OwnershipBasis::Claimed, 0)
    );
    assert_eq!((web.name.as_str(), web.owner.as_str()), ("web", "a"));
    assert_eq!(web.ownership_basis(), api::OwnershipBasis::Attested);
    let nodes: Vec<_> = web
        .instances
        .iter()
        .map(|instance| instance.node.as_str())
        .collect();
    assert_eq!(nodes, ["c", "b", "a", "d"]);
    let c = api::Instance {
        node: "c".to_owned(),
        id: node(3).to_string(),
        addresses: vec!["10.7.0.3".to_owned(), "fd12::3".to_owned()],
        port: 8080,
        protocol: api::Protocol::Tcp.into(),
        version: Some("2".to_owned()),
        labels: BTreeMap::from([("zone".to_owned(), "z3".to_owned())]),
        is_healthy: true,
        rtt_ms: Some(12.0),
        ttl_s: 60,
        to: None,
        health: api::Health::Healthy.into(),
        problem: String::new(),
    };
    assert_eq!(web.instances[0], c);
    assert!(!web.instances[3].is_healthy);
    assert_eq!(reply.shards, 1);
    assert_eq!(zone::services(&quarter(), &<_>::default()).shards, 4);
    let nothing = Zone {
        known: Shard::NOTHING,
        ..zone()
    };
    assert_eq!(zone::services(&nothing, &<_>::default()).shards, 0);
}

#[test]
fn only_our_own_instance_has_a_target() {
    let version = |text: &str| Some(text.parse().unwrap());
    // All instances of version 2 are on other nodes.
    let targets = [
        ((name("web"), version("1")), "printer:80"),
        ((name("web"), version("2")), "nas:80"),
    ];
    let targets = targets.map(|(ours, target)| (ours, target.parse().unwrap()));
    let facts = LocalFacts {
        targets: targets.into(),
        ..<_>::default()
    };
    let reply = zone::services(&zone(), &facts);
    let targets: Vec<_> = reply.services[1]
        .instances
        .iter()
        .map(|instance| instance.to.as_deref())
        .collect();
    assert_eq!(targets, [None, None, Some("printer:80"), None]);
}

fn resolve(zone: &Zone, request: api::ResolveRequest) -> Result<api::ResolveReply, Status> {
    Query::parse(request)?.answer(zone)
}

#[test]
fn resolve_returns_the_matching_instances_best_first() {
    let web = || api::ResolveRequest {
        name: "Web".to_owned(),
        ..api::ResolveRequest::default()
    };
    let labels = BTreeMap::from([("zone".to_owned(), "z2".to_owned())]);
    for (request, expected) in [
        (web(), &["c", "b", "a"][..]),
        (
            api::ResolveRequest {
                nearest: true,
                ..web()
            },
            &["a", "b", "c"],
        ),
        (
            api::ResolveRequest {
                version: Some("2".to_owned()),
                ..web()
            },
            &["c", "b"],
        ),
        (api::ResolveRequest { labels, ..web() }, &["b"]),
    ] {
        let reply = resolve(&zone(), request).unwrap();
        let nodes: Vec<_> = reply
            .instances
            .iter()
            .map(|instance| instance.node.as_str())
            .collect();
        assert_eq!((reply.name.as_str(), &nodes[..]), ("web", expected));
    }
}

#[test]
fn resolve_distinguishes_the_reasons_for_an_empty_result() {
    let mut sick = zone();
    let web = sick.services.get_mut(&name("web")).unwrap();
    web.instances
        .iter_mut()
        .for_each(|instance| instance.is_healthy = false);
    for (name, label, kind, sentence) in [
        (
            "mail",
            None,
            Code::NotFound,
            "no service is called mail: `hopmesh services` lists all services, `hopmesh publish` \
             adds one",
        ),
        (
            "db",
            None,
            Code::FailedPrecondition,
            "db has no instances: its owner only reserves the name",
        ),
        (
            "web",
            None,
            Code::FailedPrecondition,
            "web has no healthy instance: 4 of the matching instances fail their health check",
        ),
        (
            "web",
            Some("mars"),
            Code::FailedPrecondition,
            "none of the 4 instances of web has this version and these labels: \
             `hopmesh services --json` lists them",
        ),
    ] {
        let labels = label
            .map(|label| ("zone".to_owned(), label.to_owned()))
            .into_iter()
            .collect();
        let request = api::ResolveRequest {
            name: name.to_owned(),
            labels,
            ..api::ResolveRequest::default()
        };
        let error = resolve(&sick, request).unwrap_err();
        assert_eq!((error.code(), error.message()), (kind, sentence));
    }
}

#[tokio::test]
async fn other_nodes_are_asked_only_for_names_that_the_zone_does_not_know() {
    let mut names = (0..).map(|n| name(&format!("service-{n}")));
    let unknown = names.find(|name| !quarter().knows(name)).unwrap();
    let mut found = Zone::empty(name("home"), node(1));
    found
        .services
        .insert(unknown.clone(), zone().services[&name("web")].clone());
    let found = Arc::new(found);
    let answered = complete(Arc::new(quarter()), &unknown, async { Ok(found.clone()) })
        .await
        .unwrap();
    assert_eq!(answered, found);
    let request = api::ResolveRequest {
        name: unknown.to_string(),
        ..api::ResolveRequest::default()
    };
    assert_eq!(resolve(&answered, request).unwrap().instances.len(), 3);
    let lookup = async { Err(Status::internal("this one it knows")) };
    assert_eq!(
        *complete(Arc::new(quarter()), &name("web"), lookup)
            .await
            .unwrap(),
        quarter()
    );
}

/// The end of a channel to a control thread that has ended.
fn ended() -> ControlThread {
    ControlThread::for_program(mpsc::channel(1).0)
}

/// The messages that a watcher receives, one per line.
async fn changes_of(watching: ZoneWatch, name: Option<Name>) -> Vec<String> {
    let line = |change: Result<api::WatchReply, Status>| match change {
        Ok(change) => {
            let who = change
                .instance
                .as_ref()
                .map_or(&change.owner, |instance| &instance.node);
            format!("{:?} {} {who}", change.change(), change.service)
                .trim_end()
                .to_owned()
        }
        Err(end) => format!("{:?}", end.code()),
    };
    watch::stream(watching, name).map(line).collect().await
}

fn watch_of(zones: broadcast::Receiver<Arc<Zone>>) -> ZoneWatch {
    ZoneWatch::new(Arc::new(zone()), zones, mpsc::channel(1).0)
}

/// A zone that changes once before the daemon ends.
fn changing() -> ZoneWatch {
    let mut later = zone();
    later.services.remove(&name("db"));
    let web = later.services.get_mut(&name("web")).unwrap();
    web.owner = node(3);
    web.instances.retain(|instance| instance.node != node(1));
    web.instances[0].is_healthy = false;
    let (sender, zones) = broadcast::channel(4);
    sender.send(Arc::new(later)).unwrap();
    watch_of(zones)
}

#[tokio::test]
async fn a_watcher_gets_existing_instances_and_then_each_change() {
    assert_eq!(
        changes_of(changing(), None).await,
        [
            "Owned db",
            "Owned web a",
            "Added web a",
            "Added web b",
            "Added web c",
            "Added web d",
            "Present",
            "Released db",
            "Owned web",
            "Removed web a",
            "Changed web c",
            "Unavailable",
        ]
    );
    let of_one = changes_of(changing(), Some(name("db"))).await;
    assert_eq!(
        of_one,
        ["Owned db", "Present", "Released db", "Unavailable"]
    );
}

#[tokio::test]
async fn a_slow_watcher_is_notified() {
    let (sender, zones) = broadcast::channel(1);
    for _ in 0..2 {
        sender.send(Arc::new(zone())).unwrap();
    }
    let last = watch::stream(watch_of(zones), Some(name("db")))
        .collect::<Vec<_>>()
        .await
        .pop()
        .unwrap();
    let end = last.unwrap_err();
    let sentence = "changes were read too slowly, and some were lost: start the watch again";
    assert_eq!(
        (end.code(), end.message()),
        (Code::ResourceExhausted, sentence)
    );
}

#[tokio::test]
async fn a_watcher_is_freed_when_it_disconnects() {
    let (sender, zones) = broadcast::channel(ZONES_MAX);
    let mut stream = watch::stream(watch_of(zones), None);
    assert!(stream.next().await.unwrap().is_ok());
    assert_eq!(sender.receiver_count(), 1);
    drop(stream);
    assert_eq!(sender.receiver_count(), 0);
}

#[tokio::test]
async fn a_malformed_name_is_not_watched() {
    let request = Request::new(api::WatchRequest {
        name: Some("a.b".to_owned()),
    });
    let refused = api::services_server::Services::watch(&ended(), request)
        .await
        .map(drop)
        .unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
}

#[test]
fn publish_requests_become_published_services() {
    let plain = api::PublishRequest {
        name: "Web".to_owned(),
        port: 80,
        ..api::PublishRequest::default()
    };
    let usual = PublishedService {
        name: name("web"),
        version: None,
        protocol: Protocol::Tcp,
        port: 80,
        labels: BTreeMap::new(),
        ttl_s: 60,
        sharing: Sharing::Owner,
        health: HealthCheck::None,
        target: None,
        proxies_loopback: false,
        has_https_guard: false,
        sends_proxy_header: false,
        keeps_port_open: false,
        sends_identity: false,
    };
    assert_eq!(
        parse_publish(plain.clone()).unwrap(),
        (usual.clone(), vec![])
    );
    let (followed, _) = parse_publish(api::PublishRequest {
        proxy_loopback: true,
        ..plain.clone()
    })
    .unwrap();
    assert_eq!(
        (followed.health, followed.proxies_loopback),
        (HealthCheck::Listening, true)
    );
    let labels = BTreeMap::from([("a".to_owned(), "x=y".to_owned())]);
    let nodes = vec!["b".to_owned(), "10.7.0.3".to_owned()];
    let request = api::PublishRequest {
        version: Some("2".to_owned()),
        protocol: api::Protocol::Udp.into(),
        labels: labels.clone(),
        health: "http:/up".to_owned(),
        ttl_s: 300,
        sharing: api::Sharing::Nodes.into(),
        sharing_nodes: nodes.clone(),
        ..plain.clone()
    };
    let full = PublishedService {
        version: Some("2".parse().unwrap()),
        protocol: Protocol::Udp,
        labels,
        health: "http:/up".parse().unwrap(),
        ttl_s: 300,
        sharing: Sharing::Nodes(vec![]),
        ..usual.clone()
    };
    assert_eq!(parse_publish(request).unwrap(), (full, nodes));
    let to = |health: &str| api::PublishRequest {
        to: Some("Printer.office:80".to_owned()),
        health: health.to_owned(),
        sharing: api::Sharing::Members.into(),
        ..plain.clone()
    };
    let passed_on = PublishedService {
        target: Some("printer.office:80".parse().unwrap()),
        health: HealthCheck::Tcp,
        sharing: Sharing::Members,
        ..usual
    };
    assert_eq!(parse_publish(to("")).unwrap().0, passed_on);
    assert_eq!(
        parse_publish(to("none")).unwrap().0.health,
        HealthCheck::None
    );
    let request = api::UnpublishRequest {
        name: "Web".to_owned(),
        version: Some("2".to_owned()),
    };
    assert_eq!(
        parse_unpublish(&request).unwrap(),
        (name("web"), Some("2".parse().unwrap()))
    );
}

#[test]
fn malformed_requests_to_publish_are_refused() {
    let good = api::PublishRequest {
        name: "web".to_owned(),
        port: 80,
        ..api::PublishRequest::default()
    };
    let text = str::to_owned;
    for request in [
        api::PublishRequest {
            name: text("no.label"),
            ..good.clone()
        },
        api::PublishRequest {
            port: 0,
            ..good.clone()
        },
        api::PublishRequest {
            port: 65_536,
            ..good.clone()
        },
        api::PublishRequest {
            version: Some(text("a b")),
            ..good.clone()
        },
        api::PublishRequest {
            health: text("ping"),
            ..good.clone()
        },
        api::PublishRequest {
            health: text("http:/a\r\nb"),
            ..good.clone()
        },
        api::PublishRequest {
            sharing: api::Sharing::Nodes.into(),
            ..good.clone()
        },
        api::PublishRequest {
            sharing_nodes: vec![text("b")],
            ..good.clone()
        },
        api::PublishRequest {
            sharing: api::Sharing::Nodes.into(),
            sharing_nodes: vec![text("b"); 25],
            ..good.clone()
        },
    ] {
        assert_eq!(
            parse_publish(request.clone()).unwrap_err().code(),
            Code::InvalidArgument,
            "{request:?}"
        );
    }
}
