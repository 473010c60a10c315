//! Describes the network in the terms of the policy.

use crate::members::Members;
use crate::node::naming::Naming;
use policy::files::guest_tags;
use policy::{Inventory, Machine, ServicePort, Traffic};
use registry::Zone;
use routing::RouteTable;
use std::collections::BTreeMap;
use wire::packet::protocol::{TCP, UDP};
use wire::policy::PolicyFiles;
use wire::service::Protocol;
use wire::{Claims, Name, NodeId};

/// All machines and subnets, without services. A node whose name belongs to another is left out until it has a new one.
pub(crate) fn inventory(members: &Members, naming: &Naming, files: &PolicyFiles, unix_s: u64) -> Inventory {
    let mut all: Vec<&Claims> = members.iter().collect();
    all.sort_by_key(|claims| std::cmp::Reverse((claims.precedence(), claims.node)));
    let named: BTreeMap<&Name, &Claims> = all.into_iter().map(|claims| (&claims.name, claims)).collect();
    let node = |claims: &Claims| {
        let former =
            claims.former_name.as_ref().filter(|it| unix_s < it.until_s && !named.contains_key(&it.name));
        Machine {
            name: claims.name.clone(),
            host: None,
            node: claims.node,
            former_name: former.map(|former| former.name.clone()),
            tags: claims.tags.clone(),
            addresses: vec![claims.ipv4.addr().into(), claims.ipv6().into()],
            is_exit: naming.is_exit(&claims.node),
            is_admin: claims.roles.admin,
        }
    };
    let guests = naming.guests(members).into_iter().filter_map(|guest| {
        let host = named.get(&guest.host_name).filter(|host| host.node == guest.host)?;
        let addresses = guest.addresses();
        let name = guest.name;
        let tags = guest_tags(files, &name, &addresses);
        let of_host = Machine { is_exit: false, is_admin: false, ..node(host) };
        Some(Machine { name, host: Some(guest.host_name), tags, addresses, ..of_host })
    });
    let mut machines: Vec<Machine> = named.values().map(|claims| node(claims)).chain(guests).collect();
    // An address identifies the machine that passes the source check with it.
    let owners: RouteTable<NodeId> = members.owners().collect();
    for machine in &mut machines {
        machine.addresses.retain(|address| owners.lookup(*address).is_none_or(|owner| owner == machine.node));
    }
    Inventory {
        machines,
        subnets: members.routers().into_keys().collect(),
        mesh: members.own().claims().network_prefixes().to_vec(),
        ..Inventory::default()
    }
}

/// Adds the instances of a service to an inventory. Unhealthy ones count too: their connections stay open.
pub fn add_service(inventory: &mut Inventory, zone: &Zone, name: &Name) {
    if !zone.known.covers(wire::ShardKey::of_name(name.as_str())) {
        inventory.unknown_services.insert(name.clone());
    }
    for instance in zone.services.get(name).into_iter().flat_map(|service| &service.instances) {
        let traffic = traffic_to(instance.protocol, instance.port);
        let guest = instance.guest().and_then(|guest| guest.parse().ok());
        inventory.services.insert(ServicePort { node: instance.node, guest, name: name.clone(), traffic });
    }
}

/// The traffic to the port of a service.
pub(crate) fn traffic_to(protocol: Protocol, port: u16) -> Traffic {
    Traffic::new(if protocol == Protocol::Tcp { TCP } else { UDP }, port)
}
