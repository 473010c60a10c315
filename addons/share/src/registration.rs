//! Registers an owner at the gateways of its network.
//!
//! Any member can announce a gateway, and a gateway in a link sees and can disturb its visitors. So
//! links name the gateways of other members only if no admin's gateway works.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Instant;

use anyhow::Result;
use ed25519_dalek::{Signer, SigningKey};
use sdk::Records;
use tokio::sync::watch;
use tokio::time::{sleep_until, timeout};

use crate::agent::Agent;
use crate::gateway::{GATEWAY_RECORD, OWNER_RECORD};
use crate::limits::{GATEWAYS_MAX, REGISTER_INTERVAL, REGISTER_RETRY, REGISTRATION_TTL, ROLE_TTL};
use crate::link::derive;
use crate::location::{is_in_mesh, may_refer};
use crate::message::{Kind, Message, RendezvousId};

#[derive(Default)]
pub(crate) struct Registrations {
    announced: watch::Sender<Announced>,
    /// Whether `announced` has been read since the agent's start.
    is_loaded: Cell<bool>,
    /// The gateways that this owner tries, best first.
    candidates: RefCell<Vec<SocketAddr>>,
    confirmed: RefCell<BTreeMap<(SocketAddr, RendezvousId), Instant>>,
    reflexive: Cell<Option<SocketAddr>>,
}

/// Announces the rendezvous keys of this owner, and keeps them registered.
pub(crate) async fn run(agent: Rc<Agent>) -> Result<()> {
    let value = || {
        agent
            .shares
            .rendezvous_keys()
            .iter()
            .flat_map(|(_, key)| key.public())
            .collect()
    };
    let announce = agent.announce(OWNER_RECORD, value);
    tokio::try_join!(
        announce,
        follow_gateways(&agent),
        agent.registrations.register(&agent)
    )
    .map(drop)
}

impl Registrations {
    /// The gateways for a link, best first. All have confirmed a registration.
    pub(crate) fn gateways(&self, id: RendezvousId) -> Vec<SocketAddr> {
        let mut gateways = self.candidates.borrow().clone();
        gateways.retain(|&gateway| self.confirmed.borrow().contains_key(&(gateway, id)));
        if gateways.first().is_some_and(|best| self.is_admin(best)) {
            gateways.retain(|gateway| self.is_admin(gateway));
        }
        gateways
    }

    /// Whether a new link should wait for a gateway, or for an admin's gateway.
    pub(crate) fn is_pending(&self, id: RendezvousId) -> bool {
        let rank = |gateways: &[SocketAddr]| gateways.first().map(|best| self.is_admin(best));
        let is_choosing =
            self.candidates.borrow().is_empty() && !self.announced.borrow().is_empty();
        !self.is_loaded.get()
            || is_choosing
            || rank(&self.gateways(id)) < rank(&self.candidates.borrow())
    }

    fn is_admin(&self, gateway: &SocketAddr) -> bool {
        self.announced.borrow().get(gateway) == Some(&true)
    }

    /// The socket's IPv4 address as a gateway has last seen it.
    pub(crate) fn reflexive(&self) -> Option<SocketAddr> {
        self.reflexive
            .get()
            .filter(|_| !self.confirmed.borrow().is_empty())
    }

    async fn register(&self, agent: &Agent) -> Result<()> {
        let mut announced = self.announced.subscribe();
        let mut changes = agent.shares.changes();
        let mut messages = agent.network.socket.messages();
        let nonce = u64::from_be_bytes(sdk::random());
        // The first attempts follow quickly, because the gateway may not have our record yet.
        let started = Instant::now();
        let mut due = Instant::now();
        let mut pause = REGISTER_RETRY;
        loop {
            tokio::select! {
                (from, message, _) = messages.next() => {
                    if message.nonce == nonce && self.candidates.borrow().contains(&from) {
                        self.handle(agent, from, message);
                    }
                }
                Ok(()) = announced.changed() => {
                    self.choose(agent, started);
                    due = due.min(Instant::now() + REGISTER_RETRY);
                    pause = REGISTER_RETRY;
                }
                Ok(()) = changes.changed() => {
                    due = Instant::now();
                    pause = REGISTER_RETRY;
                }
                () = sleep_until(due.into()) => {
                    self.choose(agent, started);
                    self.greet(agent, nonce);
                    due = Instant::now() + pause;
                    pause = REGISTER_INTERVAL.min(pause * 2);
                }
            }
        }
    }

    /// Keeps the gateways that work, and tries the others in turn. Each owner has its own order,
    /// which spreads the load.
    fn choose(&self, agent: &Agent, started: Instant) {
        let mut all: Vec<_> = self.announced.borrow().keys().copied().collect();
        let mut confirmed = self.confirmed.borrow_mut();
        confirmed.retain(|(gateway, _), time| {
            time.elapsed() < REGISTRATION_TTL && all.contains(gateway)
        });
        all.sort_by_cached_key(|gateway| {
            let is_new = confirmed.keys().all(|key| key.0 != *gateway);
            let turn = if is_new {
                started.elapsed().as_secs() / REGISTRATION_TTL.as_secs()
            } else {
                0
            };
            // The order of working gateways is stable, because each change is published.
            let order = derive::<8>(
                &agent.shares.seed,
                format!("gateway {gateway} {turn}").as_bytes(),
            );
            (gateway.is_ipv6(), !self.is_admin(gateway), is_new, order)
        });
        all.truncate(GATEWAYS_MAX);
        agent.network.socket.accept_visitors_from(all.clone());
        self.candidates.replace(all);
    }

    fn greet(&self, agent: &Agent, nonce: u64) {
        for (id, _) in agent.shares.rendezvous_keys() {
            for &gateway in self.candidates.borrow().iter() {
                agent
                    .network
                    .socket
                    .send(gateway, &Message::new(Kind::Hello, id, nonce).encode(&[]));
            }
        }
    }

    fn handle(&self, agent: &Agent, gateway: SocketAddr, message: Message) {
        let mut keys = agent.shares.rendezvous_keys().into_iter();
        let Some((_, key)) = keys.find(|(id, _)| *id == message.id) else {
            return;
        };
        if message.kind == Kind::Cookie {
            // The signature covers the gateway's address, so that one gateway cannot register as us
            // at another.
            let request = Message {
                kind: Kind::Register,
                address: gateway,
                ..message
            };
            let signature = SigningKey::from_bytes(&key.0)
                .sign(&request.encode(&[]))
                .to_bytes();
            agent.network.socket.send(
                gateway,
                &request.encode(&[&key.public()[..], &signature].concat()),
            );
        } else if message.kind == Kind::Registered {
            self.confirm(gateway, message);
        }
    }

    fn confirm(&self, gateway: SocketAddr, message: Message) {
        if self
            .confirmed
            .borrow_mut()
            .insert((gateway, message.id), Instant::now())
            .is_none()
        {
            tracing::info!("registered at the gateway {gateway}");
        }
        // Some NATs use a different port for each gateway, and the location must not alternate
        // between those ports.
        if message.address.is_ipv4()
            && may_refer(gateway, message.address)
            && self.gateways(message.id).first() == Some(&gateway)
        {
            self.reflexive
                .set(Some(message.address).filter(|address| !is_in_mesh(address.ip())));
        }
    }
}

/// The address of each gateway, and whether an admin announces it.
type Announced = BTreeMap<SocketAddr, bool>;

/// Follows the gateways that other members announce, and the roles of these members.
async fn follow_gateways(agent: &Agent) -> Result<()> {
    let announced = &agent.registrations.announced;
    let mut records = agent.node.records(GATEWAY_RECORD).await?;
    let mut roles = BTreeMap::<String, (bool, Instant)>::new();
    loop {
        let members = addresses(&records.borrow_and_update(), &agent.node.id);
        let mut gateways = Announced::new();
        roles.retain(|id, _| members.contains_key(id));
        for (id, address) in members {
            if roles
                .get(&id)
                .is_none_or(|(_, time)| time.elapsed() >= ROLE_TTL)
                && let Some(is_admin) = agent.is_admin(&id).await
            {
                roles.insert(id.clone(), (is_admin, Instant::now()));
            }
            let is_admin = roles.get(&id).is_some_and(|&(is_admin, _)| is_admin);
            if is_admin || sdk::is_internet(address.ip()) {
                *gateways.entry(address).or_default() |= is_admin;
            }
        }
        if *announced.borrow() != gateways {
            announced.send_replace(gateways);
        }
        agent.registrations.is_loaded.set(true);
        timeout(REGISTER_INTERVAL, records.changed())
            .await
            .unwrap_or(Ok(()))?;
    }
}

/// The announced addresses by node ID.
fn addresses(records: &Records, own_id: &str) -> BTreeMap<String, SocketAddr> {
    let others = records
        .values()
        .filter(|record| record.name == GATEWAY_RECORD && record.owner_id != own_id);
    let parse = |record: &api::Record| str::from_utf8(&record.value).ok()?.parse().ok();
    others
        .filter_map(|record| Some((record.owner_id.clone(), parse(record)?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::traversal::tests::{GATEWAYS, ID, public};

    #[test]
    fn a_link_waits_until_a_new_agent_knows_the_gateways() {
        let registrations = Registrations::default();
        let id = RendezvousId::default();
        assert!(registrations.is_pending(id));
        registrations.is_loaded.set(true);
        assert!(!registrations.is_pending(id));
        registrations
            .announced
            .send_replace([("192.0.2.1:7890".parse().unwrap(), true)].into());
        assert!(registrations.is_pending(id));
    }

    #[test]
    fn a_gateway_on_the_internet_cannot_put_a_lan_address_into_links() {
        let registrations = Registrations::default();
        registrations.candidates.replace(vec![GATEWAYS[0]]);
        let report = |address| {
            registrations.confirm(
                GATEWAYS[0],
                Message {
                    address,
                    ..Message::new(Kind::Registered, ID, 0)
                },
            );
            registrations.reflexive()
        };
        assert_eq!(report("192.168.1.1:53".parse().unwrap()), None);
        assert_eq!(report(public(21)), Some(public(21)));
    }
}
