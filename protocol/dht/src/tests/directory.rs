//! The directory among honest and lying nodes.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use super::network::Network;
use super::{UNIX, key};
use crate::limits::PATHS;
use crate::topic::encode_pointer;
use crate::{Entries, Entry, Event, Id, Item, Topic};

type List = BTreeMap<[u8; 32], Entry>;

#[test]
#[ignore = "slow: `cargo xtask test` runs it"]
fn thirty_percent_liars_spoil_at_most_one_search_in_a_hundred() {
    assert!(right_searches(PATHS) >= 99);
}

#[test]
#[ignore = "slow: `cargo xtask test` runs it"]
fn thirty_percent_liars_defeat_a_single_path_search() {
    assert!(right_searches(1) < 50);
}

#[test]
#[ignore = "slow: `cargo xtask test` runs it"]
fn a_topic_holds_many_owners_and_one_host_cannot_fill_the_result() {
    let mut network = Network::new(1, 1000, 0);
    let topic = Topic::new("chess");
    let spammer = network.host();
    for number in 0..50 {
        network.finish(spammer, |client| client.enlist(topic, &[number; 32], UNIX));
    }
    let owners = (0..50).map(|number| {
        let owner = network.host();
        (
            publish(&mut network, owner, topic, number, 1).key,
            entry(number, 1),
        )
    });
    let expected: List = owners.collect();
    let before = (network.sent, network.now);
    assert_eq!(
        search(&mut network, Topic::new(" Chess"), PATHS, UNIX),
        expected
    );
    println!(
        "{} queries in {:?}",
        network.sent - before.0,
        network.now - before.1
    );
    assert_eq!(
        search(&mut network, Topic::new("go"), PATHS, UNIX),
        List::new()
    );
}

#[test]
fn owners_behind_one_address_are_listed_until_their_entries_expire() {
    let mut network = Network::new(2, 200, 0);
    let topic = Topic::new("chess");
    let owner = network.host();
    for number in 0..3 {
        publish(&mut network, owner, topic, number, 1);
    }
    for (clock, count) in [(UNIX - 600, 3), (UNIX + 999, 3), (UNIX + 1000, 0)] {
        assert_eq!(search(&mut network, topic, PATHS, clock).len(), count);
    }
}

/// Of 100 searches by new clients in ten DHTs, the number that return exactly the current entries.
fn right_searches(paths: usize) -> usize {
    let mut right = 0;
    let mut queries = 0;
    for seed in 0..10 {
        let mut network = Network::new(seed, 1000, 300);
        let topic = Topic::new(&format!("topic {seed}"));
        let expected = populate(&mut network, topic);
        let before = network.sent;
        for _ in 0..10 {
            let found = search(&mut network, topic, paths, UNIX);
            // Even a search that fails must not give a name to another key or link.
            for (owner, found) in &found {
                let number = found.link[0];
                assert!(
                    number < 4 && key(number).verifying_key().as_bytes() == owner,
                    "seed {seed}"
                );
                assert!(
                    [entry(number, 1), entry(number, 2)].contains(found),
                    "seed {seed}"
                );
            }
            right += usize::from(found == expected);
        }
        queries += network.sent - before;
    }
    println!("{paths} paths: {right} searches are right, with {queries} queries in total");
    right
}

/// Four owners claim one name. Three update their entries, and one withdraws. The liars know all
/// old entries.
fn populate(network: &mut Network, topic: Topic) -> List {
    let mut expected = List::new();
    for number in 0..4 {
        let owner = network.host();
        let old = publish(network, owner, topic, number, 1);
        if number == 0 {
            network.finish(owner, |client| {
                client.put(Entry::tombstone(&key(number), topic, 2))
            });
        } else {
            expected.insert(
                publish(network, owner, topic, number, 2).key,
                entry(number, 2),
            );
        }
        let usurper = entry(99, 9).sign(&key(99), topic, 9).unwrap();
        let forged = Item {
            key: old.key,
            ..usurper.clone()
        };
        // An invented pointer with the owner's address and tag.
        let mut invented = old.target();
        invented.0[2..].copy_from_slice(&Id::of(&[&old.key]).0[2..]);
        let (tag, ports) = encode_pointer(invented);
        let peer = |port| SocketAddrV4::new(*owner.ip(), port);
        let liars = &mut network.conspiracy;
        liars
            .peers
            .entry(topic.list(UNIX))
            .or_default()
            .push(peer(tag));
        liars
            .peers
            .insert(topic.pointer(tag), ports.into_iter().map(peer).collect());
        liars.items.insert(invented, vec![usurper.clone()]);
        liars.items.insert(old.target(), vec![old, usurper, forged]);
    }
    expected
}

fn entry(owner: u8, sequence: u8) -> Entry {
    Entry {
        title: "Chess for beginners".into(),
        expires: UNIX + 1000,
        link: vec![owner, sequence],
        join: None,
    }
}

fn publish(
    network: &mut Network,
    host: SocketAddrV4,
    topic: Topic,
    owner: u8,
    sequence: u8,
) -> Item {
    let item = entry(owner, sequence)
        .sign(&key(owner), topic, sequence.into())
        .unwrap();
    network.finish(host, |client| client.put(item.clone()));
    network.finish(host, |client| client.enlist(topic, &item.key, UNIX));
    item
}

fn search(network: &mut Network, topic: Topic, paths: usize, clock: u64) -> List {
    let reader = network.host();
    let mut entries = Entries::default();
    network.client(reader).rpc.paths = paths;
    for event in network.finish(reader, |client| client.search(topic, clock)) {
        if let Event::Item(item) = event {
            entries.update(&item, clock);
        }
    }
    entries.0
}
