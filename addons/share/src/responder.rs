//! The owner's half of finding a path: answers pings, and punches towards visitors. `rendezvous`
//! does the I/O.
//!
//! Anyone can cause an introduction, so it sends only a few probes. A negotiated attempt may send
//! thousands. It needs an admitted visitor, and only one runs at a time.

mod budget;
mod negotiation;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use sdk::BlockSize;
use wire::SplitMix64;

use crate::limits::{PUNCH_DELAY, PUNCHES_MAX, SOURCE_PUNCHES_MAX};
use crate::location::may_refer;
use crate::message::{Kind, Message, RendezvousId};
use crate::traversal::{Action, Actions, Attempt, Local, Progress, Route};
use negotiation::Negotiator;

/// The facts about the agent that the responder needs.
pub(crate) trait Owner {
    /// Whether a share has this ID. It may have ended.
    fn knows(&self, id: RendezvousId) -> bool;
    /// Whether a share with this ID has not ended.
    fn is_open(&self, id: RendezvousId) -> bool;
    /// Whether the connection of an admitted visitor to a share with this ID now uses this route.
    fn has_visitor(&self, id: RendezvousId, route: Route) -> bool;
    /// The gateways that the location of this ID may name. They are those of admins, if one of
    /// these works.
    fn gateways(&self, id: RendezvousId) -> Vec<SocketAddr>;
    /// The main socket's address as a gateway has last seen it.
    fn reflexive(&self) -> Option<SocketAddr>;
    fn local(&self) -> Local;
    /// Whether visitors must not learn this address of ours.
    fn is_secret(&self, ip: IpAddr) -> bool;
}

/// The next thing that the caller must do.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Output {
    Socket(Action),
    /// Poll again at this time, or after the next input.
    Wait(Option<Instant>),
}

/// After each input, call [`Responder::poll_output`] until it returns [`Output::Wait`].
pub(crate) struct Responder {
    /// The token of each Pong.
    run: u64,
    introduced: BTreeSet<(Origin, SocketAddr)>,
    /// The attempt for each entry of `introduced`, ordered by its next deadline.
    introductions: BTreeMap<(Instant, Origin, SocketAddr), Attempt>,
    negotiator: Negotiator,
    actions: Actions,
}

/// The source of an introduction. Each source has its own limit, so that a flood blocks no other
/// share or source.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Mailbox(RendezvousId),
    Gateways(RendezvousId),
}

impl Responder {
    /// Each Pong contains `run`, so do not derive `seed` from it.
    pub(crate) fn new(run: u64, seed: u64) -> Self {
        Self {
            run,
            introduced: BTreeSet::new(),
            introductions: BTreeMap::new(),
            negotiator: Negotiator::new(run, SplitMix64::new(seed)),
            actions: Actions::new(),
        }
    }

    pub(crate) fn handle_message(
        &mut self,
        route: Route,
        message: Message,
        payload: &[u8],
        owner: &impl Owner,
        now: Instant,
    ) {
        if matches!(message.kind, Kind::Ping | Kind::Call) && owner.knows(message.id) {
            self.answer(route, message, owner, now);
        }
        if matches!(message.kind, Kind::Ping | Kind::Cookie | Kind::Offer)
            && owner.is_open(message.id)
        {
            self.negotiator
                .handle_message(route, message, payload, owner, &mut self.actions, now);
        }
    }

    /// Handles an address from the mailbox of an open share.
    pub(crate) fn handle_announcement(
        &mut self,
        id: RendezvousId,
        visitor: SocketAddr,
        now: Instant,
    ) {
        self.introduce(Origin::Mailbox(id), visitor, now);
    }

    /// Runs the timers and returns the next output.
    pub(crate) fn poll_output(&mut self, now: Instant) -> Output {
        if let Some(action) = self.actions.pop_front() {
            return Output::Socket(action);
        }
        while let Some(due) = self
            .introductions
            .first_entry()
            .filter(|entry| entry.key().0 <= now)
        {
            let ((_, origin, visitor), attempt) = due.remove_entry();
            self.advance(origin, visitor, attempt, now);
        }
        let negotiation = self.negotiator.advance(&mut self.actions, now);
        let introduction = self.introductions.first_key_value().map(|(key, _)| key.0);
        let deadline = negotiation.into_iter().chain(introduction).min();
        self.actions
            .pop_front()
            .map_or(Output::Wait(deadline), Output::Socket)
    }

    fn answer(&mut self, route: Route, request: Message, owner: &impl Owner, now: Instant) {
        let mut pong = Message {
            token: self.run,
            ..Message::new(Kind::Pong, request.id, request.nonce)
        };
        // The holder of an ended link gets the reason on the relayed path, but not the owner's
        // address.
        if let (
            Kind::Call,
            Route::Relayed {
                gateway, visitor, ..
            },
        ) = (request.kind, route)
            && owner.is_open(request.id)
            && may_refer(gateway, visitor)
            && self.introduce(Origin::Gateways(request.id), visitor, now)
        {
            pong.address = owner.reflexive().unwrap_or(pong.address);
        }
        self.actions.push_back(route.send(pong, &[]));
    }

    /// Opens our NAT for a visitor now, and sends it a few punches later. Returns whether the NAT
    /// is open.
    fn introduce(&mut self, origin: Origin, visitor: SocketAddr, now: Instant) -> bool {
        let subscriber = |address: SocketAddr| BlockSize::SUBSCRIBER.block_of(address.ip());
        let others = || {
            self.introduced
                .iter()
                .filter(|(other, _)| *other == origin)
                .map(|(_, to)| subscriber(*to))
        };
        if others().count() < PUNCHES_MAX
            && others().filter(|&to| to == subscriber(visitor)).count() < SOURCE_PUNCHES_MAX
            && self.introduced.insert((origin, visitor))
        {
            tracing::debug!("punching towards {visitor}");
            self.advance(
                origin,
                visitor,
                Attempt::introduction(&[visitor], punch(), now + PUNCH_DELAY),
                now,
            );
        }
        self.introduced.contains(&(origin, visitor))
    }

    fn advance(&mut self, origin: Origin, visitor: SocketAddr, mut attempt: Attempt, now: Instant) {
        if let Progress::Wait(deadline) = attempt.advance(&mut self.actions, now) {
            self.introductions
                .insert((deadline, origin, visitor), attempt);
        } else {
            self.introduced.remove(&(origin, visitor));
        }
    }
}

/// The owner's probe. It may reach a stranger, so it does not reveal the ID.
fn punch() -> Message {
    Message::new(Kind::Punch, [0; 8], 0)
}
