//! The machines of the verdict, in a few bytes each.
//!
//! Most machines are exactly what their few entries say. The archive has those entries anyway, so
//! such a machine is read from them again whenever a caller needs more than its [`Summary`].

use std::net::Ipv4Addr;

use wire::NodeId;

use super::{Judge, Machine, MachineState};
use crate::limits::REREAD_ENTRIES_MAX;

/// The part of a judged machine that stays in memory.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// No valid entry has admitted it.
    Absent,
    /// It equals its draft, and has its first keys.
    AsDrafted { state: MachineState, ipv4: Ipv4Addr },
    /// It has lost a place, got new keys, or has too many entries to read them again.
    Whole(Box<Machine>),
}

/// The fields of a [`Machine`] that are at hand without its entries.
#[derive(Clone, Copy)]
pub(crate) struct Summary {
    /// The id of its latest keys.
    pub(crate) node: NodeId,
    pub(crate) state: MachineState,
    pub(crate) ipv4: Ipv4Addr,
}

impl Outcome {
    fn summary(&self, id: &NodeId) -> Option<Summary> {
        let (node, state, ipv4) = match self {
            Self::Absent => return None,
            Self::AsDrafted { state, ipv4 } => (*id, *state, *ipv4),
            Self::Whole(machine) => (machine.keys.node, machine.state, machine.ipv4),
        };
        Some(Summary { node, state, ipv4 })
    }
}

impl Judge {
    /// The machine whose first keys have this id.
    pub(crate) fn machine(&self, id: &NodeId) -> Option<Machine> {
        match self.outcome(id)? {
            Outcome::Absent => None,
            Outcome::AsDrafted { .. } => {
                let decisions = self.decisions_about(id);
                self.read_machine(*id, &self.fields(*id, &decisions))
            }
            Outcome::Whole(machine) => Some(Machine::clone(machine)),
        }
    }

    pub(crate) fn summary(&self, id: &NodeId) -> Option<Summary> {
        self.outcome(id)?.summary(id)
    }

    /// All machines with their ids, in an order that differs between nodes.
    pub(crate) fn summaries(&self) -> impl Iterator<Item = (NodeId, Summary)> {
        let outcomes = self.index.machines.keys().zip(&self.outcomes);
        outcomes.filter_map(|(id, outcome)| Some((*id, outcome.summary(id)?)))
    }

    fn outcome(&self, id: &NodeId) -> Option<&Outcome> {
        self.outcomes.get(self.index.machines.get_index_of(id)?)
    }

    /// The smallest form of a machine. `drafted` is the one that its own entries describe.
    pub(super) fn outcome_of(&self, machine: Machine, drafted: &Machine) -> Outcome {
        let has_few_entries = self.index.about_machine(&machine.id).len() <= REREAD_ENTRIES_MAX;
        if has_few_entries && machine.keys.node == machine.id && machine == *drafted {
            let Machine { state, ipv4, .. } = machine;
            Outcome::AsDrafted { state, ipv4 }
        } else {
            Outcome::Whole(Box::new(machine))
        }
    }

    /// Enters a machine in the verdict. A change of its draft has been reported when it was drafted.
    pub(super) fn set_outcome(&mut self, id: NodeId, outcome: Outcome) {
        let Some(number) = self.index.machines.get_index_of(&id) else {
            return;
        };
        let count = self.index.machines.len();
        self.outcomes.resize(count, Outcome::Absent);

        let before = std::mem::replace(&mut self.outcomes[number], outcome);
        let after = &self.outcomes[number];
        if before != *after {
            let summaries = [&before, after].map(|it| it.summary(&id));
            let nodes = summaries.into_iter().flatten().map(|it| it.node);
            self.changes.nodes.extend(nodes);
        }
    }
}
