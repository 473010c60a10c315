//! A member with a public address relays encrypted datagrams between other members and their
//! visitors.
//!
//! Must never: keep state for a visitor, send more bytes than it has received, or relay to an
//! address that has not asked for it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Instant;

use anyhow::Result;
use sdk::{BlockSize, Rate, Records, TokenBucket};
use tokio::net::UdpSocket;

use crate::agent::Agent;
use crate::limits::{
    COOKIE_PERIOD_S, DATAGRAM_BYTES_MAX, OTHER_PORT, REGISTRATION_TTL, REGISTRATIONS_MAX,
    RELAY_RATE, RELAY_RATE_SOURCE, RELAY_RATE_TOTAL, RENDEZVOUS_MAX,
};
use crate::link::{derive, is_signed};
use crate::message::{Kind, Message, RendezvousId};
use crate::socket::is_alias;

/// The application record with a gateway's address, as text.
pub(crate) const GATEWAY_RECORD: &str = "share/gateway";
/// The application record with an owner's public rendezvous keys.
pub(crate) const OWNER_RECORD: &str = "share/owner";

struct Gateway {
    secret: [u8; 32],
    started: Instant,
    /// The announced address.
    address: Option<SocketAddr>,
    /// The port that only reports addresses, or 0. Two ports show whether a NAT has a port per
    /// destination.
    other_port: u16,
    /// The rendezvous keys of current members.
    keys: BTreeMap<RendezvousId, BTreeSet<[u8; 32]>>,
    owners: BTreeMap<RendezvousId, Owner>,
    /// The budgets of the owners' address prefixes.
    sources: BTreeMap<IpAddr, TokenBucket>,
    budget: TokenBucket,
}

struct Owner {
    address: SocketAddr,
    renewed: Instant,
    budget: TokenBucket,
}

/// Serves as a gateway while this machine has a public address, unless that is switched off.
pub(crate) async fn run(agent: Rc<Agent>) -> Result<()> {
    let address = std::cell::Cell::new(None);
    let value = || {
        address.set(
            agent
                .public_addresses()
                .first()
                .copied()
                .filter(|_| !agent.settings.no_gateway),
        );
        address
            .get()
            .map(|address| address.to_string().into_bytes())
            .unwrap_or_default()
    };
    let mut records = agent.node.records(OWNER_RECORD).await?;
    let socket = &agent.network.socket;
    let mut gateway = Gateway::new(Instant::now());
    let mut messages = socket.messages();
    let mut announce = std::pin::pin!(agent.announce(GATEWAY_RECORD, value));
    let mut other: Option<UdpSocket> = None;
    let mut buffer = [0; DATAGRAM_BYTES_MAX as usize];
    records.mark_changed();
    loop {
        tokio::select! {
            failure = &mut announce => return failure,
            Ok(()) = records.changed() => gateway.handle_records(&records.borrow()),
            (from, message, payload) = messages.next() => {
                if std::mem::replace(&mut gateway.address, address.get()).is_some() != address.get().is_some() {
                    other = if address.get().is_some() { bind_other_port().await } else { None };
                    gateway.other_port = other.as_ref().and_then(|it| it.local_addr().ok()).map_or(0, |it| it.port());
                }
                if !agent.is_paused()
                    && let Some((to, datagram)) = gateway.handle(from, message, &payload, Instant::now())
                {
                    socket.send(to, &datagram);
                }
            }
            Some((length, from)) = async { other.as_ref()?.recv_from(&mut buffer).await.ok() } => {
                if let Some((other, answer)) = other.as_ref().zip(gateway.reflect(from, &buffer[..length]))
                    && !agent.is_paused()
                {
                    let _lost = other.send_to(&answer, from).await;
                }
            }
        }
    }
}

async fn bind_other_port() -> Option<UdpSocket> {
    let choices = [OTHER_PORT, 0].map(|port| SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)));
    UdpSocket::bind(&choices[..]).await.ok()
}

impl Gateway {
    fn new(now: Instant) -> Self {
        Self {
            secret: sdk::random(),
            started: now,
            address: None,
            other_port: 0,
            keys: BTreeMap::new(),
            owners: BTreeMap::new(),
            sources: BTreeMap::new(),
            budget: TokenBucket::default(),
        }
    }

    fn handle_records(&mut self, records: &Records) {
        self.keys.clear();
        for record in records
            .values()
            .filter(|record| record.name == OWNER_RECORD)
        {
            for key in record.value.as_chunks::<32>().0.iter().take(RENDEZVOUS_MAX) {
                self.keys
                    .entry(key.as_chunks().0[0])
                    .or_default()
                    .insert(*key);
            }
        }
        // A member that keeps changing its keys must not fill the table.
        self.owners.retain(|id, _| self.keys.contains_key(id));
    }

    /// Returns the datagram to send, if any.
    fn handle(
        &mut self,
        from: SocketAddr,
        message: Message,
        payload: &[u8],
        now: Instant,
    ) -> Option<(SocketAddr, Vec<u8>)> {
        if self.address.is_none() || is_alias(from) || !self.keys.contains_key(&message.id) {
            return None;
        }
        let answer = |kind, token, payload| {
            (
                from,
                Message {
                    kind,
                    token,
                    address: from,
                    ..message
                }
                .encode(payload),
            )
        };
        let other_port = self.other_port.to_be_bytes();
        if message.kind == Kind::Hello {
            let other_port = if payload.len() >= other_port.len() {
                &other_port[..]
            } else {
                &[]
            };
            Some(answer(
                Kind::Cookie,
                self.cookie(message.id, from, 0, now),
                other_port,
            ))
        } else if message.kind == Kind::Register {
            self.register(from, message, payload, now)
                .map(|()| answer(Kind::Registered, 0, &[]))
        } else if message.kind == Kind::Forward {
            self.forward(from, message, payload, now)
        } else {
            None
        }
    }

    /// Answers a Hello at the other port with the sender's address, but without a cookie.
    fn reflect(&self, from: SocketAddr, datagram: &[u8]) -> Option<Vec<u8>> {
        let (hello, _) = Message::decode(datagram)?;
        let answer = Message {
            kind: Kind::Cookie,
            token: 0,
            address: from,
            ..hello
        };
        (hello.kind == Kind::Hello && self.keys.contains_key(&hello.id)).then(|| answer.encode(&[]))
    }

    fn register(
        &mut self,
        from: SocketAddr,
        message: Message,
        payload: &[u8],
        now: Instant,
    ) -> Option<()> {
        let (key, signature) = payload.split_first_chunk()?;
        let is_valid = self.has_cookie(&message, from, now)
            && self.address == Some(message.address)
            && self.keys.get(&message.id)?.contains(key)
            && is_signed(key, &message.encode(&[]), signature);
        if !is_valid {
            return None;
        }
        self.owners
            .retain(|_, owner| now < owner.renewed + REGISTRATION_TTL);
        self.sources.retain(|_, budget| !budget.is_full(now));
        let budget = self
            .owners
            .remove(&message.id)
            .map(|owner| owner.budget)
            .unwrap_or_default();
        (self.owners.len() < REGISTRATIONS_MAX).then(|| {
            self.owners.insert(
                message.id,
                Owner {
                    address: from,
                    renewed: now,
                    budget,
                },
            );
        })
    }

    /// Both directions carry the visitor's address and its cookie.
    fn forward(
        &mut self,
        from: SocketAddr,
        message: Message,
        payload: &[u8],
        now: Instant,
    ) -> Option<(SocketAddr, Vec<u8>)> {
        let visitor = message.address;
        let has_cookie = self.has_cookie(&message, message.address, now);
        let owner = self.owners.get_mut(&message.id)?;
        if !has_cookie
            || now >= owner.renewed + REGISTRATION_TTL
            || ![visitor, owner.address].contains(&from)
        {
            return None;
        }
        let datagram = Message {
            kind: Kind::Deliver,
            ..message
        }
        .encode(payload);
        let source = self
            .sources
            .entry(BlockSize::SUBSCRIBER.block_of(owner.address.ip()))
            .or_default();
        // Each bucket holds one second of traffic.
        let take = |bucket: &mut TokenBucket, rate| {
            bucket.take(Rate::per_second(rate, rate), datagram.len() as u64, now)
        };
        let is_allowed = take(&mut owner.budget, RELAY_RATE)
            && take(source, RELAY_RATE_SOURCE)
            && take(&mut self.budget, RELAY_RATE_TOTAL);
        is_allowed.then_some((
            if from == visitor {
                owner.address
            } else {
                visitor
            },
            datagram,
        ))
    }

    fn has_cookie(&self, message: &Message, address: SocketAddr, now: Instant) -> bool {
        (0..2).any(|age| message.token == self.cookie(message.id, address, age, now))
    }

    /// The cookie of `age` periods ago.
    fn cookie(&self, id: RendezvousId, address: SocketAddr, age: u64, now: Instant) -> u64 {
        let period = ((now - self.started).as_secs() / COOKIE_PERIOD_S).saturating_sub(age);
        let input = Message {
            address,
            ..Message::new(Kind::Cookie, id, period)
        };
        u64::from_be_bytes(derive(&self.secret, &input.encode(&[])))
    }
}

#[cfg(test)]
mod tests;
