//! The problems of the decisions that do not hold. Admins see all of them, and other members those
//! that concern them.

use std::collections::{BTreeMap, BTreeSet};

use ledger::{Cause, Decision, Office, Reason, Setback, Standing};
use policy::{Comparer, files};
use problem::{Problem, VoidCause};
use wire::{ChunkId, EntryId};

use super::MembershipQueries;
use crate::waiting::cause_of;

use crate::limits::invites::SETBACKS_SHOWN_MAX;
use crate::log::Log;

impl MembershipQueries<'_> {
    /// The problem of this machine, if its ledger is in doubt, or its admission is missing or void.
    #[must_use]
    pub fn own_admission(self) -> Option<Problem> {
        let members = self.members();
        let own = members.own_id();
        if members.ledger.is_in_doubt() {
            let is_admin = members.ledger.is_admin(&own);
            return Some(Problem::LedgerDamaged { is_admin });
        }
        if let Some((setback, _)) = members.ledger.waiting().find(|(_, it)| it.keys.node == own) {
            let cause = cause_of(setback.reason)?;
            return Some(Problem::AdmissionVoid { cause });
        }
        if members.ledger.standing(&own, Some(members.credential())) == Standing::Refused {
            let has_admin = members.ledger.is_admin(&members.credential().guarantor());
            let cause = if has_admin {
                VoidCause::InviteCancelled
            } else {
                VoidCause::SignerNotAdmin
            };
            return Some(Problem::AdmissionVoid { cause });
        }
        members.lacks_ledger().then_some(Problem::LedgerMissing)
    }

    /// The problems of all setbacks that concern this machine. `comparer` has the versions of the
    /// policy.
    #[must_use]
    pub fn setbacks(self, comparer: Comparer<'_>) -> Vec<Problem> {
        let mut problems = self.lost_decisions(comparer);
        if self.membership.is_admin() {
            problems.extend(self.waiting_machines());
            problems.extend(self.resigned_admins());
        }
        problems.extend(self.has_no_admin().then_some(Problem::NoAdmin));
        problems
    }

    /// Whether all admins have left, or have ended each other.
    fn has_no_admin(self) -> bool {
        let offices = &self.members().ledger.verdict().offices;
        let have_ended = !offices.is_empty() && offices.values().all(|it| *it != Office::Admin);

        // The next admin's grant may be on its way.
        have_ended && self.membership.is_caught_up()
    }

    /// One problem for each setback other than a void admission, the removals first.
    fn lost_decisions(self, comparer: Comparer<'_>) -> Vec<Problem> {
        let members = self.members();
        let ledger = &members.ledger;
        let own = members.machine_id(&members.own_id());
        let is_ours = |it: &Setback| self.membership.is_admin() || it.machine == Some(own);
        let waits = |it: &Setback| {
            it.reason.is_void() && matches!(ledger.decision(&it.entry), Some(Decision::Admit(_)))
        };
        let mut setbacks: Vec<&Setback> = ledger
            .setbacks()
            .filter(|it| (is_ours(it) || ledger.is_held(&it.entry)) && !waits(it))
            .collect();
        if setbacks.is_empty() {
            return vec![];
        }

        let removals = self.removals(&setbacks, comparer);
        let is_removal = |it: &Setback| removals.contains(&it.entry);
        setbacks.retain(|it| is_ours(it) || is_removal(it));
        setbacks.sort_by_key(|it| {
            (
                !ledger.is_held(&it.entry),
                it.reason.is_void() && !is_removal(it),
            )
        });
        let count = setbacks.len().saturating_sub(SETBACKS_SHOWN_MAX);
        setbacks.truncate(SETBACKS_SHOWN_MAX);

        let entries: Vec<EntryId> = setbacks.iter().map(|it| it.entry).collect();
        let log = Log::of_entries(members, &entries);
        let named = setbacks
            .iter()
            .map(|it| self.problem_of(it, is_removal(it), &log));
        let mut problems: Vec<Problem> = named.collect();
        problems.extend((count > 0).then_some(Problem::MoreDecisionsVoid { count }));
        problems
    }

    fn problem_of(self, setback: &Setback, is_removal: bool, log: &Log) -> Problem {
        if let Some(problem) = self.lost_place(setback) {
            return problem;
        }

        let ledger = &self.members().ledger;
        let (signer, decision) = log.describe(&setback.entry);
        let entry = setback.entry.short();
        let Some(cause) = cause_of(setback.reason) else {
            return Problem::DecisionOverruled {
                decision,
                signer,
                entry,
            };
        };
        if !is_removal {
            return Problem::DecisionVoid {
                decision,
                signer,
                entry,
                cause,
            };
        }

        let machine = if let Some(Decision::Revoke { node, .. }) = ledger.decision(&setback.entry) {
            Some(self.name_of(&node).to_string())
        } else {
            None
        };
        let is_held = ledger.is_held(&setback.entry);
        Problem::RemovalVoid {
            decision,
            signer,
            entry,
            machine,
            cause,
            is_held,
        }
    }

    /// The entries of those setbacks whose decision may take access away.
    fn removals(self, setbacks: &[&Setback], mut comparer: Comparer<'_>) -> BTreeSet<EntryId> {
        let ledger = &self.members().ledger;
        let is_removal = |entry: &EntryId| match ledger.decision(entry) {
            Some(Decision::Policy { .. }) => comparer
                .possibly_changed_files(&ChunkId(entry.0))
                .is_none_or(|changed| changed.keys().any(|name| files::can_deny(name))),
            other => other.is_some_and(|it| it.is_removal()),
        };

        let entries = setbacks.iter().map(|setback| setback.entry);
        entries.filter(is_removal).collect()
    }

    /// The problem of a machine that has lost its name or its address.
    fn lost_place(self, setback: &Setback) -> Option<Problem> {
        let ledger = &self.members().ledger;
        let present = ledger.machine(&setback.machine?)?;
        let claimed = ledger.displaced().find(|(id, ..)| *id == present.id);
        let statement = ledger.decided(&setback.entry).and_then(|it| it.statement);
        let (name, ipv4) = match statement.as_ref().map(|it| &it.cause) {
            Some(Cause::Conflict { name, ipv4 }) => (name.as_ref(), *ipv4),
            _ => (None, None),
        };

        let machine = present.name.to_string();
        if setback.reason == Reason::NameTaken {
            let wanted = name.or(claimed.map(|(_, name, _)| name));
            let wanted = wanted.filter(|it| **it != present.name)?.to_string();
            return Some(Problem::NameChanged { machine, wanted });
        }
        let wanted = ipv4.or(claimed.map(|(.., ipv4)| ipv4))?.to_string();
        let address = present.ipv4.to_string();
        (setback.reason == Reason::AddressTaken).then_some(Problem::AddressChanged {
            machine,
            address,
            wanted,
        })
    }

    /// One problem for each cause for which machines wait for an approval.
    fn waiting_machines(self) -> Vec<Problem> {
        let mut groups = BTreeMap::<VoidCause, Vec<String>>::new();
        for waiting in self.membership.waiting().into_values() {
            let name = waiting.admission.name.to_string();
            groups.entry(waiting.cause).or_default().push(name);
        }

        let problem = |(cause, mut machines): (VoidCause, Vec<String>)| {
            machines.sort();
            let entry = (cause == VoidCause::SignerNotAdmin).then(|| self.latest_void_admission());
            Problem::MachinesWait {
                machines,
                cause,
                entry: entry.flatten(),
            }
        };
        groups.into_iter().map(problem).collect()
    }

    /// The short id of the latest admission that is beyond the cut of its signer.
    fn latest_void_admission(self) -> Option<String> {
        let ledger = &self.members().ledger;
        let setbacks = ledger.waiting().map(|(setback, _)| setback);
        let beyond_cut = setbacks.filter(|setback| setback.reason == Reason::SignerNotAdmin);
        let entries = beyond_cut.filter_map(|setback| ledger.decided(&setback.entry));
        Some(
            entries
                .max_by_key(|it| it.entry.time_s())?
                .entry
                .id()
                .short(),
        )
    }

    /// The admins that have left. Until the root key ends them, a copy of their keys could void
    /// their decisions.
    fn resigned_admins(self) -> Vec<Problem> {
        let offices = self.members().ledger.verdict().offices.iter();
        let resigned = offices.filter(|(_, office)| **office == Office::Resigned);
        let name = |node| self.name_of(node).to_string();
        resigned
            .map(|(node, _)| Problem::AdminLeft { admin: name(node) })
            .collect()
    }
}
