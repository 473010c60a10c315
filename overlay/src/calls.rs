//! When a member listens and whom it calls ([`call`]).
//!
//! A node that is connected to a reachable member needs neither, because that member introduces its
//! peers. Any other node listens unless all peers are in its LAN: a distant peer may notice before
//! us that our router has a new address. It calls a missing peer when it has a reason to expect it:
//! at a start, at a new address, after losing it, and for a packet. A node with an open invite always
//! listens.
//!
//! `answers` reads the calls of others, and `meetings` punches the holes.

mod answers;
pub(crate) mod meetings;

pub(crate) use meetings::Meetings;

use super::{Context, Reachability};
use crate::io::Io;
use crate::limits::{ABSENT_AFTER, CALL_PAUSES, CALL_TIME, CALLS_MAX, STAND_IN_SLOTS_MAX};
use crate::peer::Peer;
use crate::punching::Puncher;
use call::limits::{CALL_HURRY, LISTEN_INTERVAL, LISTEN_INTERVAL_HURRIED, LISTEN_INTERVAL_SLOW};
use call::{CallOutput, Caller, Polled, Slot, Writer};
use nat::{Topology, distinct};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use wire::address_record::SealKey;
use wire::limiter::TokenBucket;
use wire::{NodeId, rendezvous};

#[derive(Default)]
pub(crate) struct Calls {
    pub meetings: Meetings,
    polled: Polled,
    callers: BTreeMap<NodeId, Caller>,
    /// The missing peers that we have called.
    called: BTreeMap<NodeId, Called>,
    /// The slots at which we answer, the nodes that they belong to, and since when.
    listening: BTreeMap<Slot, (NodeId, Instant)>,
    /// Until then, absent peers are called too, because they do not know where we are.
    moved_until: Option<Instant>,
    /// Until then, a call is expected at any moment.
    hurry_until: Option<Instant>,
    answers: TokenBucket,
    next: Option<Instant>,
}

struct Called {
    count: usize,
    again_at: Instant,
    /// Whether a program has waited for the peer at the last review.
    is_used: bool,
}

/// This node's reachability and DHT state, on which listening and calling depend.
#[derive(Clone, Copy)]
pub(super) struct Situation<'a> {
    pub(super) reachability: &'a Reachability,
    pub(super) topology: &'a Topology,
    /// Whether the DHT is switched on and answers.
    pub(super) has_dht: bool,
    /// Whether joiners with the network's link may be unable to reach us.
    pub(super) awaits_link: bool,
}

impl Calls {
    /// Calls all missing peers again, because we may be at another address.
    pub(super) fn handle_move(&mut self, now: Instant) {
        self.called.clear();
        self.meetings.forget_joiner();
        self.callers.retain(|_, it| now < it.began() + CALL_HURRY);
        self.moved_until = Some(now + ABSENT_AFTER);
    }

    pub(super) fn handle_timeout(
        &mut self,
        situation: Situation<'_>,
        puncher: &mut Puncher,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let has_dht = situation.has_dht && !context.membership.is_out_for_good();
        let is_on_its_own = has_dht && !is_introduced(situation, context);
        self.choose_callees(is_on_its_own, context, now);
        self.meetings.end_finished(puncher, context, now);

        // Each slot must be polled before anything is written to it.
        let mut slots = if has_dht {
            self.own_slots(is_on_its_own, situation, context, now)
        } else {
            vec![]
        };
        slots.extend(self.callers.values().flat_map(|caller| caller.slots(now)));
        slots.extend(self.meetings.slots().filter(|_| has_dht));
        let requests = self.polled.replace(slots).into_iter();
        let mut outputs: Vec<_> = requests.map(CallOutput::Dht).collect();

        self.next = None;
        if !self.callers.is_empty() {
            let ours = situation.reachability.side_for_calls(context, now);
            for caller in self.callers.values_mut() {
                caller.poll(&ours, &mut writer(context), &mut outputs, now);
            }
            let due = |it: &Caller| {
                it.deadline(&ours)
                    .into_iter()
                    .chain([it.began() + CALL_TIME])
            };
            self.next = self.callers.values().flat_map(due).min();
        }
        self.meetings.poll(puncher, context, &mut outputs, now);
        carry_out(outputs, context);
    }

    /// Ends the calls that are over, and starts those that are due.
    fn choose_callees(&mut self, may_call: bool, context: &Context<'_>, now: Instant) {
        let peers = &context.transport.peers;
        let is_missing = |node: &NodeId| may_call && peers.get(node).is_some_and(Peer::is_missing);
        self.callers
            .retain(|node, it| is_missing(node) && now < it.began() + CALL_TIME);
        self.called.retain(|node, called| {
            let is_used = peers
                .get(node)
                .is_some_and(|it| it.keep_reason.is_used(now));
            let is_new_need = is_used && !std::mem::replace(&mut called.is_used, is_used);
            called.is_used = is_used;
            is_missing(node) && !is_new_need
        });
        if !may_call {
            return;
        }

        let has_moved = self.moved_until.is_some_and(|until| now < until);
        let is_due = |peer: &&Peer| {
            (has_moved || !peer.is_absent(now))
                && !self.callers.contains_key(&peer.node)
                && context.members.claims_of(&peer.node).is_some()
                && self
                    .called
                    .get(&peer.node)
                    .is_none_or(|it| now >= it.again_at)
        };
        let count_of = |peer: &Peer| self.called.get(&peer.node).map_or(0, |it| it.count);
        let mut due: Vec<_> = peers
            .missing()
            .filter(is_due)
            .map(|it| (it, count_of(it)))
            .collect();
        due.sort_by_key(|(peer, count)| {
            let is_used = peer.keep_reason.is_used(now);
            (!is_used, *count, Reverse(peer.last_handshake))
        });

        let network = context.members.id();
        for (peer, count) in due.into_iter().take(CALLS_MAX - self.callers.len()) {
            let key = key_with(peer, context);
            let caller = Caller::new(peer.node, key, &network, context.network_s, now);
            self.callers.insert(peer.node, caller);
            let called = Called {
                count: count + 1,
                again_at: now + CALL_TIME + CALL_PAUSES[count.min(CALL_PAUSES.len() - 1)],
                is_used: peer.keep_reason.is_used(now),
            };
            self.called.insert(peer.node, called);
            if count == 0 {
                // The peer has probably lost us at the same time.
                self.hurry_until = Some(now + CALL_HURRY);
            }
        }
    }

    /// The slots at which we must answer, with their intervals: our own, and those of issuers for
    /// which we stand in.
    fn own_slots(
        &mut self,
        is_on_its_own: bool,
        situation: Situation<'_>,
        context: &Context<'_>,
        now: Instant,
    ) -> Vec<(Slot, Duration)> {
        let membership = context.membership;
        let is_metered = context.directory.is_metered(&context.own);
        let is_expected = |peer: &Peer| !is_metered || !peer.is_absent(now);
        let is_distant = |peer: &Peer| {
            let address = peer.paths.primary().and_then(|path| path.address());
            address.is_none_or(|it| !situation.reachability.is_neighbour(it.ip()))
        };
        let peers = &context.transport.peers;
        let may_move_unnoticed = situation.reachability.profile.translates && !is_metered;
        let awaits_peer = is_on_its_own
            && (peers.missing().any(is_expected)
                || (may_move_unnoticed && peers.connected().any(is_distant)));
        let awaits_joiner =
            situation.awaits_link || membership.open_invites(context.system_s).next().is_some();

        let issuers = membership.stand_ins().map(|(issuer, _)| issuer);
        let mut owners = distinct(issuers, STAND_IN_SLOTS_MAX);
        owners.extend((awaits_peer || awaits_joiner).then_some(context.own));
        let day = rendezvous::day(context.network_s);
        let slot_of = |owner: NodeId| (wire::call::slot(&context.members.id(), &owner, day), owner);
        let slots: BTreeMap<Slot, NodeId> = owners.into_iter().map(slot_of).collect();
        self.listening.retain(|slot, _| slots.contains_key(slot));

        let interval = |owner: NodeId| {
            let is_own = owner == context.own;
            if self.hurry_until.is_some_and(|until| now < until) {
                LISTEN_INTERVAL_HURRIED
            } else if is_own && (awaits_peer || (is_on_its_own && !is_metered)) {
                LISTEN_INTERVAL
            } else {
                LISTEN_INTERVAL_SLOW
            }
        };
        for (slot, owner) in &slots {
            self.listening.entry(*slot).or_insert((*owner, now));
        }
        let with_interval = |(slot, owner)| (slot, interval(owner));
        slots.into_iter().map(with_interval).collect()
    }

    /// Whether a whole call has passed since this peer was last connected.
    pub(crate) fn has_called(&self, node: &NodeId) -> bool {
        let running = usize::from(self.callers.contains_key(node));
        self.called.get(node).is_some_and(|it| it.count > running)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.next.into_iter().chain(self.meetings.deadline()).min()
    }
}

/// Whether others find us without a call: they can dial us, or a member that we are connected to.
/// A public address may be behind a firewall, so a node with one relies only on anchors.
fn is_introduced(situation: Situation<'_>, context: &Context<'_>) -> bool {
    let (own, topology) = (situation.reachability, situation.topology);
    let introduces = |peer: &Peer| {
        topology.is_anchor(&peer.node)
            || (own.profile.translates && topology.may_be_dialled(&peer.node))
    };
    own.is_anchor || context.transport.peers.connected().any(introduces)
}

/// The key of calls between us and a peer. No other member knows it, and it outlasts every network
/// secret.
fn key_with(peer: &Peer, context: &Context<'_>) -> SealKey {
    let shared = context
        .identity
        .noise
        .diffie_hellman(&peer.noise_key.0.into());
    wire::call::key(shared.as_bytes())
}

fn writer<'a>(context: &'a mut Context<'_>) -> Writer<'a> {
    Writer {
        identity: context.identity,
        network: context.members.id(),
        unix_s: context.network_s,
        random: context.random,
    }
}

fn carry_out(outputs: Vec<CallOutput>, context: &mut Context<'_>) {
    let transport = &mut context.transport;
    for output in outputs {
        match output {
            CallOutput::Dht(request) => transport.emit(Io::Dht(request)),
            CallOutput::OpenSockets { first, count } => {
                transport.emit(Io::OpenSockets { first, count });
            }
            CallOutput::Knock { remote, bytes, ttl } => {
                transport.transmit_as("knock", remote, bytes, ttl);
            }
        }
    }
}
