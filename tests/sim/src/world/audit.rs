//! The invariants of the ledger. They are checked whenever the entries of a Node have changed.
//!
//! The checks read the entries and what the Node shows to people. They share no rule with the
//! verdict.

mod decisions;
mod ends;

use super::World;
use ledger::{FullVerdict, Ledger, MachineState, Setback};
use node::{Node, View};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;
use wire::EntryId;

/// Larger worlds are not audited, because each check judges all entries again.
const AUDITED_MACHINES_MAX: usize = 16;

/// What the checks remember.
#[derive(Default)]
pub(super) struct Audit {
    /// The first result for each set of entries.
    results: BTreeMap<BTreeSet<EntryId>, (FullVerdict, BTreeSet<Setback>)>,
    runs: BTreeMap<usize, Run>,
}

/// One run of a Node.
#[derive(Default)]
struct Run {
    incarnation: u32,
    entries: BTreeSet<EntryId>,
    /// The removals that have counted on this Node.
    applied: BTreeSet<EntryId>,
}

impl World {
    pub(super) fn audit(&mut self, machine: usize) {
        let now = self.now();
        let audited = &self.machines[machine];
        let Some(node) = audited.node() else { return };
        if !self.is_audited || self.machines.len() > AUDITED_MACHINES_MAX {
            return;
        }

        if let Err(broken) = self.audit.check(machine, audited.incarnation, node, now) {
            self.violate(format!("on machine {machine}, {broken}"));
        }
    }
}

impl Audit {
    /// Forgets the removals that a person has released on a machine.
    pub(super) fn handle_release(&mut self, machine: usize) {
        self.runs.remove(&machine);
    }

    fn check(
        &mut self,
        machine: usize,
        incarnation: u32,
        node: &Node,
        now: Instant,
    ) -> Result<(), String> {
        let ledger = node.membership().ledger();
        let run = self.runs.entry(machine).or_default();
        if run.incarnation != incarnation {
            *run = Run {
                incarnation,
                ..Run::default()
            };
        }
        // An entry that is not on disk may be taken back.
        if ledger.has_unsaved() || run.entries.len() == ledger.len() as usize {
            return Ok(());
        }
        run.entries = ledger.entries().map(|entry| entry.id()).collect();

        let view = node.status(now);
        run.applied.extend(decisions::valid_removals(ledger));
        decisions::removals_stay(node, &view, &run.applied, now)?;
        decisions::setbacks_are_problems(ledger, &view)?;
        equals_a_restart(ledger)?;
        shows_the_verdict(ledger, &view)?;

        let result = result_of(ledger);
        if let Some(first) = self.results.get(&run.entries) {
            return ensure(*first == result, "equal entries give another verdict");
        }
        self.results.insert(run.entries.clone(), result);

        places_are_unique(ledger)?;
        ends::former_admins_change_nothing(ledger)?;
        decisions::invites_keep_their_limits(ledger)?;
        decisions::hold_or_are_reported(ledger)
    }
}

fn result_of(ledger: &Ledger) -> (FullVerdict, BTreeSet<Setback>) {
    (ledger.full_verdict(), ledger.setbacks().copied().collect())
}

fn equals_a_restart(ledger: &Ledger) -> Result<(), String> {
    let restarted = Ledger::restore(ledger.scope().clone(), &ledger.stored());
    let is_equal = result_of(&restarted) == result_of(ledger);
    ensure(is_equal, "the verdict differs from the one from scratch")
}

fn places_are_unique(ledger: &Ledger) -> Result<(), String> {
    let (mut names, mut addresses) = (BTreeSet::new(), BTreeSet::new());
    let machines = ledger.machines();
    for member in machines.filter(|it| it.state == MachineState::Member && !it.is_ephemeral) {
        ensure(names.insert(member.name), "two members share a name")?;
        ensure(
            addresses.insert(member.ipv4),
            "two members share an address",
        )?;
    }
    Ok(())
}

/// Checks that the peers are members, with the names and addresses of the verdict.
fn shows_the_verdict(ledger: &Ledger, view: &View) -> Result<(), String> {
    for peer in view.peers.iter().filter(|peer| is_routed(view, peer.node)) {
        let Some(machine) = ledger.machine_of(&peer.node) else {
            continue;
        };
        let is_member = machine.state == MachineState::Member && machine.keys.node == peer.node;
        let has_places = peer.name == machine.name && peer.addresses.contains(&machine.ipv4.into());
        if !is_member || !(has_places || machine.is_ephemeral) {
            return Err(format!("{machine:?} is shown as {peer:?}"));
        }
    }
    Ok(())
}

/// Whether a Node exchanges packets with another.
pub(crate) fn is_routed(view: &View, node: wire::NodeId) -> bool {
    let peer = view.peers.iter().find(|peer| peer.node == node);
    peer.is_some_and(|it| it.state != node::PeerState::Revoked)
}

fn ensure(holds: bool, otherwise: &str) -> Result<(), String> {
    if holds {
        Ok(())
    } else {
        Err(otherwise.to_owned())
    }
}
