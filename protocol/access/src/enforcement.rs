//! Describes the network in the terms of the policy, and compiles the policy for this node.

use keys::Random;
use membership::{Members, Property};
use naming::{Naming, tags_or_owner};
use policy::{
    Document, Filter, FlowTable, Inventory, Machine, Party, RegoResults, ServicePort, Table,
    Traffic,
};
use problem::Problem;
use registry::Zone;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use wire::packet::protocol::{TCP, UDP};
use wire::policy::PolicyFiles;
use wire::service::Protocol;
use wire::{Claims, Name, NodeId};

/// All machines and subnets, without services. A node whose name belongs to another is left out
/// until it has a new one.
pub(crate) fn inventory(
    members: &Members,
    naming: &Naming,
    files: &PolicyFiles,
    unix_s: u64,
) -> Inventory {
    let mut all: Vec<&Claims> = members.iter().collect();
    all.sort_by_key(|claims| std::cmp::Reverse((claims.precedence(), claims.node)));
    let named: BTreeMap<&Name, &Claims> = all
        .into_iter()
        .map(|claims| (&claims.name, claims))
        .collect();

    let node = |claims: &Claims| {
        let former = claims
            .former_name
            .as_ref()
            .filter(|it| unix_s < it.until_s && !named.contains_key(&it.name));
        Machine {
            name: claims.name.clone(),
            host: None,
            node: claims.node,
            former_name: former.map(|former| former.name.clone()),
            tags: claims.tags.clone(),
            owner: members.user_of(&claims.node),
            addresses: vec![claims.ipv4.addr().into(), claims.ipv6().into()],
            is_exit: naming.is_exit(&claims.node),
            is_admin: claims.roles.admin,
            is_provisional: claims.roles.is_provisional,
        }
    };

    let guests = naming.guests(members).into_iter().filter_map(|guest| {
        let host = named
            .get(&guest.host_name)
            .filter(|host| host.node == guest.host)?;
        if members.is_guest_suspended(&guest.host, guest.key) {
            return None;
        }
        let (tags, owner) = tags_or_owner(&guest, members, files);
        let of_host = Machine {
            is_exit: false,
            is_admin: false,
            ..node(host)
        };
        Some(Machine {
            addresses: guest.addresses(),
            name: guest.name,
            host: Some(guest.host_name),
            tags,
            owner,
            ..of_host
        })
    });

    let mut machines: Vec<Machine> = named
        .values()
        .map(|claims| node(claims))
        .chain(guests)
        .collect();

    // An address identifies the machine that passes the source check with it.
    for machine in &mut machines {
        machine.addresses.retain(|address| {
            members
                .owner_around(*address)
                .is_none_or(|owner| owner == machine.node)
        });
    }

    Inventory {
        machines,
        subnets: members.routers().into_keys().collect(),
        mesh: members.own().network_prefixes().to_vec(),
        ..Inventory::default()
    }
}

/// The period around a time in which no former name expires, in seconds since 1970.
pub fn period_of_former_names(members: &Members, unix_s: u64) -> Range<u64> {
    let mut period_s = 0..u64::MAX;
    let renamed = members.with(Property::FormerName);
    for former in renamed.filter_map(|claims| claims.former_name.as_ref()) {
        if former.until_s <= unix_s {
            period_s.start = period_s.start.max(former.until_s);
        } else {
            period_s.end = period_s.end.min(former.until_s);
        }
    }
    period_s
}

/// Adds the services that the rules of a document can match.
pub fn add_named_services(inventory: &mut Inventory, document: &Document, zone: &Zone) {
    let all = document.names_all_services().then(|| zone.services.keys());
    for name in document.services().chain(all.into_iter().flatten()) {
        add_service(inventory, zone, name);
    }
}

/// Adds the instances of a service to an inventory. Unhealthy ones count too: their connections
/// stay open.
pub fn add_service(inventory: &mut Inventory, zone: &Zone, name: &Name) {
    if !zone.known.covers(wire::ShardKey::of_name(name.as_str())) {
        inventory.unknown_services.insert(name.clone());
    }
    for instance in zone
        .services
        .get(name)
        .into_iter()
        .flat_map(|service| &service.instances)
    {
        let traffic = traffic_to(instance.protocol, instance.port);
        let guest = instance.guest().and_then(|guest| guest.parse().ok());
        inventory.services.insert(ServicePort {
            node: instance.node,
            guest,
            name: name.clone(),
            traffic,
            is_https: instance.is_https(),
        });
    }
}

/// The traffic to the port of a service.
pub(crate) fn traffic_to(protocol: Protocol, port: u16) -> Traffic {
    match protocol {
        Protocol::Tcp => Traffic::new(TCP, port),
        Protocol::Udp => Traffic::new(UDP, port),
    }
}

/// The nodes behind which the network's parties are.
#[derive(Debug, PartialEq, Eq)]
pub struct Placement {
    /// This node.
    pub own: NodeId,
    /// The exit that this node uses, or the node itself.
    pub exit: NodeId,
    /// This node's own addresses on the internet, if it is an exit.
    pub exit_addresses: Vec<IpAddr>,
    /// The approved routers of each subnet.
    pub routers: BTreeMap<ipnet::IpNet, Vec<NodeId>>,
    /// Whether this node hosts a private replica, which needs a filter whatever the default is.
    pub has_private_replica: bool,
}

pub(crate) struct Enforcement {
    document: Arc<Document>,
    pub(super) placement: Placement,
    pub flows: Arc<FlowTable>,
    pub(super) table: Arc<Table>,
    pub(super) filter: Arc<Filter>,
    /// [`Self::is_unrestricted`], by the position of a node in the inventory.
    unrestricted: Vec<bool>,
    /// Sentences about failed expectations and outdated names.
    pub(super) problems: Vec<Problem>,
}

impl Enforcement {
    /// Compiles a document. The flows of `before` stay open as far as the document allows them.
    pub(super) fn new(
        document: Arc<Document>,
        inventory: Inventory,
        placement: Placement,
        rego: &RegoResults,
        before: Option<Self>,
        random: &mut Random,
    ) -> Self {
        let table = Arc::new(Table::compile(document.clone(), inventory, &[]).with_rego(rego));
        let flows = before.map_or_else(
            || Arc::new(FlowTable::new([random.u64(), random.u64()])),
            |it| it.flows,
        );
        let internet = table.internet_behind(placement.exit);
        let keys = std::array::from_fn(|_| random.u64());
        let filter = Filter::new(table.clone(), internet, flows.clone(), keys);
        Self {
            filter: Arc::new(filter.with_exit_addresses(placement.exit_addresses.clone())),
            unrestricted: unrestricted(&table, &placement),
            problems: problems(&table),
            document,
            placement,
            flows,
            table,
        }
    }

    /// Whether a peer may send everything to everything on this node, and so needs no filter.
    pub(super) fn is_unrestricted(&self, peer: &NodeId) -> bool {
        let position = self.table.position_of(*peer);
        position.is_some_and(|at| self.unrestricted[at])
    }

    pub(super) fn is_for(
        &self,
        document: &Arc<Document>,
        inventory: &Inventory,
        placement: &Placement,
    ) -> bool {
        self.document == *document
            && self.placement == *placement
            && self.table.inventory() == inventory
    }
}

fn unrestricted(table: &Table, placement: &Placement) -> Vec<bool> {
    let count = table.inventory().machines.len();
    // We are missing from the inventory while our name belongs to another node. The rules then say
    // nothing about us, so no peer may skip the filter.
    let Some(own) = table.position_of(placement.own) else {
        return vec![false; count];
    };

    let parties = 0..table.parties().len();
    let nodes_of = |party: usize| nodes_in_front_of(party, table, placement);
    let is_local = |party: &usize| nodes_of(*party).contains(&placement.own);
    let local: Vec<usize> = parties.clone().filter(is_local).collect();
    let is_restricted = |from: &usize| !local.iter().all(|to| table.allows_all(*from, *to));

    // A peer needs a filter if any of its parties does.
    let mut unrestricted = vec![true; count];
    unrestricted[own] = false;
    let restricted = parties.filter(is_restricted).flat_map(nodes_of);
    for position in restricted.filter_map(|node| table.position_of(node)) {
        unrestricted[position] = false;
    }
    unrestricted
}

/// The nodes that send the packets of a party: the node itself, or the host, routers or exit.
fn nodes_in_front_of(party: usize, table: &Table, placement: &Placement) -> Vec<NodeId> {
    match table.parties()[party] {
        Party::Machine(at) | Party::Internet(at) => vec![table.inventory().machines[at].node],
        Party::Subnet(part) => {
            let subnets = placement.routers.iter();
            let around = subnets.filter(|(subnet, _)| subnet.contains(&part));
            around.flat_map(|(_, routers)| routers).copied().collect()
        }
    }
}

fn problems(table: &Table) -> Vec<Problem> {
    let first_failure = table.first_unmet();
    let mut problems = Vec::from_iter(first_failure.map(|failure| Problem::ExpectationFails {
        failure: failure.to_string(),
    }));

    for (former, current) in table.outdated_names() {
        problems.push(Problem::PolicyUsesFormerName {
            former: former.to_string(),
            current: current.to_string(),
        });
    }
    problems
}
