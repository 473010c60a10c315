//! Nothing that a former admin has signed beyond its cut counts.

use super::ensure;
use ledger::{Decided, Decision, Entry, Ledger, StoredLedger};
use std::collections::BTreeSet;
use wire::{EntryId, NodeId};

pub(super) fn former_admins_change_nothing(ledger: &Ledger) -> Result<(), String> {
    let late: Vec<Decided> = ledger.history().filter(|it| is_late(it, ledger)).collect();
    if late.is_empty() {
        return Ok(());
    }
    if let Some(valid) = late.iter().find(|it| it.void.is_none()) {
        return Err(format!("{:?} counts beyond a cut", valid.statement));
    }

    // The parents of other entries must stay.
    let mut dropped: BTreeSet<EntryId> = late.iter().map(|it| it.entry.id()).collect();
    let entries: Vec<Entry> = ledger.entries().collect();
    for entry in entries.iter().rev() {
        if !dropped.contains(&entry.id()) {
            dropped.retain(|id| !entry.parents().contains(id));
        }
    }

    let kept = entries.iter().filter(|it| !dropped.contains(&it.id()));
    let stored = StoredLedger::of(kept.map(Entry::encode));
    let without = Ledger::restore(ledger.scope().clone(), &stored);
    let is_equal = without.full_verdict() == ledger.full_verdict()
        && without.network_key() == ledger.network_key();
    ensure(is_equal, "a former admin changes the verdict")
}

/// Whether each grant of a statement's signer has an end that does not know the statement.
fn is_late(decided: &Decided, ledger: &Ledger) -> bool {
    let (entry, signer) = (decided.entry.id(), decided.entry.signer());
    let is_departure = matches!(ledger.decision(&entry), Some(Decision::Leave { .. }));
    if is_departure || signer == ledger.scope().root_id() {
        return false;
    }

    let is_grant = |it: &Decision| matches!(it, Decision::Grant { node, .. } if *node == signer);
    let grants = signed_by(ledger, ledger.scope().root_id(), is_grant);
    let mut earlier = grants.iter().filter(|grant| ledger.precedes(grant, &entry));
    earlier.all(|grant| {
        let ends = ends_of(ledger, signer, grant);
        !ends.is_empty() && !ends.iter().any(|end| ledger.precedes(&entry, end))
    })
}

/// The ends of a grant by the root key, or else the admin's departures after it.
fn ends_of(ledger: &Ledger, admin: NodeId, grant: &EntryId) -> Vec<EntryId> {
    let is_end = |it: &Decision| matches!(it, Decision::End { node, .. } if *node == admin);
    let names_grant =
        |it: &Decision| matches!(it, Decision::End { grants, .. } if grants.contains(grant));
    let root = ledger.scope().root_id();
    let mut ends = signed_by(ledger, root, is_end);
    ends.retain(|end| {
        let is_concurrent = !ledger.precedes(grant, end) && !ledger.precedes(end, grant);
        is_concurrent || ledger.decision(end).is_some_and(|it| names_grant(&it))
    });

    if ends.is_empty() {
        ends = signed_by(ledger, admin, |it| matches!(it, Decision::Leave { .. }));
        ends.retain(|departure| ledger.precedes(grant, departure));
    }
    ends
}

fn signed_by(
    ledger: &Ledger,
    signer: NodeId,
    is_wanted: impl Fn(&Decision) -> bool,
) -> Vec<EntryId> {
    let entries = ledger.entries().filter(|entry| entry.signer() == signer);
    let ids = entries.map(|entry| entry.id());
    ids.filter(|id| ledger.decision(id).is_some_and(|it| is_wanted(&it)))
        .collect()
}
