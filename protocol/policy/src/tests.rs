//! Tests through the public API, and the network that they share.

mod documents;
mod examples;
mod future;
mod holds;
mod merging;
mod previews;
mod reference;
mod resources;
mod size;
mod ssh;
mod users;

use crate::{Document, Explanation, Inventory, Machine, ServicePort, Table, Traffic};
use std::net::IpAddr;
use std::sync::Arc;
use wire::NodeId;
use wire::user::Owner;

/// Builds a network from lines like `nas server git=3000 exit`: a name (`phone@nas` for a guest),
/// tags, TCP services (HTTPS at port 443), an owner with groups (`~ana,ops`), and whether it is an exit or an admin. The
/// machine at position N has the addresses 10.7.0.N+1 and fd07::N+1.
pub(crate) fn network(lines: &[&str]) -> Inventory {
    let prefixes = |texts: [&str; 2]| texts.map(|text| text.parse().unwrap()).to_vec();
    let subnets = prefixes(["192.168.9.0/24", "fd09:0:0:9::/64"]);
    let mesh = prefixes(["10.7.0.0/16", "fd07::/48"]);
    let mut inventory = Inventory {
        subnets,
        mesh,
        ..Inventory::default()
    };
    for (number, line) in (1u8..).zip(lines) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let (name, host) = words[0]
            .split_once('@')
            .map_or((words[0], None), |(name, host)| (name, Some(host)));
        let node = host.map_or(NodeId([number; 32]), |host| {
            inventory.machines[inventory.find(host).unwrap()].node
        });
        let guest = host.map(|_| name.parse().unwrap());
        for (name, port) in words.iter().filter_map(|word| word.split_once('=')) {
            let traffic = Traffic::new(6, port.parse().unwrap());
            inventory.services.insert(ServicePort {
                node,
                guest: guest.clone(),
                name: name.parse().unwrap(),
                traffic,
                is_https: port == "443",
            });
        }
        inventory.machines.push(Machine {
            name: name.parse().unwrap(),
            host: host.map(|host| host.parse().unwrap()),
            node,
            former_name: None,
            tags: words[1..]
                .iter()
                .filter(|word| **word != "exit")
                .filter_map(|tag| tag.parse().ok())
                .collect(),
            addresses: vec![
                IpAddr::from([10, 7, 0, number]),
                IpAddr::from([0xfd07, 0, 0, 0, 0, 0, 0, u16::from(number)]),
            ],
            is_exit: words.contains(&"exit"),
            is_admin: words.contains(&"admin"),
            is_provisional: false,
            owner: words.iter().find_map(|word| owner(word)),
        });
    }
    inventory
}

fn owner(word: &str) -> Option<Owner> {
    // A final `?` marks a user whom no admin has approved.
    let names = word.strip_prefix('~')?.trim_end_matches('?').split(',');
    let mut names = names.map(|name| name.parse().unwrap());
    Some(Owner {
        user: names.next()?,
        groups: names.collect(),
        is_approved: !word.ends_with('?'),
    })
}

/// A document that denies everything except these sources and destinations. Rule N starts in line 3
/// × N + 2.
pub(crate) fn deny_except(rules: &[(&str, &str)]) -> String {
    let rules: String = rules
        .iter()
        .map(|(from, to)| format!("[[allow]]\nfrom = {from:?}\nto = {to:?}\n"))
        .collect();
    format!("default = \"deny\"\n{rules}")
}

pub(crate) fn compile(text: &str, inventory: &Inventory) -> Table {
    Table::compile(
        Arc::new(Document::parse(text).unwrap()),
        inventory.clone(),
        &[],
    )
}

fn can(table: &Table, from: &str, to: &str, ports: &str) -> Explanation {
    let ports = (!ports.is_empty()).then(|| ports.parse().unwrap());
    let questions = table.questions(from, to, ports.as_ref()).unwrap();
    table.explain(&questions.iter().next().unwrap())
}
