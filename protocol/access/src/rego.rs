//! Decides when Rego documents are evaluated, and keeps their answers. The Node's caller evaluates
//! them.

use crate::limits::{REGO_BATCH_MAX, REGO_PAIRS_MAX};
use policy::{Inventory, Machine, RegoResults, Table, files};
use problem::Problem;
use std::collections::BTreeSet;
use std::sync::Arc;
use wire::NodeId;
use wire::policy::PolicyFiles;

/// Questions to the Rego documents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegoRequest {
    pub documents: Arc<PolicyFiles>,
    /// Sources and destinations. A machine that is paired with itself asks for its grants.
    pub pairs: Vec<(Machine, Machine)>,
}

#[derive(Default)]
pub(crate) struct RegoCache {
    documents: Arc<PolicyFiles>,
    /// A pair is evaluated again only if a document or one of the machines changes.
    pub(super) results: RegoResults,
    has_new_results: bool,
    /// The peers for which `pending` was computed.
    peers: Option<BTreeSet<NodeId>>,
    pending: Vec<(Machine, Machine)>,
    is_evaluating: bool,
    /// The numbers of pairs with a peer and of machines with grants, even beyond their limit.
    pub(super) wanted_pairs: usize,
    pub(super) wanted_grants: usize,
}

impl RegoCache {
    pub(super) fn handle_documents(&mut self, documents: PolicyFiles) {
        if *self.documents != documents {
            let documents = Arc::new(documents);
            let is_evaluating = self.is_evaluating;
            *self = Self {
                documents,
                is_evaluating,
                has_new_results: true,
                ..Self::default()
            };
        }
    }

    /// Forgets machines that have changed. Returns whether there are new results since the last
    /// call.
    pub(super) fn handle_inventory(&mut self, inventory: &Inventory) -> bool {
        if !self.results.is_empty() {
            let machines: BTreeSet<&Machine> = inventory.machines.iter().collect();
            self.results
                .retain(|(from, to), _| machines.contains(from) && machines.contains(to));
        }
        self.peers = None;
        std::mem::take(&mut self.has_new_results)
    }

    /// Finds the pairs without an answer. Both directions are needed, because replies are checked
    /// too.
    pub(super) fn handle_sessions(
        &mut self,
        peers: impl FnOnce() -> BTreeSet<NodeId>,
        own: NodeId,
        table: &Table,
    ) {
        let peers = (!self.documents.is_empty()).then(peers);
        let Some(peers) = peers.filter(|peers| self.peers.as_ref() != Some(peers)) else {
            return;
        };

        let machines = &table.inventory().machines;
        let local: Vec<&Machine> = machines
            .iter()
            .filter(|machine| machine.node == own)
            .collect();
        // Nodes come before guests, so a member with many guests cannot use up the places of other
        // nodes.
        let others = machines
            .iter()
            .filter(|machine| machine.node == own || peers.contains(&machine.node));
        let pairs = others.flat_map(|other| {
            local
                .iter()
                .flat_map(move |local| [(other, *local), (*local, other)])
        });

        let expected = table
            .expected_pairs()
            .filter_map(|(from, to)| machines.get(from).zip(machines.get(to)));
        let pairs = pairs.filter(|(from, to)| from != to);
        self.wanted_pairs = pairs.clone().count();
        let wanted = pairs.chain(expected.filter(|(from, to)| from != to));

        // The link ports of a node depend on the grants of all others too.
        let may_grant = files::may_grant(&self.documents);
        let grantees = if may_grant { &machines[..] } else { &[] };
        self.wanted_grants = grantees.len();

        let reflexive = grantees.iter().map(|machine| (machine, machine));
        let wanted: BTreeSet<_> = wanted
            .take(REGO_PAIRS_MAX)
            .chain(reflexive.take(REGO_PAIRS_MAX))
            .map(|(from, to)| (from.clone(), to.clone()))
            .collect();

        if self.results.len() > REGO_PAIRS_MAX {
            self.results.retain(|pair, _| wanted.contains(pair));
        }
        self.pending = wanted
            .into_iter()
            .filter(|pair| !self.results.contains_key(pair))
            .collect();
        self.peers = Some(peers);
    }

    /// The next questions. There are none until the previous ones are answered.
    pub(super) fn poll_request(&mut self) -> Option<RegoRequest> {
        if self.pending.is_empty() || std::mem::replace(&mut self.is_evaluating, true) {
            return None;
        }
        let pairs = self.pending.iter().take(REGO_BATCH_MAX).cloned().collect();
        Some(RegoRequest {
            documents: self.documents.clone(),
            pairs,
        })
    }

    pub(super) fn handle_results(&mut self, request: &RegoRequest, results: RegoResults) {
        self.is_evaluating = false;
        if request.documents == self.documents {
            self.pending.retain(|pair| !results.contains_key(pair));
            self.results.extend(results);
            self.has_new_results = true;
        }
    }

    /// Forgets failures: the machine may only have been short of memory. Returns whether there were
    /// any.
    pub(super) fn retry_failures(&mut self) -> bool {
        let before = self.results.len();
        self.results.retain(|_, result| result.ports.is_ok());
        self.results.len() < before
    }

    /// Whether no answer is missing.
    pub(super) fn is_complete(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether an answer about a peer is missing.
    pub(crate) fn is_pending(&self, peer: &NodeId) -> bool {
        let is_new = !self.documents.is_empty()
            && self
                .peers
                .as_ref()
                .is_none_or(|peers| !peers.contains(peer));
        is_new
            || self
                .pending
                .iter()
                .any(|(from, to)| from.node == *peer || to.node == *peer)
    }

    /// The first document that has failed.
    pub(super) fn problem(&self) -> Option<Problem> {
        self.results.iter().find_map(|((from, to), result)| {
            let reason = result.ports.as_ref().err()?.clone();
            Some(Problem::RegoFailed {
                document: result.document.clone(),
                from: from.label(),
                to: to.label(),
                reason,
            })
        })
    }
}
