//! Reads the entries and their verdict.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use wire::policy::PolicyVersion;
use wire::{Chain, EntryId, InviteId, Name, NodeId};

use super::{Decided, FullVerdict, Ledger, Scope};
use crate::graph::Position;
use crate::verdict::Summary;
use crate::{
    Admission, Decision, Entry, Invite, Machine, MachineState, NetworkKey, Note, Office, Setback,
    Verdict,
};

impl Ledger {
    /// The network.
    #[must_use]
    pub fn scope(&self) -> &Scope {
        &self.judge.scope
    }

    /// The verdict, without this node's holds.
    #[must_use]
    pub fn verdict(&self) -> &Verdict {
        &self.judge.verdict
    }

    /// The verdict with all machines, for comparisons.
    #[must_use]
    pub fn full_verdict(&self) -> FullVerdict {
        FullVerdict {
            machines: self.machines().collect(),
            others: self.verdict().clone(),
        }
    }

    /// Whether a node is an admin now.
    #[must_use]
    pub fn is_admin(&self, node: &NodeId) -> bool {
        self.verdict().offices.get(node) == Some(&Office::Admin)
    }

    /// Whether a node was an admin, and no longer is one.
    #[must_use]
    pub fn is_former_admin(&self, node: &NodeId) -> bool {
        self.verdict().offices.contains_key(node) && !self.is_admin(node)
    }

    /// The nodes that were admins, and no longer are.
    pub fn former_admins(&self) -> impl Iterator<Item = NodeId> {
        let nodes = self.verdict().offices.keys().copied();
        nodes.filter(|node| !self.is_admin(node))
    }

    /// The present and former members, in the order of their ids.
    pub fn machines(&self) -> impl Iterator<Item = Machine> {
        let ids: BTreeSet<NodeId> = self.judge.summaries().map(|(id, _)| id).collect();
        ids.into_iter().filter_map(|id| self.machine(&id))
    }

    /// The IPv4 addresses of [`Ledger::machines`].
    #[must_use]
    pub fn addresses(&self) -> BTreeSet<Ipv4Addr> {
        self.judge.summaries().map(|(_, it)| it.ipv4).collect()
    }

    /// The machine whose first keys have this id.
    #[must_use]
    pub fn machine(&self, id: &NodeId) -> Option<Machine> {
        self.judge.machine(id)
    }

    /// The machine that has or had these keys, or is named after them. It is usually read from its
    /// entries, so the next queries are faster.
    #[must_use]
    pub fn machine_of(&self, node: &NodeId) -> Option<Machine> {
        self.machine(&self.machine_id(node))
    }

    /// The id of that machine, or else of the node.
    #[must_use]
    pub fn machine_id(&self, node: &NodeId) -> NodeId {
        *self.verdict().successors.get(node).unwrap_or(node)
    }

    /// Whether there is such a machine.
    #[must_use]
    pub fn has_machine(&self, node: &NodeId) -> bool {
        self.summary_of(node).is_some()
    }

    /// The state of that machine.
    #[must_use]
    pub fn state_of(&self, node: &NodeId) -> Option<MachineState> {
        Some(self.summary_of(node)?.state)
    }

    /// Whether these keys have left, or were revoked or replaced.
    #[must_use]
    pub fn is_removed(&self, node: &NodeId) -> bool {
        match self.summary_of(node) {
            Some(it) => it.node != *node || it.state != MachineState::Member,
            None => self.verdict().revoked_keys.contains(node),
        }
    }

    fn summary_of(&self, node: &NodeId) -> Option<Summary> {
        self.judge.summary(&self.machine_id(node))
    }

    /// The credential in an admin's grant; `None` if it has inherited its role.
    #[must_use]
    pub fn granted_credential(&self, node: NodeId) -> Option<Chain> {
        let chain = Chain::verify_under(&self.judge.granted_credential(node)?, &self.scope().root);
        chain.ok().filter(|it| it.claims().node == node)
    }

    /// The invites with this id. There are several only if an admin has copied it.
    pub fn invites_with(&self, id: &InviteId) -> impl Iterator<Item = &Invite> + use<'_> {
        let entries = self.judge.index.invite_ids.get(id).into_iter().flatten();
        self.invites_at(entries.copied())
    }

    /// The terms of the invite in an entry, whether it counts or not.
    #[must_use]
    pub fn terms_in(&self, entry: &EntryId) -> Option<&wire::invite::Terms> {
        let invite = self
            .judge
            .index
            .invites
            .get(&self.graph().position(entry)?)?;
        Some(invite.terms.terms())
    }

    /// The invites that have neither ended nor been used up. They may have expired.
    pub fn unspent_invites(&self) -> impl Iterator<Item = &Invite> {
        self.invites_at(self.judge.unspent.iter().copied())
    }

    /// The invites that expire after this time, in seconds since 1970.
    pub fn invites_expiring_after(&self, unix_s: u64) -> impl Iterator<Item = &Invite> {
        let first = (unix_s.saturating_add(1), Position::ORIGIN);
        let expiries = self.judge.index.expiries.range(first..);
        self.invites_at(expiries.map(|(_, entry)| *entry))
    }

    pub(super) fn invites_at(
        &self,
        entries: impl Iterator<Item = Position>,
    ) -> impl Iterator<Item = &Invite> {
        entries.filter_map(|entry| self.verdict().invites.get(&self.graph().id(entry)))
    }

    /// The valid admissions with an invite.
    pub fn uses_of(&self, invite: &EntryId) -> impl Iterator<Item = Admission> + use<'_> {
        let invite = self.graph().position(invite).into_iter();
        invite
            .flat_map(|invite| self.judge.admissions_of(invite))
            .filter(|(entry, _)| self.judge.void_reason(*entry).is_none())
            .map(|(_, admission)| admission)
    }

    /// Whether these keys have a valid admission with an invite.
    #[must_use]
    pub fn has_used(&self, node: &NodeId, invite: &EntryId) -> bool {
        let machine = self.machine_id(node);
        let is_use = |it: Admission| it.keys.node == *node && it.invite == Some(*invite);
        let entries = self.judge.index.about_machine(&machine).iter();
        entries
            .filter(|entry| self.judge.void_reason(**entry).is_none())
            .filter_map(|entry| self.judge.admission(*entry))
            .any(is_use)
    }

    /// The keys that have left or were revoked, the latest first. Some may occur twice, or be
    /// members again.
    pub fn removed_keys(&self) -> impl Iterator<Item = NodeId> {
        let removed = |entry: &Position| match self.graph().decision(*entry) {
            Some(Decision::Revoke { node, .. }) => Some(node),
            Some(Decision::Leave { .. }) => Some(self.graph().signer(*entry)),
            _ => None,
        };
        let index = &self.judge.index;
        let in_entries = index.departures.iter().rev().filter_map(removed);
        in_entries.chain(index.inherited.revoked_keys())
    }

    /// The latest network key; `None` if no entry has one.
    #[must_use]
    pub fn network_key(&self) -> Option<NetworkKey> {
        self.judge.network_key()
    }

    /// The decisions that do not hold, and that no admin has dismissed.
    pub fn setbacks(&self) -> impl Iterator<Item = &Setback> {
        self.judge.setbacks()
    }

    /// The void admissions among the setbacks.
    pub fn waiting(&self) -> impl Iterator<Item = (&Setback, Admission)> {
        let void = self.setbacks().filter(|setback| setback.reason.is_void());
        void.filter_map(|setback| match self.decision(&setback.entry) {
            Some(Decision::Admit(admission)) => Some((setback, *admission)),
            _ => None,
        })
    }

    /// Whether these keys have a void admission, even one that an admin has dismissed.
    #[must_use]
    pub fn has_void_admission(&self, node: &NodeId) -> bool {
        let admits = |it: Decision| matches!(it, Decision::Admit(it) if it.keys.node == *node);
        let mut void = self.judge.all_setbacks().filter(|it| it.reason.is_void());
        void.any(|setback| self.decision(&setback.entry).is_some_and(admits))
    }

    /// The members that have a derived name or address, with the name and the address that they
    /// still claim. Admins must not give these to others.
    pub fn displaced(&self) -> impl Iterator<Item = (NodeId, &Name, Ipv4Addr)> {
        self.judge.lost_places()
    }

    /// The versions of the policy that do not count.
    pub fn void_versions(&self) -> impl Iterator<Item = PolicyVersion> {
        self.judge.void_versions()
    }

    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> u32 {
        self.graph().len()
    }

    /// Whether there is no entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether an entry is stored.
    #[must_use]
    pub fn contains(&self, id: &EntryId) -> bool {
        self.graph().position(id).is_some()
    }

    /// Whether the first entry is in the past of the second. False if either is not stored.
    #[must_use]
    pub fn precedes(&self, earlier: &EntryId, later: &EntryId) -> bool {
        let positions = self
            .graph()
            .position(earlier)
            .zip(self.graph().position(later));
        positions.is_some_and(|(earlier, later)| self.graph().precedes(earlier, later))
    }

    /// All entries, parents first.
    pub fn entries(&self) -> impl DoubleEndedIterator<Item = Entry> {
        self.entries_from(0)
    }

    /// The entries after the first `length`, parents first.
    pub fn entries_from(&self, length: u32) -> impl DoubleEndedIterator<Item = Entry> {
        (length..self.len()).map(|before| self.graph().entry(Position(before + 1)))
    }

    /// The decision that ends in an entry.
    #[must_use]
    pub fn decision(&self, id: &EntryId) -> Option<Decision> {
        self.graph().decision(self.graph().position(id)?)
    }

    /// The statement that ends in an entry.
    #[must_use]
    pub fn decided(&self, id: &EntryId) -> Option<Decided> {
        Some(self.decided_at(self.graph().position(id)?))
    }

    /// The statements about a machine.
    pub fn history_of(&self, machine: &NodeId) -> impl Iterator<Item = Decided> + use<'_> {
        let entries = self.judge.index.about_machine(machine).iter();
        entries.map(|entry| self.decided_at(*entry))
    }

    /// The notes of present and former admins, each with its signer.
    pub fn notes(&self) -> impl Iterator<Item = (NodeId, Note)> {
        let note = |entry: &Position| match self.graph().decision(*entry) {
            Some(Decision::Note(note)) => Some((self.graph().signer(*entry), note)),
            _ => None,
        };
        self.judge.index.notes.iter().filter_map(note)
    }

    /// All statements: each after those in its past, and concurrent ones by their dates. Nodes with
    /// the same entries get the same order.
    pub fn history(&self) -> impl DoubleEndedIterator<Item = Decided> + Clone {
        let graph = self.graph();

        // A wrong clock must not put an entry before its parents.
        let mut times_s = vec![0];
        for position in graph.positions() {
            let parents = graph.parents(position).iter();
            let of_parents = parents.map(|parent| times_s[parent.0 as usize]);
            times_s.push(of_parents.fold(graph.date(position).0, u64::max));
        }

        let ends_statement = |it: &Position| graph.part_count(*it) > 0;
        let mut positions: Vec<Position> = graph.positions().filter(ends_statement).collect();
        positions.sort_by_key(|it| (times_s[it.0 as usize], graph.depth(*it), graph.id(*it)));
        positions.into_iter().map(|it| self.decided_at(it))
    }

    /// The statements in some entries, and those that explain them: the ones about their machines and
    /// signers, and those of the root key. Each comes after those in its past.
    pub fn background_of(&self, entries: &[EntryId]) -> impl Iterator<Item = Decided> {
        let (graph, index) = (self.graph(), &self.judge.index);
        let mut positions = index.entries_of(&self.scope().root_id()).to_vec();
        for entry in graph.positions_of(entries) {
            let machine = graph.decision(entry).and_then(|it| it.machine());
            let signer = self.machine_id(&graph.signer(entry));
            positions.push(entry);
            positions.extend(index.about_machine(&signer));
            positions.extend(machine.iter().flat_map(|it| index.about_machine(it)));
        }

        positions.retain(|it| graph.part_count(*it) > 0);
        positions.sort_unstable_by_key(|it| (graph.depth(*it), graph.date(*it)));
        positions.dedup();
        positions.into_iter().map(|it| self.decided_at(it))
    }

    /// The statements that the signer of an entry has made in knowledge of it, parents first.
    pub fn signed_after(&self, id: &EntryId) -> impl Iterator<Item = Decided> + use<'_> {
        let graph = self.graph();
        graph.position(id).into_iter().flat_map(move |entry| {
            let all = self.judge.index.entries_of(&graph.signer(entry));
            let later = all[all.partition_point(|it| *it <= entry)..]
                .iter()
                .copied();
            later
                .filter(move |it| graph.part_count(*it) > 0 && graph.precedes(entry, *it))
                .map(|it| self.decided_at(it))
        })
    }

    fn decided_at(&self, position: Position) -> Decided {
        Decided {
            entry: self.graph().entry(position),
            statement: self.graph().statement(position),
            void: self.judge.void_reason(position),
        }
    }
}
