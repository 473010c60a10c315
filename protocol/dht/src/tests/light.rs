//! Light clients, and the operations with which nodes find each other.

use std::net::SocketAddrV4;

use super::network::Network;
use super::{SECOND, key};
use crate::ping::Ping;
use crate::{Effort, Event, Id, Item};

/// Adds a light client, and lets it meet some nodes.
pub(super) fn light_host(network: &mut Network) -> SocketAddrV4 {
    let host = network.host();
    network.client(host).rpc.effort = Effort::Light;
    network.finish(host, |client| client.get_peers(Id([0; 20])));
    host
}

#[test]
fn light_lookups_are_cheap_and_find_items_among_dead_nodes() {
    const READS: usize = 20;
    let mut network = Network::new(8, 1000, 0);
    network.kill(30);
    let [owner, reader] = [light_host(&mut network), light_host(&mut network)];
    let item = Item::sign(&key(1), b"", 1, vec![1]);
    network.finish(owner, |client| client.put(item.clone()));

    let before = network.sent;
    for _ in 0..READS {
        network.run_for(5 * SECOND);
        let events = network.finish(reader, |client| client.get_versions(&item.key));
        assert_eq!(
            events,
            [Event::Item(item.clone()), Event::Done { stored: 0 }]
        );
    }

    let queries = (network.sent - before) / READS;
    println!("{queries} queries per lookup");
    assert!(queries < 80);
}

#[test]
fn a_higher_sequence_does_not_hide_another_version() {
    let mut network = Network::new(9, 20, 0);
    let [writer, reader] = [light_host(&mut network), light_host(&mut network)];
    let [older, newer] = [1, 2].map(|sequence| Item::sign(&key(1), b"", sequence, vec![1]));
    network.finish(writer, |client| client.put(older.clone()));

    // Many nodes miss the second write.
    network.loss_percent = 60;
    network.finish(writer, |client| client.put(newer.clone()));
    network.loss_percent = 0;

    let events = network.finish(reader, |client| client.get_versions(&older.key));
    assert_eq!(events.len(), 3, "{events:?}");
    assert!(events.contains(&Event::Item(older)) && events.contains(&Event::Item(newer)));
}

#[test]
fn an_announced_port_is_reported_once() {
    let mut network = Network::new(10, 200, 0);
    let [peer, reader] = [light_host(&mut network), light_host(&mut network)];
    let infohash = Id([3; 20]);
    network.finish(peer, |client| client.announce_peer(infohash, 41_820));

    let events = network.finish(reader, |client| client.get_peers(infohash));
    let announced = SocketAddrV4::new(*peer.ip(), 41_820);
    assert_eq!(
        events,
        [Event::Peers(vec![announced]), Event::Done { stored: 0 }]
    );
}

#[test]
fn a_ping_without_any_answer_forgets_all_nodes() {
    let mut network = Network::new(11, 200, 0);
    let host = light_host(&mut network);
    assert!(network.client(host).nodes().len() > 10);

    network.run_for(5 * SECOND);
    network.kill(100);
    network.finish(host, |client| client.start(Ping::default()));
    assert_eq!(network.client(host).nodes(), []);
}
