//! Finds the party that has an address.

use std::net::IpAddr;

use routing::RouteTable;

use crate::{Inventory, Party};

/// The addresses of all parties.
#[derive(Debug)]
pub(crate) struct Addresses {
    /// Those of machines, in ascending order. In the trie, each would take ten times the memory.
    machines: Vec<(IpAddr, usize)>,
    /// The subnets, and `None` for the mesh.
    prefixes: RouteTable<Option<usize>>,
}

impl Addresses {
    pub(crate) fn of(inventory: &Inventory, parties: &[Party]) -> Self {
        let mut machines = vec![];
        let mut subnets = vec![];
        for (number, party) in parties.iter().enumerate() {
            match party {
                Party::Machine(at) => {
                    let addresses = inventory.machines[*at].addresses.iter();
                    machines.extend(addresses.map(|address| (*address, number)));
                }
                Party::Subnet(prefix) => subnets.push((*prefix, Some(number))),
                Party::Internet(_) => {}
            }
        }

        // Of two machines with the same address, the first owns it.
        machines.sort_unstable();
        machines.dedup_by_key(|(address, _)| *address);
        machines.shrink_to_fit();

        // Later entries replace earlier ones.
        let mesh = inventory.mesh.iter().map(|prefix| (*prefix, None));
        Self {
            machines,
            prefixes: mesh.chain(subnets).collect(),
        }
    }

    /// The number of the party with an address. Addresses outside the mesh and its subnets belong
    /// to `internet`. Allocates nothing.
    pub(crate) fn party_at(&self, address: IpAddr, internet: Option<usize>) -> Option<usize> {
        match self.machines.binary_search_by_key(&address, |(it, _)| *it) {
            Ok(at) => Some(self.machines[at].1),
            Err(_) => self.prefixes.lookup(address).unwrap_or(internet),
        }
    }
}
