//! Names the machine behind the source address of a connection. The packet path has verified that
//! address.

use std::net::IpAddr;

use node::Zone;
use wire::NodeId;
use wire::user::Owner;

/// The machine that sent a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Caller {
    /// The name of a node, or `GUEST.HOST`: a member chooses the names of its guests, so they must
    /// not look like nodes.
    pub(super) name: String,
    /// The id of a node. A guest has none.
    pub(super) id: Option<NodeId>,
    /// The user to whom it belongs.
    pub(super) owner: Option<Owner>,
}

impl Caller {
    /// `None` for a host behind a subnet router, and for a node whose name belongs to another.
    pub(super) fn at(source: IpAddr, zone: &Zone) -> Option<Self> {
        let name = zone.name_within(source..=source);
        let node = name.and_then(|name| zone.nodes.get(name));
        if let Some((name, node)) = name.zip(node) {
            let is_source = source == node.v4 || source == node.v6;
            return is_source.then(|| Self {
                name: name.to_string(),
                id: Some(node.node),
                owner: zone.owners.get(&node.v6).cloned(),
            });
        }

        let guest = zone
            .guests
            .values()
            .flatten()
            .find(|guest| guest.addresses().contains(&source))?;
        let has_name = zone
            .nodes
            .get(&guest.host_name)
            .is_some_and(|host| host.node == guest.host);
        has_name.then(|| Self {
            name: format!("{}.{}", guest.name, guest.host_name),
            id: None,
            owner: zone.owners.get(&guest.v6).cloned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use node::{ZoneGuest, ZoneNode};
    use wire::Name;

    use super::*;
    use std::sync::Arc;

    #[test]
    fn neither_a_guest_nor_a_namesake_is_taken_for_a_node() {
        let boss: Name = "boss".parse().unwrap();
        let id = NodeId([1; 32]);
        let address = |last| IpAddr::from([10, 7, 0, last]);
        let mut zone = Zone::empty("home".parse().unwrap(), id);
        Arc::make_mut(&mut zone.nodes).insert(
            boss.clone(),
            ZoneNode {
                node: id,
                v4: [10, 7, 0, 1].into(),
                v6: Ipv6Addr::LOCALHOST,
            },
        );
        Arc::make_mut(&mut zone.addresses)
            .extend([(address(1), boss.clone()), (address(2), boss.clone())]);
        let guest = ZoneGuest {
            name: boss.clone(),
            host: id,
            host_name: boss.clone(),
            v4: Some([10, 7, 0, 3].into()),
            v6: Ipv6Addr::UNSPECIFIED,
            key: wire::GuestKey([5; 32]),
        };
        zone.guests.insert(boss, vec![guest]);
        let ana = Owner {
            user: "ana".parse().unwrap(),
            groups: vec![],
            is_approved: true,
        };
        Arc::make_mut(&mut zone.owners).insert(Ipv6Addr::LOCALHOST, ana.clone());
        assert_eq!(
            Caller::at(address(1), &zone),
            Some(Caller {
                name: "boss".to_owned(),
                id: Some(id),
                owner: Some(ana),
            })
        );
        assert_eq!(Caller::at(address(2), &zone), None);
        assert_eq!(
            Caller::at(address(3), &zone),
            Some(Caller {
                name: "boss.boss".to_owned(),
                id: None,
                owner: None,
            })
        );
        assert_eq!(Caller::at(address(4), &zone), None);
    }
}
