//! Tests the client against other implementations on loopback: twenty nodes of the `mainline`
//! crate, and libtorrent.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "a test waits for one event among all others"
)]

mod libtorrent;
mod queries;

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use config::HostPort;
use mainline::Testnet;
use overlay::{DhtEvent, DhtRequest};
use wire::bep5::{PingAnswer, write_ping};

use super::{Dht, Event, Settings};

/// Number of nodes: the size of the closest set of a lookup, so that most nodes store each value.
const NODES: usize = 20;
/// Timeout for events.
const PATIENCE: Duration = Duration::from_secs(60);

/// Starts the nodes, which stop when the value is dropped.
fn network() -> Testnet {
    Testnet::builder(NODES).build().unwrap()
}

/// Starts a client with these bootstrap nodes.
fn client(entries: &[String]) -> Dht {
    let bootstrap: Vec<HostPort> = entries.iter().map(|entry| entry.parse().unwrap()).collect();
    Dht::start(Settings {
        bootstrap: Some(bootstrap),
        contacts: vec![],
        bind: Ipv4Addr::LOCALHOST,
    })
}

/// Waits for an event for which `wanted` returns a value, and returns that value.
async fn until<T>(dht: &mut Dht, mut wanted: impl FnMut(&Event) -> Option<T>) -> T {
    let found = async {
        loop {
            if let Some(found) = wanted(&dht.next().await) {
                return found;
            }
        }
    };
    tokio::time::timeout(PATIENCE, found)
        .await
        .expect("the event must arrive in time")
}

/// Stores a value and returns the number of nodes that accepted it.
async fn put(dht: &mut Dht, seed: [u8; 32], value: &[u8], sequence: u64) -> u32 {
    assert!(dht.command(DhtRequest::Put {
        seed,
        value: value.to_vec(),
        sequence
    }));
    until(dht, |event| match event {
        Event::ForNode(DhtEvent::Put { seed: of, nodes }) if *of == seed => Some(*nodes),
        _ => None,
    })
    .await
}

/// All values of a slot, sorted.
async fn get(dht: &mut Dht, seed: [u8; 32]) -> Vec<Vec<u8>> {
    assert!(dht.command(DhtRequest::Get { seed }));
    let mut values = Vec::new();
    until(dht, |event| match event {
        Event::ForNode(DhtEvent::Value { seed: of, bytes }) if *of == seed => {
            values.push(bytes.clone());
            None
        }
        Event::ForNode(DhtEvent::Got { seed: of }) if *of == seed => Some(()),
        _ => None,
    })
    .await;
    values.sort();
    values
}

/// Pings a DHT node from a new socket. Returns the address of the socket, and the address that the
/// node sees.
fn ping(node: &str) -> (SocketAddr, SocketAddr) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
        .send_to(&write_ping(*b"hop!", b"abcdefghij0123456789"), node)
        .unwrap();
    let mut buffer = [0; 2048];
    let (length, from) = socket.recv_from(&mut buffer).unwrap();
    assert_eq!(from, node.parse().unwrap());
    let answer = PingAnswer::parse(&buffer[..length]).unwrap();
    assert_eq!(answer.transaction, *b"hop!");
    (
        socket.local_addr().unwrap(),
        answer.observed.socket_address(),
    )
}
