//! Clients in a simulated DHT, in virtual time.

mod directory;
mod light;
mod network;
mod node;
mod slot;

use std::collections::BTreeSet;
use std::net::SocketAddrV4;
use std::time::Duration;

use ed25519_dalek::SigningKey;

use crate::limits::{QUERY_SLOW, RATE_WINDOW};
use crate::{Event, Id, Item, Output, Topic};
use network::Network;

const UNIX: u64 = 1_800_000_000;
const MAILBOX: Id = Id([7; 20]);
const SECOND: Duration = Duration::from_secs(1);

fn key(number: u8) -> SigningKey {
    SigningKey::from_bytes(&[number; 32])
}

#[test]
fn ids_match_the_vectors_of_bep_42() {
    let vectors = [
        ("124.31.75.21", 1, 0x5f_bfbf),
        ("21.75.31.124", 86, 0x5a_3ce9),
        ("43.213.53.83", 90, 0xe5_6f6c),
    ];
    for (ip, last, prefix) in vectors {
        assert_eq!(
            Id([last; 20]).bound_to(ip.parse().unwrap()).prefix() >> 43,
            prefix >> 3
        );
    }
}

#[test]
fn a_client_without_operations_is_silent_and_answers_no_query() {
    let mut network = Network::new(1, 20, 0);
    let host = network.host();
    let now = network.now;
    let ping = b"d1:ad2:id20:abcdefghij0123456789e1:q4:ping1:t4:aaaa1:y1:qe";
    network.client(host).handle_datagram(host, ping, now);
    assert_eq!(network.client(host).poll_output(now), Output::Wait(None));
}

#[test]
fn items_are_found_on_a_slow_link_and_among_dead_nodes() {
    for (delay, dead_percent) in [(2 * QUERY_SLOW, 0), (Duration::ZERO, 40)] {
        let mut network = Network::new(2, 1000, 0);
        network.extra_delay = delay;
        network.kill(dead_percent);
        let [owner, reader] = [network.host(), network.host()];
        let item = Item::sign(&key(1), b"", 1, vec![1]);
        network.finish(owner, |client| client.put(item.clone()));
        assert_eq!(
            network.finish(reader, |client| client.get(&item.key, b""))[0],
            Event::Item(item)
        );
        assert_eq!(network.client(reader).reflexive(), Some(reader));
    }
}

#[test]
fn operations_end_when_no_node_answers() {
    let mut network = Network::new(3, 20, 0);
    network.kill(100);
    let host = network.host();
    let events = network.finish(host, |client| client.search(Topic::new("chess"), UNIX));
    assert_eq!(events, [Event::Done { stored: 0 }]);
}

#[test]
fn damaged_responses_never_yield_a_wrong_item() {
    let mut network = Network::new(4, 200, 0);
    let owner = network.host();
    let topic = Topic::new("chess");
    let item = Item::sign(&key(1), topic.salt(), 1, vec![1; 100]);
    network.finish(owner, |client| client.put(item.clone()));
    network.finish(owner, |client| client.enlist(topic, &item.key, UNIX));
    network.damage_percent = 50;
    let mut found = 0;
    for _ in 0..20 {
        let reader = network.host();
        let events = network.finish(reader, |client| client.search(topic, UNIX));
        assert!(
            events
                .iter()
                .rev()
                .skip(1)
                .all(|event| *event == Event::Item(item.clone()))
        );
        found += events.len() - 1;
    }
    assert!(found > 15, "{found}");
}

#[test]
fn a_busy_client_stays_below_the_rate_limit_of_libtorrent() {
    let mut network = Network::new(5, 8, 0);
    let owner = network.host();
    for number in 0..10 {
        network.finish(owner, |client| {
            client.enlist(Topic::new("chess"), &[number; 32], UNIX)
        });
    }
    // The simulated nodes panic where libtorrent would ban us.
    assert!(network.now - network.start > RATE_WINDOW);
}

#[test]
fn an_idle_mailbox_is_cheap_and_reports_visitors_quickly() {
    for seed in 0..3 {
        let (mut network, owner) = watched(seed);
        let before = network.sent;
        network.run_for(600 * SECOND);
        let rate = (network.sent - before) as f64 / 600.0;
        let delays = [1, 50, 1].map(|count| announce(&mut network, owner, count, 0));
        network.run_for(60 * SECOND);
        let later = [-10, 10].map(|skew| announce(&mut network, owner, 1, skew));
        println!("{rate:.2} queries a second; 1, 50 and 1 visitors: {delays:?}; later: {later:?}");
        assert!(rate < 3.0 && delays.iter().chain(&later).all(|delay| *delay < 2 * SECOND));
    }
}

#[test]
fn a_visitor_with_a_wrong_clock_is_noticed() {
    let (mut network, owner) = watched(6);
    assert!(announce(&mut network, owner, 1, -1_000_000) < 4 * SECOND);
}

#[test]
fn polling_detects_a_new_address_and_survives_an_outage() {
    let (mut network, old) = watched(7);
    let owner = network.roam(old);
    network.run_for(4 * SECOND);
    assert_eq!(network.client(owner).reflexive(), Some(owner));
    network.loss_percent = 100;
    network.run_for(60 * SECOND);
    network.loss_percent = 0;
    assert!(announce(&mut network, owner, 1, 0) < 7 * SECOND);
}

fn watched(seed: u64) -> (Network, SocketAddrV4) {
    let mut network = Network::new(seed, 500, 0);
    let owner = network.host();
    let now = network.now;
    network.client(owner).watch(MAILBOX, UNIX, now);
    network.run_for(3 * SECOND);
    (network, owner)
}

/// The time from the start of new visitors until the owner has noticed all of them.
fn announce(network: &mut Network, owner: SocketAddrV4, count: usize, skew: i64) -> Duration {
    let started = network.now;
    let clock = (UNIX + (started - network.start).as_secs()).saturating_add_signed(skew);
    let mut waiting: BTreeSet<_> = (0..count).map(|_| network.host()).collect();
    for visitor in &waiting {
        network.client(*visitor).announce(MAILBOX, clock);
    }
    while !waiting.is_empty() {
        if let (host, Event::Visitor(visitor)) = network.next_event(started + 20 * SECOND).unwrap()
        {
            assert_eq!(host, owner);
            waiting.remove(&visitor);
        }
    }
    network.now - started
}
