//! The policy, compiled for this node.

use crate::random::Random;
use policy::{Document, Filter, FlowTable, Inventory, Party, RegoResults, Table};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wire::NodeId;

/// The network, and the nodes behind which its parties are.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Placement {
    pub(crate) inventory: Inventory,
    pub(crate) own: NodeId,
    /// The exit that this node uses, or the node itself.
    pub(crate) exit: NodeId,
    /// The approved routers of each subnet.
    pub(crate) routers: BTreeMap<ipnet::IpNet, Vec<NodeId>>,
    /// Whether this node hosts a member of a workload's etcd, which needs a filter whatever the default is.
    pub(crate) has_etcd: bool,
}

pub(super) struct Enforcement {
    document: Arc<Document>,
    pub(super) placement: Placement,
    flows: Arc<FlowTable>,
    pub(super) table: Arc<Table>,
    pub(super) filter: Arc<Filter>,
    /// Peers that may send everything to everything on this node.
    pub(super) unrestricted: BTreeSet<NodeId>,
    /// Sentences about failed expectations and outdated names.
    pub(super) problems: Vec<String>,
}

impl Enforcement {
    /// Compiles a document. The flows of `before` stay open as far as the document allows them.
    pub(super) fn new(
        document: Arc<Document>,
        placement: Placement,
        rego: &RegoResults,
        before: Option<Self>,
        random: &mut Random,
    ) -> Self {
        let table =
            Arc::new(Table::compile(document.clone(), placement.inventory.clone(), &[]).with_rego(rego));
        let flows =
            before.map_or_else(|| Arc::new(FlowTable::new([random.u64(), random.u64()])), |it| it.flows);
        let internet = table.internet_behind(placement.exit);
        let keys = std::array::from_fn(|_| random.u64());
        Self {
            filter: Arc::new(Filter::new(table.clone(), internet, flows.clone(), keys)),
            unrestricted: unrestricted(&table, &placement),
            problems: problems(&table),
            document,
            placement,
            flows,
            table,
        }
    }

    pub(super) fn is_for(&self, document: &Arc<Document>, placement: &Placement) -> bool {
        self.document == *document && self.placement == *placement
    }
}

fn unrestricted(table: &Table, placement: &Placement) -> BTreeSet<NodeId> {
    let mut behind = BTreeMap::<NodeId, Vec<usize>>::new();
    for (number, party) in table.parties().iter().enumerate() {
        let nodes: Vec<NodeId> = match party {
            Party::Machine(at) | Party::Internet(at) => vec![table.inventory().machines[*at].node],
            Party::Subnet(part) => {
                let subnets = placement.routers.iter().filter(|(subnet, _)| subnet.contains(part));
                subnets.flat_map(|(_, routers)| routers).copied().collect()
            }
        };
        nodes.into_iter().for_each(|node| behind.entry(node).or_default().push(number));
    }
    let local =
        behind.remove(&placement.own).filter(|_| table.inventory().position_of(placement.own).is_some());
    let Some(local) = local else { return BTreeSet::new() };
    behind
        .retain(|_, sources| sources.iter().all(|from| local.iter().all(|to| table.allows_all(*from, *to))));
    behind.into_keys().collect()
}

fn problems(table: &Table) -> Vec<String> {
    let failure = table.check().failures.into_iter().next().map(|failure| {
        format!("An expectation of the access policy fails: {failure}. Correct the tags, or run `hopmesh policy edit`.")
    });
    let outdated = table.outdated_names().map(|warning| format!("Run `hopmesh policy edit`: {warning}."));
    failure.into_iter().chain(outdated).collect()
}
