//! The event log: who changed what in the network, and when.
//!
//! ```text
//! entries of admins ─────────────────────┬─▶ events
//! credentials, revocations, invites ─────┤   (compared with the entries: a change without one is a gap)
//! versions of the policy ────────────────┴─▶ gaps
//! ```
//!
//! The log is a pure function of signed records. It must depend neither on the order in which they
//! arrived, nor on the node that reads them or its clock.

mod credentials;
mod entries;
pub(crate) mod invites;
mod policies;
pub(crate) mod reliance;
mod statements;
mod verb;

pub(crate) use credentials::{Credential, credential_change};
pub(crate) use statements::Statement;
pub(crate) use verb::Verb;

use policy::History;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wire::record::{Action, Change, LogEntry};
use wire::{NodeId, Record};

/// A snapshot of the records that make up the log.
#[derive(Debug, Clone)]
pub struct LogSources {
    pub(crate) entries: Vec<Record>,
    /// The admins whose logs are sealed, with the number of their last entry.
    pub(crate) sealed: BTreeMap<NodeId, u64>,
    /// The admins whose seals had no room for another entry.
    pub(crate) full_seals: BTreeSet<NodeId>,
    pub(crate) former_admins: BTreeSet<NodeId>,
    /// The latest credentials of all permanent members, also of former ones.
    pub(crate) credentials: BTreeMap<NodeId, Credential>,
    pub(crate) revocations: Vec<Record>,
    pub(crate) statements: Vec<Statement>,
    pub(crate) policies: Arc<History>,
}

/// The event log of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Log {
    /// The events, oldest first.
    pub events: Vec<LogEvent>,
    /// The reasons to believe that the events are not the whole truth.
    pub gaps: Vec<Gap>,
}

/// One line of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEvent {
    /// When it happened according to its signer, in seconds since 1970.
    pub unix_s: u64,
    /// The machine that did it; `None` if the records do not show that.
    pub actor: Option<Actor>,
    /// The action.
    pub action: Action,
    /// The record that it was taken from.
    pub source: EventSource,
}

/// A machine that has signed something.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Actor {
    /// Its id.
    pub node: NodeId,
    /// The name in its latest credential. Entries do not contain it, so that no admin can pose as
    /// another.
    pub name: String,
}

/// The origin of an event. Events of one second are listed in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventSource {
    /// The founder's credential.
    Foundation,
    /// A record that should have an entry, but has none.
    Unlogged,
    /// The actor's entry with this number.
    Entry(u64),
    /// The version of the policy with this number.
    Policy(u64),
    /// Another record that needs no entry.
    Record,
}

/// A part of the history that is missing or doubtful.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    /// The admin that it concerns, if that is known.
    pub admin: Option<Actor>,
    /// The type of the gap.
    pub reason: GapReason,
    /// Number of entries, changes or versions that it affects, as far as that is known.
    pub count: u64,
}

/// The type of a [`Gap`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GapReason {
    /// The admin's quota is full, so new entries displace its oldest ones.
    Displaced,
    /// Entries were skipped or withheld, or have not arrived yet.
    Missing,
    /// Entries are dated before earlier ones.
    Backdated,
    /// Entries repeat the numbers of others, so their dates cannot be checked.
    Forked,
    /// The seal names as many last entries as it can. Any further ones were deleted, with their
    /// ancestors.
    Pruned,
    /// Signed changes have no entry.
    Unlogged,
    /// The admin was revoked or demoted, but the root key has not sealed its log.
    Unsealed,
    /// Versions of the policy are missing.
    PolicyVersions,
}

impl LogSources {
    /// Builds the log.
    #[must_use]
    pub fn read(&self) -> Log {
        let parse = |record: &Record| Some((record.body().owner, record.log_entry()?));
        let entries: Vec<(NodeId, LogEntry)> = self.entries.iter().filter_map(parse).collect();
        let mut events = self.credential_events(&entries);
        events.extend(self.logged_actions(&entries));
        let unlogged = [
            self.revocation_events(&events),
            self.statement_events(&events),
        ];
        events.extend(unlogged.into_iter().flatten());
        events.extend(self.policy_events());
        // The sort is stable, and all sources are ordered by their keys.
        events.sort_by_key(|event| (event.unix_s, event.source));
        let mut gaps = self.entry_gaps(&entries);
        gaps.extend(unlogged_gaps(&events));
        gaps.extend(self.policy_gap());
        Log { events, gaps }
    }

    /// The events of the entries that are not about credentials.
    fn logged_actions(&self, entries: &[(NodeId, LogEntry)]) -> Vec<LogEvent> {
        let mut events = vec![];
        for (admin, entry) in entries {
            let Change::Other(action) = &entry.change else {
                continue;
            };
            let mut action = action.clone();
            // An entry must not hide a revocation behind a false name.
            if let Some(node) = action.node
                && Verb::is_revocation(&action)
                && let Some(credential) = self.credentials.get(&node)
            {
                action.subject = credential.claims.name.to_string();
            }

            events.push(self.event(
                entry.signed_s,
                Some(*admin),
                action,
                EventSource::Entry(entry.number),
            ));
        }
        events
    }

    fn event(
        &self,
        unix_s: u64,
        actor: Option<NodeId>,
        action: Action,
        source: EventSource,
    ) -> LogEvent {
        LogEvent {
            unix_s,
            actor: actor.map(|node| self.actor(node)),
            action,
            source,
        }
    }

    fn actor(&self, node: NodeId) -> Actor {
        Actor {
            node,
            name: self.name_of(node),
        }
    }

    fn name_of(&self, node: NodeId) -> String {
        self.credentials.get(&node).map_or_else(
            || node.short(),
            |credential| credential.claims.name.to_string(),
        )
    }
}

/// One gap for each signer of changes that have no entry.
fn unlogged_gaps(events: &[LogEvent]) -> impl Iterator<Item = Gap> {
    let mut counts = BTreeMap::<Option<Actor>, u64>::new();
    for event in events
        .iter()
        .filter(|event| event.source == EventSource::Unlogged)
    {
        *counts.entry(event.actor.clone()).or_default() += 1;
    }
    counts.into_iter().map(|(admin, count)| Gap {
        admin,
        reason: GapReason::Unlogged,
        count,
    })
}

impl Log {
    /// Keeps the events in which a machine acted or was affected, also under its other names and
    /// after it is gone. `selector` is a name that it had, or its short or whole id. `node` is the
    /// member that the selector names now.
    pub fn retain_machine(&mut self, selector: &str, node: Option<NodeId>) {
        let is_named = |node: &NodeId, name: &str| {
            name == selector
                || (selector.starts_with(&node.short()) && node.to_string().starts_with(selector))
        };
        let mut nodes: BTreeSet<NodeId> = node.into_iter().collect();
        for event in &self.events {
            nodes.extend(
                event
                    .machines()
                    .filter(|(node, name)| is_named(node, name))
                    .map(|(node, _)| node),
            );
        }
        self.events.retain(|event| {
            event.action.subject == selector
                || event.machines().any(|(node, _)| nodes.contains(&node))
        });
    }
}

impl LogEvent {
    /// The action in words, to follow the name of the actor: `tagged web with prod`.
    #[must_use]
    pub fn sentence(&self) -> String {
        verb::sentence(&self.action)
    }

    /// The ids and names of the actor and the subject.
    fn machines(&self) -> impl Iterator<Item = (NodeId, &str)> {
        let actor = self
            .actor
            .as_ref()
            .map(|actor| (actor.node, actor.name.as_str()));
        actor.into_iter().chain(
            self.action
                .node
                .map(|node| (node, self.action.subject.as_str())),
        )
    }
}
