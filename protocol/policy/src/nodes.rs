//! Finds the nodes of an inventory by their name or id, with two numbers of memory for each.

use std::collections::BTreeMap;

use wire::{Name, NodeId};

use crate::selector::Selector;
use crate::{Inventory, Machine, Party, ServicePort};

/// The positions of the nodes in an inventory, in two orders. Equal keys keep the inventory's order.
#[derive(Debug)]
pub(crate) struct Nodes {
    by_name: Vec<usize>,
    by_id: Vec<usize>,
}

impl Nodes {
    pub(crate) fn of(Inventory { machines, .. }: &Inventory) -> Self {
        let nodes = (0..machines.len()).filter(|at| machines[*at].host.is_none());
        let mut by_name: Vec<usize> = nodes.collect();
        let mut by_id = by_name.clone();
        by_name.sort_by_key(|at| &machines[*at].name);
        by_id.sort_by_key(|at| &machines[*at].node);
        Self { by_name, by_id }
    }

    /// The nodes whose current name this is.
    pub(crate) fn named(&self, name: &Name, machines: &[Machine]) -> &[usize] {
        equal_range(&self.by_name, name, |at| &machines[at].name)
    }

    pub(crate) fn with_id(&self, id: &NodeId, machines: &[Machine]) -> Option<usize> {
        let found = equal_range(&self.by_id, id, |at| &machines[at].node);
        found.first().copied()
    }
}

/// The parties of each selector, except the names that only [`Nodes::named`] finds.
pub(crate) fn matches(
    inventory: &Inventory,
    parties: &[Party],
    nodes: &Nodes,
    services: &BTreeMap<usize, Vec<ServicePort>>,
) -> BTreeMap<Selector, Vec<usize>> {
    let mut matches = BTreeMap::<Selector, Vec<usize>>::new();
    for (number, party) in parties.iter().enumerate() {
        let instances = services.get(&number).into_iter().flatten();
        let names = instances.flat_map(|it| [Some(it.name.clone()), None]);
        for selector in inventory
            .selectors(*party)
            .into_iter()
            .chain(names.map(Selector::Service))
        {
            matches.entry(selector).or_default().push(number);
        }
    }

    for (selector, parties) in &mut matches {
        if let Selector::Node(Some(name)) = selector {
            parties.extend(nodes.named(name, &inventory.machines));
            parties.sort_unstable();
        }
        // A party can yield a selector twice, for example if it has several services.
        parties.dedup();
    }
    matches
}

fn equal_range<'a, 'b, K: Ord + 'b>(
    sorted: &'a [usize],
    wanted: &K,
    key: impl Fn(usize) -> &'b K,
) -> &'a [usize] {
    let start = sorted.partition_point(|at| key(*at) < wanted);
    let end = sorted.partition_point(|at| key(*at) <= wanted);
    &sorted[start..end]
}
