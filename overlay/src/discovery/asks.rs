//! Asks: queries to addresses without a known key, and their answers. They find out which member is
//! at an address.
//!
//! All asks of a round are the same datagram, so workers need only one key to recognize the
//! answers. An answer must come from an address that was asked. It must never be longer than half
//! of its ask, so that it does not amplify traffic.

use super::{AddressRecordSource, Received, RetrySchedule, own_address_record};
use crate::limits::{ASK_AGAIN, ASK_ROUND_TIME, ASKED_MAX, SEARCH_PAUSES, SEED_ADDRESSES_MAX};
use crate::peers::Peers;
use crate::{Context, PeeringOutput, Reachability};
use fastpath::opens;
use nat::Remote;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;
use wire::Candidate;
use wire::address_record::{AddressRecord, NONCE_LENGTH, SealKey};
use wire::datagram::{AddressRecordMessage, AddressRecordStage, write_address_record};

/// Addresses without a known key, and the queries under way.
#[derive(Default)]
pub(super) struct AddressQueries {
    seeds: Vec<SocketAddr>,
    /// The latest of them, during their first attempts. These are also asked while other peers are
    /// connected.
    fresh: Vec<SocketAddr>,
    pace: Option<RetrySchedule>,
    round: Option<Round>,
    /// The number of rounds so far.
    rounds: usize,
    /// Key of the answers to the previous round.
    previous: Option<SealKey>,
    asked: BTreeMap<SocketAddr, Instant>,
}

struct Round {
    since: Instant,
    datagram: Vec<u8>,
    answers: SealKey,
}

impl AddressQueries {
    /// Ends the round, so that the next ask is a new datagram.
    pub(super) fn end_round(&mut self) {
        if let Some(round) = self.round.take() {
            self.previous = Some(round.answers);
        }
    }

    /// Adds new addresses where members may be.
    pub(super) fn handle_seed(&mut self, addresses: &[SocketAddr], now: Instant) {
        for address in addresses {
            self.seeds.retain(|known| known != address);
            self.seeds.insert(0, *address);
            self.pace = Some(RetrySchedule::at_once(now));
        }
        self.seeds.truncate(SEED_ADDRESSES_MAX);
        self.fresh = self.seeds.iter().copied().take(addresses.len()).collect();
    }

    pub(super) fn restart(&mut self, now: Instant) {
        self.asked.clear();
        self.pace = (!self.seeds.is_empty()).then(|| RetrySchedule::at_once(now));
    }

    pub(super) fn handle_timeout(
        &mut self,
        reachability: &Reachability,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        self.asked.retain(|_, at| now < *at + ASK_ROUND_TIME);
        let peers = &context.transport.peers;
        if !self.is_searching(peers) {
            self.fresh.clear();
            // If all sessions are lost, asks start again at once.
            self.pace = self.pace.map(|_| RetrySchedule::at_once(now));
        } else if let Some(pace) = self.pace.as_mut().filter(|pace| pace.is_due(now)) {
            pace.tried(context.random, now);
            self.fresh
                .retain(|address| !peers.is_connected_at(*address));
            let seeds = if peers.is_alone() {
                self.seeds.clone()
            } else {
                self.fresh.clone()
            };
            if pace.tries >= SEARCH_PAUSES.len() {
                self.fresh.clear();
            }
            self.ask(&seeds, reachability, context, now);
        }
    }

    fn is_searching(&self, peers: &Peers) -> bool {
        peers.is_alone() || (!self.fresh.is_empty() && peers.missing().next().is_some())
    }

    pub(super) fn deadline(&self, peers: &Peers) -> Option<Instant> {
        let forget = self.asked.values().min().map(|at| *at + ASK_ROUND_TIME);
        let pace = if let Some(pace) = self.pace
            && self.is_searching(peers)
        {
            Some(pace.next)
        } else {
            None
        };
        forget.into_iter().chain(pace).min()
    }

    /// Sends an ask to each address, unless it was asked within [`ASK_AGAIN`].
    pub(super) fn ask(
        &mut self,
        addresses: &[SocketAddr],
        reachability: &Reachability,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let own = reachability.all_candidates(context, now);
        for address in addresses {
            let is_useless =
                Candidate::new(*address).is_none_or(|candidate| own.contains(&candidate));
            let is_recent = self
                .asked
                .get(address)
                .is_some_and(|at| now < *at + ASK_AGAIN);
            let is_full = self.asked.len() >= ASKED_MAX && !self.asked.contains_key(address);
            if !is_useless && !context.is_inside(*address) && !is_recent && !is_full {
                self.asked.insert(*address, now);
                let datagram = self.ask_datagram(reachability, context, now);
                context.transport.transmit(Remote::udp(*address), datagram);
            }
        }
    }

    /// The ask of the current round. Starts a new round if the last one is over.
    fn ask_datagram(
        &mut self,
        reachability: &Reachability,
        context: &mut Context<'_>,
        now: Instant,
    ) -> Vec<u8> {
        if let Some(round) = &self.round
            && now < round.since + ASK_ROUND_TIME
        {
            return round.datagram.clone();
        }
        let nonce: [u8; NONCE_LENGTH] = context.random.bytes();
        let who = SealKey::who(context.secret_for_search(self.rounds));
        self.rounds += 1;
        let sealed = own_address_record(false, reachability, context, now).seal_ask(&who, nonce);
        let datagram = write_address_record(AddressRecordStage::Ask, who.mark(), &sealed);
        self.end_round();
        self.round = Some(Round {
            since: now,
            datagram: datagram.clone(),
            answers: who.answer_to(&nonce),
        });
        // Workers must know the key before an answer arrives.
        context.transport.push(PeeringOutput::PublishTables);
        datagram
    }

    /// The keys of answers to the current and the previous round.
    pub(super) fn answer_keys(&self) -> impl Iterator<Item = &SealKey> {
        self.round
            .iter()
            .map(|round| &round.answers)
            .chain(&self.previous)
    }

    /// Handles an answer. Its sender can be dialled at the address that we asked.
    pub(super) fn handle_answer(
        &self,
        message: &AddressRecordMessage<'_>,
        address: SocketAddr,
        context: &Context<'_>,
    ) -> Option<Received> {
        if !self.asked.contains_key(&address) {
            return None;
        }
        let open = |key| AddressRecord::open(key, &context.members.id(), message.sealed).ok();
        Some(Received::new(
            &self.answer_keys().find_map(open)?,
            AddressRecordSource::Seed,
            Some(address),
        ))
    }
}

/// Answers a member's ask, which one of `keys` must open, and returns its address record.
pub(super) fn answer(
    message: &AddressRecordMessage<'_>,
    remote: Remote,
    keys: &[SealKey],
    reachability: &Reachability,
    context: &mut Context<'_>,
    now: Instant,
) -> Option<Received> {
    let who = keys.iter().find(|key| opens(key, message))?;
    let address_record = AddressRecord::open(who, &context.members.id(), message.sealed).ok()?;
    let node = address_record.body().node;
    if context.membership.is_revoked() || context.members.is_former(&node) || node == context.own {
        return None;
    }
    let key = who.answer_to(&message.nonce());
    let sealed =
        own_address_record(false, reachability, context, now).seal(&key, context.random.bytes());
    context.transport.transmit(
        remote,
        write_address_record(AddressRecordStage::Answer, key.mark(), &sealed),
    );
    Some(Received::new(
        &address_record,
        AddressRecordSource::Seed,
        None,
    ))
}
