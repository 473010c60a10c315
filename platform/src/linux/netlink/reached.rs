//! The networks that this machine reaches without one mesh, and the interfaces of its other meshes.
//!
//! Each node labels its interface with an alias. The addresses and routes of a public member count
//! only for public members that start later, so that a stranger's network yields to all others, and
//! two of them never yield to each other.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use rtnetlink::LinkUnspec;
use rtnetlink::packet_route::link::{LinkAttribute, LinkMessage};
use rtnetlink::packet_route::route::{RouteMessage, RouteType};

use super::bridges::bridges;
use super::{
    Netlink, address_of, destination, has_neighbours, is_tun, name_of, output_of, table_of,
};
use crate::underlay::{InterfaceRole, NAME_START, Reached, Underlay};

/// The alias of a mesh interface, and that of a public member's.
const ALIAS: &str = "hopmesh";
const PUBLIC_ALIAS: &str = "hopmesh public";
/// The first two bytes of the number of a mesh's routing table.
const TABLE_START: [u8; 2] = *b"HM";

impl Netlink {
    /// Labels `interface` as that of a mesh, for the other nodes on this machine. Call it before it
    /// gets addresses.
    pub async fn label(&self, interface: &str, is_public_member: bool) -> io::Result<()> {
        let alias = LinkAttribute::IfAlias(
            if is_public_member {
                PUBLIC_ALIAS
            } else {
                ALIAS
            }
            .to_owned(),
        );
        let link =
            LinkUnspec::new_with_ifindex(self.index(interface).await?).append_attribute(alias);
        self.set_link(link.build(), &format!("setting the alias of {interface}"))
            .await
    }

    /// The networks of [`Underlay::reached_beside`].
    pub(super) async fn networks_beside(&self, interface: &str) -> io::Result<Reached> {
        let links = self.dump_links()?;
        let own = links.iter().find(|link| name_of(link) == Some(interface));
        let role_of = |index: Option<u32>| {
            let link = links.iter().find(|link| Some(link.header.index) == index);
            link.map_or(InterfaceRole::Lan, |link| interface_role(link, own))
        };

        let mut reached = Reached::default();
        let routes = self.dump_routes()?;
        for route in routes
            .iter()
            .filter(|it| matches!(it.header.kind, RouteType::Unicast | RouteType::Local))
        {
            if let Some(prefix) = destination(route) {
                reached.add_route(prefix, role_of(output_of(route)));
            }
        }

        let addresses = self.dump_addresses()?;
        reached.bridges = bridges(&links, &addresses, &routes);
        for message in &addresses {
            if let Some(own) = address_of(message) {
                reached.add_address(own.addr(), own.trunc(), role_of(Some(message.header.index)));
            }
        }

        // The routing table of a mesh is recognised by its routes through that mesh's interface.
        let is_ignored = |route: &&RouteMessage| {
            matches!(
                role_of(output_of(route)),
                InterfaceRole::Own | InterfaceRole::YieldingMesh
            )
        };
        let ignored = routes.iter().filter(is_ignored).map(table_of).collect();
        reached.held = held(&routes, &ignored);

        let gateway = self
            .default_gateway()
            .await?
            .map(|found| IpAddr::from(found.gateway));
        reached.local.extend(gateway.map(IpNet::from));
        reached.gateways.extend(gateway.map(IpNet::from));
        Ok(reached.sorted())
    }
}

/// The prefixes that other meshes hold without a route, because a subnet has no router or the node
/// is restarting. A mesh does not hold a prefix of which it leaves a part to others.
fn held(routes: &[RouteMessage], ignored_tables: &BTreeSet<u32>) -> Vec<(u32, IpNet)> {
    let of_kind = |kind| {
        let all = routes.iter().filter(move |route| route.header.kind == kind);
        all.filter_map(|route| Some((table_of(route), destination(route)?)))
            .filter(|(table, _)| {
                table.to_be_bytes().starts_with(&TABLE_START) && !ignored_tables.contains(table)
            })
    };
    let left: Vec<(u32, IpNet)> = of_kind(RouteType::Throw).collect();
    let is_whole = |(table, prefix): &(u32, IpNet)| {
        !left
            .iter()
            .any(|(other, part)| other == table && prefix.contains(part))
    };
    of_kind(RouteType::Unreachable).filter(is_whole).collect()
}

fn interface_role(link: &LinkMessage, own: Option<&LinkMessage>) -> InterfaceRole {
    let is_later_public_member =
        |own: &LinkMessage| has_alias(own, PUBLIC_ALIAS) && link.header.index < own.header.index;
    if own.is_some_and(|own| own.header.index == link.header.index) {
        InterfaceRole::Own
    } else if !is_mesh(link) {
        if has_neighbours(link) {
            InterfaceRole::Lan
        } else {
            InterfaceRole::Tunnel
        }
    } else if !has_alias(link, PUBLIC_ALIAS) || own.is_some_and(is_later_public_member) {
        InterfaceRole::Mesh
    } else {
        InterfaceRole::YieldingMesh
    }
}

/// Whether this is the interface of a Hopmesh network.
pub(super) fn is_mesh(link: &LinkMessage) -> bool {
    has_alias(link, ALIAS)
        || has_alias(link, PUBLIC_ALIAS)
        || (is_tun(link) && name_of(link).is_some_and(|name| name.starts_with(NAME_START)))
}

fn has_alias(link: &LinkMessage, alias: &str) -> bool {
    attribute!(link, LinkAttribute::IfAlias).is_some_and(|found| found == alias)
}
