//! The ledger as a log: who changed what in the network, and when.
//!
//! The log depends only on the entries: neither on the order in which they arrived, nor on the node
//! that reads them or its clock. On a machine that is older than the ledger, it begins with the events
//! that the machine knew then.

mod decisions;
mod policies;
mod verb;

use std::collections::{BTreeMap, BTreeSet};

pub use ledger::Action;
use ledger::{Cause, Decided, LegacyEvent};
use policy::{Comparer, History};
use wire::{EntryId, NodeId};

use self::decisions::Reader;
use crate::members::Members;

/// The decisions of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Log {
    /// The events, oldest first. Each comes after those that its signer knew.
    pub events: Vec<LogEvent>,
}

/// One line of the log. A decision may have several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEvent {
    /// When it happened according to its signer, in seconds since 1970.
    pub unix_s: u64,
    /// The machine that has signed it, or has used the root key for it.
    pub actor: Option<Actor>,
    pub action: Action,
    /// Its entry; `None` for an event from before the ledger.
    pub entry: Option<EntryId>,
    /// Who has asked for it, by the word of the signer.
    pub asked_by: Option<Asker>,
    /// Whether the root key has signed it.
    pub is_of_root: bool,
    /// Whether it does not count.
    pub is_void: bool,
}

/// A machine that has signed or requested something.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Actor {
    pub node: NodeId,
    /// Its latest name.
    pub name: String,
}

/// Who has asked for a decision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Asker {
    /// This account on the signer's machine.
    Account(String),
    /// Another machine.
    Machine(Actor),
    /// A user of the network, from this machine.
    User(String, Actor),
}

impl Log {
    /// The log of all decisions that these members know.
    pub fn of(members: &Members) -> Self {
        let history = members.ledger.history();
        let versions = History::new(members.ledger.verdict().versions.clone());
        let mut reader = Reader::new(members, &versions);

        let mut log = Self::before_ledger(members, &versions);
        for (decided, next) in history.clone().zip(successors(history)) {
            log.add(&decided, next, &mut reader);
        }
        log
    }

    fn before_ledger(members: &Members, versions: &History) -> Self {
        let mut events = members.legacy().events.clone();
        let mut inherited: Vec<_> = members.ledger.inherited_versions().collect();
        inherited.sort_by_key(|version| version.header.number);

        let mut comparer = Comparer::new(versions, &[]);
        for version in inherited {
            let actions = policies::actions(version.id, &mut comparer);
            events.extend(actions.into_iter().map(|action| LegacyEvent {
                unix_s: version.header.signed_s,
                actor: Some(version.author),
                action,
            }));
        }
        events.sort_by_key(|event| event.unix_s);

        let events = events.into_iter().map(|event| LogEvent {
            unix_s: event.unix_s,
            actor: event.actor.map(|node| Actor {
                node,
                name: members.name_of(&node).to_string(),
            }),
            action: event.action,
            entry: None,
            asked_by: None,
            is_of_root: false,
            is_void: false,
        });
        Self {
            events: events.collect(),
        }
    }

    /// The events of some entries, without a walk over the whole ledger. The policies in the others
    /// are not read, so more of the budget for void ones is left, and an event can be more precise
    /// than in the whole log.
    pub fn of_entries(members: &Members, entries: &[EntryId]) -> Self {
        let ledger = &members.ledger;
        let versions = History::new(ledger.verdict().versions.clone());
        let mut reader = Reader::new(members, &versions);

        let mut log = Self::default();
        for decided in ledger.background_of(entries) {
            let entry = decided.entry.id();
            if entries.contains(&entry) {
                let mut later = ledger.signed_after(&entry);
                let next = later.find(|it| series_of(it) == series_of(&decided));
                log.add(&decided, next.map(|it| it.entry.id()), &mut reader);
            } else {
                reader.advance(&decided);
            }
        }
        log
    }

    /// Adds the events of a decision. `next` is the entry that continues its series.
    fn add(&mut self, decided: &Decided, next: Option<EntryId>, reader: &mut Reader<'_>) {
        let next = next.and_then(|entry| reader.ledger().decision(&entry));
        let actions = reader.actions(decided, next.as_ref());
        reader.advance(decided);
        let events = actions.into_iter().map(|it| event(decided, it, reader));
        self.events.extend(events);
    }

    /// The name of an entry's signer, and what the entry says.
    pub fn describe(&self, entry: &EntryId) -> (String, String) {
        let events: Vec<&LogEvent> = self
            .events
            .iter()
            .filter(|it| it.entry == Some(*entry))
            .collect();
        let Some(actor) = events.first().and_then(|event| event.actor.as_ref()) else {
            return ("An admin".to_owned(), "took a decision".to_owned());
        };
        let sentences: Vec<String> = events.iter().map(|event| event.sentence()).collect();
        (actor.name.clone(), sentences.join(" and "))
    }

    /// Keeps the events in which a machine acted or was affected, also under its other names and
    /// after it is gone. `selector` is a name that it had, or its short or whole id. `node` is the
    /// member that the selector names now. The name of a user selects that user's events.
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
                || event.names_user(selector)
                || event.machines().any(|(node, _)| nodes.contains(&node))
        });
    }
}

/// For each decision, the entry of the next one in its series.
fn successors(history: impl DoubleEndedIterator<Item = Decided>) -> Vec<Option<EntryId>> {
    let mut later = BTreeMap::new();
    let mut successors = vec![];
    for decided in history.rev() {
        successors.push(later.insert(series_of(&decided), decided.entry.id()));
    }
    successors.reverse();
    successors
}

/// The signer of a decision, and whether it has acted as an admin. A former admin can still sign void
/// and personal decisions, so these form a series of their own.
fn series_of(decided: &Decided) -> (NodeId, bool) {
    let statement = decided.statement.as_ref();
    let is_personal = statement.is_some_and(|it| it.decision.is_personal());
    (
        decided.entry.signer(),
        decided.void.is_none() && !is_personal,
    )
}

fn event(decided: &Decided, action: Action, reader: &Reader<'_>) -> LogEvent {
    let Decided {
        entry,
        statement,
        void,
    } = decided;
    let statement = statement.as_ref();
    let is_of_root = entry.signer() == reader.ledger().scope().root_id();
    let signer = if is_of_root {
        statement.and_then(|it| it.through)
    } else {
        Some(entry.signer())
    };
    let actor = |node| Actor {
        node,
        name: reader.latest_name(&node),
    };
    let asked_by = match statement.map(|statement| &statement.cause) {
        Some(Cause::Command { user }) => user.clone().map(Asker::Account),
        Some(Cause::User { user, node }) => Some(Asker::User(user.to_string(), actor(*node))),
        Some(Cause::Request(node)) => Some(Asker::Machine(actor(*node))),
        Some(Cause::Duty | Cause::Conflict { .. }) | None => None,
    };

    LogEvent {
        unix_s: entry.time_s(),
        actor: signer.map(actor),
        action,
        entry: Some(entry.id()),
        asked_by,
        is_of_root,
        is_void: void.is_some(),
    }
}

impl LogEvent {
    /// The action in words, to follow the name of the actor: `tagged web with prod`.
    #[must_use]
    pub fn sentence(&self) -> String {
        verb::sentence(&self.action)
    }

    fn names_user(&self, name: &str) -> bool {
        let has_asked = matches!(&self.asked_by, Some(Asker::User(user, _)) if user == name);
        has_asked || self.action.details.get("user").is_some_and(|it| it == name)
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
