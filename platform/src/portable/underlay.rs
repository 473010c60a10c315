//! The [`Underlay`] of Windows and macOS.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use ipnet::IpNet;

use super::snapshot::{Address, Changes, Snapshot};
use crate::udp::{BindError, Udp};
use crate::underlay::{
    DefaultGateway, Interface, InterfaceRole, LocalAddress, NAME_START, NetworkChanges, Reached,
    Underlay, Uplink, is_choosable,
};

/// Opens the [`Underlay`] of this system. Never fails.
pub fn open_underlay() -> io::Result<Arc<dyn Underlay>> {
    Ok(Arc::new(Portable))
}

struct Portable;

#[async_trait]
impl Underlay for Portable {
    fn bind(&self, port: u16) -> Result<Udp, BindError> {
        Udp::bind(port)
    }

    async fn local_addresses(&self, interface: &str) -> io::Result<Vec<LocalAddress>> {
        let Snapshot {
            addresses, outward, ..
        } = Snapshot::read().await?;
        // On macOS, a mesh cannot be told from other VPNs.
        let is_wanted = |address: &&Address| {
            matches!(
                role(address, interface),
                InterfaceRole::Lan | InterfaceRole::Tunnel
            ) && !address.interface.starts_with("utun")
                && is_choosable(&address.own.addr().into())
        };

        let mut firsts = BTreeSet::new();
        let mut found = Vec::<LocalAddress>::new();
        for address in addresses.iter().filter(is_wanted) {
            let ip = address.own.addr();
            if found.iter().all(|known| known.ip != ip) {
                let is_first_of_lan =
                    firsts.insert((address.index, ip.is_ipv4())) && !address.is_tunnel;
                found.push(LocalAddress::new(ip, is_first_of_lan, &outward));
            }
        }

        found.sort_by_key(|address| !outward.contains(&address.ip));
        Ok(found)
    }

    async fn uplinks(&self) -> io::Result<Vec<Uplink>> {
        let Snapshot {
            addresses, routes, ..
        } = Snapshot::read().await?;
        let defaults = routes.iter().filter(|it| it.prefix.prefix_len() == 0);
        let with_default: BTreeSet<u32> = defaults.map(|route| route.index).collect();

        let mut uplinks = BTreeMap::new();
        for address in addresses {
            let uplink = uplinks.entry(address.index).or_insert(Uplink {
                name: address.interface,
                addresses: vec![],
                has_default_route: with_default.contains(&address.index),
            });
            uplink.addresses.push(address.own.addr());
        }
        Ok(uplinks.into_values().collect())
    }

    /// Only the configuration marks interfaces as metered on these systems.
    async fn metered_interfaces(&self) -> io::Result<Vec<String>> {
        Ok(vec![])
    }

    async fn lan_interfaces(&self) -> io::Result<Vec<Interface>> {
        let lan = Snapshot::read()
            .await?
            .addresses
            .into_iter()
            .filter(|address| !address.is_tunnel);
        let interfaces = lan.map(|address| Interface {
            index: address.index,
            name: address.interface,
        });
        Ok(interfaces.collect::<BTreeSet<_>>().into_iter().collect())
    }

    async fn routes(&self) -> io::Result<Vec<IpNet>> {
        Ok(networks_beside(&Snapshot::read().await?, "").routes)
    }

    async fn reached_beside(&self, interface: &str) -> io::Result<Reached> {
        let networks = networks_beside(&Snapshot::read().await?, interface);
        let settings = crate::resolver::settings();
        let servers = settings
            .servers
            .iter()
            .chain(settings.behind_stub.iter().flatten());
        let name_servers = servers.map(|server| server.ip()).collect();
        Ok(Reached {
            name_servers,
            search_domains: settings.search,
            ..networks
        })
    }

    async fn default_gateway(&self) -> io::Result<Option<DefaultGateway>> {
        Ok(default_gateway(&Snapshot::read().await?))
    }

    fn changes(&self) -> io::Result<Box<dyn NetworkChanges>> {
        Ok(Box::new(Changes::start()))
    }
}

fn networks_beside(snapshot: &Snapshot, interface: &str) -> Reached {
    let mut reached = Reached::default();
    for address in &snapshot.addresses {
        reached.add_address(
            address.own.addr(),
            address.own.trunc(),
            role(address, interface),
        );
    }
    for route in &snapshot.routes {
        if let Some(address) = snapshot
            .addresses
            .iter()
            .find(|address| address.index == route.index)
        {
            reached.add_route(route.prefix, role(address, interface));
        }
    }
    let gateway = default_gateway(snapshot).map(|found| IpNet::from(IpAddr::from(found.gateway)));
    reached.local.extend(gateway);
    reached.gateways.extend(gateway);
    reached.sorted()
}

fn role(address: &Address, own_interface: &str) -> InterfaceRole {
    if address.interface == own_interface {
        InterfaceRole::Own
    } else if !address.is_tunnel {
        InterfaceRole::Lan
    } else if address.interface.starts_with(NAME_START) {
        InterfaceRole::Mesh
    } else {
        InterfaceRole::Tunnel
    }
}

fn default_gateway(snapshot: &Snapshot) -> Option<DefaultGateway> {
    let route = snapshot
        .routes
        .iter()
        .find(|route| route.prefix == IpNet::default())?;
    let gateway = route.gateway?;
    let own = snapshot
        .addresses
        .iter()
        .filter(|it| it.index == route.index && it.own.addr().is_ipv4());
    let local = own
        .min_by_key(|address| !address.own.contains(&gateway))?
        .own
        .addr();
    let (IpAddr::V4(gateway), IpAddr::V4(local)) = (gateway, local) else {
        return None;
    };
    Some(DefaultGateway { gateway, local })
}
