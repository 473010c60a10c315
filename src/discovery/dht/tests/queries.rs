//! Tests values, announcements, and the life of a client.

use std::collections::BTreeSet;
use std::net::UdpSocket;

use node::{DhtEvent, DhtRequest};
use wire::rendezvous::{Slot, VALUE_LENGTH_MAX};
use wire::{NetworkSecret, NodeId};

use super::{check_meeting, client, entered, network};

/// A value goes to at least this many nodes.
const NEIGHBOURS: u32 = 8;

fn slot(day: u64) -> Slot {
    Slot::of_address_record(&NetworkSecret::new(1, [7; 32]), day, &NodeId([1; 32]))
}

#[tokio::test]
async fn one_client_finds_the_value_of_another_and_the_newer_value_wins() {
    let network = network();
    let mut a = entered(&network.bootstrap[..2]).await;
    let mut b = entered(&network.bootstrap[18..]).await;
    let seed = *slot(1).seed();
    assert!(b.get(seed).await.is_empty(), "the slot must start empty");
    assert!(
        a.put(seed, b"first", 100).await >= NEIGHBOURS,
        "the closest nodes must store the value"
    );
    assert_eq!(b.get(seed).await, [b"first"]);
    assert!(
        a.put(seed, b"first", 100).await >= NEIGHBOURS,
        "the same value must be accepted again"
    );
    let longest = vec![0xff; VALUE_LENGTH_MAX];
    assert!(
        b.put(seed, &longest, 101).await >= NEIGHBOURS,
        "any client with the seed must be able to write"
    );
    let values = a.get(seed).await;
    assert_eq!(values.last(), Some(&longest));
    assert_eq!(
        a.put(seed, b"old", 99).await,
        0,
        "the nodes must keep the newer value"
    );
    assert_eq!(b.get(seed).await.last(), Some(&longest));
    assert!(
        b.get(*slot(2).seed()).await.is_empty(),
        "another day must have another key"
    );
}

#[tokio::test]
async fn invalid_values_are_refused_locally() {
    let network = network();
    let mut a = entered(&network.bootstrap[..1]).await;
    let seed = *slot(3).seed();
    assert_eq!(a.put(seed, &vec![0; VALUE_LENGTH_MAX + 1], 1).await, 0);
    assert_eq!(
        a.put(seed, b"x", u64::MAX).await,
        0,
        "a sequence number beyond BEP 44's 2^63 must be refused"
    );
    assert!(a.get(seed).await.is_empty());
}

#[tokio::test]
async fn two_clients_meet() {
    let network = network();
    check_meeting([&network.bootstrap[..1], &network.bootstrap[5..6]]).await;
}

#[tokio::test]
async fn a_change_of_network_does_not_lose_a_running_request() {
    let network = network();
    let mut a = entered(&network.bootstrap[..1]).await;
    a.dht.handle_request(DhtRequest::Put {
        seed: *slot(6).seed(),
        value: b"x".to_vec(),
        sequence: 1,
    });
    a.dht.handle_request(DhtRequest::Refresh);

    let stored = a.until(|event| match event {
        DhtEvent::Put { nodes, .. } => Some(nodes),
        _ => None,
    });
    assert!(stored.await >= NEIGHBOURS);
}

#[tokio::test]
async fn an_isolated_client_answers_at_once_and_joins_when_a_node_appears() {
    // No process listens on this port. The socket only reserves it for a later node.
    let reserved = UdpSocket::bind("127.0.0.1:0").unwrap();
    let entry = reserved.local_addr().unwrap();
    let mut a = client(&[entry.to_string()]).await;
    let seed = *slot(5).seed();
    assert_eq!(a.put(seed, b"x", 1).await, 0);
    assert!(a.get(seed).await.is_empty());

    drop(reserved);
    let mut builder = mainline::Dht::builder();
    builder
        .server_mode()
        .no_bootstrap()
        .port(entry.port())
        .bind_address([127, 0, 0, 1].into());
    let _node = builder.build().unwrap();
    let contacts = a.enter().await.contacts;
    assert_eq!(
        Vec::from_iter(contacts.iter().map(|it| it.port())),
        [entry.port()]
    );
}

#[tokio::test]
async fn every_request_of_a_flood_ends() {
    let network = network();
    let mut a = entered(&network.bootstrap[..1]).await;
    for n in 0..100 {
        a.dht.handle_request(DhtRequest::Get { seed: [n; 32] });
    }
    let mut ended = BTreeSet::new();
    a.until(|event| {
        if let DhtEvent::Got { seed } = event {
            ended.insert(seed[0]);
        }
        (ended.len() == 100).then_some(())
    })
    .await;
}
