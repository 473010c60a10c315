//! Executes one command in the DHT and reports its events.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use mainline::async_dht::AsyncDht;
use mainline::{Id, MutableItem, SigningKey};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, timeout};
use wire::Candidate;
use wire::rendezvous::VALUE_LENGTH_MAX;

use super::Event;
use overlay::{DhtEvent, DhtRequest, DhtState};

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
    Polled(Instant, DhtState),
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

    /// Executes a command.
    pub(super) async fn run(self, node: AsyncDht, command: DhtRequest) -> OperationOutcome {
        if timeout(OPERATION_TIMEOUT, self.execute(&node, &command)).await.is_ok() {
            return OperationOutcome::Done;
        }
        self.fail(&command);
        OperationOutcome::TimedOut
    }

    /// Reports a command as failed.
    pub(super) fn fail(&self, command: &DhtRequest) {
        match *command {
            DhtRequest::Put { seed, .. } => self.report(DhtEvent::Put { seed, nodes: 0 }),
            DhtRequest::Get { seed } => self.report(DhtEvent::Got { seed }),
            DhtRequest::Announce { .. } => self.send(Event::Announced(false)),
            DhtRequest::Lookup { .. } => self.send(Event::LookupEnded),
            DhtRequest::Refresh => {}
        }
    }

    async fn execute(&self, node: &AsyncDht, command: &DhtRequest) {
        match *command {
            DhtRequest::Put { seed, ref value, sequence } => {
                self.report(DhtEvent::Put { seed, nodes: put(node, &seed, value, sequence).await });
            }
            DhtRequest::Get { seed } => self.get(node, seed).await,
            DhtRequest::Announce { info_hash, port } => {
                let _one_at_a_time = self.rendezvous.lock().await;
                self.send(Event::Announced(
                    node.announce_peer(Id::from(info_hash), Some(port)).await.is_ok(),
                ));
            }
            DhtRequest::Lookup { info_hash } => self.lookup(node, info_hash).await,
            DhtRequest::Refresh => {}
        }
    }

    async fn get(&self, node: &AsyncDht, seed: [u8; 32]) {
        let public_key = SigningKey::from_bytes(&seed).verifying_key().to_bytes();
        let mut items = node.get_mutable(&public_key, None, None);
        let mut seen = BTreeSet::new();
        while let Some(item) = items.next().await {
            let is_valid = item.seq() >= 0 && item.value().len() <= VALUE_LENGTH_MAX;
            if is_valid && seen.len() < VALUES_MAX && seen.insert((item.seq(), item.value().to_vec())) {
                self.report(DhtEvent::Value { seed, bytes: item.value().to_vec() });
            }
        }
        self.report(DhtEvent::Got { seed });
    }

    async fn lookup(&self, node: &AsyncDht, info_hash: [u8; 20]) {
        let _one_at_a_time = self.rendezvous.lock().await;
        let mut responses = node.get_peers(Id::from(info_hash));
        let mut seen = BTreeSet::new();
        while let Some(addresses) = responses.next().await {
            let candidates = addresses.into_iter().filter_map(|address| Candidate::new(address.into()));
            let new: Vec<_> =
                candidates.filter(|it| seen.len() < ADDRESSES_MAX && seen.insert(*it)).collect();
            if !new.is_empty() {
                self.report(DhtEvent::Peers(new));
            }
        }
        self.send(Event::LookupEnded);
    }

    pub(super) fn report(&self, event: DhtEvent) {
        self.send(Event::ForNode(event));
    }

    /// Never waits for the control thread: losing an event is better than blocking.
    fn send(&self, event: Event) {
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

/// Checks the state of the DHT. `started` identifies the DHT node.
pub(super) async fn poll_state(node: AsyncDht, started: Instant) -> OperationOutcome {
    let Ok(nodes) = timeout(OPERATION_TIMEOUT, node.to_bootstrap()).await else {
        return OperationOutcome::TimedOut;
    };
    let state = DhtState {
        is_entered: !nodes.is_empty(),
        nodes: u32::try_from(nodes.len()).unwrap_or(u32::MAX),
        contacts: nodes.iter().filter_map(|address| address.parse().ok()).collect(),
    };
    OperationOutcome::Polled(started, state)
}
