//! The machines, services and subnets of a network, which give the names in rules their meaning.

use crate::Traffic;
use crate::selector::Selector;
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use wire::user::Owner;
use wire::{Name, NodeId};

/// Everything that rules can name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inventory {
    /// Nodes and guests. If two have the same address, the first owns it.
    pub machines: Vec<Machine>,
    /// The instances of services.
    pub services: BTreeSet<ServicePort>,
    /// Service names whose instances this node does not know, because other shards hold them.
    pub unknown_services: BTreeSet<Name>,
    /// Subnets with an approved router.
    pub subnets: Vec<IpNet>,
    /// The network's own prefixes.
    pub mesh: Vec<IpNet>,
}

/// A node or a guest.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Machine {
    pub name: Name,
    /// The name of its host, if it is a guest.
    pub host: Option<Name>,
    /// The node itself, or the guest's host.
    pub node: NodeId,
    /// The previous name of that node, while it is still valid.
    pub former_name: Option<Name>,
    /// The tags that admins have given it.
    pub tags: Vec<Name>,
    /// The user to whom it belongs.
    pub owner: Option<Owner>,
    /// Its mesh addresses.
    pub addresses: Vec<IpAddr>,
    /// Whether it offers to be an exit.
    pub is_exit: bool,
    /// Whether it is a node with the admin role.
    pub is_admin: bool,
    /// Whether that node is a provisional member. It then gets no privileged grants, which give
    /// access to secrets.
    pub is_provisional: bool,
}

/// One instance of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServicePort {
    /// The node that runs or proxies it.
    pub node: NodeId,
    /// The guest of that node on which it runs, if any.
    pub guest: Option<Name>,
    /// The name of the service.
    pub name: Name,
    /// Its protocol and port.
    pub traffic: Traffic,
    /// Whether the node's proxy serves it with HTTPS, and so knows which service a client wants.
    pub is_https: bool,
}

/// One end of a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    /// The machine at this position of the [`Inventory`].
    Machine(usize),
    /// The hosts in this part of a subnet, except those that belong to a party with a longer
    /// prefix.
    Subnet(IpNet),
    /// The internet behind the exit at this position of the [`Inventory`].
    Internet(usize),
}

impl Machine {
    /// The display name: `laptop`, or `phone@laptop` for a guest.
    #[must_use]
    pub fn label(&self) -> String {
        self.host.as_ref().map_or_else(
            || self.name.to_string(),
            |host| format!("{}@{host}", self.name),
        )
    }

    /// The valid names of the node, or of the guest's host.
    fn node_names(&self) -> impl Iterator<Item = Option<Name>> {
        [self.host.as_ref().unwrap_or(&self.name)]
            .into_iter()
            .chain(&self.former_name)
            .cloned()
            .map(Some)
    }
}

impl Inventory {
    /// The position of the machine with this label or mesh address, or of the only guest with this
    /// name.
    #[must_use]
    pub fn find(&self, text: &str) -> Option<usize> {
        let address = text.parse::<IpAddr>().ok();
        let (name, host) = text
            .split_once('@')
            .map_or((text, None), |(name, host)| (name, Some(host)));
        let exact = self.machines.iter().position(|machine| match address {
            Some(address) => machine.addresses.contains(&address),
            None => {
                machine.name.as_str() == name && machine.host.as_ref().map(Name::as_str) == host
            }
        });
        if exact.is_some() {
            return exact;
        }

        let mut named =
            (0..self.machines.len()).filter(|at| self.machines[*at].name.as_str() == text);
        let first = named.next()?;
        named.next().is_none().then_some(first)
    }

    /// All parties in order, if subnets are divided at these prefixes.
    pub(crate) fn parties(&self, prefixes: impl Iterator<Item = IpNet>) -> Vec<Party> {
        let inside =
            prefixes.filter(|prefix| self.subnets.iter().any(|subnet| subnet.contains(prefix)));
        let subnets: BTreeSet<IpNet> = inside.chain(self.subnets.iter().copied()).collect();
        let positions = 0..self.machines.len();
        let exits = positions
            .clone()
            .filter(|at| self.machines[*at].is_exit)
            .map(Party::Internet);
        positions
            .map(Party::Machine)
            .chain(subnets.into_iter().map(Party::Subnet))
            .chain(exits)
            .collect()
    }

    /// The selectors that match a party, except those of services, and a node's current name.
    pub(crate) fn selectors(&self, party: Party) -> Vec<Selector> {
        let machine = match party {
            Party::Machine(at) => &self.machines[at],
            Party::Subnet(prefix) => {
                // A rule for any enclosing prefix covers this part of the subnet.
                return std::iter::successors(Some(prefix), IpNet::supernet)
                    .map(Selector::Net)
                    .collect();
            }
            Party::Internet(at) => {
                return self.machines[at]
                    .node_names()
                    .chain([None])
                    .map(Selector::Exit)
                    .collect();
            }
        };

        // In a selector, `None` stands for any name.
        let mut selectors = vec![Selector::Everyone];
        selectors.extend(machine.tags.iter().cloned().map(Selector::Tag));
        if let Some(Owner { user, groups, .. }) = &machine.owner {
            selectors.push(Selector::SameOwner);
            selectors.extend([None, Some(user.clone())].map(Selector::User));
            selectors.extend(groups.iter().cloned().map(Selector::Group));
        }
        if machine.host.is_some() {
            let name = || Some(machine.name.clone());
            selectors.extend(
                machine
                    .node_names()
                    .map(|host| Selector::Guest { name: name(), host }),
            );
            // Users add their guests without the host's owner, so `guest:*@HOST` leaves them out.
            selectors.extend(
                machine
                    .node_names()
                    .filter(|_| machine.owner.is_none())
                    .chain([None])
                    .map(|host| Selector::Guest { name: None, host }),
            );
        } else {
            selectors.push(Selector::Node(None));
            selectors.extend(machine.former_name.clone().map(Some).map(Selector::Node));
        }
        selectors
    }

    /// The services on each machine that has any, by its position.
    pub(crate) fn services_by_machine(&self) -> BTreeMap<usize, Vec<ServicePort>> {
        let mut by_owner = BTreeMap::<_, Vec<_>>::new();
        for service in &self.services {
            let instances = by_owner
                .entry((service.node, service.guest.as_ref()))
                .or_default();
            instances.push(service.clone());
        }

        let of_machine = |(at, machine): (usize, &Machine)| {
            let guest = machine.host.is_some().then_some(&machine.name);
            Some((at, by_owner.get(&(machine.node, guest))?.clone()))
        };
        self.machines
            .iter()
            .enumerate()
            .filter_map(of_machine)
            .collect()
    }
}
