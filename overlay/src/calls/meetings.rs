//! Runs a [`Meeting`] with each node whose call or answer we have read, until it is connected.

use crate::Context;
use crate::limits::{MEETING_MEMORY, MEETINGS_MAX, SEARCH_RATE};
use crate::peer::Peer;
use crate::peers::Peers;
use crate::punching::Puncher;
use call::{CallOutput, Meeting, MeetingParams, Slot, side_of};
use fastpath::KnockToken;
use nat::{Remote, Side, Strategy};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use wire::call::Call;
use wire::limiter::TokenBucket;
use wire::{Candidate, NodeId};

#[derive(Default)]
pub(crate) struct Meetings {
    /// Lets the answers to our knocks pass the workers.
    pub(crate) token: KnockToken,
    running: BTreeMap<NodeId, Meeting>,
    searches: TokenBucket,
    /// The latest joiner whose meeting has failed because of the two NATs, and when.
    hopeless_joiner: Option<(NodeId, Instant)>,
}

/// The latest meeting with a peer that is still missing.
#[derive(Debug, Clone)]
pub(crate) struct LastMeeting {
    pub theirs: Side,
    /// The strategy of its search, if there was one.
    pub search: Option<Strategy>,
    pub knocks: u32,
    pub began: Instant,
    pub lasted: Duration,
    /// Whether it has ended, and the two NATs were the reason.
    pub(crate) was_hopeless: bool,
}

impl Meetings {
    /// Begins a meeting with the sender of a call or an answer, or continues the running one.
    pub(super) fn begin(
        &mut self,
        slot: Slot,
        message: &Call,
        ours: Side,
        puncher: &mut Puncher,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let node = message.node;
        let mut theirs = side_of(message);
        let is_inside = |it: &Candidate| context.is_inside(it.socket_address());
        theirs.candidates.retain(|it| !is_inside(it));
        theirs.public.take_if(|it| is_inside(it));

        let is_outdated = |meeting: &Meeting| !meeting.is_between(&ours, &theirs);
        if self.running.get(&node).is_some_and(is_outdated) {
            self.end(&node, puncher, now);
        }
        if self.running.is_empty() {
            self.token.renew(context.random);
        }
        if !self.running.contains_key(&node) && self.running.len() < MEETINGS_MAX {
            let params = MeetingParams {
                ours,
                theirs,
                transaction: self.token.transaction(context.random),
                seed: context.random.u64(),
            };
            self.running.insert(node, Meeting::new(params, now));
        }
        if let Some(meeting) = self.running.get_mut(&node) {
            meeting.handle_message(slot, message, now);
        }
    }

    /// DHT nodes have seen the writer with this tag at this address.
    pub(crate) fn handle_confirmed(&mut self, tag: u64, ip: IpAddr, now: Instant) {
        for meeting in self.running.values_mut() {
            meeting.handle_confirmed(tag, ip, now);
        }
    }

    /// Handles the answer to a knock. The first one on each path starts a handshake there.
    pub(crate) fn handle_response(
        &mut self,
        bytes: &[u8],
        remote: Remote,
        peers: &mut Peers,
        now: Instant,
    ) {
        for (node, meeting) in &mut self.running {
            if meeting.handle_response(bytes, remote)
                && let Some(peer) = peers.get_mut(node)
            {
                peer.handle_opened(remote, now);
            }
        }
    }

    /// Ends the meetings whose peer is connected, or whose time is up.
    pub(super) fn end_finished(
        &mut self,
        puncher: &mut Puncher,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        for node in self.running.keys().copied().collect::<Vec<_>>() {
            let meeting = &self.running[&node];
            let (knocks, began) = meeting.knocks();
            let peers = &mut context.transport.peers;
            // A peer that calls has given up the session that we may still have.
            let is_back = |peer: &Peer| peer.is_connected() && peer.last_handshake >= Some(began);
            let is_met = peers.get(&node).is_some_and(is_back);
            let is_over = is_met || now >= meeting.end();

            if let Some(peer) = peers.get_mut(&node).filter(|_| !is_met) {
                let has_failed_before =
                    peer.last_meeting.as_ref().is_some_and(|it| it.was_hopeless);
                peer.last_meeting = Some(LastMeeting {
                    theirs: meeting.theirs().clone(),
                    search: meeting.search(),
                    knocks,
                    began,
                    lasted: now.saturating_duration_since(began),
                    was_hopeless: meeting.is_hopeless() && (is_over || has_failed_before),
                });
            }
            if is_over && meeting.is_hopeless() && peers.get(&node).is_none() {
                self.hopeless_joiner = Some((node, now));
            }
            if is_over {
                self.end(&node, puncher, now);
            }
        }
    }

    /// Whether the two NATs have recently prevented a meeting with a node that is still missing.
    pub(crate) fn has_failed_on_nats(&self, peers: &Peers, now: Instant) -> bool {
        let is_missing = |(node, at)| peers.get(&node).is_none() && now < at + MEETING_MEMORY;
        self.hopeless_joiner.is_some_and(is_missing)
            || peers.missing().any(|it| it.is_behind_hopeless_nats(now))
    }

    /// We may be behind another NAT now.
    pub(super) fn forget_joiner(&mut self) {
        self.hopeless_joiner = None;
    }

    fn end(&mut self, node: &NodeId, puncher: &mut Puncher, now: Instant) {
        if let Some((first, count)) = self.running.remove(node).and_then(|it| it.sockets()) {
            puncher.take_back(first, count, now);
        }
    }

    pub(super) fn slots(&self) -> impl Iterator<Item = (Slot, Duration)> {
        self.running.values().filter_map(Meeting::slot)
    }

    pub(super) fn poll(
        &mut self,
        puncher: &mut Puncher,
        context: &Context<'_>,
        outputs: &mut Vec<CallOutput>,
        now: Instant,
    ) {
        for meeting in self.running.values_mut() {
            let begin_search = || {
                let has_budget = self.searches.has(SEARCH_RATE, 1, now);
                let first = has_budget.then(|| puncher.lend(&context.transport.peers))??;
                self.searches.charge(SEARCH_RATE, 1, now);
                Some(first)
            };
            meeting.poll(begin_search, outputs, now);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.running.values().map(Meeting::deadline).min()
    }
}
