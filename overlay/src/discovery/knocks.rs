//! Knocks: STUN requests that replace the initiations to an absent peer, at a ninth of their size.
//!
//! The attempts themselves cannot become rarer. They keep our NAT open for the peer's initiation,
//! and they find a peer that does not know our present address. A knock does both: every node
//! answers it, and an answer causes the initiation at once.
//!
//! An answer is not authenticated. It must never cause more than the initiation that its knock has
//! replaced.

use crate::Context;
use crate::limits::{ABSENT_INITIATION_EVERY, HANDSHAKE_RETRY_MAX};
use crate::peer::Peer;
use crate::peers::Peers;
use fastpath::KnockToken;
use nat::{Remote, stun};
use std::time::Instant;
use wire::{Candidate, NodeId};

/// The rounds of attempts for all absent peers. They share one wake-up.
#[derive(Default)]
pub(crate) struct Knocks {
    pub(super) token: KnockToken,
    /// The latest addresses of this machine.
    pub(super) own: Vec<Candidate>,
    next_round: Option<Instant>,
}

impl Knocks {
    /// Whether a datagram answers a knock of the current round.
    pub(crate) fn is_answer(&self, datagram: &[u8]) -> bool {
        self.token.is_in(datagram)
    }

    /// Takes over an attempt for an absent peer: knocks at the addresses at which it was reached,
    /// and removes them from `targets`. Other addresses have a limit of their own.
    pub(crate) fn replace_initiations(
        &mut self,
        node: &NodeId,
        attempt: u32,
        targets: &mut Vec<Remote>,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let next_round = self.join_round(context, now);
        let Some(peer) = context.transport.peers.get_mut(node) else {
            return;
        };

        peer.attempt_at(next_round);
        // A peer in another home may have had the same private address as we have.
        targets.retain(|remote| remote.candidate().is_none_or(|it| !self.own.contains(&it)));
        let answered = std::mem::take(&mut peer.absence.answered);
        if !answered.is_empty() {
            return targets.retain(|remote| answered.contains(remote));
        }

        let may_knock = !attempt.is_multiple_of(ABSENT_INITIATION_EVERY);
        let is_replaced = |remote: &mut Remote| may_knock && was_reached_at(peer, *remote);
        let knocked: Vec<Remote> = targets.extract_if(.., is_replaced).collect();
        peer.absence.knocked.clone_from(&knocked);

        for remote in knocked {
            let request = stun::request(self.token.transaction(context.random));
            context
                .transport
                .transmit_as("knock", remote, request, None);
        }
    }

    /// Starts a round if it is due. Returns the time of the next one.
    fn join_round(&mut self, context: &mut Context<'_>, now: Instant) -> Instant {
        self.next_round.take_if(|at| now >= *at);
        *self.next_round.get_or_insert_with(|| {
            self.token.renew(context.random);
            now + context.random.jitter(HANDSHAKE_RETRY_MAX)
        })
    }
}

/// Handles the answer to a knock.
pub(crate) fn handle_answer(remote: Remote, peers: &mut Peers, now: Instant) {
    let is_there = |peer: &&Peer| peer.is_absent(now) && peer.absence.knocked.contains(&remote);
    let there = peers.missing().filter(is_there);
    for node in there.map(|peer| peer.node).collect::<Vec<_>>() {
        if let Some(peer) = peers.get_mut(&node) {
            peer.handle_knock_answer(remote, now);
        }
    }
}

fn was_reached_at(peer: &Peer, remote: Remote) -> bool {
    let remembered = peer.paths.candidates.remembered();
    remote
        .candidate()
        .is_some_and(|it| remembered.contains(&it))
}
