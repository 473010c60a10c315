//! Writes, saves and exchanges the entries of the ledger, and reports what they change.
//!
//! ```text
//! write ─▶ it applies here ─▶ on disk ─▶ pushed to peers ─▶ joiners are answered, revoked peers dropped
//!                             └ fails ─▶ taken back
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use ed25519_dalek::SigningKey;
use ledger::{Cause, Changes, Decision, Entry, Exchange, Statement, WriteError};
use wire::control::Message;
use wire::ledger::LedgerMessage;
use wire::limiter::TokenBucket;
use wire::{EntryId, NodeId};

use super::{Context, Membership, MembershipOutput};
use crate::limits::{EVICTION_DELAY_MAX, HEARING_PAUSE, PERSIST_DELAY, UNASKED_ENTRY_RATE};
use component::CommandError;
use component::state::StateFile;
use fastpath::DropReason;

/// The state of our own entries, and of the exchange.
pub(super) struct Entries {
    pub(super) exchange: Exchange,
    /// The cause of the running command.
    cause: Cause,
    budget: TokenBucket,
    /// Whether we have signed entries since the last write began.
    needs_write: bool,
    /// Whether a transaction holds that write back.
    is_write_held: bool,
    /// Whether an unsaved entry concerns guests. Their hosts delete them only once it is saved.
    concerns_guests: bool,
    /// The tickets of the writes in progress, each with the number of its entries.
    writes: BTreeMap<u64, u32>,
    /// Whether entries were taken back.
    has_failed: bool,
    /// The nodes that our unsaved entries remove. They must still receive these.
    leaving: BTreeSet<NodeId>,
    postponed_eviction: Option<PostponedEviction>,
    /// The admins whose whole log we have read while our ledger is in doubt.
    pub(super) read_in_doubt: BTreeSet<NodeId>,
    /// When we last began to read the log of each revoked admin.
    hearings: BTreeMap<NodeId, Instant>,
}

/// A former member that has a session only so that we can read its log. Either the first part of that
/// log has removed it, and the rest may undo this. Or it [gets a hearing](Membership::may_hear).
#[derive(Clone, Copy)]
struct PostponedEviction {
    node: NodeId,
    until: Instant,
}

impl Entries {
    pub(super) fn new(run: u32) -> Self {
        Self {
            exchange: Exchange::new(run),
            cause: Cause::Command { user: None },
            budget: TokenBucket::default(),
            needs_write: false,
            is_write_held: false,
            concerns_guests: false,
            writes: BTreeMap::new(),
            has_failed: false,
            leaving: BTreeSet::new(),
            postponed_eviction: None,
            read_in_doubt: BTreeSet::new(),
            hearings: BTreeMap::new(),
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let eviction = self.postponed_eviction.map(|it| it.until);
        self.exchange.deadline().into_iter().chain(eviction).min()
    }
}

/// Our own entries.
impl Membership {
    /// Sets the cause of the following commands. Returns the previous one.
    pub fn replace_cause(&mut self, cause: Cause) -> Cause {
        std::mem::replace(&mut self.entries.cause, cause)
    }

    /// The cause of what the running command decides.
    pub fn command(&self) -> Cause {
        self.entries.cause.clone()
    }

    /// Takes a decision as an admin. It needs the root key if it concerns who an admin is.
    pub fn decide(
        &mut self,
        decision: Decision,
        cause: Cause,
        context: &Context<'_>,
    ) -> Result<EntryId, CommandError> {
        let ledger = &self.members.ledger;
        let machine = decision.machine().and_then(|id| ledger.machine(&id));
        let is_about_admin = machine.is_some_and(|it| ledger.is_admin(&it.keys.node));
        if is_about_admin && decision.concerns_identity() {
            return self.decide_as_root(decision, cause, context);
        }

        self.must_be_admin()?;
        let is_command = matches!(cause, Cause::Command { .. });
        if is_command && !decision.only_takes_access() {
            self.must_have_active_owner()?;
        }
        if !is_command && !self.entries.budget.take(UNASKED_ENTRY_RATE, 1, context.now) {
            return Err(CommandError::LedgerFull);
        }

        // The root key's entries have no limit.
        let may_use_root = decision.only_takes_access() && self.root_key().is_ok();
        match self.sign(decision.clone(), cause.clone(), context) {
            Err(CommandError::LedgerFull) if may_use_root => {
                self.decide_as_root(decision, cause, context)
            }
            signed => signed,
        }
    }

    /// Makes the checks of [`Membership::decide`] for a command that gives access.
    pub fn check_decision(&self, decision: Decision) -> Result<(), CommandError> {
        self.must_have_active_owner()?;
        let statement = Statement {
            decision,
            cause: self.command(),
            through: None,
        };
        self.must_be_certain(&statement.cause)?;
        let own = self.members.own_id();
        let room = self.members.ledger.check_room(&statement, &own);
        room.map_err(refusal)
    }

    /// Fails if this machine's user is blocked, unless the root key is at hand. The user could
    /// otherwise lift the block, or add a machine that it does not cover.
    fn must_have_active_owner(&self) -> Result<(), CommandError> {
        let ledger = &self.members.ledger;
        let device = self.members.device_of(&self.members.own_id());
        match ledger.ownership(&device) {
            Some(it) if ledger.has_inactive_owner(&device) && self.root_key().is_err() => {
                Err(CommandError::OwnerBlocked(it.user.clone()))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Whether the budget allows this many entries without a command.
    pub fn may_write(&self, count: usize, now: Instant) -> bool {
        self.entries
            .budget
            .has(UNASKED_ENTRY_RATE, count as u64, now)
    }

    /// Signs a decision with this node's key, whatever its role.
    pub(super) fn sign(
        &mut self,
        decision: Decision,
        cause: Cause,
        context: &Context<'_>,
    ) -> Result<EntryId, CommandError> {
        self.must_be_certain(&cause)?;
        let statement = Statement {
            decision,
            cause,
            through: None,
        };
        let key = &context.identity.signing;
        let unix_s = self.date_of(&statement.decision, context);
        let written = self.members.ledger.write(&statement, key, unix_s);
        self.handle_own_entry(written)
    }

    pub(super) fn decide_as_root(
        &mut self,
        decision: Decision,
        cause: Cause,
        context: &Context<'_>,
    ) -> Result<EntryId, CommandError> {
        let root = self.root_key()?.clone();
        self.sign_as_root(&root, decision, cause, context)
    }

    pub(super) fn sign_as_root(
        &mut self,
        root: &SigningKey,
        decision: Decision,
        cause: Cause,
        context: &Context<'_>,
    ) -> Result<EntryId, CommandError> {
        if matches!(cause, Cause::User { .. }) {
            return Err(CommandError::NotRoot);
        }
        self.must_be_certain(&cause)?;

        let statement = Statement {
            decision,
            cause,
            through: Some(context.identity.node()),
        };
        let written = self
            .members
            .ledger
            .write(&statement, root, context.system_s);
        self.handle_own_entry(written)
    }

    /// The date of a new entry. A slow clock must not make a newcomer senior to this machine.
    fn date_of(&self, decision: &Decision, context: &Context<'_>) -> u64 {
        if matches!(decision, Decision::Admit(_)) {
            context.system_s.max(self.members.own().not_before_s)
        } else {
            context.system_s
        }
    }

    fn handle_own_entry(
        &mut self,
        written: Result<EntryId, WriteError>,
    ) -> Result<EntryId, CommandError> {
        let id = written.map_err(refusal)?;
        self.write_ledger();
        Ok(id)
    }

    /// Applies a change of the ledger, and writes it at once.
    pub(super) fn write_ledger(&mut self) {
        self.entries.needs_write = true;
        self.members.refresh();
    }

    /// Sets whether a transaction holds the writes of the ledger back.
    pub fn hold_writes(&mut self, is_held: bool) {
        self.entries.is_write_held = is_held;
    }

    /// Notes that a write has begun, after which the file has all entries.
    pub fn handle_ledger_ticket(&mut self, ticket: u64) {
        if self.members.ledger.has_unsaved() {
            self.entries
                .writes
                .insert(ticket, self.members.ledger.len());
        }
    }

    /// Whether a write contains entries that are taken back if it fails.
    pub fn waits_for(&self, ticket: u64) -> bool {
        self.entries.writes.contains_key(&ticket)
    }

    /// Handles the result of any write.
    pub fn handle_written(&mut self, ticket: u64, written: bool, context: &mut Context<'_>) {
        let Some(length) = self.entries.writes.remove(&ticket) else {
            return;
        };
        if !written {
            return self.take_back(context);
        }

        let has_removed = !self.entries.leaving.is_empty();
        self.release_entries(length, context);
        if !self.members.ledger.has_unsaved() {
            self.finish_writing(true, context);
            if has_removed {
                self.hasten_epoch(context.now);
            }
        }
    }

    /// Takes our unsaved entries back.
    pub fn take_back(&mut self, context: &mut Context<'_>) {
        // A later write may contain the entries, so another one must follow it.
        self.entries.writes.clear();
        self.entries.has_failed = true;
        self.root_key_changes.clear();
        self.members.ledger.discard_unsaved();
        self.write_ledger();
        self.finish_writing(false, context);
    }

    fn finish_writing(&mut self, written: bool, context: &mut Context<'_>) {
        self.change_root_key(context);
        self.answer_waiting_joiners(written, context);
        self.publish_notes(context);
        self.review_network_key(context);
    }

    /// Sends our entries among the first `length` to our peers.
    pub(super) fn release_entries(&mut self, length: u32, context: &Context<'_>) {
        let entries = self.members.ledger.handle_saved(length);
        self.push_entries(&entries, context);
    }

    pub(super) fn push_entries(&mut self, entries: &[Entry], context: &Context<'_>) {
        self.entries.exchange.push(entries, None, context.now);
        self.send_ledger_messages(context);
    }

    /// Whether entries were taken back since the last call.
    pub fn take_unsaved(&mut self) -> bool {
        std::mem::take(&mut self.entries.has_failed)
    }

    /// Stores the entries that came with our membership, once we have their parents.
    pub fn store_first_entries(&mut self, context: &Context<'_>) {
        let members = &mut self.members;
        let mut stored = members.network.entries.clone();
        stored.retain(|entry| members.ledger.insert(entry).is_ok());
        if !stored.is_empty() {
            self.write_ledger();
            self.push_entries(&stored, context);
        }
    }
}

/// The entries of others.
impl Membership {
    /// Begins the exchange with a peer that has connected.
    pub fn handle_connected(&mut self, node: NodeId, context: &Context<'_>) {
        self.entries.exchange.handle_connected(node, context.now);
        self.offer_proofs(node);
    }

    /// Ends the exchange of entries with a peer.
    pub fn handle_disconnected(&mut self, node: &NodeId) {
        self.entries.exchange.handle_disconnected(node);
        self.proofs.handle_disconnected(node);
    }

    /// Handles a peer's message about entries.
    pub fn handle_ledger(&mut self, node: NodeId, message: LedgerMessage, context: &Context<'_>) {
        let ledger = &mut self.members.ledger;
        let before = ledger.len();
        let is_pushed = matches!(message, LedgerMessage::Entries { span: None, .. });
        if !self
            .entries
            .exchange
            .handle_message(node, message, ledger, context.now)
        {
            self.count_drop(DropReason::Control);
        }

        if self.members.ledger.len() > before {
            self.members.refresh();
            if !is_pushed {
                self.tell_removed_peers(node, before, context);
                self.postpone_eviction(node, context.now);
            }

            // A removal must survive a crash, but the disk is not synced for each part of a long log.
            let is_urgent =
                is_pushed || self.entries.exchange.caught_up_with().any(|it| it == node);
            let at = if is_urgent {
                context.now
            } else {
                context.now + PERSIST_DELAY
            };
            self.push(MembershipOutput::WriteBy(StateFile::Ledger, at));
        }
        self.send_ledger_messages(context);
    }

    /// Pushes the entries after the first `known`, if they remove a connected peer. It is about to
    /// lose its session, so it can no longer request them.
    fn tell_removed_peers(&mut self, from: NodeId, known: u32, context: &Context<'_>) {
        let mut peers = context.peers.connected();
        if peers.any(|peer| self.members.is_former(&peer)) {
            let new: Vec<Entry> = self.members.ledger.entries_from(known).collect();
            self.entries.exchange.push(&new, Some(from), context.now);
        }
    }

    /// Notes the peer whose log we have just read from, if the ledger now refuses it.
    fn postpone_eviction(&mut self, node: NodeId, now: Instant) {
        let is_former = self.members.is_former(&node) && !self.entries.leaving.contains(&node);
        if is_former && self.entries.postponed_eviction.is_none() {
            let until = now + EVICTION_DELAY_MAX;
            self.entries.postponed_eviction = Some(PostponedEviction { node, until });
        }
    }

    /// Whether we accept a session with a refused node, only to read its log. A former admin may
    /// have revoked a machine while it was cut off. That entry is void, but admins must learn of it.
    pub fn may_hear(&self, node: &NodeId, now: Instant) -> bool {
        let last = self.entries.hearings.get(node);
        let is_due = last.is_none_or(|at| now >= *at + HEARING_PAUSE)
            && self.entries.postponed_eviction.is_none();
        self.is_admin()
            && self.members.ledger.is_former_admin(node)
            && self.members.is_former(node)
            && (is_due || self.is_eviction_postponed(node))
    }

    /// Begins to read the log of a node that [`Membership::may_hear`] has accepted.
    pub fn handle_hearing(&mut self, node: NodeId, now: Instant) {
        self.entries.hearings.insert(node, now);
        let until = now + EVICTION_DELAY_MAX;
        let eviction = PostponedEviction { node, until };
        self.entries.postponed_eviction.get_or_insert(eviction);
    }

    /// Whether a former member has its session only so that we can read the rest of its log.
    pub fn is_eviction_postponed(&self, node: &NodeId) -> bool {
        self.entries
            .postponed_eviction
            .is_some_and(|it| it.node == *node)
    }

    pub(super) fn run_exchange(&mut self, context: &Context<'_>) {
        self.entries
            .exchange
            .handle_timeout(&self.members.ledger, context.now);
        self.send_ledger_messages(context);
    }

    pub(super) fn send_ledger_messages(&mut self, context: &Context<'_>) {
        while let Some((node, message)) = self.entries.exchange.poll_output() {
            if context.peers.has_session(&node) {
                self.send(node, Message::Ledger(message));
            } else {
                self.entries.exchange.handle_disconnected(&node);
            }
        }
    }

    /// Whether we have read the whole ledger of a connected member, or there is
    /// none.
    pub fn is_caught_up(&self) -> bool {
        let mut read = self.entries.exchange.caught_up_with();
        let is_alone = || self.members.invited().nth(1).is_none();
        read.any(|node| self.members.credentials(&node).is_some())
            || (is_alone() && !self.members.lacks_ledger())
    }
}

/// Effects.
impl Membership {
    /// Reports what has changed since the last call. The router calls it after every input.
    pub(crate) fn settle(&mut self, context: &Context<'_>) {
        self.assume_facts(context);
        self.review_doubt(context);
        self.members.review_provisional();
        if !self.entries.is_write_held && std::mem::take(&mut self.entries.needs_write) {
            self.push(MembershipOutput::Write(StateFile::Ledger));
        }

        let mut changes = self.members.take_changes();
        changes.nodes.extend(self.take_due_eviction(context.now));
        if self.members.ledger.has_unsaved() {
            self.entries.concerns_guests |= changes.guests;
            let leaving = changes
                .nodes
                .extract_if(.., |it| self.members.is_former(it));
            let before = self.entries.leaving.len();
            self.entries.leaving.extend(leaving);
            if self.entries.leaving.len() > before {
                self.push(MembershipOutput::RoutesChanged);
            }
        } else {
            changes.nodes.append(&mut self.entries.leaving);
            changes.guests |= std::mem::take(&mut self.entries.concerns_guests);
        }
        if changes == Changes::default() {
            return;
        }

        self.notes_reviewed_s = None;
        if changes.network_key || changes.offices {
            self.review_network_key(context);
        }
        if changes.nodes.remove(&self.members.own_id()) {
            self.review_own_claims();
        }
        self.push(MembershipOutput::Changed(Box::new(changes)));
    }

    /// Returns the node of the [`PostponedEviction`] when it is time to judge it: it is a member
    /// again, we have read its whole log, or its time is over.
    fn take_due_eviction(&mut self, now: Instant) -> Option<NodeId> {
        let PostponedEviction { node, until } = self.entries.postponed_eviction?;
        let has_read_all = self.entries.exchange.caught_up_with().any(|it| it == node);
        if self.members.is_former(&node) && !has_read_all && now < until {
            return None;
        }

        self.entries.postponed_eviction = None;
        Some(node)
    }
}

fn refusal(error: WriteError) -> CommandError {
    match error {
        WriteError::TooLong => CommandError::TooLong,
        WriteError::Full => CommandError::LedgerFull,
    }
}

/// The result of a decision that only accompanies a removal. An admin that can sign nothing but
/// removals does without it.
pub(super) fn if_permitted<T>(decided: Result<T, CommandError>) -> Result<(), CommandError> {
    match decided {
        Ok(_) | Err(CommandError::LedgerFull | CommandError::OwnerBlocked(_)) => Ok(()),
        Err(error) => Err(error),
    }
}
