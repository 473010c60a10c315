//! Visitors reach a shared service through NATs, with a DHT of two implementations or with a
//! gateway.

use std::time::Instant;

use netns_tests::{
    DEADLINE, Echo, Implementation, Internet, LinkConditions, Machine, NatKind, Plan, Router,
    wait_until,
};
use share_netns_tests::{Share, Visitor};

use super::hostile::{add_mesh_address, decode};

const WEB: [&str; 3] = ["web", "--port", "8000"];

fn behind(internet: &Internet, kind: NatKind, name: &str) -> (Router, Machine) {
    let home = internet.home(Plan::new(kind).wire(LinkConditions::delay_ms(10)));
    let machine = home.machine(name);
    (home, machine)
}

/// Opens the link 50 times at once, and uses all connections at the same time.
fn fifty_visitors(internet: &Internet, kind: NatKind, agent: &Share<'_>) {
    let homes: Vec<_> = (0..10).map(|_| internet.home(kind)).collect();
    let machines: Vec<_> = (0..)
        .zip(&homes)
        .map(|(number, home)| home.machine(&format!("v{number}")))
        .collect();
    let link = agent.create(&WEB);
    let start = Instant::now();
    let launched: Vec<_> = machines
        .iter()
        .cycle()
        .take(50)
        .map(|at| (at, Visitor::launch(at, &link, &[])))
        .collect();
    let visitors: Vec<_> = launched
        .into_iter()
        .map(|(at, process)| Visitor::adopt(at, process))
        .collect();
    eprintln!("50 visitors behind {kind:?} took {:?}", start.elapsed());
    std::thread::scope(|scope| {
        for (byte, stream) in (0..).zip(visitors.iter().map(Visitor::must_echo).collect::<Vec<_>>())
        {
            scope.spawn(move || Echo::check(&stream, &[byte; 20_000]));
        }
    });
    let list = agent.list();
    let visits = list
        .as_array()
        .and_then(|all| all.last()?["visits"].as_array())
        .expect("the share is listed");
    assert_eq!(
        visits
            .iter()
            .filter(|visit| visit["connections"] != 0)
            .count(),
        50
    );
}

/// With an exit, a DHT node on that exit reports the owner's mesh address.
fn hides_a_mesh_address_from_the_dht(home: &Router, owner: &Machine, agent: &Share<'_>) {
    let is_named = || {
        let list = agent.list();
        let link = list
            .as_array()
            .and_then(|all| all.last()?["link"].as_str())
            .expect("the share is listed");
        decode(owner, link)
            .windows(4)
            .any(|window| window == home.wan4().octets())
    };
    assert!(
        is_named(),
        "the link must have the address that the DHT reports"
    );
    add_mesh_address(owner, home.wan4());
    assert!(!is_named(), "the link must not have a mesh address");
}

/// One test, because the DHT takes long to start. `cargo xtask bench share` measures how long a
/// visitor waits.
#[test]
fn the_dht_connects_two_homes_without_a_public_member() {
    let internet = Internet::new();
    let dht = internet.mainline();
    for (kind, entry) in [
        (NatKind::LinuxOpenInput, Implementation::Libtorrent),
        (NatKind::PortRestricted, Implementation::Ours),
    ] {
        let [(home, owner), (_other, friend)] = ["owner", "friend"]
            .map(|name| behind(&internet, kind, &format!("{name}{}", entry as u8)));
        owner.up();
        let _echo = Echo::start(&owner, 8000);
        let agent = Share::start(&owner, &dht.entries(entry), &[]);
        let start = Instant::now();
        let link = agent.create(&WEB);
        eprintln!(
            "a link of {} characters took {:?}",
            link.len(),
            start.elapsed()
        );
        let start = Instant::now();
        Visitor::open(&friend, &link, &[]).must_echo();
        eprintln!("{kind:?} took {:?}", start.elapsed());

        owner.json(&["share", "remove", "web"]);
        let late = Visitor::launch(&friend, &link, &[]).done(DEADLINE);
        assert!(late.stderr.contains("stopped sharing"), "{late:?}");
        if kind == NatKind::PortRestricted {
            fifty_visitors(&internet, kind, &agent);
            hides_a_mesh_address_from_the_dht(&home, &owner, &agent);
        }
    }
}

#[test]
fn a_link_and_its_connections_follow_the_owner_to_another_address() {
    let internet = Internet::new();
    let dht = internet.mainline();
    let [(home, owner), (_other, friend)] =
        ["owner", "friend"].map(|name| behind(&internet, NatKind::PortRestricted, name));
    owner.up();
    let _echo = Echo::start(&owner, 8000);
    let mut agent = Share::start(&owner, &dht.entries(Implementation::Ours), &[]);
    let link = agent.create(&WEB);
    let visitor = Visitor::open(&friend, &link, &[]);
    let stream = visitor.must_echo();
    home.renumber();
    let start = Instant::now();
    Echo::check(&stream, b"still there");
    eprintln!("the connection resumed after {:?}", start.elapsed());
    agent.restart();
    Visitor::open(&friend, &link, &[]).must_echo();
    visitor.await_output("reconnected");
    visitor.must_echo();
}

#[test]
fn a_gateway_relays_between_symmetric_nats_until_it_is_switched_off() {
    let internet = Internet::new();
    let [anchor] = internet.anchors(["anchor"]);
    let [(home, owner), (other, friend)] =
        ["owner", "friend"].map(|name| behind(&internet, NatKind::SymRandom, name));
    let gateway = Share::start(&anchor, &[], &[]);
    let (_echo, agent) = join(&owner, &anchor);
    let link = agent.create(&WEB);
    let capture = anchor.capture("udp port 7890");
    let start = Instant::now();
    let visitor = Visitor::open(&friend, &link, &[]);
    let stream = visitor.must_echo();
    eprintln!("the relayed path took {:?}", start.elapsed());
    Echo::check(&stream, &b"plain text".repeat(20_000));
    assert!(
        !capture
            .stop()
            .windows(10)
            .any(|window| window == b"plain text")
    );
    let visit = agent.list()[0]["visits"][0].take();
    assert!(
        visit["way"] == "relayed" && visit["address"] == other.wan4().to_string(),
        "{visit}"
    );

    home.renumber();
    Echo::check(&stream, b"still there");
    fifty_visitors(&internet, NatKind::SymRandom, &agent);

    drop(gateway);
    let _off = Share::start(&anchor, &[], &["--no-gateway"]);
    wait_until("the owner has no gateway", DEADLINE, || {
        agent.list()[0]["problems"].get(0).cloned()
    });
}

#[test]
fn a_gateway_only_introduces_homes_that_can_connect_directly() {
    let internet = Internet::new();
    let [anchor] = internet.anchors(["anchor"]);
    let [(_home, owner), (_other, friend)] =
        ["owner", "friend"].map(|name| behind(&internet, NatKind::LinuxOpenInput, name));
    let gateway = Share::start(&anchor, &[], &[]);
    let (_echo, agent) = join(&owner, &anchor);
    let visitor = Visitor::open(&friend, &agent.create(&WEB), &[]);
    let stream = visitor.must_echo();
    visitor.await_output("direct");
    drop(gateway);
    Echo::check(&stream, b"without the gateway");
    wait_until("the log shows it", DEADLINE, || {
        (agent.list()[0]["visits"][0]["way"] == "direct").then_some(())
    });
}

#[test]
fn visitors_in_the_owners_home_need_no_internet() {
    let internet = Internet::new();
    let home = internet.home(NatKind::PortRestricted);
    let [owner, friend] = ["owner", "friend"].map(|name| home.machine(name));
    owner.up();
    let _echo = Echo::start(&owner, 8000);
    let agent = Share::start(&owner, &[], &[]);
    let link = agent.create(&WEB);
    for machine in [&friend, &owner] {
        Visitor::open(machine, &link, &[]).must_echo();
    }
}

/// Joins the network of a gateway, and starts a service and an agent without a DHT.
pub(super) fn join<'m>(owner: &'m Machine, gateway: &Machine) -> (Echo, Share<'m>) {
    owner.join(&gateway.invite(&[]));
    wait_until("the gateway is announced", DEADLINE, || {
        (owner.hopmesh(&["record", "get", "share/gateway"]).code == Some(0)).then_some(())
    });
    (Echo::start(owner, 8000), Share::start(owner, &[], &[]))
}
