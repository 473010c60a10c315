//! The table of circuits, by the label under which we receive their datagrams.

use crate::circuit::relay::RelayedCircuit;
use crate::limits::LABELS_MAX;
use crate::peers::Peers;
use fastpath::{Label, LabelTable, Labels};
use nat::Remote;
use std::time::Instant;
use wire::NodeId;

/// All circuits that end here or lead through us, by our label.
#[derive(Default)]
pub(crate) struct CircuitTable {
    pub(super) entries: LabelTable<Circuit>,
    /// The workers' copy of `entries`.
    labels: Labels,
}

/// The circuit that belongs to one of our labels.
pub(super) enum Circuit {
    /// The circuit ends here.
    End(End),
    /// One direction of a circuit that we relay.
    Relayed(RelayedCircuit),
}

impl Circuit {
    /// The neighbour that sends with our label.
    pub(super) fn neighbour(&self) -> NodeId {
        match self {
            Self::End(end) => end.hop,
            Self::Relayed(relayed) => relayed.from,
        }
    }

    pub(super) fn end(&self) -> Option<&End> {
        if let Self::End(end) = self {
            Some(end)
        } else {
            None
        }
    }

    pub(super) fn relayed(&self) -> Option<&RelayedCircuit> {
        if let Self::Relayed(relayed) = self {
            Some(relayed)
        } else {
            None
        }
    }
}

/// A circuit that ends here.
pub(super) struct End {
    /// The other end.
    pub(super) peer: NodeId,
    /// The first hop.
    pub(super) hop: NodeId,
    /// The first hop's label for this circuit; `None` until the hop has answered.
    pub(super) forward: Option<u64>,
    /// All hops, nearest first.
    pub(super) hops: Vec<NodeId>,
    pub(super) since: Instant,
    /// Deadline for the answer to `CircuitOpen`.
    pub(super) late: Instant,
}

impl CircuitTable {
    /// Adds a circuit, and returns its new label; `None` if the table is full.
    pub(super) fn insert(&mut self, circuit: Circuit, random: u64) -> Option<u64> {
        self.entries.insert(circuit, random, LABELS_MAX)
    }

    pub(super) fn end(&self, label: u64) -> Option<&End> {
        self.entries.get(label)?.end()
    }

    /// The first hop of an open circuit that ends here, and the hop's label for it.
    pub(crate) fn first_hop(&self, label: u64) -> Option<(NodeId, u64)> {
        self.end(label)
            .and_then(|end| Some((end.hop, end.forward?)))
    }

    /// Hops of a circuit that ends here, nearest first.
    pub(crate) fn hops_of(&self, label: u64) -> Vec<NodeId> {
        self.end(label)
            .map(|end| end.hops.clone())
            .unwrap_or_default()
    }

    /// Whether a node may send from this remote. On a circuit, only the peer at the other end may.
    pub(crate) fn is_end_of(&self, node: &NodeId, remote: Remote) -> bool {
        remote
            .label()
            .is_none_or(|label| self.end(label).is_some_and(|end| end.peer == *node))
    }

    /// Circuits that end here, with their labels.
    pub(super) fn ends(&self) -> impl Iterator<Item = (u64, &End)> {
        self.entries
            .iter()
            .filter_map(|(label, circuit)| Some((label, circuit.end()?)))
    }

    pub(super) fn relayed(&self) -> impl Iterator<Item = (u64, &RelayedCircuit)> {
        self.entries
            .iter()
            .filter_map(|(label, circuit)| Some((label, circuit.relayed()?)))
    }

    /// Number of labels in use.
    pub(crate) fn label_count(&self) -> usize {
        self.entries.iter().count()
    }

    /// The neighbours that we relay for, and the first hops of circuits to wanted peers.
    pub(crate) fn needed_neighbours(
        &self,
        peers: &Peers,
        now: Instant,
    ) -> impl Iterator<Item = NodeId> {
        let wanted = self
            .ends()
            .filter(move |(_, end)| peers.get(&end.peer).is_some_and(|peer| peer.is_wanted(now)));
        wanted
            .map(|(_, end)| end.hop)
            .chain(self.relayed().map(|(_, relayed)| relayed.from))
    }

    /// The workers' instructions for all labels.
    pub(crate) fn labels(&mut self) -> Labels {
        self.entries.bring_up_to_date(&mut self.labels, label_of);
        self.labels.clone()
    }
}

/// The instruction for workers on datagrams that carry one of our labels.
fn label_of(circuit: &Circuit) -> Option<Label> {
    match circuit {
        Circuit::End(_) => Some(Label::End),
        Circuit::Relayed(relayed) => relayed.forward().map(Label::Forward),
    }
}
