//! The table of circuits, by the label under which we receive their datagrams.

use super::relay::RelayedCircuit;
use crate::forwarding::{Label, LabelTable, Labels};
use crate::peers::Peers;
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
    /// The first hop of an open circuit that ends here, and the hop's label for it.
    pub(crate) fn first_hop(&self, label: u64) -> Option<(NodeId, u64)> {
        let Circuit::End(end) = self.entries.get(label)? else { return None };
        Some((end.hop, end.forward?))
    }

    /// Hops of a circuit that ends here, nearest first.
    pub(crate) fn hops_of(&self, label: u64) -> Vec<NodeId> {
        match self.entries.get(label) {
            Some(Circuit::End(end)) => end.hops.clone(),
            Some(Circuit::Relayed(_)) | None => vec![],
        }
    }

    /// Whether a node may send from this remote. On a circuit, only the peer at the other end may.
    pub(crate) fn is_end_of(&self, node: &NodeId, remote: Remote) -> bool {
        let Remote::Circuit(label) = remote else { return true };
        matches!(self.entries.get(label), Some(Circuit::End(end)) if end.peer == *node)
    }

    /// Circuits that end here, with their labels.
    pub(super) fn ends(&self) -> impl Iterator<Item = (u64, &End)> {
        self.entries.iter().filter_map(|(label, circuit)| match circuit {
            Circuit::End(end) => Some((label, end)),
            Circuit::Relayed(_) => None,
        })
    }

    pub(super) fn relayed(&self) -> impl Iterator<Item = &RelayedCircuit> {
        self.entries.iter().filter_map(|(_, circuit)| match circuit {
            Circuit::Relayed(relayed) => Some(relayed),
            Circuit::End(_) => None,
        })
    }

    /// Number of circuits through us.
    pub(crate) fn relayed_count(&self) -> usize {
        self.relayed().count() / 2
    }

    /// The neighbours that we relay for, and the first hops of circuits to wanted peers.
    pub(crate) fn needed_neighbours(&self, peers: &Peers, now: Instant) -> impl Iterator<Item = NodeId> {
        let wanted =
            self.ends().filter(move |(_, end)| peers.get(&end.peer).is_some_and(|peer| peer.is_wanted(now)));
        wanted.map(|(_, end)| end.hop).chain(self.relayed().map(|relayed| relayed.from))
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
