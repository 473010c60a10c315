//! Invites, and the admissions that they permit.

use std::collections::BTreeSet;
use std::sync::Arc;

use wire::invite::{SignedTerms, Terms};
use wire::{EntryId, NodeId};

use super::offices::MakerEnd;
use super::{Judge, Reason, Setback, Subject};
use crate::decision::Kind;
use crate::graph::Position;
use crate::{Admission, Decision};

/// An invite that counts. Whether it has expired depends on the reader's clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invite {
    pub entry: EntryId,
    /// The admin that has made it.
    pub maker: NodeId,
    /// Its terms, with the maker's signature.
    pub signed: Arc<SignedTerms>,
    /// Why it admits no further machine, whatever the time.
    pub end: Option<InviteEnd>,
    /// How many more machines it admits; `None` for any number.
    pub uses_left: Option<u32>,
}

impl Invite {
    #[must_use]
    pub fn terms(&self) -> &Terms {
        self.signed.terms()
    }

    /// Whether another machine may join at this time, in seconds since 1970.
    #[must_use]
    pub fn is_open(&self, unix_s: u64) -> bool {
        self.end.is_none() && self.uses_left != Some(0) && unix_s < self.terms().expires_s
    }
}

/// How an invite has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum InviteEnd {
    /// An admin has closed it after its expiry. Its leases stay valid.
    Closed,
    /// An admin has cancelled it or removed its user, or its maker is no longer an admin.
    Cancelled,
}

/// The conditions that an invite sets for its admissions.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Limits {
    /// An admission must be in the past of each of these.
    cancellations: Vec<Position>,
    maker_end: Option<MakerEnd>,
    /// The nodes that came after the last use.
    surplus: BTreeSet<NodeId>,
}

/// The nodes that have used an invite, as long as there are uses left. It spares a walk over all
/// admissions for each new one, and must be dropped when offices change.
#[derive(Clone, Default)]
pub(super) struct Tally {
    users: BTreeSet<NodeId>,
    /// The number of admissions that it covers.
    read: usize,
}

impl Judge {
    pub(super) fn judge_invite(&mut self, entry: Position) -> Vec<Setback> {
        let judged = self.counts(entry).then(|| self.weigh_invite(entry));
        let (invite, limits) = judged.unzip();

        let is_unspent = |it: &Invite| it.end.is_none() && it.uses_left != Some(0);
        if invite.as_ref().is_some_and(is_unspent) {
            self.unspent.insert(entry);
        } else {
            self.unspent.remove(&entry);
            self.tallies.remove(&entry);
        }
        if limits.as_ref().is_some_and(|it| !it.surplus.is_empty()) {
            self.contests.insert(Subject::Invite(entry));
        }

        let id = self.graph.id(entry);
        self.changes.invites |= self.verdict.invites.get(&id) != invite.as_ref();
        match invite {
            Some(invite) => self.verdict.invites.insert(id, invite),
            None => self.verdict.invites.remove(&id),
        };

        if self.limits.get(&entry) != limits.as_ref() {
            let machines = self.admissions_of(entry).map(|(_, it)| it.machine());
            let machines: Vec<Subject> = machines.map(Subject::Machine).collect();
            self.marked.extend(machines);
        }
        match limits {
            Some(limits) => self.limits.insert(entry, limits),
            None => self.limits.remove(&entry),
        };
        self.invite_setbacks(entry)
    }

    fn weigh_invite(&mut self, entry: Position) -> (Invite, Limits) {
        let entries = &self.index.invites[&entry];
        let signed = entries.terms.clone();
        let ends = entries.ends.iter().filter(|end| self.counts(**end));
        let (mut cancellations, closings): (Vec<Position>, Vec<Position>) =
            ends.partition(|end| self.is_cancellation(**end));
        if let Some(user) = &signed.terms().owner {
            cancellations.extend(self.removals_of_user(user, entry));
        }
        let maker_end = self.end_of_maker(entry);
        let end = if maker_end.is_some() || !cancellations.is_empty() {
            Some(InviteEnd::Cancelled)
        } else {
            (!closings.is_empty()).then_some(InviteEnd::Closed)
        };

        let mut limits = Limits {
            cancellations,
            maker_end,
            surplus: BTreeSet::new(),
        };
        let uses_left = signed.terms().uses.map(|uses| {
            if end.is_none()
                && let Some(left) = uses.checked_sub(self.count_users(entry))
            {
                return left;
            }
            let users = self.users_of(entry, &limits, uses as usize);
            limits.surplus = users.iter().skip(uses as usize).copied().collect();
            uses.saturating_sub(u32::try_from(users.len()).unwrap_or(u32::MAX))
        });

        let invite = Invite {
            entry: self.graph.id(entry),
            maker: self.graph.signer(entry),
            signed,
            end,
            uses_left,
        };
        (invite, limits)
    }

    /// The number of nodes that have used an invite that has not ended.
    fn count_users(&mut self, invite: Position) -> u32 {
        let mut tally = self.tallies.remove(&invite).unwrap_or_default();
        let admissions = &self.index.invites[&invite].admissions;
        let new = admissions[tally.read..]
            .iter()
            .filter(|it| self.counts(**it));
        let new = new.filter_map(|entry| self.admission(*entry));
        tally.users.extend(new.map(|admission| admission.keys.node));
        tally.read = admissions.len();

        let count = u32::try_from(tally.users.len()).unwrap_or(u32::MAX);
        self.tallies.insert(invite, tally);
        count
    }

    fn is_cancellation(&self, entry: Position) -> bool {
        self.graph.kind(entry) == Some(Kind::Cancel)
    }

    /// The nodes that have used an invite, ranked if they exceed its uses. A revoked one keeps its
    /// rank, so it gives no use back.
    fn users_of(&self, invite: Position, limits: &Limits, uses: usize) -> Vec<NodeId> {
        let is_timely = |(entry, admission): &(Position, Admission)| {
            self.counts(*entry) && (admission.is_approved || self.is_before(*entry, limits))
        };
        let mut admissions: Vec<_> = self.admissions_of(invite).filter(is_timely).collect();
        if admissions.len() > uses {
            // An approved machine stays in any case, so it must not displace another.
            admissions.sort_by_cached_key(|(entry, it)| (it.is_approved, self.priority(*entry)));
        }

        let mut seen = BTreeSet::new();
        let nodes = admissions.iter().map(|(_, admission)| admission.keys.node);
        nodes.filter(|node| seen.insert(*node)).collect()
    }

    fn is_before(&self, admission: Position, limits: &Limits) -> bool {
        let mut cancellations = limits.cancellations.iter();
        let mut maker_end = limits.maker_end.iter();
        cancellations.all(|cancellation| self.graph.precedes(admission, *cancellation))
            && maker_end.all(|end| end.spares(admission, &self.graph))
    }

    /// The admissions that name an invite, also void ones.
    pub(crate) fn admissions_of(
        &self,
        invite: Position,
    ) -> impl Iterator<Item = (Position, Admission)> {
        let entries = self.index.invites.get(&invite).into_iter();
        let entries = entries.flat_map(|it| it.admissions.iter().copied());
        entries.filter_map(|entry| Some((entry, self.admission(entry)?)))
    }

    /// The admission in an entry.
    pub(crate) fn admission(&self, entry: Position) -> Option<Admission> {
        let Decision::Admit(admission) = self.graph.decision(entry)? else {
            return None;
        };
        Some(*admission)
    }

    /// Why the invite of an admission does not permit it.
    pub(super) fn objection(&self, entry: Position, admission: &Admission) -> Option<Reason> {
        if admission.is_approved {
            return None;
        }
        let invite = admission
            .invite
            .and_then(|id| self.invite_before(entry, &id));
        let Some(limits) = invite.and_then(|invite| self.limits.get(&invite)) else {
            return Some(Reason::RestsOnVoid);
        };

        if !self.is_before(entry, limits) {
            return Some(Reason::InviteCancelled);
        }
        let is_surplus = limits.surplus.contains(&admission.keys.node);
        is_surplus.then_some(Reason::InviteUsedUp)
    }

    /// A void invite that is still unused, or the void cancellations of one that counts.
    fn invite_setbacks(&self, entry: Position) -> Vec<Setback> {
        let entries = &self.index.invites[&entry];
        let lost: Vec<Position> = match self.verdict.invites.get(&self.graph.id(entry)) {
            None if entries.ends.is_empty() && entries.admissions.is_empty() => vec![entry],
            Some(invite) if invite.end != Some(InviteEnd::Cancelled) => {
                let ends = entries.ends.iter().copied();
                ends.filter(|end| self.is_cancellation(*end)).collect()
            }
            None | Some(_) => vec![],
        };
        let setback = |entry| self.setback(entry, None, Reason::SignerNotAdmin);
        lost.into_iter().map(setback).collect()
    }
}
