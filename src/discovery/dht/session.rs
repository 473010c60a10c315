//! Connects the sans-IO client of the crate `dht` to a socket, and translates the Node's requests
//! into its operations.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::time::{Duration, Instant};

use config::HostPort;
use dht::limits::DATAGRAM_BYTES_MAX;
use dht::{Client, Effort, Event, Id, Item, Operation, Output, ROUTERS};
use ed25519_dalek::SigningKey;
use overlay::{DhtEvent, DhtRequest, DhtState};
use platform::mark::mark;
use platform::{clock, entropy};
use tokio::net::UdpSocket;
use tokio::task::JoinSet;
use wire::Candidate;
use wire::rendezvous::VALUE_LENGTH_MAX;

use super::{CONTACTS_MAX, Events, Settings};
use crate::discovery::seeds;

/// A client with its socket.
pub(super) struct Session {
    socket: UdpSocket,
    client: Client,
    events: Events,
    bootstrap: Vec<SocketAddrV4>,
    /// The first lookup, until it has ended.
    entering: Option<Operation>,
    refreshed: Instant,
    requests: BTreeMap<Operation, DhtRequest>,
}

impl Session {
    /// Resolves the bootstrap nodes, opens a socket, and starts to look for further nodes.
    pub(super) async fn open(settings: &Settings, events: Events) -> io::Result<Self> {
        // Each session resolves the names again, because a machine may boot before its network is
        // up.
        let bootstrap = resolve(settings.bootstrap.as_deref()).await;

        let socket = UdpSocket::bind((settings.bind, 0)).await?;
        // The DHT helps to find other nodes, including the exit, so its datagrams must not be
        // routed through the exit.
        mark(&socket)?;

        let mut client = Client::with_effort(entropy::seed(), Effort::Light);
        client.add_nodes(&bootstrap);
        client.add_hints(&settings.contacts);
        let entering = Some(client.refresh());

        Ok(Self {
            socket,
            client,
            events,
            bootstrap,
            entering,
            refreshed: clock::now(),
            requests: BTreeMap::new(),
        })
    }

    /// Starts the operation for a request. An invalid request fails at once.
    pub(super) fn start(&mut self, request: DhtRequest) {
        let operation = match request {
            DhtRequest::Put {
                seed,
                ref value,
                sequence,
            } => {
                let Some(item) = sign(&seed, value, sequence) else {
                    return self.events.finish(&request, 0);
                };
                self.client.put(item)
            }
            DhtRequest::Get { seed } => self
                .client
                .get_versions(SigningKey::from_bytes(&seed).verifying_key().as_bytes()),
            DhtRequest::Announce { info_hash, port } => {
                self.client.announce_peer(Id(info_hash), port)
            }
            DhtRequest::Lookup { info_hash } => self.client.get_peers(Id(info_hash)),
            DhtRequest::Refresh => return,
        };
        self.requests.insert(operation, request);
    }

    /// Waits for a datagram and passes it to the client. Cancel-safe.
    pub(super) async fn receive(&mut self) {
        let mut buffer = [0; DATAGRAM_BYTES_MAX];
        // On Windows, an error reports that an earlier query was refused. That query times out.
        if let Ok((length, SocketAddr::V4(from))) = self.socket.recv_from(&mut buffer).await {
            self.client
                .handle_datagram(from, &buffer[..length], clock::now());
        }
    }

    /// Sends the client's datagrams and reports its events. Returns the time for the next call.
    pub(super) async fn flush(&mut self, refresh_interval: Duration) -> Instant {
        if clock::now() >= self.refreshed + refresh_interval {
            self.refreshed = clock::now();
            self.client.refresh();
        }
        let next_refresh = self.refreshed + refresh_interval;

        loop {
            match self.client.poll_output(clock::now()) {
                Output::Send { to, datagram } => {
                    if let Err(error) = self.socket.send_to(&datagram, to).await {
                        tracing::trace!(%to, %error, "cannot send a query to the DHT");
                    }
                }
                Output::Event(operation, event) => self.handle_event(operation, event),
                // The Node needs the address of its own socket, not of this one.
                Output::Reflexive(_) => {}
                Output::Wait(Some(deadline)) => return deadline.min(next_refresh),
                Output::Wait(None) => return next_refresh,
            }
        }
    }

    fn handle_event(&mut self, operation: Operation, event: Event) {
        match event {
            Event::Item(item) => {
                let is_valid = item.sequence >= 0 && item.value.len() <= VALUE_LENGTH_MAX;
                if is_valid && let Some(&DhtRequest::Get { seed }) = self.requests.get(&operation) {
                    self.events.report(DhtEvent::Value {
                        seed,
                        bytes: item.value,
                    });
                }
            }
            Event::Peers(addresses) => {
                let candidates = addresses
                    .into_iter()
                    .filter_map(|address| Candidate::new(address.into()));
                self.events.report(DhtEvent::Peers(candidates.collect()));
            }
            Event::Done { .. } if self.entering == Some(operation) => self.entering = None,
            Event::Done { stored } => {
                if let Some(request) = self.requests.remove(&operation) {
                    self.events.finish(&request, stored);
                }
            }
            Event::Visitor(_) => {}
        }
    }

    /// The state of the DHT, or `None` while the first lookup is still collecting contacts.
    pub(super) fn state(&self) -> Option<DhtState> {
        let mut contacts = self.client.nodes();
        let nodes = contacts.len();
        if self.entering.is_some() && nodes < CONTACTS_MAX {
            return None;
        }

        // Bootstrap nodes come last: they are busy, and the next session knows them anyway.
        contacts.sort_by_key(|contact| self.bootstrap.contains(contact));
        contacts.truncate(CONTACTS_MAX);
        Some(DhtState {
            is_entered: nodes > 0,
            nodes: nodes as u32,
            contacts,
        })
    }

    /// The number of unfinished requests.
    pub(super) fn running(&self) -> usize {
        self.requests.len()
    }

    pub(super) fn into_unfinished(self) -> Vec<DhtRequest> {
        self.requests.into_values().collect()
    }
}

/// The IPv4 addresses of the bootstrap hosts. The client does not support IPv6.
async fn resolve(bootstrap: Option<&[HostPort]>) -> Vec<SocketAddrV4> {
    let hosts = match bootstrap {
        Some(hosts) => hosts.to_vec(),
        None => ROUTERS
            .iter()
            .filter_map(|router| router.parse().ok())
            .collect(),
    };

    let mut lookups = JoinSet::new();
    for host in hosts {
        lookups.spawn(async move { seeds::lookup(&host).await.unwrap_or_default() });
    }

    let mut nodes = Vec::new();
    while let Some(addresses) = lookups.join_next().await {
        for address in addresses.unwrap_or_default() {
            if let SocketAddr::V4(node) = address {
                nodes.push(node);
            }
        }
    }
    nodes
}

/// The item for a slot, or `None` if the value or the sequence is too large.
fn sign(seed: &[u8; 32], value: &[u8], sequence: u64) -> Option<Item> {
    if value.len() > VALUE_LENGTH_MAX {
        return None;
    }
    let sequence = i64::try_from(sequence).ok()?;
    Some(Item::sign(
        &SigningKey::from_bytes(seed),
        b"",
        sequence,
        value.to_vec(),
    ))
}
