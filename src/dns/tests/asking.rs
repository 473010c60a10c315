//! Tests names that this node does not know: their queries wait for answers from other nodes,
//! without delaying other queries.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use node::Zone;
use tokio::sync::mpsc;

use super::{Served, ask, hear, laptop, outcome, question, say, world};
use crate::dns::{Dns, Domain, Forwarding, LookupRequest};
use crate::error::{CallError, CallErrorKind};

const SERVFAIL: u8 = 2;
const NXDOMAIN: u8 = 3;

/// A server that knows only the nodes in its zone, and the lookups that it requests from other
/// nodes.
fn served() -> (Served, mpsc::Receiver<LookupRequest>) {
    let (v4, v6) = world::RANGES;
    let zone = Zone {
        known: wire::Shard::NOTHING,
        ..world::home()
    };
    let domain = Domain::new(
        &zone.network,
        "internal",
        v4.parse().unwrap(),
        v6.parse().unwrap(),
    )
    .unwrap();
    let zone = Arc::new(ArcSwap::from_pointee(zone));
    let (asks, asked) = mpsc::channel(256);
    let mut dns = Dns::start(zone.clone(), domain, asks, Forwarding::default()).unwrap();
    dns.rebind(["127.0.0.1:0".parse().unwrap()], false);
    let address = dns.addresses()[0];
    (Served { zone, dns, address }, asked)
}

/// A zone with a service that the server does not know.
fn found(service: &str) -> Result<Arc<Zone>, CallError> {
    let mut zone = world::home();
    zone.services.clear();
    world::add_service(&mut zone, service, [world::instance("nas", 80)]);
    Ok(Arc::new(zone))
}

fn nothing() -> Result<Arc<Zone>, CallError> {
    Ok(Arc::new(Zone {
        services: [].into(),
        ..world::home()
    }))
}

fn service(id: u16, name: &[u8]) -> Vec<u8> {
    question(id, &[name, b"home", b"internal"])
}

#[test]
fn a_pending_lookup_does_not_block_other_queries() {
    let (served, mut asked) = served();
    let waiting = served.udp();
    let other = served.udp();
    waiting.send(&service(1, b"far")).unwrap();
    let first = asked.blocking_recv().unwrap();
    assert_eq!(first.name.as_str(), "far");
    assert_eq!(
        outcome(&ask(&other, &laptop(2))),
        (0, 1),
        "other queries must be answered meanwhile"
    );
    assert_eq!(
        outcome(&ask(&other, &service(3, b"web"))),
        (0, 2),
        "services in the zone must be answered meanwhile"
    );
    first.reply.send(found("far")).unwrap();
    let mut answer = [0; 1232];
    let length = waiting.recv(&mut answer).unwrap();
    assert_eq!((answer[1], outcome(&answer[..length])), (1, (0, 1)));
}

#[test]
fn a_tcp_query_also_waits_for_the_lookup() {
    let (served, mut asked) = served();
    let mut stream = served.tcp();
    say(&mut stream, &service(1, b"far"));
    asked
        .blocking_recv()
        .unwrap()
        .reply
        .send(found("far"))
        .unwrap();
    assert_eq!(outcome(&hear(&mut stream)), (0, 1));
}

#[test]
fn a_negative_lookup_gives_nxdomain_and_a_failed_one_servfail() {
    let (served, mut asked) = served();
    let udp = served.udp();
    udp.send(&service(1, b"nowhere")).unwrap();
    asked
        .blocking_recv()
        .unwrap()
        .reply
        .send(nothing())
        .unwrap();
    let mut answer = [0; 1232];
    let length = udp.recv(&mut answer).unwrap();
    assert_eq!(outcome(&answer[..length]), (NXDOMAIN, 0));
    udp.send(&service(2, b"unclear")).unwrap();
    asked
        .blocking_recv()
        .unwrap()
        .reply
        .send(Err(CallError::new(CallErrorKind::Timeout, "no answer")))
        .unwrap();
    let length = udp.recv(&mut answer).unwrap();
    assert_eq!(outcome(&answer[..length]), (SERVFAIL, 0));
    // No answer arrives.
    let began = Instant::now();
    udp.send(&service(3, b"silent")).unwrap();
    let ask = asked.blocking_recv().unwrap();
    let length = udp.recv(&mut answer).unwrap();
    assert_eq!(outcome(&answer[..length]), (SERVFAIL, 0));
    assert!((Duration::from_secs(2)..Duration::from_secs(20)).contains(&began.elapsed()));
    drop(ask);
}

#[test]
fn names_that_depend_on_a_service_look_up_that_service() {
    let (served, mut asked) = served();
    let udp = served.udp();
    let below: [&[&[u8]]; 5] = [
        &[b"far", b"nas"],
        &[b"nas", b"far"],
        &[b"v2", b"far"],
        &[b"_far", b"_tcp"],
        &[b"far on nas", b"_far", b"_tcp"],
    ];
    for (id, labels) in below.into_iter().enumerate() {
        let labels: Vec<&[u8]> = labels
            .iter()
            .copied()
            .chain([&b"home"[..], b"internal"])
            .collect();
        udp.send(&question(id as u16, &labels)).unwrap();
        let ask = asked.blocking_recv().unwrap();
        assert_eq!(ask.name.as_str(), "far", "{labels:?}");
        ask.reply.send(found("far")).unwrap();
        udp.recv(&mut [0; 1232]).unwrap();
    }
    for known in [
        laptop(1),
        question(2, &[b"home", b"internal"]),
        question(
            3,
            &[b"_services", b"_dns-sd", b"_udp", b"home", b"internal"],
        ),
    ] {
        let answer = ask(&udp, &known);
        assert_ne!(outcome(&answer).0, SERVFAIL);
    }
    assert!(asked.try_recv().is_err());
}

#[test]
fn pending_queries_are_limited() {
    let (served, mut asked) = served();
    let udp = served.udp();
    let other = served.udp();
    for id in 0..300 {
        udp.send(&service(id, format!("far-{id}").as_bytes()))
            .unwrap();
        // Wait until the server has read it: a burst can overflow the socket's buffer.
        assert_eq!(outcome(&ask(&other, &laptop(id))), (0, 1));
    }
    let mut answer = [0; 1232];
    for _ in 0..300 - 256 {
        let length = udp.recv(&mut answer).unwrap();
        assert_eq!(outcome(&answer[..length]), (SERVFAIL, 0));
    }
    for _ in 0..256 {
        let ask = asked.blocking_recv().unwrap();
        ask.reply.send(found(ask.name.as_str())).unwrap();
        let length = udp.recv(&mut answer).unwrap();
        assert_eq!(outcome(&answer[..length]), (0, 1));
    }
}
