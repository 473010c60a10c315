//! Decisions that do not hold.

use minicbor::{Decode, Encode};
use wire::{EntryId, NodeId};

use super::Judge;
use crate::graph::Position;

/// A decision that does not hold, although no later one has replaced it on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Setback {
    /// Its entry; zeros if it was inherited.
    #[n(0)]
    pub entry: EntryId,
    /// Why it does not hold.
    #[n(1)]
    pub reason: Reason,
    /// The machine that it concerns.
    #[n(2)]
    pub machine: Option<NodeId>,
}

/// Why a decision does not hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum Reason {
    /// It is beyond the cut of its signer.
    #[n(0)]
    SignerNotAdmin,
    /// The machine is an admin, and the root key has not signed the decision.
    #[n(1)]
    MachineIsAdmin,
    /// It rests on an invite or a version of the policy that is void.
    #[n(2)]
    RestsOnVoid,
    /// The invite was cancelled without knowledge of the admission.
    #[n(3)]
    InviteCancelled,
    /// Other machines have taken all uses of the invite.
    #[n(4)]
    InviteUsedUp,
    /// A concurrent decision has won.
    #[n(5)]
    Overruled,
    /// The name belongs to another machine, or to a service.
    #[n(6)]
    NameTaken,
    /// The address belongs to another machine.
    #[n(7)]
    AddressTaken,
}

impl Reason {
    /// Whether the decision is void, and not merely outdone by another.
    #[must_use]
    pub fn is_void(self) -> bool {
        !matches!(self, Self::Overruled | Self::NameTaken | Self::AddressTaken)
    }
}

impl Judge {
    pub(super) fn setback(
        &self,
        entry: Position,
        machine: Option<NodeId>,
        reason: Reason,
    ) -> Setback {
        Setback {
            entry: self.graph.id(entry),
            reason,
            machine,
        }
    }
}
