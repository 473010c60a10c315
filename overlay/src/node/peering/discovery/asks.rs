//! Asks: queries to addresses without a known key, and their answers. They find out which member is at an address.
//!
//! All asks of a round are the same datagram, so workers need only one key to recognize the answers. An answer must
//! come from an address that was asked. It must never be longer than half of its ask, so that it does not amplify
//! traffic.

use super::pace::Pace;
use super::{AddressRecordSource, Context, Peering};
use crate::address_record_limiter::AddressRecordLimiter;
use crate::drops::DropReason;
use crate::limits::{ASK_AGAIN, ASK_ROUND_TIME, ASKED_MAX, SEED_ADDRESSES_MAX};
use crate::node::peering::PeeringOutput;
use nat::{Remote, SocketId};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;
use wire::Candidate;
use wire::address_record::{AddressRecord, NONCE_LENGTH, SealKey};
use wire::datagram::{AddressRecordMessage, AddressRecordStage, write_address_record};

/// Addresses without a known key, and the queries under way.
#[derive(Default)]
pub(super) struct Asks {
    seeds: Vec<SocketAddr>,
    pace: Option<Pace>,
    round: Option<Round>,
    /// Key of the answers to the previous round.
    previous: Option<SealKey>,
    asked: BTreeMap<SocketAddr, Instant>,
}

impl Asks {
    /// Ends the round, so that the next ask is a new datagram.
    pub(super) fn end_round(&mut self) {
        if let Some(round) = self.round.take() {
            self.previous = Some(round.answers);
        }
    }
}

struct Round {
    since: Instant,
    datagram: Vec<u8>,
    answers: SealKey,
}

impl Peering {
    /// Adds addresses where members may be. We ask them until we have a session with any member.
    pub(in crate::node) fn handle_seed(&mut self, addresses: &[SocketAddr], now: Instant) {
        let asks = &mut self.discovery.asks;
        for address in addresses {
            if !asks.seeds.contains(address) {
                asks.seeds.insert(0, *address);
                asks.pace = Some(Pace::at_once(now));
            }
        }
        asks.seeds.truncate(SEED_ADDRESSES_MAX);
    }

    pub(super) fn restart_asks(&mut self, now: Instant) {
        let asks = &mut self.discovery.asks;
        asks.asked.clear();
        asks.pace = (!asks.seeds.is_empty()).then(|| Pace::at_once(now));
    }

    pub(super) fn run_asks(&mut self, context: &mut Context<'_>, now: Instant) {
        self.discovery.asks.asked.retain(|_, at| now < *at + ASK_ROUND_TIME);
        let asks = &mut self.discovery.asks;
        if !self.peers.is_alone() {
            // If all sessions are lost, asks start again at once.
            asks.pace = asks.pace.map(|_| Pace::at_once(now));
        } else if let Some(pace) = asks.pace.as_mut().filter(|pace| pace.is_due(now)) {
            pace.tried(context.random, now);
            let seeds = asks.seeds.clone();
            self.ask(&seeds, context, now);
        }
    }

    pub(super) fn asks_deadline(&self) -> Option<Instant> {
        let asks = &self.discovery.asks;
        let forget = asks.asked.values().min().map(|at| *at + ASK_ROUND_TIME);
        let pace = asks.pace.filter(|_| self.peers.is_alone()).map(|pace| pace.next);
        forget.into_iter().chain(pace).min()
    }

    /// Sends an ask to each address, unless it was asked within [`ASK_AGAIN`].
    pub(super) fn ask(&mut self, addresses: &[SocketAddr], context: &mut Context<'_>, now: Instant) {
        let own = self.all_candidates(context, now);
        let mut remotes = vec![];
        for address in addresses {
            let Some(candidate) = Candidate::new(*address) else { continue };
            if own.contains(&candidate) || context.is_inside(*address) {
                continue;
            }
            let asked = &mut self.discovery.asks.asked;
            let lately = asked.get(address).is_some_and(|at| now < *at + ASK_AGAIN);
            let is_full = asked.len() >= ASKED_MAX && !asked.contains_key(address);
            if !lately && !is_full {
                asked.insert(*address, now);
                remotes.push(Remote::udp(*address));
            }
        }
        if !remotes.is_empty() {
            let datagram = self.ask_datagram(context, now);
            for remote in remotes {
                self.transmit(remote, datagram.clone());
            }
        }
    }

    /// The ask of the current round. Starts a new round if the last one is over.
    fn ask_datagram(&mut self, context: &mut Context<'_>, now: Instant) -> Vec<u8> {
        if let Some(round) = &self.discovery.asks.round
            && now < round.since + ASK_ROUND_TIME
        {
            return round.datagram.clone();
        }
        let nonce: [u8; NONCE_LENGTH] = context.random.bytes();
        let who = SealKey::who(context.secrets().current());
        let sealed = self.own_address_record(false, context, now).seal_ask(&who, nonce);
        let datagram = write_address_record(AddressRecordStage::Ask, who.mark(), &sealed);
        let round = Round { since: now, datagram: datagram.clone(), answers: who.answer_to(&nonce) };
        let before = self.discovery.asks.round.replace(round);
        if let Some(before) = before {
            self.discovery.asks.previous = Some(before.answers);
        }
        self.update_limiter(|limiter, asks| {
            let latest = asks.round.as_ref().map(|round| &round.answers);
            limiter.answers = latest.into_iter().chain(&asks.previous).cloned().collect();
        });
        datagram
    }

    /// Handles an ask or an answer.
    pub(in crate::node) fn handle_address_record(
        &mut self,
        message: &AddressRecordMessage<'_>,
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let Remote::Udp { socket: SocketId::MAIN, address } = remote else {
            return self.count_drop(DropReason::AddressRecord);
        };
        if !self.discovery.rate_limiter.take(address.ip(), now) {
            return self.count_drop(DropReason::AddressRecordFlood);
        }
        let outcome = match message.stage {
            AddressRecordStage::Ask => self.handle_ask(message, remote, context, now),
            AddressRecordStage::Answer => self.handle_answer(message, address, context, now),
            AddressRecordStage::Beacon => None,
        };
        if outcome.is_none() {
            self.count_drop(DropReason::AddressRecord);
        }
    }

    /// Answers a member's ask and uses its address record.
    fn handle_ask(
        &mut self,
        message: &AddressRecordMessage<'_>,
        remote: Remote,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        let opens = |key: &&SealKey| key.mark() == message.mark && key.opens(message.sealed);
        let who = self.discovery.limiter.who.iter().find(opens)?.clone();
        let address_record = AddressRecord::open(&who, &context.members().id(), message.sealed).ok()?;
        let chain = context.members().chain(&address_record.body().node);
        let is_out =
            context.membership.is_revoked() || chain.is_some_and(|chain| context.members().is_revoked(chain));
        if is_out || address_record.body().node == self.own {
            return None;
        }
        let key = who.answer_to(&message.nonce());
        let sealed = self.own_address_record(false, context, now).seal(&key, context.random.bytes());
        self.transmit(remote, write_address_record(AddressRecordStage::Answer, key.mark(), &sealed));
        self.apply_address_record(&address_record, AddressRecordSource::Seed, None, context, now);
        Some(())
    }

    /// Handles an answer. Its sender can be dialled at the address that we asked.
    fn handle_answer(
        &mut self,
        message: &AddressRecordMessage<'_>,
        address: SocketAddr,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Option<()> {
        let asks = &self.discovery.asks;
        if !asks.asked.contains_key(&address) {
            return None;
        }
        let latest = asks.round.as_ref().map(|round| &round.answers);
        let mut keys = latest.into_iter().chain(&asks.previous);
        let address_record =
            keys.find_map(|key| AddressRecord::open(key, &context.members().id(), message.sealed).ok())?;
        self.apply_address_record(&address_record, AddressRecordSource::Seed, Some(address), context, now);
        Some(())
    }

    /// Changes what workers accept. The change is published before any later output.
    pub(super) fn update_limiter(&mut self, change: impl FnOnce(&mut AddressRecordLimiter, &Asks)) {
        let mut limiter = (*self.discovery.limiter).clone();
        change(&mut limiter, &self.discovery.asks);
        self.discovery.limiter = std::sync::Arc::new(limiter);
        self.push(PeeringOutput::PublishTables);
    }
}
