//! Tests the client against other implementations on loopback: twenty nodes of the `mainline`
//! crate, and libtorrent.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "a test waits for one event among all others"
)]

mod libtorrent;
mod queries;

use std::net::Ipv4Addr;
use std::time::Duration;

use config::HostPort;
use mainline::Testnet;
use node::{DhtEvent, DhtRequest};
use tokio::net::UdpSocket;

use super::{Dht, Settings};

/// Number of nodes: the size of the closest set of a lookup, so that most nodes store each value.
const NODES: usize = 20;
/// Timeout for events.
const PATIENCE: Duration = Duration::from_secs(60);

/// Starts the nodes, which stop when the value is dropped.
fn network() -> Testnet {
    Testnet::builder(NODES).build().unwrap()
}

/// A client with its socket.
struct Client {
    dht: Dht,
    socket: UdpSocket,
}

/// Starts a client with these bootstrap nodes.
async fn client(entries: &[String]) -> Client {
    let bootstrap: Vec<HostPort> = entries.iter().map(|entry| entry.parse().unwrap()).collect();
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.writable().await.unwrap();
    let dht = Dht::new(Settings {
        bootstrap: Some(bootstrap),
        contacts: vec![],
    });
    Client { dht, socket }
}

/// Like [`client`], but waits until a node has answered, as the Node does.
async fn entered(entries: &[String]) -> Client {
    let mut client = client(entries).await;
    client.enter().await;
    client
}

impl Client {
    async fn next(&mut self) -> DhtEvent {
        let mut buffer = [0; 2048];
        loop {
            let send = |to, query: &[u8]| _ = self.socket.try_send_to(query, to);
            if let Some(event) = self.dht.poll_event(send) {
                return event;
            }
            let deadline = self.dht.deadline();
            let timer = deadline.map(|at| tokio::time::sleep_until(at.into()));
            tokio::select! {
                Ok((length, from)) = self.socket.recv_from(&mut buffer) => self.dht.handle_datagram(from, &buffer[..length]),
                () = self.dht.resolve() => {}
                () = crate::sync::or_pending(timer) => {}
            }
        }
    }

    /// Waits for an event for which `wanted` returns a value, and returns that value.
    async fn until<T>(&mut self, mut wanted: impl FnMut(DhtEvent) -> Option<T>) -> T {
        let found = async {
            loop {
                if let Some(found) = wanted(self.next().await) {
                    return found;
                }
            }
        };
        tokio::time::timeout(PATIENCE, found)
            .await
            .expect("the event must arrive in time")
    }

    async fn enter(&mut self) -> node::DhtState {
        self.until(|event| match event {
            DhtEvent::State(state) if state.is_entered => Some(state),
            _ => None,
        })
        .await
    }

    /// Stores a value and returns the number of nodes that accepted it.
    async fn put(&mut self, seed: [u8; 32], value: &[u8], sequence: u64) -> u32 {
        self.dht.handle_request(DhtRequest::Put {
            seed,
            value: value.to_vec(),
            sequence,
        });
        self.until(|event| match event {
            DhtEvent::Put { seed: of, nodes } if of == seed => Some(nodes),
            _ => None,
        })
        .await
    }

    /// All values under a key, sorted.
    async fn get(&mut self, seed: [u8; 32]) -> Vec<Vec<u8>> {
        self.dht.handle_request(DhtRequest::Get { seed });
        let mut values = Vec::new();
        self.until(|event| match event {
            DhtEvent::Value { seed: of, bytes } if of == seed => {
                values.push(bytes);
                None
            }
            DhtEvent::Got { seed: of } if of == seed => Some(()),
            _ => None,
        })
        .await;
        values.sort();
        values
    }

    /// Repeats a request until `wanted` returns a value, while another client does its work.
    async fn insist<T>(
        &mut self,
        request: DhtRequest,
        other: &mut Self,
        mut wanted: impl FnMut(DhtEvent) -> Option<T>,
    ) -> T {
        let mut repetitions = tokio::time::interval(Duration::from_secs(1));
        for _ in 0..PATIENCE.as_secs() {
            tokio::select! {
                found = self.until(&mut wanted) => return found,
                () = other.until(|_| None) => {}
                _ = repetitions.tick() => self.dht.handle_request(request.clone()),
            }
        }
        panic!("the event must arrive in time")
    }
}

/// Checks the uses of a DHT other than reading and storing: addresses, announcements and slots.
async fn check_meeting(entries: [&[String]; 2]) {
    let [mut a, mut b] = [entered(entries[0]).await, entered(entries[1]).await];
    let seen = b.insist(DhtRequest::Ping, &mut a, |event| match event {
        DhtEvent::Observed { address, .. } => Some(address),
        _ => None,
    });
    assert_eq!(seen.await.port(), b.socket.local_addr().unwrap().port());

    let (info_hash, port) = ([5; 20], 41_820);
    a.dht
        .handle_request(DhtRequest::Announce { info_hash, port });
    let found = b.insist(
        DhtRequest::Lookup { info_hash },
        &mut a,
        |event| match event {
            DhtEvent::Peers(addresses) => addresses.first().map(ToString::to_string),
            _ => None,
        },
    );
    assert_eq!(found.await, "127.0.0.1:41820");

    // A call, and its answer in the same slot.
    let (seed, interval) = ([6; 32], Some(Duration::from_millis(400)));
    let listen = DhtRequest::Listen { seed, interval };
    a.dht.handle_request(listen.clone());
    b.dht.handle_request(listen.clone());
    for tag in [1, 2] {
        a.dht.handle_request(DhtRequest::Write {
            seed,
            value: vec![tag as u8; 352],
            sequence: 1 << 50,
            tag,
        });
        let read = b.insist(listen.clone(), &mut a, |event| match event {
            DhtEvent::Value { bytes, .. } => Some(bytes),
            _ => None,
        });
        assert_eq!(read.await, [tag as u8; 352]);

        let writer = b.insist(
            DhtRequest::Confirm { seed, tag },
            &mut a,
            |event| match event {
                DhtEvent::Confirmed { tag, ip } => Some((tag, ip)),
                _ => None,
            },
        );
        assert_eq!(writer.await, (tag, Ipv4Addr::LOCALHOST));
        std::mem::swap(&mut a, &mut b);
    }
}
