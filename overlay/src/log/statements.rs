//! The events of records other than credentials and policies: revocations, epochs, removed guests
//! and invites.
//!
//! Such records are deleted or replaced at some time, so admins also write entries. While a record
//! exists, it proves that its entry must exist too.

use super::{EventSource, LogEvent, LogSources, Verb};
use std::collections::{BTreeMap, BTreeSet};
use wire::record::Action;
use wire::{Kind, NodeId, Record};

/// An action that a record shows. It becomes an event unless an entry reports it.
#[derive(Debug, Clone)]
pub(crate) struct Statement {
    /// Seconds since 1970.
    pub(super) unix_s: u64,
    pub(super) actor: Option<NodeId>,
    pub(super) action: Action,
    /// [`EventSource::Unlogged`] if it must have an entry, and otherwise [`EventSource::Record`].
    pub(super) source: EventSource,
}

impl Statement {
    /// The action of an epoch or of the removal of a guest; `None` for other records.
    pub(crate) fn of_record(record: &Record) -> Option<Self> {
        let body = record.body();
        let action = if body.kind == Kind::Epoch {
            Verb::rotated_network_key(body.sequence)
        } else {
            Verb::RemovedGuest.of(record.removed_guest()?.name.as_str())
        };
        Some(Self {
            unix_s: body.not_before_s,
            actor: Some(body.owner),
            action,
            source: EventSource::Unlogged,
        })
    }
}

impl LogSources {
    /// The events of the statements that are not among `logged`. Any admin's entry counts, because
    /// the root key's holder repeats the records of an admin that it removes.
    pub(super) fn statement_events(&self, logged: &[LogEvent]) -> Vec<LogEvent> {
        let mut reported = BTreeMap::<_, Vec<_>>::new();
        for LogEvent { action, .. } in logged {
            reported
                .entry((&action.name, &action.subject))
                .or_default()
                .push(&action.details);
        }

        let mut events = vec![];
        for Statement {
            unix_s,
            actor,
            action,
            source,
        } in &self.statements
        {
            let mut entries = reported
                .get(&(&action.name, &action.subject))
                .into_iter()
                .flatten();
            // An entry may have more details than the record shows.
            let is_logged = entries.any(|details| {
                action
                    .details
                    .iter()
                    .all(|(name, value)| details.get(name) == Some(value))
            });

            // A former admin can still sign records. They have no effect, so they need no entry.
            let is_void = *source == EventSource::Unlogged
                && actor.is_some_and(|it| self.is_former_admin(&it));
            if !is_logged && !is_void {
                events.push(self.event(*unix_s, *actor, action.clone(), *source));
            }
        }

        events
    }

    /// The events of nodes that have left, and of the revocations that are not among `logged`.
    pub(super) fn revocation_events(&self, logged: &[LogEvent]) -> Vec<LogEvent> {
        let admin = |event: &LogEvent| event.actor.as_ref().map(|actor| actor.node);
        let take_overs = logged
            .iter()
            .filter(|event| event.action.name == Verb::KeptRevocations.name());
        let take_overs: BTreeSet<_> = take_overs
            .map(|event| (admin(event), event.unix_s))
            .collect();

        let logged = logged
            .iter()
            .filter(|event| Verb::is_revocation(&event.action));
        let logged: BTreeSet<_> = logged
            .map(|event| (admin(event), event.action.node))
            .collect();

        let mut events = vec![];
        for body in self.revocations.iter().map(Record::body) {
            let Some(node) = NodeId::parse(&body.name) else {
                continue;
            };
            let event = |verb: Verb, source| {
                self.event(
                    body.not_before_s,
                    Some(body.owner),
                    verb.of_node(node, &self.name_of(node)),
                    source,
                )
            };

            if node == body.owner {
                // A former admin can invent nodes that leave.
                let was_member = self
                    .credentials
                    .get(&node)
                    .is_some_and(|credential| !credential.is_void);
                events.extend(was_member.then(|| event(Verb::Left, EventSource::Record)));
            } else if !self.is_former_admin(&body.owner)
                && !logged.contains(&(Some(body.owner), Some(node)))
            {
                if !take_overs.contains(&(Some(body.owner), body.not_before_s)) {
                    events.push(event(Verb::Revoked, EventSource::Unlogged));
                } else if self.credentials.contains_key(&node) {
                    // A false entry about a take-over must not hide the revocation of a member.
                    events.push(event(Verb::ConfirmedRevocation, EventSource::Record));
                }
            }
        }

        events
    }

    /// Such a node can still sign records, but they have no effect.
    fn is_former_admin(&self, node: &NodeId) -> bool {
        self.former_admins.contains(node) || self.sealed.contains_key(node)
    }
}
