//! The network key: after a removal, the network gets a new secret, which only members receive.
//!
//! ```text
//! an admin sees a removal after the last key ─▶ an entry commits to a new one ─▶ the secret, inside sessions
//! a node has the entry but not the secret ─▶ requests it from peers ─▶ checks it against the entry
//! ```
//!
//! A node that has the entry also has the removals before it, so it knows whom to refuse. The key
//! limits floods and hides the network in the DHT. It does not prove membership.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ledger::{Cause, Decision};
use wire::control::Message;
use wire::epoch::EpochMessage;
use wire::{Commitment, NetworkSecret, NodeId};

use super::{Context, Membership, MembershipOutput};
use crate::limits::{
    EPOCH_GRACE_PERIOD, EPOCH_PAUSE, EPOCH_STAGGER, EPOCH_STAGGER_STEPS_MAX, SECRET_LOST_AFTER,
    SECRET_MISSED_AFTER, SECRET_REQUEST_DELAY, SECRET_REQUEST_DELAY_MAX, SECRET_REQUEST_FANOUT,
    SECRET_SEND_PAUSE,
};
use component::Event;
use component::state::StateFile;
use fastpath::DropReason;

/// The state of the epochs.
#[derive(Default)]
pub(super) struct Epochs {
    /// When we create a new secret, if one is needed.
    due: Option<Instant>,
    /// A new secret whose entry is being written.
    pending: Option<NetworkSecret>,
    /// When we last created or received a secret.
    begun: Option<Instant>,
    /// The secret that we request from our peers.
    request: Option<SecretRequest>,
    /// When we last sent the secret to each peer, within [`SECRET_SEND_PAUSE`].
    sent_at: BTreeMap<NodeId, Instant>,
}

/// The latest secret, which we lack.
struct SecretRequest {
    epoch: u32,
    commitment: Commitment,
    since: Instant,
    next: Instant,
    pause: Duration,
}

impl Epochs {
    /// When to create a new secret, or to request the latest one.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let request = self.request.as_ref().map(|request| request.next);
        [self.due, request].into_iter().flatten().min()
    }
}

impl Membership {
    /// The commitment to the secret that we use.
    pub fn commitment(&self) -> Commitment {
        Commitment::of(&self.members.id(), self.members.network.secrets.current())
    }

    /// The number of the missing epoch, if our peers should have sent us its secret by now.
    pub fn withheld_epoch(&self, now: Instant) -> Option<u32> {
        let request = self.epochs.request.as_ref()?;
        (now >= request.since + SECRET_MISSED_AFTER).then_some(request.epoch)
    }

    /// Uses or requests the latest secret, and schedules a new one if that is needed.
    pub(super) fn review_network_key(&mut self, context: &Context<'_>) {
        let members = &self.members;
        if members.ledger.has_unsaved() || members.is_open() {
            // Anyone can get the secret of an open network, so a new one would exclude no machine.
            return;
        }
        let key = members.ledger.network_key();
        let latest = key.map(|key| (key.epoch, key.commitment));

        // A joiner has a later secret than the first entries that it receives.
        let current = members.network.secrets.current().epoch();
        let is_outdated = |epoch| epoch < current && !self.is_caught_up();
        match latest.filter(|(epoch, it)| *it != self.commitment() && !is_outdated(*epoch)) {
            Some((epoch, commitment)) => self.find_secret(epoch, commitment, context),
            None => self.epochs.request = None,
        }
        self.epochs.pending = None;
        self.schedule_epoch(key.is_none_or(|key| key.is_exposed), context);
    }

    fn find_secret(&mut self, epoch: u32, commitment: Commitment, context: &Context<'_>) {
        let network = self.members.id();
        let mut known = self
            .epochs
            .pending
            .iter()
            .chain(self.members.network.secrets.all());
        let secret = known
            .find(|secret| Commitment::of(&network, secret) == commitment)
            .cloned();
        drop(known);

        if let Some(secret) = secret {
            self.use_secret(secret, context);
            for peer in context.peers.connected() {
                self.send_secret(peer, context);
            }
        } else if self
            .epochs
            .request
            .as_ref()
            .is_none_or(|it| it.commitment != commitment)
        {
            self.epochs.request = Some(SecretRequest {
                epoch,
                commitment,
                since: context.now,
                next: context.now + SECRET_REQUEST_DELAY,
                pause: SECRET_REQUEST_DELAY,
            });
        }
    }

    /// Schedules a new secret if a removed machine may know the latest, or if no peer has it.
    fn schedule_epoch(&mut self, is_exposed: bool, context: &Context<'_>) {
        let lost = self
            .epochs
            .request
            .as_ref()
            .map(|it| it.since + SECRET_LOST_AFTER);
        let at = if is_exposed {
            Some(context.now + EPOCH_GRACE_PERIOD)
        } else {
            lost
        };

        let at = at.filter(|_| self.is_admin());
        let at = at.map(|at| self.not_before_pause(at) + EPOCH_STAGGER * self.stagger());
        self.epochs.due = match self.epochs.due {
            Some(due) if is_exposed => at.map(|at| at.min(due)),
            Some(_) | None => at,
        };
    }

    fn not_before_pause(&self, at: Instant) -> Instant {
        self.epochs
            .begun
            .map_or(at, |begun| at.max(begun + EPOCH_PAUSE))
    }

    /// Number of admins with a lower id, up to [`EPOCH_STAGGER_STEPS_MAX`].
    pub(super) fn stagger(&self) -> u32 {
        let before = self
            .members
            .admins()
            .take_while(|it| *it < self.members.own_id());
        before.take(EPOCH_STAGGER_STEPS_MAX as usize).count() as u32
    }

    /// Lets the new secret follow our own removal at once, before the other admins act.
    pub(super) fn hasten_epoch(&mut self, now: Instant) {
        if self.epochs.due.is_some() {
            self.epochs.due = Some(self.not_before_pause(now));
        }
    }

    pub(super) fn run_epochs(&mut self, context: &mut Context<'_>) {
        if self.epochs.due.take_if(|at| context.now >= *at).is_some() {
            self.make_epoch(context);
        }
        if self
            .epochs
            .request
            .as_ref()
            .is_some_and(|it| context.now >= it.next)
        {
            self.ask_for_secret(context);
        }
    }

    /// Creates a new secret. We use it when its entry is on disk. If we crash before the secret is
    /// too, it counts as lost, and an admin creates another.
    fn make_epoch(&mut self, context: &mut Context<'_>) {
        let current = self.members.network.secrets.current().epoch();
        let missing = self.epochs.request.as_ref().map(|request| request.epoch);
        let epoch = missing
            .unwrap_or(0)
            .max(current)
            .checked_add(1)
            .unwrap_or(1);

        let secret = NetworkSecret::new(epoch, context.random.bytes());
        let commitment = Commitment::of(&self.members.id(), &secret);
        self.epochs.begun = Some(context.now);
        if self
            .decide(
                Decision::NetworkKey { epoch, commitment },
                Cause::Duty,
                context,
            )
            .is_ok()
        {
            self.epochs.pending = Some(secret);
        }
    }

    fn use_secret(&mut self, secret: NetworkSecret, context: &Context<'_>) {
        let number = secret.epoch();
        self.members
            .network
            .secrets
            .replace(secret, context.system_s);
        self.epochs.begun = Some(context.now);
        self.epochs.request = None;

        self.push(MembershipOutput::Write(StateFile::Network));
        self.push(MembershipOutput::SecretsChanged);
        self.push(MembershipOutput::Event(Event::Epoch(number)));
    }

    /// Sends the secret to a peer that is a member. We may have the secret of a later epoch than
    /// our ledger, and then lack the removals before it.
    fn send_secret(&mut self, node: NodeId, context: &Context<'_>) {
        let now = context.now;
        self.epochs
            .sent_at
            .retain(|_, at| now < *at + SECRET_SEND_PAUSE);
        let key = self.members.ledger.network_key();
        let may_send = self.members.credentials(&node).is_some()
            && key.is_none_or(|key| key.commitment == self.commitment())
            && !self.members.lacks_ledger();
        if !may_send || self.epochs.sent_at.insert(node, now).is_some() {
            return;
        }

        let current = self.members.network.secrets.current();
        let message = Message::Epoch(EpochMessage::Secret {
            epoch: current.epoch(),
            secret: (*current.bytes()).into(),
        });
        self.push(MembershipOutput::SendSecret { to: node, message });
    }

    pub fn handle_session(&mut self, node: NodeId, context: &Context<'_>) {
        if let Some(request) = &mut self.epochs.request {
            request.next = request.next.min(context.now + SECRET_REQUEST_DELAY);
        }
        if self.members.is_admin(&node) {
            self.ask_for_credential(context);
        }
    }

    fn ask_for_secret(&mut self, context: &mut Context<'_>) {
        let peers: Vec<NodeId> = context.peers.connected().collect();
        let asked = context.random.some_of(peers, SECRET_REQUEST_FANOUT);
        self.epochs.request.take_if(|_| self.is_revoked);
        let Some(request) = &mut self.epochs.request else {
            return;
        };

        request.next = context.now + request.pause;
        request.pause = (request.pause * 2).min(SECRET_REQUEST_DELAY_MAX);
        if asked.is_empty() {
            // A secret does not count as withheld while no peer is connected.
            request.since = context.now;
        }

        let commitment = request.commitment;
        for node in asked {
            self.send(node, Message::Epoch(EpochMessage::Ask { commitment }));
        }
        self.review_network_key(context);
    }

    /// Handles a peer's request for the secret, or its answer to ours.
    pub fn handle_epoch(&mut self, node: NodeId, message: EpochMessage, context: &Context<'_>) {
        match message {
            EpochMessage::Ask { commitment } if commitment == self.commitment() => {
                self.send_secret(node, context);
            }
            EpochMessage::Ask { .. } => {}
            EpochMessage::Secret { epoch, secret } => {
                let secret = NetworkSecret::new(epoch, secret.into());
                let commitment = Commitment::of(&self.members.id(), &secret);
                if self
                    .epochs
                    .request
                    .as_ref()
                    .is_some_and(|it| it.commitment == commitment)
                {
                    self.use_secret(secret, context);
                    self.review_network_key(context);
                } else if commitment != self.commitment() {
                    // The secret is wrong, or its entry has not arrived yet. In that case we
                    // request it later.
                    self.count_drop(DropReason::Control);
                }
            }
        }
    }
}
