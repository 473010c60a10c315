//! The log of version 0.2. Admins wrote an entry for most of their actions. The other events follow
//! from the records, as do all events of version 0.1.

mod credentials;

use std::collections::BTreeMap;

use ledger::{Action, Details, LegacyEvent};
use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};
use wire::{Chain, NodeId};

use crate::decisions::{Decisions, guarantor};
use crate::record::{Content, Record, Statement};

/// Details that only version 0.2 itself has read.
const INTERNAL_DETAILS: [&str; 2] = ["admin id", "latest time"];
/// The actions with which an entry reports a revocation.
const REVOCATIONS: [&str; 3] = ["revoked", "revoked-old-keys", "confirmed-revocation"];

/// A record that matters only to the log.
pub(crate) enum LogRecord {
    Entry(LogEntry),
    Seal(LogSeal),
    /// The owner has begun the epoch with this number.
    Epoch(u64),
    /// The owner has admitted this machine provisionally.
    Provisional(Box<Chain>),
}

/// The number and the hash of an entry.
type EntryId = (u64, ByteArray<16>);

#[derive(Encode, Decode)]
pub(crate) struct LogEntry {
    #[n(0)]
    pub(crate) number: u64,
    #[n(1)]
    pub(crate) parents: Vec<EntryId>,
    #[n(2)]
    pub(crate) signed_s: u64,
    #[n(3)]
    pub(crate) change: Change,
}

#[derive(Encode, Decode)]
pub(crate) enum Change {
    #[n(0)]
    Credential(#[n(0)] CredentialChange),
    #[n(1)]
    Other(#[n(0)] Action),
}

/// A new credential, and how it differs from the previous one.
#[derive(Encode, Decode)]
pub(crate) struct CredentialChange {
    #[n(0)]
    pub(crate) node: NodeId,
    #[n(1)]
    pub(crate) serial: u64,
    /// Its claims, without the empty ones.
    #[n(2)]
    pub(crate) claims: Details,
    /// The serial of the previous credential, and those of its claims that differ.
    #[n(3)]
    pub(crate) previous: Option<(u64, Details)>,
}

/// The root key's statement about the log of a former admin.
#[derive(Encode, Decode)]
pub(crate) struct LogSeal {
    #[n(0)]
    pub(crate) admin: NodeId,
    /// Its last entries that count. `None` lifts the seal.
    #[n(1)]
    pub(crate) heads: Option<Vec<EntryId>>,
}

/// All events except the versions of the policy, oldest first.
pub(crate) fn events(records: &[(Content, Record)], decisions: &Decisions) -> Vec<LegacyEvent> {
    let entries = entries(records, decisions);
    let mut logged = vec![];
    for (admin, entry) in &entries {
        let actions = match &entry.change {
            Change::Credential(change) => credentials::actions(change),
            Change::Other(action) => vec![without_internal_details(action)],
        };
        logged.extend(actions.into_iter().map(|action| LegacyEvent {
            unix_s: entry.signed_s,
            actor: Some(*admin),
            action,
        }));
    }

    let mut events = credentials::unlogged(&entries, decisions);
    let mut others: Vec<LegacyEvent> = records
        .iter()
        .filter_map(|(content, record)| event_of(content, record, decisions))
        .collect();
    let mut reported: Vec<_> = logged.iter().map(|it| identity(&it.action)).collect();
    reported.sort_unstable();
    others.retain(|event| reported.binary_search(&identity(&event.action)).is_err());

    // The sort is stable, so the entries of one second keep their order.
    events.extend(logged.into_iter().chain(others));
    events.sort_by_key(|event| event.unix_s);
    events
}

/// The entries that count, each with its admin, in the order of their numbers.
fn entries<'a>(
    records: &'a [(Content, Record)],
    decisions: &Decisions,
) -> Vec<(NodeId, &'a LogEntry)> {
    let mut last_numbers = BTreeMap::new();
    let mut entries = vec![];
    for (content, record) in records {
        if let Content::Log(LogRecord::Seal(LogSeal { admin, heads })) = content {
            let numbers = heads
                .as_ref()
                .map(|it| it.iter().map(|(number, _)| *number));
            last_numbers.insert(*admin, numbers.map(|it| it.max().unwrap_or(0)));
        } else if let Content::Log(LogRecord::Entry(entry)) = content {
            entries.push((record.owner(), entry));
        }
    }

    entries.retain(|(admin, entry)| {
        let last = last_numbers.get(admin).copied().flatten();
        decisions.was_admin(admin) && last.is_none_or(|last| entry.number <= last)
    });
    entries.sort_by_key(|(_, entry)| entry.number);
    entries
}

fn without_internal_details(action: &Action) -> Action {
    let mut action = action.clone();
    let is_shown = |name: &String| !INTERNAL_DETAILS.contains(&name.as_str());
    action.details.retain(|name, _| is_shown(name));
    action
}

/// The event that a record shows by itself.
fn event_of(content: &Content, record: &Record, decisions: &Decisions) -> Option<LegacyEvent> {
    let about = |verb: &str, node: &NodeId| {
        let name = decisions.last_credential(node).map(|it| &it.claims().name);
        let name = name.map_or_else(|| node.short(), ToString::to_string);
        Action::new(verb, &name, Some(*node))
    };
    let action = match content {
        Content::Statement(Statement::Revocation { node, .. }) if *node == record.owner() => {
            // A former admin can invent nodes that leave.
            decisions.last_credential(node)?;
            about("left", node)
        }
        Content::Statement(Statement::Revocation { node, by, .. })
            if decisions.is_valid(guarantor(by)) =>
        {
            about("revoked", node)
        }
        Content::Statement(Statement::GuestRemoval { guest, by })
            if decisions.is_valid(guarantor(by)) =>
        {
            Action::new("removed-guest", guest.name.as_str(), None)
        }
        Content::Log(LogRecord::Epoch(number)) => {
            Action::new("rotated-network-key", "", None).with("epoch", number)
        }
        Content::Log(LogRecord::Provisional(chain)) if !chain.claims().roles.is_ephemeral => {
            let (claims, invite) = (chain.claims(), chain.terms()?.id.to_string());
            Action::new(
                "admitted-provisionally",
                claims.name.as_str(),
                Some(claims.node),
            )
            .with("invite", format!("{invite:.8}"))
        }
        Content::Statement(_) | Content::Invite(..) | Content::Log(_) => return None,
    };

    Some(LegacyEvent {
        unix_s: record.signed_s(),
        actor: Some(record.owner()),
        action,
    })
}

/// Equal for the actions of an entry and of the record that it reports.
fn identity(action: &Action) -> (String, Option<NodeId>, Option<String>) {
    if REVOCATIONS.contains(&action.name.as_str()) {
        return (REVOCATIONS[0].to_owned(), action.node, None);
    }
    let subject = action.details.get("epoch").unwrap_or(&action.subject);
    (action.name.clone(), None, Some(subject.clone()))
}
