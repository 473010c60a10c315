//! Decides which nodes are admins, and which entries count.

use wire::{EntryId, NodeId};

use super::latest::Latest;
use super::{Judge, Reason, Setback, Subject};
use crate::decision::Kind;
use crate::graph::{Graph, Past, Position};
use crate::{Decision, InheritedRole};

/// The state of a node that is or was an admin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Office {
    /// The root key has ended it.
    Ended,
    /// It has left. A copy of its keys could still choose another cut, until the root key ends it.
    Resigned,
    /// It is an admin.
    Admin,
}

/// The time from one grant to its ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Term {
    grant: Position,
    machine: NodeId,
    office: Office,
    /// An entry counts if it is within each of these.
    cuts: Vec<Vec<Position>>,
    /// The entries that end the term, also those that the root key has replaced.
    ends: Vec<Position>,
}

/// How the end of an admin cancels an invite that it has made.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct MakerEnd {
    /// An admission stays if it is in the past of each of these. A repair removes none of them, so
    /// it does not reopen the invite.
    ends: Vec<Position>,
    /// It also stays if it is within each of these.
    cuts: Vec<Vec<Position>>,
}

impl MakerEnd {
    pub(super) fn spares(&self, admission: Position, graph: &Graph) -> bool {
        self.ends.iter().all(|end| graph.precedes(admission, *end))
            || self.cuts.iter().all(|cut| graph.is_within(admission, cut))
    }
}

impl Judge {
    /// Whether the signer of an entry had the authority for it.
    pub(crate) fn counts(&self, entry: Position) -> bool {
        let Some(signer) = self.signer(entry) else {
            return true;
        };
        let is_personal = self.graph.kind(entry).is_some_and(Kind::is_personal);
        is_personal
            || signer == self.scope.root_id()
            || self
                .terms_of(&signer)
                .any(|term| self.is_in_term(entry, term))
    }

    /// `None` for the origin.
    pub(super) fn signer(&self, entry: Position) -> Option<NodeId> {
        (entry != Position::ORIGIN).then(|| self.graph.signer(entry))
    }

    pub(super) fn is_of_root(&self, entry: Position) -> bool {
        self.signer(entry) == Some(self.scope.root_id())
    }

    fn terms_of(&self, node: &NodeId) -> impl Iterator<Item = &Term> + use<'_> {
        self.terms.get(node).into_iter().flatten()
    }

    fn is_in_term(&self, entry: Position, term: &Term) -> bool {
        self.graph.precedes(term.grant, entry)
            && term.cuts.iter().all(|cut| self.graph.is_within(entry, cut))
    }

    /// The state of a node's best grant in a past; `None` if that has none.
    pub(crate) fn office_in(&self, node: &NodeId, past: &Past) -> Option<Office> {
        let terms = self.terms_of(node);
        let begun = terms.filter(|term| self.graph.contains(past, term.grant));
        begun.map(|term| term.office).max()
    }

    /// The end of the terms in which an invite was made; `None` while one of them lasts.
    pub(super) fn end_of_maker(&self, invite: Position) -> Option<MakerEnd> {
        let maker = self.graph.signer(invite);
        let terms = self.terms_of(&maker);

        let mut end = MakerEnd::default();
        for term in terms.filter(|term| self.is_in_term(invite, term)) {
            if term.office == Office::Admin {
                return None;
            }
            // A resignation beyond the root's cut counts for nothing.
            let counts = |it: &&Position| {
                term.office == Office::Resigned
                    || self.is_of_root(**it)
                    || self.is_in_term(**it, term)
            };
            end.ends.extend(term.ends.iter().filter(counts));
            end.cuts.extend(term.cuts.iter().cloned());
        }
        (!end.ends.is_empty()).then_some(end)
    }

    /// Whether an entry concerns a machine that was an admin in its past, or became one
    /// concurrently.
    pub(super) fn meets_admin(&self, entry: Position, machine: NodeId) -> bool {
        let entries = self.index.about_machine(&machine).iter();
        let grants = entries.filter(|it| self.graph.kind(**it) == Some(Kind::Grant));
        let promoted = grants.filter_map(|it| match self.graph.decision(*it) {
            Some(Decision::Grant { node, .. }) => Some(node),
            _ => None,
        });
        let terms = promoted.chain([machine]).flat_map(|it| self.terms_of(&it));

        let is_in_past = |end: &Position| self.graph.precedes(*end, entry);
        terms.filter(|term| term.machine == machine).any(|term| {
            !self.graph.precedes(entry, term.grant) && !term.ends.iter().any(is_in_past)
        })
    }

    pub(super) fn judge_office(&mut self, node: NodeId) -> Vec<Setback> {
        let terms: Vec<Term> = self.grants_of(node).map(|it| self.term(node, it)).collect();
        if !self.terms_of(&node).eq(&terms) {
            self.replace_terms(node, terms);
        }
        self.overruled_grants(node)
    }

    fn replace_terms(&mut self, node: NodeId, terms: Vec<Term>) {
        let entries = self.index.entries_of(&node).to_vec();
        let counted: Vec<bool> = entries.iter().map(|entry| self.counts(*entry)).collect();
        let machines = terms.iter().map(|term| Subject::Machine(term.machine));
        self.marked.extend(machines);

        match terms.iter().map(|term| term.office).max() {
            Some(office) => self.verdict.offices.insert(node, office),
            None => self.verdict.offices.remove(&node),
        };
        self.terms.insert(node, terms);
        self.changes.offices = true;
        self.tallies.clear();
        self.latest_keys = Latest::default();
        self.latest_departures = Latest::default();

        for (entry, counted) in entries.into_iter().zip(counted) {
            self.review_entry(entry, counted);
        }
    }

    /// The grants of a former admin that only a concurrent entry has ended.
    fn overruled_grants(&self, node: NodeId) -> Vec<Setback> {
        if self.verdict.offices.get(&node) == Some(&Office::Admin) {
            return vec![];
        }
        let is_overruled = |term: &&Term| {
            let mut later = self.office_entries(node);
            term.grant != Position::ORIGIN
                && !term.ends.contains(&Position::ORIGIN)
                && !later.any(|entry| self.graph.precedes(term.grant, entry))
        };
        let overruled = self.terms_of(&node).filter(is_overruled);
        overruled
            .map(|term| self.setback(term.grant, Some(term.machine), Reason::Overruled))
            .collect()
    }

    /// Marks the subjects of an entry, if the new terms of its signer affect it.
    fn review_entry(&mut self, entry: Position, counted: bool) {
        let is_invite = self.graph.kind(entry) == Some(Kind::Invite);
        if (counted != self.counts(entry) || is_invite)
            && let Some(decision) = self.graph.decision(entry)
        {
            self.mark_subjects_of(entry, &decision);
        }
    }

    /// The grants of a node, each with its machine.
    fn grants_of(&self, node: NodeId) -> impl Iterator<Item = (Position, NodeId)> {
        let inherited = self.index.inherited.machine(&node);
        let was_admin = inherited.is_some_and(|it| it.role != InheritedRole::Member);

        let granted = self.office_entries(node).filter_map(|entry| {
            let Decision::Grant { machine, .. } = self.graph.decision(entry)? else {
                return None;
            };
            Some((entry, machine))
        });
        let inherited = was_admin.then_some((Position::ORIGIN, node));
        inherited.into_iter().chain(granted)
    }

    pub(crate) fn office_entries(&self, node: NodeId) -> impl Iterator<Item = Position> {
        self.index.offices.get(&node).into_iter().flatten().copied()
    }

    fn term(&self, node: NodeId, (grant, machine): (Position, NodeId)) -> Term {
        let entries = self.office_entries(node);
        let mut ends: Vec<Position> = entries.filter(|it| self.ends_grant(*it, grant)).collect();
        let by_root = ends.iter().copied().filter(|end| self.is_of_root(*end));
        let by_root = self.graph.latest(by_root);

        let (mut office, mut cuts) = if !by_root.is_empty() {
            let cuts = by_root.iter().map(|end| self.cut_of(*end));
            (Office::Ended, cuts.collect())
        } else if !ends.is_empty() {
            let cuts = ends.iter().map(|resignation| vec![*resignation]);
            (Office::Resigned, cuts.collect())
        } else {
            (Office::Admin, vec![])
        };

        if let Some(inherited) = self.inherited_end(node, grant) {
            ends.push(Position::ORIGIN);
            if office != Office::Ended {
                office = inherited;
                cuts.push(vec![]);
            }
        }
        Term {
            grant,
            machine,
            office,
            cuts,
            ends,
        }
    }

    fn ends_grant(&self, entry: Position, grant: Position) -> bool {
        let is_earlier = self.graph.precedes(entry, grant);
        match self.graph.decision(entry) {
            Some(Decision::End { grants, .. }) if self.graph.precedes(grant, entry) => {
                grants.contains(&self.graph.id(grant))
            }
            Some(Decision::End { .. } | Decision::Leave { .. }) => !is_earlier,
            // The root key has revoked what it took for a plain member.
            Some(Decision::Revoke { .. }) => !is_earlier && !self.graph.precedes(grant, entry),
            _ => false,
        }
    }

    fn cut_of(&self, end: Position) -> Vec<Position> {
        let Some(Decision::End { cut, .. }) = self.graph.decision(end) else {
            return vec![];
        };
        let named = cut.iter().filter_map(|id| self.graph.named_by(end, id));
        named.collect()
    }

    /// The state in which version 0.2 has left a grant, if it has ended that.
    fn inherited_end(&self, node: NodeId, grant: Position) -> Option<Office> {
        let role = self.index.inherited.machine(&node).map(|it| it.role);
        if grant == Position::ORIGIN && role == Some(InheritedRole::FormerAdmin) {
            return Some(Office::Ended);
        }
        let is_revoked = self.index.inherited.is_revoked(&node);
        is_revoked.then_some(Office::Resigned)
    }

    /// The end that keeps everything of a node that counts now; `None` if the root key has ended
    /// all its terms.
    pub(crate) fn end_of(&self, node: NodeId) -> Option<Decision> {
        let terms = self.terms_of(&node).filter(|it| it.office != Office::Ended);
        let terms: Vec<&Term> = terms.collect();
        if terms.is_empty() {
            return None;
        }

        let entries = self.index.entries_of(&node).iter().copied();
        let counting = entries.filter(|it| terms.iter().any(|term| self.is_in_term(*it, term)));
        Some(self.end(node, &terms, counting))
    }

    /// The end that also lets a void entry count, with its signer's earlier ones; `None` unless the
    /// entry is beyond a cut.
    pub(crate) fn end_including(&self, entry: Position) -> Option<Decision> {
        let node = self.signer(entry).filter(|_| !self.counts(entry))?;
        let terms = self.terms_of(&node);
        let begun = terms.filter(|term| self.graph.precedes(term.grant, entry));
        let term = begun.max_by_key(|term| self.graph.depth(term.grant))?;

        let entries = self.index.entries_of(&node).iter().copied();
        let kept = entries.filter(|it| *it == entry || self.is_in_term(*it, term));
        Some(self.end(node, &[term], kept))
    }

    fn end(&self, node: NodeId, terms: &[&Term], kept: impl Iterator<Item = Position>) -> Decision {
        let id = |entry: Position| -> EntryId { self.graph.id(entry) };
        Decision::End {
            node,
            grants: terms.iter().map(|term| id(term.grant)).collect(),
            cut: self.graph.latest(kept).into_iter().map(id).collect(),
        }
    }

    /// The encoded credential in a node's latest grant.
    pub(crate) fn granted_credential(&self, node: NodeId) -> Option<Vec<u8>> {
        let grants = self.grants_of(node).map(|(grant, _)| grant);
        let latest = grants.max_by_key(|it| (self.graph.depth(*it), self.graph.id(*it)))?;
        let Decision::Grant { credential, .. } = self.graph.decision(latest)? else {
            return None;
        };
        Some(credential.into())
    }
}
