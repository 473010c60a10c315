//! Lists and cancels the invites of all admins, and keeps the notes about them.

use std::collections::BTreeSet;

use ledger::{Cause, Decision, Invite, InviteEnd, Note};
use registry::Registry;
use wire::record::{Content, InviteNote};
use wire::{EntryId, InviteId, Kind, NodeId, Record};

use super::{Context, Membership, MembershipOutput};
use crate::entries::if_permitted;
use crate::limits::ID_PREFIX_MIN;
use crate::members::{is_remembered, seconds_left};
use component::CommandError;
use wire::Name;
use wire::invite::Terms;

/// An invite of any admin, without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InviteView {
    pub terms: Terms,
    /// The name of the admin that has made it.
    pub maker: Name,
    /// The name of the node that it replaces.
    pub replaces: Option<Name>,
    /// Whether it still works.
    pub state: InviteState,
    /// Seconds until its expiry.
    pub left_s: u64,
    /// How many machines have used it. After a partition, this may exceed its limit.
    pub use_count: u32,
    /// The names of those machines, unless it [is only counted](Terms::is_only_counted).
    pub machines: Vec<Name>,
}

/// Whether an invite still works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InviteState {
    /// It does.
    Open,
    /// It has admitted as many machines as it may.
    UsedUp,
    /// An admin has cancelled it.
    Cancelled,
    /// Its user is suspended.
    Suspended,
    /// It has expired.
    Expired,
}

impl InviteState {
    /// Whether the invite works now, or will when its user is resumed.
    #[must_use]
    pub fn may_admit(self) -> bool {
        matches!(self, Self::Open | Self::Suspended)
    }
}

/// Notes.
impl Membership {
    /// Stores the MAC key in a note, if the maker of the invite has sent it.
    pub fn handle_note(&mut self, by: NodeId, note: &InviteNote) {
        self.notes_reviewed_s = None;
        let invite = self.members.ledger.verdict().invites.get(&note.invite);
        if let Some((invite, key)) = invite.filter(|it| it.maker == by).zip(note.mac_key) {
            self.mac_keys.insert(invite.entry, *key);
            self.push(MembershipOutput::InvitesChanged);
        }
    }

    /// Publishes the MAC keys of our invites that are on disk, unless we have.
    pub(super) fn publish_notes(&mut self, context: &Context<'_>) {
        if !self.is_admin() || self.members.ledger.has_unsaved() {
            return;
        }
        let is_open = |entry: &EntryId| {
            let invite = self.members.ledger.verdict().invites.get(entry);
            invite.is_some_and(|invite| invite.is_open(context.system_s))
        };
        let unexpired = self
            .invites
            .iter()
            .filter(|it| context.system_s < it.expires_s);
        let entries = unexpired.filter_map(|issued| issued.entry);
        let due = entries.filter(|entry| !self.mac_keys.contains_key(entry) && is_open(entry));
        for entry in due.collect::<Vec<_>>() {
            self.publish_note(self.own_note(entry, context.registry));
        }
    }

    /// Adds one to our count of the machines that have joined with an invite.
    pub(super) fn count_use(&mut self, invite: EntryId, context: &Context<'_>) {
        let mut note = self.own_note(invite, context.registry);
        note.count = note.count.saturating_add(1);
        self.publish_note(note);
    }

    fn own_note(&self, invite: EntryId, registry: &Registry) -> InviteNote {
        let issued = self.invites.iter().find(|it| it.entry == Some(invite));
        InviteNote {
            invite,
            count: self.count_by(self.members.own_id(), invite, registry),
            mac_key: issued.map(|it| wire::invite::mac_key(&it.secret).into()),
        }
    }

    fn count_by(&self, admin: NodeId, invite: EntryId, registry: &Registry) -> u32 {
        let record = registry.get(&InviteNote::key(admin, &invite));
        match record.map(|record| record.content(&self.members.id())) {
            Some(Ok(Content::InviteNote { note, .. })) => note.count,
            _ => 0,
        }
    }

    fn publish_note(&mut self, note: InviteNote) {
        let by = self.members.own_id();
        let key = InviteNote::key(by, &note.invite);
        self.publish(Content::InviteNote { by, note }, key);
    }

    /// Deletes the notes of former admins, and those about invites that expired long ago.
    pub(super) fn forget_notes(&mut self, context: &Context<'_>) {
        let is_due = self.may_have_obsolete_notes(context.network_s);
        self.notes_reviewed_s = Some(context.network_s);
        if !is_due {
            return;
        }

        let is_obsolete = |record: &&Record| {
            let content = record.content(&self.members.id());
            let is_kept = content
                .is_ok_and(|it| self.members.keeps(&it, context.system_s, context.network_s));
            !is_kept || !self.members.is_admin(&record.body().owner)
        };
        let notes = context.registry.of_kind(Kind::InviteNote);
        let obsolete: Vec<_> = notes.filter(is_obsolete).map(Record::key).collect();

        if !obsolete.is_empty() {
            let invites = &self.members.ledger.verdict().invites;
            self.mac_keys.retain(|entry, _| {
                let key = invites
                    .get(entry)
                    .map(|it| InviteNote::key(it.maker, entry));
                key.is_some_and(|key| !obsolete.contains(&key))
            });
            self.push(MembershipOutput::InvitesChanged);
        }
        self.forget_records(obsolete);
    }

    /// Whether the notes must be read again at this network time. There may be thousands for each
    /// admin.
    pub fn may_have_obsolete_notes(&self, network_s: u64) -> bool {
        self.notes_reviewed_s.is_none_or(|reviewed_s| {
            let oldest = self.members.invites(reviewed_s).next();
            oldest.is_some_and(|invite| !is_remembered(invite, network_s))
        })
    }
}

/// Commands.
impl Membership {
    /// The invites that are open or have recently expired, in the order of their expiry.
    pub(crate) fn invite_views(&self, registry: &Registry, unix_s: u64) -> Vec<InviteView> {
        let invites = self.members.invites(unix_s);
        let mut views: Vec<_> = invites
            .map(|it| self.view_of(it, registry, unix_s))
            .collect();
        views.sort_by_key(|view| view.terms.expires_s);
        views
    }

    fn view_of(&self, invite: &Invite, registry: &Registry, unix_s: u64) -> InviteView {
        let terms = invite.terms();
        let admitted = self
            .members
            .ledger
            .uses_of(&invite.entry)
            .map(|it| it.keys.node);
        let pending = self.members.pending(invite).map(|it| it.claims().node);
        let mut seen = BTreeSet::new();
        let nodes = admitted.chain(pending).filter(|node| seen.insert(*node));
        let mut nodes: Vec<NodeId> = nodes.collect();

        let mut use_count = u32::try_from(nodes.len()).unwrap_or(u32::MAX);
        if terms.is_only_counted() {
            let unconfirmed = self.members.pending(invite).count();
            let unconfirmed = u32::try_from(unconfirmed).unwrap_or(u32::MAX);
            use_count = self
                .count_of(invite.entry, registry)
                .saturating_add(unconfirmed);
            nodes.clear();
        }

        let state = if terms.uses.is_some_and(|uses| use_count >= uses) {
            InviteState::UsedUp
        } else if self.members.end_of(invite) == Some(InviteEnd::Cancelled) {
            InviteState::Cancelled
        } else if self.members.is_usable(invite, unix_s) {
            InviteState::Open
        } else if self.members.ledger.is_for_inactive_user(invite) && invite.is_open(unix_s) {
            InviteState::Suspended
        } else {
            InviteState::Expired
        };
        InviteView {
            terms: terms.clone(),
            maker: self.members.name_of(&invite.maker),
            replaces: terms.replaces.map(|node| self.members.name_of(&node)),
            state,
            left_s: seconds_left(terms.expires_s, unix_s),
            use_count,
            machines: nodes.iter().map(|it| self.members.name_of(it)).collect(),
        }
    }

    /// The number of machines that all admins have given a lease with an invite.
    fn count_of(&self, invite: EntryId, registry: &Registry) -> u32 {
        let counts = self
            .members
            .admins()
            .map(|it| self.count_by(it, invite, registry));
        counts.fold(0, u32::saturating_add)
    }

    /// The ids of the invites that a node has joined with, of those that would replace it, and of
    /// those for its user, which it may have asked for.
    pub fn invites_of(&self, node: &NodeId, unix_s: u64) -> Vec<InviteId> {
        let machine = self.members.machine_id(node);
        let joined_with = self.joined_with(node);
        let user = self.members.ownership_of(node).map(|it| it.user);

        let is_related = |invite: &&Invite| {
            let replaces = invite.terms().replaces;
            Some(invite.entry) == joined_with
                || (user.is_some() && invite.terms().owner == user)
                || replaces.is_some_and(|old| self.members.machine_id(&old) == machine)
        };
        let related = self.members.invites(unix_s).filter(is_related);
        let earlier = self.members.legacy().invites.iter();
        let earlier = earlier.filter_map(|(id, it)| it.machines.contains(node).then_some(*id));
        related
            .map(|invite| invite.terms().id)
            .chain(earlier)
            .collect()
    }

    /// The entry of the invite that a node has joined with.
    pub(crate) fn joined_with(&self, node: &NodeId) -> Option<EntryId> {
        let admitted_with = self
            .members
            .ledger
            .machine_of(node)
            .and_then(|it| it.invite);
        admitted_with.or_else(|| Some(self.invite_behind(self.members.chain(node)?)?.entry))
    }

    /// The invite whose id begins with `prefix`.
    pub fn select_invite(
        &self,
        prefix: &str,
        registry: &Registry,
        unix_s: u64,
    ) -> Result<InviteView, CommandError> {
        let lowercase = prefix.to_ascii_lowercase();
        let mut views = self.invite_views(registry, unix_s);
        views.retain(|it| {
            prefix.len() >= ID_PREFIX_MIN && it.terms.id.to_string().starts_with(&lowercase)
        });

        let view = views
            .pop()
            .ok_or_else(|| CommandError::NoSuchInvite(prefix.to_owned()))?;
        let id = view.terms.id;
        if views.iter().any(|other| other.terms.id != id) {
            return Err(CommandError::AmbiguousInvite(prefix.to_owned()));
        }
        Ok(view)
    }

    /// Cancels the invite whose id begins with `prefix`. Returns it as it was before.
    pub fn cancel_invite(
        &mut self,
        prefix: &str,
        context: &Context<'_>,
    ) -> Result<InviteView, CommandError> {
        self.must_be_admin()?;
        let view = self.select_invite(prefix, context.registry, context.system_s)?;
        let id = view.terms.id;

        let invites = self.members.ledger.invites_with(&id);
        let uncancelled = invites.filter(|it| it.end != Some(InviteEnd::Cancelled));
        for entry in uncancelled.map(|it| it.entry).collect::<Vec<_>>() {
            self.cancel_entry(entry, context)?;
        }

        Ok(view)
    }

    /// Cancels the invite in an entry. The machines that run with its leases stay.
    pub(super) fn cancel_entry(
        &mut self,
        entry: EntryId,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        let uses_it = |lease: &wire::Chain| {
            let invite = lease.claims().invite.as_ref();
            invite.is_some_and(|it| it.entry == entry)
        };
        for admission in self.admissions_for_leases(uses_it) {
            if_permitted(self.decide(admission, self.command(), context))?;
        }
        self.end_invite(Decision::Cancel(entry), self.command(), context)
    }

    /// Writes the decision that cancels or closes an invite, and the number of its leases.
    pub(super) fn end_invite(
        &mut self,
        end: Decision,
        cause: Cause,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        let (Decision::Cancel(invite) | Decision::Close(invite)) = end else {
            return Ok(());
        };
        self.decide(end, cause, context)?;

        let count = self.count_of(invite, context.registry);
        if count > 0 {
            let note = Decision::Note(Note::Counted { invite, count });
            let _only_for_the_log = self.decide(note, Cause::Duty, context);
        }
        Ok(())
    }
}
