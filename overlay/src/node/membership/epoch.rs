//! Epochs: after a revocation the network gets a new secret, which revoked nodes must never
//! receive.
//!
//! ```text
//! an admin revokes ─▶ new secret, on disk ─▶ record of the epoch, to all nodes   records never contain the secret
//!                                         ─▶ the secret, inside sessions          only to members in good standing
//! a node has the record but not the secret ─▶ requests it from peers ─▶ checks it against the record
//! a node returns with an earlier secret ─▶ is accepted, and gets the record and the secret
//! ```
//!
//! The highest epoch number wins, and among equal numbers the lowest commitment. Admins that could
//! not reach each other therefore agree on one epoch. Records of lower numbers are deleted. A
//! secret without a record gives way to one of the same or a higher number that has a record.

use super::counters::epoch_max;
use super::{Context, Membership, MembershipOutput, Step};
use crate::drops::DropReason;
use crate::limits::{
    EPOCH_GRACE_PERIOD, EPOCH_PAUSE, EPOCH_STAGGER, EPOCH_STAGGER_STEPS_MAX, PERSIST_RETRY,
    SECRET_LOST_AFTER, SECRET_MISSED_AFTER, SECRET_REQUEST_DELAY, SECRET_REQUEST_DELAY_MAX,
    SECRET_REQUEST_FANOUT, SECRET_SEND_PAUSE,
};
use crate::node::Event;
use crate::state::StateFile;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use wire::control::Message;
use wire::epoch::EpochMessage;
use wire::record::{Content, EPOCH_NODES_MAX, Epoch};
use wire::{Commitment, Kind, NetworkSecret, NodeId, Record};

/// The state of the epochs.
#[derive(Default)]
pub(super) struct Epochs {
    /// The epoch of the latest record.
    pub(super) latest: Option<Epoch>,
    /// Revoked nodes that are not covered by a new secret yet: those with the lowest ids, up to
    /// [`EPOCH_NODES_MAX`].
    named: BTreeSet<NodeId>,
    /// When we create a new secret, if one is needed.
    due: Option<Instant>,
    /// A new secret that is being written to disk.
    pending: Option<PendingEpoch>,
    /// Since when the current secret is in use.
    begun: Option<Instant>,
    /// The secret that we request from our peers.
    request: Option<SecretRequest>,
    /// Since when the latest record has counted more revocations than we know.
    overstated: Option<Instant>,
    /// When we last sent the secret to each peer, within [`SECRET_SEND_PAUSE`].
    sent_at: BTreeMap<NodeId, Instant>,
}

/// A new secret that is being written to disk.
struct PendingEpoch {
    /// The ticket of the write; `None` until it is queued.
    ticket: Option<u64>,
    secret: NetworkSecret,
    epoch: Epoch,
}

/// A missing secret whose record we have.
struct SecretRequest {
    commitment: Commitment,
    since: Instant,
    next: Instant,
    pause: Duration,
}

impl Epochs {
    fn covered_revocations(&self) -> u32 {
        self.latest.as_ref().map_or(0, |epoch| epoch.revocations)
    }

    /// When to create a new secret, or to request the latest one.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let request = self.request.as_ref().map(|request| request.next);
        [self.due, request].into_iter().flatten().min()
    }

    /// Notes the ticket of the write that a new secret waits for.
    pub(super) fn handle_ticket(&mut self, ticket: u64) {
        if let Some(pending) = &mut self.pending {
            pending.ticket.get_or_insert(ticket);
        }
    }
}

impl Membership {
    /// The latest epoch, if we have its record but not its secret.
    fn missing_epoch(&self) -> Option<&Epoch> {
        let current = self.members.network.secrets.current().epoch();
        self.epochs
            .latest
            .as_ref()
            .filter(|latest| latest.number >= current && latest.commitment != self.commitment())
    }

    /// The commitment to the secret that we use.
    pub(crate) fn commitment(&self) -> Commitment {
        Commitment::of(&self.members.id(), self.members.network.secrets.current())
    }

    /// The number of the missing epoch, if our peers should have sent us its secret by now.
    pub(crate) fn withheld_epoch(&self, now: Instant) -> Option<u32> {
        let since = self.epochs.request.as_ref().map(|request| request.since)?;
        self.missing_epoch()
            .filter(|_| now >= since + SECRET_MISSED_AFTER)
            .map(|epoch| epoch.number)
    }

    /// Finds the latest epoch again after its records have changed.
    pub(crate) fn handle_epoch_records(&mut self, context: &Context<'_>, now: Instant) {
        let network = self.members.id();
        let epoch = |record: &Record| match record.content(&network) {
            Ok(Content::Epoch { epoch, .. }) => Some(epoch),
            _ => None,
        };
        let rank = |epoch: &Epoch| (epoch.number, std::cmp::Reverse(epoch.commitment));
        self.epochs.latest = context
            .registry
            .of_kind(Kind::Epoch)
            .filter_map(epoch)
            .max_by_key(rank);
        let commitment = self.missing_epoch().map(|epoch| epoch.commitment);
        if self
            .epochs
            .request
            .as_ref()
            .map(|request| request.commitment)
            != commitment
        {
            self.epochs.request = commitment.map(|commitment| SecretRequest {
                commitment,
                since: now,
                next: now + SECRET_REQUEST_DELAY,
                pause: SECRET_REQUEST_DELAY,
            });
        }
        // Cancel the scheduled epoch, which did not take the new records into account.
        self.epochs.due = None;
        self.refresh_epoch(now);
    }

    /// Notes that the next secret must exclude this node, because it was revoked.
    pub(crate) fn handle_exclusion(&mut self, node: NodeId, now: Instant) {
        self.epochs.named.insert(node);
        while self.epochs.named.len() > EPOCH_NODES_MAX {
            self.epochs.named.pop_last();
        }
        self.refresh_epoch(now);
    }

    /// Schedules a new secret if one is needed: after revocations that no secret covers yet, or if
    /// no peer has the latest secret.
    pub(super) fn refresh_epoch(&mut self, now: Instant) {
        if self.members.is_open() {
            // Anyone can get the secret of an open network, so a new one would exclude no machine.
            return;
        }
        // Void revocations count, because they do for older nodes. But a demoted admin must not
        // cause epochs with them.
        let void = if self.epochs.named.is_empty() {
            self.members.void_revocation_count()
        } else {
            0
        };
        let is_covered =
            self.members.revocation_count() - void <= self.epochs.covered_revocations();
        if is_covered && self.missing_epoch().is_none() {
            self.epochs.named.clear();
        }
        // If the latest record counts more revocations than there are, no member sends its secret,
        // and further revocations do not cause a new one.
        let is_overstated = self.members.revocation_count() < self.epochs.covered_revocations();
        self.epochs.overstated = is_overstated.then(|| self.epochs.overstated.unwrap_or(now));
        let since = [
            self.epochs.request.as_ref().map(|request| request.since),
            self.epochs.overstated,
        ];
        let lost = since
            .into_iter()
            .flatten()
            .min()
            .map(|since| since + SECRET_LOST_AFTER);
        let at = match (self.is_admin() && self.epochs.pending.is_none(), is_covered) {
            (false, _) => None,
            (true, false) => Some(now + EPOCH_GRACE_PERIOD),
            (true, true) => lost,
        };
        let earliest = self.epochs.begun.map_or(now, |begun| begun + EPOCH_PAUSE);
        let at = at.map(|at| at.max(earliest) + EPOCH_STAGGER * self.stagger());
        self.epochs.due = match (self.epochs.due, at) {
            (Some(due), Some(at)) => Some(due.min(at)),
            (_, at) => at,
        };
    }

    /// Number of admins with a lower id, up to [`EPOCH_STAGGER_STEPS_MAX`].
    pub(super) fn stagger(&self) -> u32 {
        let own = self.members.own().claims().node;
        let before = self
            .members
            .iter()
            .filter(|claims| claims.roles.admin && claims.node < own)
            .count();
        u32::try_from(before)
            .unwrap_or(EPOCH_STAGGER_STEPS_MAX)
            .min(EPOCH_STAGGER_STEPS_MAX)
    }

    /// Schedules a new secret after we have revoked a node: now, or together with other recent
    /// revocations.
    pub(super) fn begin_epoch_soon(&mut self, now: Instant) {
        let at = self
            .epochs
            .begun
            .map_or(now, |begun| begun + EPOCH_PAUSE)
            .max(now);
        if self.epochs.pending.is_none() && !self.members.is_open() {
            self.epochs.due = Some(self.epochs.due.map_or(at, |due| due.min(at)));
        }
    }

    pub(super) fn run_epochs(&mut self, context: &mut Context<'_>, now: Instant) {
        if self.epochs.due.take_if(|at| now >= *at).is_some() {
            self.make_epoch(context, now);
        }
        if self
            .epochs
            .request
            .as_ref()
            .is_some_and(|request| now >= request.next)
        {
            self.ask_for_secret(context, now);
        }
    }

    /// Creates a new secret and queues the write. The secret is not used before it is on disk.
    fn make_epoch(&mut self, context: &mut Context<'_>, now: Instant) {
        let current = self.members.network.secrets.current().epoch();
        let number = current.max(self.latest_epoch()).saturating_add(1);
        if u64::from(number) > epoch_max(context.system_s) {
            // An admin has used the highest number that the clock allows. Another number becomes
            // valid every second.
            self.epochs.due = Some(now + PERSIST_RETRY);
            return;
        }
        self.members.review_void_revocations(context.registry);
        let secret = NetworkSecret::new(number, context.random.bytes());
        let epoch = Epoch {
            number,
            commitment: Commitment::of(&self.members.id(), &secret),
            nodes: self
                .epochs
                .named
                .iter()
                .copied()
                .filter(|node| self.members.is_former(node))
                .collect(),
            revocations: self.members.revocation_count(),
        };
        let mut network = self.members.network.clone();
        network.secrets.replace(secret.clone(), context.network_s);
        self.push(MembershipOutput::WriteFirst {
            file: StateFile::Network,
            bytes: network.encode(),
        });
        self.epochs.pending = Some(PendingEpoch {
            ticket: None,
            secret,
            epoch,
        });
    }

    /// Handles the end of a write. If it contained a new secret, we use the secret and publish its
    /// epoch.
    pub(super) fn handle_epoch_written(
        &mut self,
        ticket: u64,
        written: bool,
        is_last_write: bool,
        context: &Context<'_>,
        now: Instant,
    ) {
        let Some(pending) = self
            .epochs
            .pending
            .take_if(|pending| pending.ticket == Some(ticket))
        else {
            return;
        };
        let PendingEpoch { secret, epoch, .. } = pending;
        let is_latest = self
            .epochs
            .latest
            .as_ref()
            .is_none_or(|latest| latest.number < epoch.number);
        if !written || !is_latest || self.is_revoked {
            // Another admin was faster, or the write has failed.
            self.push(MembershipOutput::Write(StateFile::Network));
            self.refresh_epoch(now);
            let again = now + PERSIST_RETRY;
            self.epochs.due = self.epochs.due.map(|due| due.max(again));
            return;
        }
        self.use_secret(secret, context.network_s, now);
        if !is_last_write {
            self.push(MembershipOutput::Write(StateFile::Network));
        }
        let sequence = epoch.number.into();
        let content = Box::new(Content::Epoch {
            epoch,
            by: Box::new(self.members.own().clone()),
        });
        self.push(MembershipOutput::Put { content, sequence });
        // The record of the epoch decides which peers may have the secret.
        self.push(MembershipOutput::Continue(Step::BroadcastSecret));
    }

    /// Starts to use a secret.
    fn use_secret(&mut self, secret: NetworkSecret, unix_s: u64, now: Instant) {
        let number = secret.epoch();
        self.members.network.secrets.replace(secret, unix_s);
        self.epochs.begun = Some(now);
        self.push(MembershipOutput::SecretsChanged);
        self.push(MembershipOutput::Event(Event::Epoch(number)));
    }

    /// Whether a peer may have the secret: only a member in good standing that is not named in the
    /// latest epoch. If that epoch's author knew more revocations than we do, the peer may be one
    /// of the revoked nodes, so the answer is no.
    fn may_have_secret(&self, node: &NodeId, context: &Context<'_>) -> bool {
        if self.members.revocation_count() < self.epochs.covered_revocations() {
            return false;
        }
        // An admin cannot revoke another admin, so naming one has no effect.
        let is_admin = self.members.is_admin(node);
        let is_named = !is_admin
            && self
                .epochs
                .latest
                .as_ref()
                .is_some_and(|epoch| epoch.nodes.contains(node));
        let is_accepted = |chain| {
            self.refusal(chain, context.network_s, context.system_s)
                .is_none()
        };
        !is_named && self.members.chain(node).is_some_and(is_accepted)
    }

    /// Sends the secret to all connected peers that may have it.
    pub(super) fn broadcast_secret(&mut self, context: &Context<'_>, now: Instant) {
        for peer in context.peers.connected() {
            self.send_secret(peer.node, context, now);
        }
    }

    fn send_secret(&mut self, node: NodeId, context: &Context<'_>, now: Instant) {
        self.epochs
            .sent_at
            .retain(|_, at| now < *at + SECRET_SEND_PAUSE);
        let is_peer = context.peers.contains_key(&node);
        if !is_peer
            || self.epochs.sent_at.contains_key(&node)
            || !self.may_have_secret(&node, context)
        {
            return;
        }
        self.epochs.sent_at.insert(node, now);
        let current = self.members.network.secrets.current();
        let secret = (*current.bytes()).into();
        let message = Message::Epoch(EpochMessage::Secret {
            epoch: current.epoch(),
            secret,
        });
        self.push(MembershipOutput::SendSecret { to: node, message });
    }

    /// Handles a new session. If the peer's handshake used an earlier secret, it gets the latest
    /// record and then the secret.
    pub(crate) fn handle_session(&mut self, node: NodeId, context: &Context<'_>, now: Instant) {
        // The peer's clock may have changed the network time, which decides when invites are
        // forgotten.
        self.members.needs_review = true;
        if let Some(request) = &mut self.epochs.request {
            request.next = request.next.min(now + SECRET_REQUEST_DELAY);
        }
        let current = self.members.network.secrets.current();
        let shown = context.peers.get(&node).and_then(|peer| peer.epoch);
        let is_behind = shown.is_some_and(|epoch| epoch < current.epoch());
        if !is_behind || self.missing_epoch().is_some() || !self.may_have_secret(&node, context) {
            return;
        }
        let own = self.commitment().to_string();
        let record = context
            .registry
            .of_kind(Kind::Epoch)
            .find(|record| record.body().name == own);
        if let Some(record) = record {
            self.push(MembershipOutput::SendRecord {
                to: node,
                record: Box::new(record.clone()),
            });
            self.send_secret(node, context, now);
        }
    }

    fn ask_for_secret(&mut self, context: &mut Context<'_>, now: Instant) {
        if self.is_revoked {
            self.epochs.request = None;
            return;
        }
        let peers: Vec<NodeId> = context.peers.connected().map(|peer| peer.node).collect();
        let asked = context.random.some_of(peers, SECRET_REQUEST_FANOUT);
        let Some(request) = &mut self.epochs.request else {
            return;
        };
        request.next = now + request.pause;
        request.pause = (request.pause * 2).min(SECRET_REQUEST_DELAY_MAX);
        let message = Message::Epoch(EpochMessage::Ask {
            commitment: request.commitment,
        });
        if asked.is_empty() {
            // A secret does not count as withheld while no peer is connected.
            request.since = now;
        }
        for node in asked {
            self.send(node, message.clone());
        }
        self.refresh_epoch(now);
    }

    /// Handles a peer's request for the secret, or its answer to ours.
    pub(crate) fn handle_epoch(
        &mut self,
        node: NodeId,
        message: EpochMessage,
        context: &Context<'_>,
        now: Instant,
    ) {
        match message {
            EpochMessage::Ask { commitment } => {
                if commitment == self.commitment() {
                    self.send_secret(node, context, now);
                }
            }
            EpochMessage::Secret { epoch, secret } => {
                let secret = NetworkSecret::new(epoch, secret.into());
                let commitment = Commitment::of(&self.members.id(), &secret);
                if self
                    .missing_epoch()
                    .is_some_and(|missing| missing.commitment == commitment)
                {
                    self.use_secret(secret, context.network_s, now);
                    self.push(MembershipOutput::Write(StateFile::Network));
                    self.handle_epoch_records(context, now);
                } else if secret.bytes() != self.members.network.secrets.current().bytes() {
                    // The secret is wrong, or its record has not arrived yet. In that case we
                    // request it again.
                    self.count_drop(DropReason::Control);
                }
            }
        }
    }
}
