//! Tests values, announcements, and the life of a client.

use std::collections::BTreeSet;
use std::net::UdpSocket;

use overlay::{DhtEvent, DhtRequest};
use wire::rendezvous::{Slot, VALUE_LENGTH_MAX, rendezvous};
use wire::{NetworkSecret, NodeId};

use super::{client, get, network, ping, put, until};
use crate::discovery::dht::{COMMANDS_MAX, Event};

fn slot(day: u64) -> Slot {
    Slot::of_address_record(&NetworkSecret::new(1, [7; 32]), day, &NodeId([1; 32]))
}

#[tokio::test]
async fn one_client_finds_the_value_of_another_and_the_newer_value_wins() {
    let network = network();
    let mut a = client(&network.bootstrap[..2]);
    let mut b = client(&network.bootstrap[18..]);
    let seed = *slot(1).seed();
    assert!(
        get(&mut b, seed).await.is_empty(),
        "the slot must start empty"
    );
    assert!(
        put(&mut a, seed, b"first", 100).await > 10,
        "most nodes must store the value"
    );
    assert_eq!(get(&mut b, seed).await, [b"first"]);
    assert!(
        put(&mut a, seed, b"first", 100).await > 10,
        "the same value must be accepted again"
    );
    let longest = vec![0xff; VALUE_LENGTH_MAX];
    assert!(
        put(&mut b, seed, &longest, 101).await > 10,
        "any client with the seed must be able to write"
    );
    let values = get(&mut a, seed).await;
    assert_eq!(values.last(), Some(&longest));
    assert_eq!(
        put(&mut a, seed, b"old", 99).await,
        0,
        "the nodes must keep the newer value"
    );
    assert_eq!(get(&mut b, seed).await.last(), Some(&longest));
    assert!(
        get(&mut b, *slot(2).seed()).await.is_empty(),
        "another day must have another key"
    );
}

#[tokio::test]
async fn invalid_values_are_refused_locally() {
    let network = network();
    let mut a = client(&network.bootstrap[..1]);
    let seed = *slot(3).seed();
    assert_eq!(
        put(&mut a, seed, &vec![0; VALUE_LENGTH_MAX + 1], 1).await,
        0
    );
    assert_eq!(
        put(&mut a, seed, b"x", u64::MAX).await,
        0,
        "a sequence number beyond BEP 44's 2^63 must be refused"
    );
    assert!(get(&mut a, seed).await.is_empty());
}

#[tokio::test]
async fn members_that_announce_themselves_are_found_while_others_announce() {
    let network = network();
    let mut a = client(&network.bootstrap[..1]);
    let mut b = client(&network.bootstrap[5..6]);
    let info_hash = rendezvous(&NetworkSecret::new(1, [7; 32]), 1);
    assert!(a.command(DhtRequest::Announce {
        info_hash,
        port: 41_820
    }));
    until(&mut a, |event| {
        matches!(event, Event::Announced(true)).then_some(())
    })
    .await;

    assert!(a.command(DhtRequest::Announce {
        info_hash,
        port: 41_820
    }));
    assert!(a.command(DhtRequest::Lookup { info_hash }));
    let mut found = BTreeSet::new();
    let reported = until(&mut a, |event| match event {
        Event::ForNode(DhtEvent::Peers(addresses)) => {
            assert!(
                addresses.iter().all(|address| found.insert(*address)),
                "each address must be reported once"
            );
            None
        }
        Event::Announced(announced) => {
            assert!(announced);
            None
        }
        Event::LookupEnded => Some(found.len()),
        _ => None,
    });
    assert_eq!(reported.await, 1);
    assert!(b.command(DhtRequest::Lookup { info_hash }));
    let addresses = until(&mut b, |event| match event {
        Event::ForNode(DhtEvent::Peers(addresses)) => Some(addresses.clone()),
        _ => None,
    });
    let addresses: Vec<String> = addresses.await.iter().map(ToString::to_string).collect();
    assert_eq!(
        addresses,
        ["127.0.0.1:41820"],
        "expected the observed address with the announced port"
    );
}

#[tokio::test]
async fn a_client_reports_that_it_has_joined_and_which_nodes_can_observe_its_address() {
    let network = network();
    let mut a = client(&network.bootstrap[..1]);
    let entered = |event: &Event| match event {
        Event::ForNode(DhtEvent::State(state)) if state.is_entered => Some(state.clone()),
        _ => None,
    };
    let state = until(&mut a, entered).await;
    assert!(
        state.nodes > 0 && !state.contacts.is_empty() && state.contacts.len() <= 8,
        "{state:?}"
    );
    let (ours, seen) = ping(&state.contacts[0].to_string());
    assert_eq!(seen, ours);
    assert!(a.command(DhtRequest::Refresh));
    let seed = *slot(4).seed();
    assert!(
        put(&mut a, seed, b"x", 1).await > 10,
        "the client must work with a new socket"
    );
}

#[tokio::test]
async fn a_change_of_network_does_not_lose_a_running_request() {
    let network = network();
    let mut a = client(&network.bootstrap[..1]);
    let seed = *slot(6).seed();
    assert!(a.command(DhtRequest::Put {
        seed,
        value: b"x".to_vec(),
        sequence: 1
    }));
    assert!(a.command(DhtRequest::Refresh));

    let stored = until(&mut a, |event| match event {
        Event::ForNode(DhtEvent::Put { nodes, .. }) => Some(*nodes),
        _ => None,
    });
    assert!(stored.await > 10);
}

#[tokio::test]
async fn an_isolated_client_answers_at_once_and_joins_when_a_node_appears() {
    // No process listens on this port. The socket only reserves it for a later node.
    let reserved = UdpSocket::bind("127.0.0.1:0").unwrap();
    let entry = reserved.local_addr().unwrap();
    let mut a = client(&[entry.to_string()]);
    let seed = *slot(5).seed();
    assert_eq!(put(&mut a, seed, b"x", 1).await, 0);
    assert!(get(&mut a, seed).await.is_empty());
    drop(reserved);
    let mut builder = mainline::Dht::builder();
    builder
        .server_mode()
        .no_bootstrap()
        .port(entry.port())
        .bind_address([127, 0, 0, 1].into());
    let _node = builder.build().unwrap();
    until(&mut a, |event| {
        matches!(event, Event::ForNode(DhtEvent::State(state)) if state.is_entered).then_some(())
    })
    .await;
}

#[tokio::test]
async fn excess_commands_are_refused_and_accepted_ones_complete() {
    let network = network();
    let mut a = client(&network.bootstrap[..1]);
    let get = |n: usize| DhtRequest::Get {
        seed: [n as u8; 32],
    };
    let taken = (0..2 * COMMANDS_MAX).filter(|n| a.command(get(*n))).count();
    assert_eq!(
        taken, COMMANDS_MAX,
        "the queue must accept exactly its capacity"
    );
    let mut ended = BTreeSet::new();
    until(&mut a, |event| {
        if let Event::ForNode(DhtEvent::Got { seed }) = event {
            ended.insert(seed[0]);
        }
        (ended.len() == taken).then_some(())
    })
    .await;
}
