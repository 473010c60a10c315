//! Executes one command in the DHT and reports its events.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use mainline::async_dht::AsyncDht;
use mainline::{Id, MutableItem, SigningKey};
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;
use wire::Candidate;
use wire::rendezvous::VALUE_LENGTH_MAX;

use super::message::{Ended, Event, State};
use overlay::DhtRequest;

/// Timeout of an operation: slow ones take 5 s, and longer ones never finish.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(20);
/// Values per search: any member can write to a slot, and must not be able to hide the right value among many.
const VALUES_MAX: usize = 8;
/// Addresses per lookup: anyone can add any number.
const ADDRESSES_MAX: usize = 64;

/// How the task of an operation ended.
pub(super) enum OperationOutcome {
    /// All its events have been sent.
    Done,
    /// The state of the DHT, as seen by the DHT node that was started at this time.
    Polled(Instant, State),
    /// The operation timed out.
    TimedOut,
}

/// State that all operations share.
#[derive(Clone)]
pub(super) struct Operations {
    events: mpsc::Sender<Event>,
    /// Allows one announcement or lookup at a time: the crate would confuse the queries of simultaneous ones.
    rendezvous: Arc<Mutex<()>>,
}

impl Operations {
    pub(super) fn new(events: mpsc::Sender<Event>) -> Self {
        Self { events, rendezvous: Arc::default() }
    }

    /// Starts a command.
    pub(super) fn spawn(
        &self,
        running: &mut JoinSet<OperationOutcome>,
        node: &AsyncDht,
        command: DhtRequest,
    ) {
        let operations = self.clone();
        let node = node.clone();
        running.spawn(async move {
            let carried_out = operations.carry_out(&node, &command);
            if tokio::time::timeout(OPERATION_TIMEOUT, carried_out).await.is_ok() {
                return OperationOutcome::Done;
            }
            operations.fail(&command);
            OperationOutcome::TimedOut
        });
    }

    /// Starts a check of the DHT's state. `born` identifies the DHT node.
    pub(super) fn look(&self, running: &mut JoinSet<OperationOutcome>, node: &AsyncDht, born: Instant) {
        let node = node.clone();
        running.spawn(async move {
            match tokio::time::timeout(OPERATION_TIMEOUT, look(&node)).await {
                Ok(state) => OperationOutcome::Polled(born, state),
                Err(_) => OperationOutcome::TimedOut,
            }
        });
    }

    /// Reports a command as failed.
    pub(super) fn fail(&self, command: &DhtRequest) {
        match *command {
            DhtRequest::Put { seed, .. } => self.report(Event::Ended(Ended::Put { seed, nodes: 0 })),
            DhtRequest::Get { seed } => self.report(Event::Ended(Ended::Get { seed, values: 0 })),
            DhtRequest::Announce { info_hash, .. } => {
                self.report(Event::Ended(Ended::Announce { info_hash, announced: false }));
            }
            DhtRequest::Lookup { info_hash } => {
                self.report(Event::Ended(Ended::Lookup { info_hash, addresses: 0 }));
            }
            DhtRequest::Refresh => {}
        }
    }

    async fn carry_out(&self, node: &AsyncDht, command: &DhtRequest) {
        let ended = match *command {
            DhtRequest::Put { seed, ref value, sequence } => {
                Ended::Put { seed, nodes: put(node, &seed, value, sequence).await }
            }
            DhtRequest::Get { seed } => Ended::Get { seed, values: self.get(node, seed).await },
            DhtRequest::Announce { info_hash, port } => {
                let _one_at_a_time = self.rendezvous.lock().await;
                let announced = node.announce_peer(Id::from(info_hash), Some(port)).await.is_ok();
                Ended::Announce { info_hash, announced }
            }
            DhtRequest::Lookup { info_hash } => {
                let _one_at_a_time = self.rendezvous.lock().await;
                Ended::Lookup { info_hash, addresses: self.lookup(node, info_hash).await }
            }
            DhtRequest::Refresh => return,
        };
        self.report(Event::Ended(ended));
    }

    async fn get(&self, node: &AsyncDht, seed: [u8; 32]) -> usize {
        let public_key = SigningKey::from_bytes(&seed).verifying_key().to_bytes();
        let mut items = node.get_mutable(&public_key, None, None);
        let mut seen = BTreeSet::new();
        while let Some(item) = items.next().await {
            let (Ok(sequence), bytes) = (u64::try_from(item.seq()), item.value().to_vec()) else { continue };
            if seen.len() < VALUES_MAX
                && bytes.len() <= VALUE_LENGTH_MAX
                && seen.insert((sequence, bytes.clone()))
            {
                self.report(Event::Value { seed, sequence, bytes });
            }
        }
        seen.len()
    }

    async fn lookup(&self, node: &AsyncDht, info_hash: [u8; 20]) -> usize {
        let mut responses = node.get_peers(Id::from(info_hash));
        let mut seen = BTreeSet::new();
        while let Some(addresses) = responses.next().await {
            let mut new = Vec::new();
            for candidate in addresses.into_iter().filter_map(|a| Candidate::new(SocketAddr::V4(a))) {
                if seen.len() < ADDRESSES_MAX && seen.insert(candidate) {
                    new.push(candidate);
                }
            }
            if !new.is_empty() {
                self.report(Event::Peers { info_hash, addresses: new });
            }
        }
        seen.len()
    }

    /// Never waits for the control thread: losing an event is better than blocking.
    fn report(&self, event: Event) {
        if self.events.try_send(event).is_err() {
            tracing::debug!("an event of the DHT is lost");
        }
    }
}

async fn put(node: &AsyncDht, seed: &[u8; 32], value: &[u8], sequence: u64) -> u32 {
    let (true, Ok(sequence)) = (value.len() <= VALUE_LENGTH_MAX, i64::try_from(sequence)) else { return 0 };
    let item = MutableItem::new(SigningKey::from_bytes(seed), value, sequence, None);
    match node.put_mutable(item, None).await {
        Ok(outcome) => outcome.stored_at,
        Err(error) => {
            tracing::debug!(%error, "the DHT took no value");
            0
        }
    }
}

async fn look(node: &AsyncDht) -> State {
    let nodes = node.to_bootstrap().await;
    State {
        nodes: nodes.len(),
        bootstrapped: !nodes.is_empty(),
        contacts: nodes.iter().filter_map(|address| address.parse().ok()).collect(),
        observed: node.info().await.public_address(),
    }
}
