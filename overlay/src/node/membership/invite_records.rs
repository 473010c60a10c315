//! Keeps the records of invites: publishes our own, applies and removes all, and lists and cancels
//! invites.

use super::confirmation::copies;
use super::{Context, Membership, MembershipOutput};
use crate::limits::ID_PREFIX_MIN;
use crate::log;
use crate::members::{KnownInvite, is_remembered};
use crate::node::{CommandError, InviteState, InviteView};
use crate::state::{IssuedInvite, StateFile};
use std::collections::BTreeSet;
use wire::invite::Terms;
use wire::record::{InviteFact, InviteStatus, Key, MadeInvite};
use wire::{InviteId, InviteKey, Kind, NodeId};

impl Membership {
    /// The terms of an invite whose joiners we answer.
    pub(super) fn terms(&self, id: &InviteId, context: &Context<'_>) -> Option<Terms> {
        let own = self.issued(id).map(|issued| self.terms_of(issued, context));
        own.or_else(|| self.answerable(id).map(|invite| invite.terms().clone()))
    }

    pub(super) fn terms_of(&self, issued: &IssuedInvite, context: &Context<'_>) -> Terms {
        Terms {
            id: issued.id,
            key: InviteKey::of_secret(&issued.secret),
            // Other nodes compare this with the network time.
            expires_s: issued
                .expires_s
                .saturating_add(context.network_s)
                .saturating_sub(context.system_s),
            role: issued.role,
            uses: issued.limit(),
            is_ephemeral: issued.is_ephemeral.is_some(),
            name: issued.name.clone(),
            ipv4: issued.ipv4,
            tags: issued.tags.clone().unwrap_or_default(),
            services: issued.services.clone().unwrap_or_default(),
            replaces: issued.replaces,
            epoch: self.members.network.secrets.current().epoch(),
            commitment: self.commitment(),
            policy_number: self.members.network.policy_number,
        }
    }

    /// Publishes our open invites that have no record: new ones, those of an older version, and
    /// those whose records were lost. Call it only if their file is on disk.
    pub(crate) fn publish_invites(&mut self, context: &Context<'_>) {
        let lacks_record = |id| {
            self.members
                .invite(id)
                .is_none_or(|known| known.mac_key.is_none())
        };
        let open = self
            .invites
            .iter()
            .filter(|issued| self.is_admin() && self.is_open(issued, context.system_s));
        let due = open.filter(|issued| lacks_record(&issued.id));
        let due: Vec<_> = due
            .map(|it| {
                (
                    self.terms_of(it, context),
                    wire::invite::mac_key(&it.secret),
                )
            })
            .collect();
        for (terms, mac_key) in due
            .into_iter()
            .filter(|(terms, _)| is_remembered(terms, context.network_s))
        {
            let id = terms.id;
            if self.members.invite(&id).is_none() {
                let terms = terms.sign(&self.members.id(), &context.identity.signing);
                let made = MadeInvite {
                    maker: self.members.own().clone(),
                    terms,
                };
                self.publish_fact(id, InviteFact::Made(Box::new(made)));
            }
            self.publish_fact(id, InviteFact::MacKey(mac_key.into()));
        }
    }

    /// Publishes what the file of our invites says and their records do not, because we crashed
    /// between the two.
    pub(crate) fn restore_facts(&mut self, context: &Context<'_>) {
        let marks = self
            .invites
            .iter()
            .map(|issued| (issued.id, issued.used_by, issued.is_cancelled));
        for (id, used_by, is_cancelled) in marks.collect::<Vec<_>>() {
            if let Some(node) = used_by {
                self.record_use(&id, node, context);
            }
            if is_cancelled.is_some() {
                self.close_invite(&id, context);
            }
        }
    }

    /// Stores a fact from a record.
    pub(crate) fn handle_fact(&mut self, by: NodeId, invite: InviteId, fact: InviteFact) {
        if matches!(fact, InviteFact::MacKey(_)) {
            self.push(MembershipOutput::InvitesChanged);
        }
        self.members.note_fact(by, invite, fact);
    }

    /// Removes obsolete records of invites, and checks the provisional members again.
    pub(super) fn review_invites(&mut self, context: &Context<'_>) {
        // These nodes were suspended earlier, so they are no longer peers.
        let unrecorded = self.members.forget_unrecorded();
        let member_key = |owner| Key {
            kind: Kind::Member,
            owner,
            name: String::new(),
        };
        let mut obsolete: Vec<Key> = unrecorded.into_iter().map(member_key).collect();
        let is_held = |key: &Key| context.registry.get(key).is_some();
        // Without a peer to correct it, our clock may be wrong.
        let trusts_clock = !context.peers.is_alone() || self.members.iter().nth(1).is_none();
        let void = self.void_facts(context);
        obsolete.extend(self.members.prune_invites(is_held, |invite| {
            trusts_clock && is_outdated(invite, context)
        }));
        for (id, fact) in void {
            self.restate(id, fact);
        }
        self.end_uncounted_invites(&obsolete);
        if !obsolete.is_empty() {
            self.push(MembershipOutput::Forget(obsolete));
            self.push(MembershipOutput::InvitesChanged);
        }
        if self.members.review_provisional() {
            self.push(MembershipOutput::SuspensionsChanged);
        }
    }

    /// Our copies of the facts about our invites whose owners may no longer state them.
    fn void_facts(&self, context: &Context<'_>) -> Vec<(InviteId, InviteFact)> {
        let mut void = vec![];
        for invite in self
            .invites
            .iter()
            .filter_map(|issued| self.members.invite(&issued.id))
        {
            let id = invite.terms().id;
            let facts = invite
                .facts()
                .filter(|(key, fact)| !self.members.accepts_fact(&key.owner, &id, fact));
            void.extend(facts.map(|(key, fact)| (invite, key.owner, fact)));
        }
        if void.is_empty() {
            vec![]
        } else {
            copies(void.into_iter(), context)
        }
    }

    /// Publishes a use or a closing of a former admin as our own, unless the holder of the root key
    /// has. Otherwise the invite would open again.
    fn restate(&mut self, id: InviteId, fact: InviteFact) {
        let Some(invite) = self.members.invite(&id).filter(|_| self.is_admin()) else {
            return;
        };
        let own = invite.status_of(self.members.own().claims().node);
        let lost = match fact {
            InviteFact::Used { node, at_s } => {
                let is_lost = invite
                    .use_by(&node)
                    .is_none_or(|known| known.is_provisional);
                is_lost.then_some(InviteFact::Used { node, at_s })
            }
            InviteFact::Status(InviteStatus { closed_s, .. }) => {
                let is_lost = closed_s.is_some() && invite.closed_s.is_none();
                is_lost.then_some(InviteFact::Status(InviteStatus { closed_s, ..own }))
            }
            InviteFact::Made(_) | InviteFact::MacKey(_) | InviteFact::Provisional(_) => None,
        };
        if let Some(fact) = lost {
            self.publish_fact(id, fact);
        }
    }

    /// Cancels our invites whose uses only the forgotten records show. If a clock is wrong, they
    /// would start again.
    fn end_uncounted_invites(&mut self, forgotten: &[Key]) {
        let uses = forgotten
            .iter()
            .filter(|key| matches!(key.kind, Kind::InviteUse | Kind::Provisional));
        let ids: BTreeSet<&str> = uses
            .filter_map(|key| Some(key.name.split_once('/')?.0))
            .collect();
        for issued in self
            .invites
            .iter_mut()
            .filter(|issued| !ids.is_empty() && issued.used_by.is_none())
        {
            let is_forgotten =
                self.members.invite(&issued.id).is_none() && ids.contains(&*issued.id.to_string());
            if is_forgotten && issued.is_cancelled.replace(true).is_none() {
                self.outputs
                    .push_back(MembershipOutput::Write(StateFile::Invites));
            }
        }
    }

    /// All invites that nodes remember, in the order of their expiry.
    pub(crate) fn invite_views(&self, unix_s: u64) -> Vec<InviteView> {
        let mut views: Vec<InviteView> = self
            .members
            .invites()
            .map(|it| self.view_of(it, unix_s))
            .collect();
        views.sort_by_key(|view| view.terms.expires_s);
        views
    }

    fn view_of(&self, invite: &KnownInvite, unix_s: u64) -> InviteView {
        let state = if invite.is_used_up() {
            InviteState::UsedUp
        } else if invite.is_cancelled() {
            InviteState::Cancelled
        } else if invite.is_open(unix_s) {
            InviteState::Open
        } else {
            InviteState::Expired
        };
        InviteView {
            terms: invite.terms().clone(),
            maker: invite.made.maker.claims().name.clone(),
            replaces: invite
                .terms()
                .replaces
                .map(|node| self.members.name_of(&node)),
            state,
            left_s: invite.terms().expires_s.saturating_sub(unix_s),
            use_count: invite.use_count(),
            machines: invite
                .uses
                .iter()
                .map(|used| self.members.name_of(&used.node))
                .collect(),
        }
    }

    /// Cancels the invite whose id begins with `prefix`. Returns it as it was before.
    pub(crate) fn cancel_invite(
        &mut self,
        prefix: &str,
        context: &Context<'_>,
    ) -> Result<InviteView, CommandError> {
        self.must_be_admin()?;
        let lowercase = prefix.to_ascii_lowercase();
        let has_prefix = |invite: &&KnownInvite| {
            prefix.len() >= ID_PREFIX_MIN && invite.terms().id.to_string().starts_with(&lowercase)
        };
        let matching: Vec<&KnownInvite> = self.members.invites().filter(has_prefix).collect();
        let view = match matching[..] {
            [invite] => self.view_of(invite, context.network_s),
            [] => return Err(CommandError::NoSuchInvite(prefix.to_owned())),
            _ => return Err(CommandError::AmbiguousInvite(prefix.to_owned())),
        };
        if let Some(issued) = self
            .invites
            .iter_mut()
            .find(|issued| issued.id == view.terms.id)
        {
            issued.is_cancelled = Some(true);
            self.push(MembershipOutput::Write(StateFile::Invites));
        }
        self.close_invite(&view.terms.id, context);
        if view.state == InviteState::Open {
            self.push(MembershipOutput::Log(log::invites::cancelled(
                &view.terms.id,
            )));
        }
        self.push(MembershipOutput::Write(StateFile::Records));
        Ok(view)
    }
}

/// Whether to forget an invite. The network time decides, so that all nodes hold the same records.
/// But a provisional membership would end with them, and peers whose wrong clocks outvote ours must
/// not cause that.
fn is_outdated(invite: &KnownInvite, context: &Context<'_>) -> bool {
    let is_outdated_at = |unix_s| !is_remembered(invite.terms(), unix_s);
    // Also after a confirmation or a cancellation, which other nodes may still have to learn.
    let has_admitted = invite
        .facts()
        .any(|(_, fact)| matches!(fact, InviteFact::Provisional(_)));
    is_outdated_at(context.network_s) && (!has_admitted || is_outdated_at(context.system_s))
}
