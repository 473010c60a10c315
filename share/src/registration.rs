//! Registers an owner at the gateways of its network.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use anyhow::Result;
use ed25519_dalek::{Signer, SigningKey};
use program::Records;
use tokio::time::sleep_until;

use crate::agent::Agent;
use crate::gateway::{GATEWAY_RECORD, OWNER_RECORD};
use crate::limits::{GATEWAYS_MAX, REGISTER_INTERVAL, REGISTER_RETRY, REGISTRATION_TTL};
use crate::link::derive;
use crate::message::{Kind, Message, RendezvousId};
use crate::store::RendezvousKey;

#[derive(Default)]
pub(crate) struct Registrations {
    /// The gateways that this owner tries.
    candidates: RefCell<Vec<SocketAddr>>,
    confirmed: RefCell<BTreeMap<(SocketAddr, RendezvousId), Instant>>,
    reflexive: Cell<Option<SocketAddr>>,
}

impl Registrations {
    /// The gateways that have confirmed a registration, IPv4 first.
    pub(crate) fn gateways(&self, id: RendezvousId) -> Vec<SocketAddr> {
        self.confirmed.borrow().keys().filter(|key| key.1 == id).map(|key| key.0).collect()
    }

    /// Whether the network has gateways, and none has confirmed yet.
    pub(crate) fn is_pending(&self, id: RendezvousId) -> bool {
        !self.candidates.borrow().is_empty() && self.gateways(id).is_empty()
    }

    /// The socket's IPv4 address as a gateway has last seen it.
    pub(crate) fn reflexive(&self) -> Option<SocketAddr> {
        self.reflexive.get().filter(|_| !self.confirmed.borrow().is_empty())
    }

    pub(crate) async fn run(&self, agent: &Agent) -> Result<()> {
        let value = || keys(agent).values().flat_map(RendezvousKey::public).collect();
        tokio::try_join!(agent.announce(OWNER_RECORD, value), self.register(agent)).map(drop)
    }

    async fn register(&self, agent: &Agent) -> Result<()> {
        let (mut records, mut changes) = (agent.node.records(GATEWAY_RECORD).await?, agent.shares.changes());
        let (mut messages, nonce) = (agent.network.socket.messages(), u64::from_be_bytes(program::random()));
        // The first attempts follow quickly, because the gateway may not have our record yet.
        let (mut due, mut pause) = (Instant::now(), REGISTER_RETRY);
        loop {
            tokio::select! {
                (from, message, _) = messages.next() => {
                    if message.nonce == nonce && self.candidates.borrow().contains(&from) {
                        self.handle(agent, from, message);
                    }
                }
                Ok(()) = records.changed() => (due, pause) = (due.min(Instant::now() + REGISTER_RETRY), REGISTER_RETRY),
                Ok(()) = changes.changed() => (due, pause) = (Instant::now(), REGISTER_RETRY),
                () = sleep_until(due.into()) => {
                    self.choose(agent, &records.borrow());
                    self.greet(agent, nonce);
                    (due, pause) = (Instant::now() + pause, REGISTER_INTERVAL.min(pause * 2));
                }
            }
        }
    }

    /// Keeps the gateways that work. Each owner has its own order of the others, which spreads the load.
    fn choose(&self, agent: &Agent, records: &Records) {
        let others = records
            .values()
            .filter(|record| record.name == GATEWAY_RECORD && record.owner_id != agent.node.id);
        let mut all: Vec<SocketAddr> =
            others.filter_map(|record| str::from_utf8(&record.value).ok()?.parse().ok()).collect();
        let mut confirmed = self.confirmed.borrow_mut();
        confirmed.retain(|(gateway, _), time| time.elapsed() < REGISTRATION_TTL && all.contains(gateway));
        all.sort_by_cached_key(|gateway| {
            let is_new = confirmed.keys().all(|key| key.0 != *gateway);
            (
                gateway.is_ipv6(),
                is_new,
                derive::<8>(&agent.shares.seed, format!("gateway {gateway}").as_bytes()),
            )
        });
        all.truncate(GATEWAYS_MAX);
        agent.network.socket.accept_visitors_from(all.clone());
        self.candidates.replace(all);
    }

    fn greet(&self, agent: &Agent, nonce: u64) {
        for id in keys(agent).into_keys() {
            for &gateway in self.candidates.borrow().iter() {
                agent.network.socket.send(gateway, &Message::new(Kind::Hello, id, nonce).encode(&[]));
            }
        }
    }

    fn handle(&self, agent: &Agent, gateway: SocketAddr, message: Message) {
        let Some(key) = keys(agent).remove(&message.id) else { return };
        if message.kind == Kind::Cookie {
            // The signature covers the gateway's address, so that one gateway cannot register as us at another.
            let request = Message { kind: Kind::Register, address: gateway, ..message };
            let signature = SigningKey::from_bytes(&key.0).sign(&request.encode(&[])).to_bytes();
            agent.network.socket.send(gateway, &request.encode(&[&key.public()[..], &signature].concat()));
        } else if message.kind == Kind::Registered {
            if self.confirmed.borrow_mut().insert((gateway, message.id), Instant::now()).is_none() {
                tracing::info!("registered at the gateway {gateway}");
            }
            // Some NATs show each gateway another port, and the location must not alternate between them.
            if message.address.is_ipv4() && self.gateways(message.id).first() == Some(&gateway) {
                self.reflexive.set(Some(message.address));
            }
        }
    }
}

/// The keys of all shares. Those of ended shares remain, so that late visitors get the reason.
fn keys(agent: &Agent) -> BTreeMap<RendezvousId, RendezvousKey> {
    agent.shares.all().iter().map(|shared| (shared.rendezvous, shared.share.rendezvous)).collect()
}
