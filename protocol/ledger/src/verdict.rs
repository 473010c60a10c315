//! The verdict: a function of the set of entries.
//!
//! Each entry is about one or two *subjects*, such as a machine or an invite. A new entry marks its
//! subjects, and [`Judge::settle`] judges only those again, from their own entries. A subject whose
//! result has changed marks the subjects that depend on it:
//!
//! ```text
//! offices ─▶ users ─▶ invites ─▶ machines ─▶ keys ─▶ names and addresses
//!        │        └─▶ guests
//!        └─▶ versions of the policy, dismissals
//! ```
//!
//! Judging from scratch is the same code with all subjects marked. Only the results are kept: a
//! subject that needs the details of another one reads that one's entries again.

mod claims;
mod displaced;
mod fields;
mod guests;
mod index;
mod invites;
mod latest;
mod logins;
mod machines;
mod offices;
mod outcomes;
mod places;
mod setback;
mod users;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;
use std::sync::Arc;

use crate::RemovedGuest;
use wire::policy::PolicyVersion;
use wire::{ChunkId, Commitment, EntryId, GuestKey, Name, NodeId};

use self::claims::Claimants;
use self::displaced::Lost;
use self::index::Index;
pub use self::invites::{Invite, InviteEnd};
use self::latest::Latest;
pub use self::logins::{Login, Sso};
pub use self::machines::{Machine, MachineState};
pub use self::offices::Office;
use self::offices::Term;
use self::outcomes::Outcome;
pub(crate) use self::outcomes::Summary;
pub use self::setback::{Reason, Setback};
use self::users::Succession;
pub use self::users::{Ownership, User};
use crate::decision::Kind;
use crate::graph::{Graph, Position};
use crate::{AuthorityTerms, Changes, Decision, Device, Scope};

/// Everything that the entries decide, except for [`crate::Ledger::machines`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The present and former admins.
    pub offices: BTreeMap<NodeId, Office>,
    /// The machine of all keys that were admitted, and that are not its first ones.
    pub successors: BTreeMap<NodeId, NodeId>,
    /// Revoked keys that were never admitted, such as those of leases.
    pub revoked_keys: BTreeSet<NodeId>,
    /// The invites, by their entries.
    pub invites: BTreeMap<EntryId, Invite>,
    /// The removed guests, by the IPv6 address of their host and their key.
    pub removed_guests: BTreeMap<(Ipv6Addr, GuestKey), RemovedGuest>,
    /// The users, by their names.
    pub users: BTreeMap<Name, User>,
    /// The devices that belong to a user, including those that were removed.
    pub owners: BTreeMap<Device, Ownership>,
    pub versions: BTreeMap<ChunkId, Arc<PolicyVersion>>,
    /// The terms of the CA, once the root key has changed them.
    pub authority: Option<AuthorityTerms>,
    /// Whether there is nothing more to inherit.
    pub is_upgraded: bool,
}

/// The network key that members should use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NetworkKey {
    /// The number of its epoch.
    pub epoch: u32,
    /// The commitment to it.
    pub commitment: Commitment,
    /// Whether a machine may know it that has been removed.
    pub is_exposed: bool,
}

/// Something that is judged as a whole. Each depends only on subjects that sort before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Office(NodeId),
    /// The users of one name, by its number in the index.
    User(usize),
    Invite(Position),
    Machine(NodeId),
    /// The machine to which these keys belong, if an entry gives them to one as later keys.
    Keys(NodeId),
    /// The name and the addresses of a machine, which depend on the claims of all others.
    Places(NodeId),
    Guest(Ipv6Addr, GuestKey),
    Version(Position),
    Dismissals,
}

impl Subject {
    fn of_device(device: Device) -> Self {
        match device {
            Device::Machine(machine) => Self::Machine(machine),
            Device::Guest(host, key) => Self::Guest(host, key),
        }
    }
}

/// The entries and their verdict.
#[derive(Clone)]
pub(crate) struct Judge {
    pub(crate) scope: Scope,
    pub(crate) graph: Graph,
    pub(crate) index: Index,
    pub(crate) verdict: Verdict,
    /// The present and former members, by their numbers in the index.
    outcomes: Vec<Outcome>,
    terms: BTreeMap<NodeId, Vec<Term>>,
    successions: BTreeMap<Name, Succession>,
    /// For each invite, the entries that end it, and the admissions beyond its limit.
    limits: BTreeMap<Position, invites::Limits>,
    /// The users of each invite that has uses left.
    tallies: BTreeMap<Position, invites::Tally>,
    /// The invites that have neither ended nor been used up.
    pub(crate) unspent: BTreeSet<Position>,
    claimants: Claimants,
    /// For the keys in [`Index::successors`], the machines that have them, and since which entry.
    key_claims: BTreeMap<NodeId, BTreeMap<NodeId, Position>>,
    /// The subjects whose result depends on which of two entries the root key saw first.
    contests: BTreeSet<Subject>,
    /// Pairs of a winner, and a machine that has lost a place to it.
    losses: BTreeSet<(NodeId, NodeId)>,
    latest_keys: Latest,
    latest_departures: Latest,
    /// The members that have lost their name or their address, still with these.
    displaced: BTreeMap<NodeId, (Machine, Lost)>,
    setbacks: BTreeMap<Subject, Vec<Setback>>,
    dismissed: BTreeSet<Setback>,
    marked: BTreeSet<Subject>,
    /// The removals that have been valid at some time, each with the number of entries when it first
    /// was.
    pub(crate) applied: BTreeMap<Position, u32>,
    /// The removals that are void now.
    pub(crate) void_removals: BTreeSet<Position>,
    pub(crate) changes: Changes,
    /// How many subjects have been judged.
    #[cfg(test)]
    pub(crate) judged: usize,
}

impl Judge {
    pub(crate) fn new(scope: Scope) -> Self {
        Self {
            scope,
            graph: Graph::default(),
            index: Index::default(),
            verdict: Verdict::default(),
            outcomes: vec![],
            terms: BTreeMap::new(),
            successions: BTreeMap::new(),
            limits: BTreeMap::new(),
            tallies: BTreeMap::new(),
            unspent: BTreeSet::new(),
            claimants: Claimants::default(),
            key_claims: BTreeMap::new(),
            contests: BTreeSet::new(),
            losses: BTreeSet::new(),
            latest_keys: Latest::default(),
            latest_departures: Latest::default(),
            displaced: BTreeMap::new(),
            setbacks: BTreeMap::new(),
            dismissed: BTreeSet::new(),
            marked: BTreeSet::new(),
            applied: BTreeMap::new(),
            void_removals: BTreeSet::new(),
            changes: Changes::default(),
            #[cfg(test)]
            judged: 0,
        }
    }

    /// Judges the marked subjects, and those that depend on them.
    pub(crate) fn settle(&mut self) {
        let mut has_moved = false;
        while let Some(subject) = self.marked.pop_first() {
            self.contests.remove(&subject);
            let setbacks = match subject {
                Subject::Office(node) => self.judge_office(node),
                Subject::User(number) => self.judge_user(number),
                Subject::Invite(invite) => self.judge_invite(invite),
                Subject::Machine(machine) => self.judge_machine(machine),
                Subject::Keys(node) => self.judge_keys(node),
                Subject::Places(machine) => self.judge_places(machine),
                Subject::Guest(host, key) => self.judge_guest((host, key)),
                Subject::Version(version) => self.judge_version(version),
                Subject::Dismissals => self.judge_dismissals(),
            };
            has_moved |= matches!(subject, Subject::Places(_));
            self.note_setbacks(subject, setbacks);
            self.note_removals(subject);
            #[cfg(test)]
            {
                self.judged += 1;
            }
        }

        if has_moved {
            self.house_displaced();
        }
        self.update_latest();
    }

    fn note_setbacks(&mut self, subject: Subject, setbacks: Vec<Setback>) {
        let before = self.setbacks.remove(&subject).unwrap_or_default();
        self.changes.setbacks |= before != setbacks;
        if !setbacks.is_empty() {
            self.setbacks.insert(subject, setbacks);
        }
    }

    /// Remembers the valid removals of a subject. They are held if they become void, whatever the
    /// reason.
    fn note_removals(&mut self, subject: Subject) {
        for entry in self.index.removal_candidates(&subject) {
            if !self.graph.kind(*entry).is_some_and(Kind::is_removal) {
                continue;
            }
            if self.void_reason(*entry).is_some() {
                self.void_removals.insert(*entry);
            } else {
                self.void_removals.remove(entry);
                self.applied.entry(*entry).or_insert(self.graph.len());
            }
        }
    }

    /// The decisions that do not hold, and that no admin has dismissed.
    pub(crate) fn setbacks(&self) -> impl Iterator<Item = &Setback> {
        self.all_setbacks()
            .filter(|setback| !self.dismissed.contains(setback))
    }

    pub(crate) fn all_setbacks(&self) -> impl Iterator<Item = &Setback> {
        self.setbacks.values().flatten()
    }

    fn judge_dismissals(&mut self) -> Vec<Setback> {
        let counting = self.index.dismissals.iter().filter(|it| self.counts(**it));
        let lists = counting.filter_map(|entry| match self.graph.decision(*entry) {
            Some(Decision::Dismiss(setbacks)) => Some(setbacks),
            _ => None,
        });
        self.dismissed = lists.flatten().collect();
        self.changes.setbacks = true;
        vec![]
    }

    /// The latest network key. Between concurrent ones, the higher epoch wins, and then the lower
    /// commitment.
    pub(crate) fn network_key(&self) -> Option<NetworkKey> {
        let keys = self.latest_keys.entries().filter_map(|entry| {
            let Decision::NetworkKey { epoch, commitment } = self.graph.decision(entry)? else {
                return None;
            };
            Some((
                epoch,
                std::cmp::Reverse(commitment),
                self.graph.date(entry),
                entry,
            ))
        });
        let (epoch, commitment, _, entry) = keys.max()?;

        let is_later = |it: Position| !self.graph.precedes(it, entry);
        Some(NetworkKey {
            epoch,
            commitment: commitment.0,
            is_exposed: self.latest_departures.entries().any(is_later),
        })
    }

    /// Whether a claim comes before a concurrent one: if the root key has seen it first, or else if
    /// it is the earlier one. An admin can backdate its entries, but not those of the root key.
    fn has_priority(&self, claim: Position, rival: Position) -> bool {
        if self.graph.precedes(claim, rival) || self.graph.precedes(rival, claim) {
            return self.graph.precedes(claim, rival);
        }
        self.priority(claim) < self.priority(rival)
    }

    fn priority(&self, claim: Position) -> impl Ord + use<> {
        let by_root = self.index.entries_of(&self.scope.root_id()).iter();
        let witnesses = by_root.filter(|entry| self.graph.is_within(claim, &[**entry]));
        let first = witnesses.map(|entry| self.graph.depth(*entry)).min();
        (first.unwrap_or(u32::MAX), self.graph.date(claim))
    }
}
