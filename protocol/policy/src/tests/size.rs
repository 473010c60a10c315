//! Large networks. Work that grows with the square of their size would not end.

use super::{compile, deny_except};
use crate::{Inventory, Machine, ServicePort, Traffic, compare};
use std::net::{IpAddr, Ipv4Addr};
use wire::NodeId;

const NODES: u32 = 50_000;

/// Each node has a service, every tenth has a guest, and all but the last have the tag `staff`.
fn large() -> Inventory {
    let mut inventory = Inventory::default();
    let address = |number| vec![IpAddr::from(Ipv4Addr::from_bits((10 << 24) + number))];
    for number in 0..NODES {
        let mut id = [0; 32];
        id[..4].copy_from_slice(&number.to_le_bytes());
        let node = Machine {
            name: format!("n{number}").parse().unwrap(),
            host: None,
            node: NodeId(id),
            former_name: None,
            tags: Vec::from_iter((number + 1 < NODES).then(|| "staff".parse().unwrap())),
            addresses: address(number),
            is_exit: false,
            is_admin: false,
            is_provisional: false,
            owner: None,
        };
        inventory.services.insert(ServicePort {
            node: node.node,
            guest: None,
            name: "metrics".parse().unwrap(),
            traffic: Traffic::new(6, 9100),
            is_https: false,
        });
        inventory
            .machines
            .extend((number % 10 == 0).then(|| Machine {
                name: "phone".parse().unwrap(),
                host: Some(node.name.clone()),
                tags: vec![],
                addresses: address(NODES + number),
                ..node.clone()
            }));
        inventory.machines.push(node);
    }
    inventory
}

#[test]
fn a_large_network_is_compiled_compared_and_questioned() {
    let inventory = large();
    let rules = [
        ("tag:staff", "service:metrics"),
        ("node:n1", "node:n2 tcp/22"),
    ];
    let before = compile(&deny_except(&rules[..1]), &inventory);
    let after = compile(&deny_except(&rules), &inventory);

    let changes = compare(&before, &after);
    let ends = changes
        .iter()
        .map(|it| (it.sources.join(" "), it.destinations.join(" ")));
    assert!(ends.eq([("n1".to_owned(), "n2".to_owned())]), "{changes:?}");

    let questions = after.questions("node:*", "metrics", None).unwrap();
    let denied = after.explain(&after.decisive(&questions));
    assert!(
        !denied.is_allowed && denied.reason.starts_with("n49999 → n0"),
        "{denied:?}"
    );
}
