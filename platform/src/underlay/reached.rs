//! Sorts the addresses and routes of a machine by the kind of their interface.

use std::net::IpAddr;

use ipnet::IpNet;

use super::Reached;

/// The start of the default name of a mesh interface. Earlier versions set no alias.
pub(crate) const NAME_START: &str = "hm-";
/// Minimum prefix length of a network, for IPv4 and IPv6. Other VPNs use shorter prefixes to
/// capture all traffic.
const NETWORK_LENGTH_MIN: [u8; 2] = [8, 16];

/// How the addresses and routes of an interface count for a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InterfaceRole {
    Own,
    /// An interface that belongs to no mesh and has neighbours.
    Lan,
    /// An interface that belongs to no mesh and has no neighbours.
    Tunnel,
    /// Another mesh, which keeps its addresses and routes in a conflict.
    Mesh,
    /// Another mesh, which yields to ours in a conflict.
    #[cfg_attr(
        not(target_os = "linux"),
        expect(dead_code, reason = "only Linux labels interfaces")
    )]
    YieldingMesh,
}

impl Reached {
    pub(crate) fn add_route(&mut self, prefix: IpNet, role: InterfaceRole) {
        if role != InterfaceRole::Own {
            self.routes.push(prefix);
        }
        if prefix.prefix_len() < NETWORK_LENGTH_MIN[usize::from(prefix.addr().is_ipv6())] {
            return;
        }
        match role {
            InterfaceRole::Own | InterfaceRole::YieldingMesh => {}
            InterfaceRole::Lan => self.routed.push(prefix),
            InterfaceRole::Tunnel => self.add_local(prefix),
            InterfaceRole::Mesh => self.attached.push(prefix),
        }
    }

    pub(crate) fn add_address(&mut self, address: IpAddr, prefix: IpNet, role: InterfaceRole) {
        match role {
            InterfaceRole::Own => return self.own_addresses.push(address),
            InterfaceRole::Lan | InterfaceRole::Tunnel => {
                self.add_local(prefix);
                self.local_addresses.push(address);
            }
            InterfaceRole::Mesh => {
                self.attached.push(prefix);
                self.mesh_addresses.push(address);
            }
            InterfaceRole::YieldingMesh => self.mesh_addresses.push(address),
        }
        self.routes.push(prefix);
    }

    fn add_local(&mut self, prefix: IpNet) {
        self.attached.push(prefix);
        self.local.push(prefix);
    }

    pub(crate) fn sorted(mut self) -> Self {
        for prefixes in [
            &mut self.routes,
            &mut self.attached,
            &mut self.local,
            &mut self.routed,
        ] {
            prefixes.retain(is_choosable);
            prefixes.sort_unstable();
            prefixes.dedup();
        }
        self.held.sort_unstable();
        self.local_addresses.sort_unstable();
        self.mesh_addresses.sort_unstable();
        self.own_addresses.sort_unstable();
        self
    }
}

/// Whether a prefix can belong to a network: it is not a default route, loopback, link-local or
/// multicast.
pub(crate) fn is_choosable(prefix: &IpNet) -> bool {
    if prefix.prefix_len() == 0 {
        return false;
    }
    match prefix.network() {
        IpAddr::V4(ip) => {
            !(ip.is_loopback() || ip.is_link_local() || ip.is_multicast() || ip.is_broadcast())
        }
        IpAddr::V6(ip) => !(ip.is_loopback() || ip.is_unicast_link_local() || ip.is_multicast()),
    }
}
