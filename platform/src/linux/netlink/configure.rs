//! Sets the MTU, addresses and routes of the interface.
//!
//! An address is set without its automatic route. Routes to the mesh are in a table of their own (`diversion`): in
//! the main table, they would send the mesh's own datagrams into the mesh.
//!
//! Never replaces a route of another interface. If one exists, the error names its prefix.

use std::net::IpAddr;

use ipnet::IpNet;
use rtnetlink::packet_route::address::{AddressAttribute, AddressFlags};
use rtnetlink::packet_route::link::{AfSpecInet6, AfSpecUnspec, In6AddrGenMode, LinkAttribute, LinkFlags};
use rtnetlink::packet_route::route::{RouteAttribute, RouteScope};
use rtnetlink::{LinkUnspec, RouteMessageBuilder};
use rustix::io::Errno;

use super::{Netlink, NetlinkError, address_of, destination, errno, failure, is_choosable};

/// The result of a successful configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub struct Applied {
    /// Whether IPv6 addresses and routes were set. False if IPv6 is switched off on this machine; IPv4 works anyway.
    pub ipv6: bool,
}

/// The result of [`Netlink::hold_interface`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Held {
    /// Whether anything was missing and has been restored.
    pub is_restored: bool,
    /// See [`Applied::ipv6`].
    pub ipv6: bool,
}

impl Netlink {
    /// Sets the MTU (in bytes), addresses (each with the prefix length of its network) and routes of `interface`, and
    /// brings it up or down. Keeps existing addresses and routes. Routes are set only if `up` is true.
    ///
    /// # Errors
    /// [`NetlinkError`]. Settings made before the failure remain.
    pub async fn configure(
        &self,
        interface: &str,
        addresses: &[IpNet],
        routes: &[IpNet],
        mtu: u32,
        up: bool,
    ) -> Result<Applied, NetlinkError> {
        let index = self.index(interface).await?;
        self.keep_link_local_off(index).await;
        let link = LinkUnspec::new_with_index(index).mtu(mtu);
        let link = if up { link.up() } else { link.down() };
        let what =
            || format!("setting MTU {mtu} of {interface} and bringing it {}", if up { "up" } else { "down" });
        self.handle.link().set(link.build()).execute().await.map_err(|error| failure(what(), error))?;
        let mut ipv6 = self.add_addresses(index, addresses).await?;
        if up {
            ipv6 &= self.add_routes(index, routes).await?;
        }
        Ok(Applied { ipv6 })
    }

    /// Brings `interface` up and adds those of `addresses` that are missing.
    ///
    /// # Errors
    /// [`NetlinkError`].
    pub async fn hold_interface(&self, interface: &str, addresses: &[IpNet]) -> Result<Held, NetlinkError> {
        let index = self.index(interface).await?;
        let links = self.dump_links().await?;
        let is_up = links.iter().any(|l| l.header.index == index && l.header.flags.contains(LinkFlags::Up));
        if !is_up {
            let link = LinkUnspec::new_with_index(index).up().build();
            let what = || format!("bringing {interface} up");
            self.handle.link().set(link).execute().await.map_err(|error| failure(what(), error))?;
        }
        let present: Vec<IpNet> = self
            .dump_addresses()
            .await?
            .iter()
            .filter(|message| message.header.index == index)
            .filter_map(|message| IpNet::new(address_of(message)?, message.header.prefix_len).ok())
            .collect();
        let missing: Vec<IpNet> = addresses.iter().filter(|own| !present.contains(own)).copied().collect();
        let ipv6 = self.add_addresses(index, &missing).await?;
        let is_restored = !is_up || missing.iter().any(|address| address.addr().is_ipv4() || ipv6);
        Ok(Held { is_restored, ipv6 })
    }

    /// The MTU of `interface`, in bytes.
    ///
    /// # Errors
    /// [`NetlinkError`].
    pub async fn mtu(&self, interface: &str) -> Result<u32, NetlinkError> {
        let link = self.link(interface).await?;
        let mtu = link
            .attributes
            .iter()
            .find_map(|attribute| if let LinkAttribute::Mtu(mtu) = attribute { Some(*mtu) } else { None });
        Ok(mtu.unwrap_or(0))
    }

    /// Sets the MTU of `interface`, in bytes.
    ///
    /// # Errors
    /// [`NetlinkError`].
    pub async fn set_mtu(&self, interface: &str, mtu: u32) -> Result<(), NetlinkError> {
        let index = self.index(interface).await?;
        let link = LinkUnspec::new_with_index(index).mtu(mtu).build();
        let what = || format!("setting MTU {mtu} of {interface}");
        self.handle.link().set(link).execute().await.map_err(|error| failure(what(), error))
    }

    /// Replaces the addresses of `interface` with `addresses`, except for link-local ones, which belong to the
    /// kernel. Adds `routes` through it. Does not disturb connections over addresses that stay.
    ///
    /// # Errors
    /// [`NetlinkError`]. Settings made before the failure remain.
    pub async fn replace_addresses(
        &self,
        interface: &str,
        addresses: &[IpNet],
        routes: &[IpNet],
    ) -> Result<Applied, NetlinkError> {
        let index = self.index(interface).await?;
        // Add the new addresses first. When the last address of a family is removed, the kernel drops the interface's
        // routes, and packets for the mesh would leave through the default route.
        let _ = self.add_addresses(index, addresses).await?;
        for message in self.dump_addresses().await? {
            let Some(address) = address_of(&message) else { continue };
            let prefix = IpNet::new(address, message.header.prefix_len).ok();
            let is_kept = prefix.is_none_or(|prefix| addresses.contains(&prefix));
            if message.header.index != index || is_kept || !is_choosable(&IpNet::from(address)) {
                continue;
            }
            match self.handle.address().del(message).execute().await {
                Ok(()) => {}
                // The kernel has removed this secondary address together with its primary one.
                Err(error) if errno(&error) == Some(Errno::ADDRNOTAVAIL) => {}
                Err(error) => return Err(failure(format!("removing {address} from {interface}"), error)),
            }
        }
        // Removing an address also removes its secondary addresses, which may include the new ones, so add them
        // again.
        let ipv6_addresses = self.add_addresses(index, addresses).await?;
        let ipv6_routes = self.add_routes(index, routes).await?;
        Ok(Applied { ipv6: ipv6_addresses && ipv6_routes })
    }

    /// Disables link-local addresses, which a mesh interface does not need: it would send router solicitations that
    /// no router answers. A kernel without IPv6 returns an error, which does no harm.
    async fn keep_link_local_off(&self, index: u32) {
        let none = vec![AfSpecInet6::AddrGenMode(In6AddrGenMode::None)];
        let spec = LinkAttribute::AfSpecUnspec(vec![AfSpecUnspec::Inet6(none)]);
        let link = LinkUnspec::new_with_index(index).append_extra_attribute(spec);
        if let Err(error) = self.handle.link().set(link.build()).execute().await {
            tracing::debug!("cannot disable IPv6 link-local addresses: {error}");
        }
    }

    /// Returns false if an IPv6 address could not be set because IPv6 is off.
    async fn add_addresses(&self, index: u32, addresses: &[IpNet]) -> Result<bool, NetlinkError> {
        let mut ipv6 = true;
        for prefix in addresses {
            let mut request = self.handle.address().add(index, prefix.addr(), prefix.prefix_len()).replace();
            // Node addresses are unique, and duplicate address detection would block them for a second.
            let flags = AddressFlags::Noprefixroute | AddressFlags::Nodad;
            request.message_mut().attributes.push(AddressAttribute::Flags(flags));
            match request.execute().await {
                Ok(()) => {}
                Err(error) if is_ipv6_off(prefix, &error) => ipv6 = false,
                Err(error) => return Err(failure(format!("setting the address {prefix}"), error)),
            }
        }
        Ok(ipv6)
    }

    async fn add_routes(&self, index: u32, routes: &[IpNet]) -> Result<bool, NetlinkError> {
        let mut ipv6 = true;
        for prefix in routes.iter().map(IpNet::trunc) {
            let what = || format!("setting the route to {prefix}");
            let invalid =
                |_| NetlinkError::Os { what: what(), source: std::io::ErrorKind::InvalidInput.into() };
            let builder = RouteMessageBuilder::<IpAddr>::new()
                .destination_prefix(prefix.network(), prefix.prefix_len())
                .map_err(invalid)?
                .output_interface(index);
            let scope = if prefix.addr().is_ipv4() { RouteScope::Link } else { RouteScope::Universe };
            match self.handle.route().add(builder.scope(scope).build()).execute().await {
                Ok(()) => {}
                Err(error) if errno(&error) == Some(Errno::EXIST) => self.expect_route(index, prefix)?,
                Err(error) if is_ipv6_off(&prefix, &error) => ipv6 = false,
                Err(error) => return Err(failure(what(), error)),
            }
        }
        Ok(ipv6)
    }

    /// Accepts an existing route if it leads to our interface.
    fn expect_route(&self, index: u32, prefix: IpNet) -> Result<(), NetlinkError> {
        let is_ours = self.dump_routes()?.iter().any(|route| {
            destination(route) == Some(prefix) && route.attributes.contains(&RouteAttribute::Oif(index))
        });
        if is_ours { Ok(()) } else { Err(NetlinkError::RouteTaken { prefix }) }
    }
}

/// Whether the kernel rejected an IPv6 setting because IPv6 is switched off, by sysctl or on the kernel's command
/// line.
pub(super) fn is_ipv6_off(prefix: &IpNet, error: &rtnetlink::Error) -> bool {
    let refused = [Errno::ACCESS, Errno::OPNOTSUPP, Errno::AFNOSUPPORT, Errno::NODEV];
    prefix.addr().is_ipv6() && errno(error).is_some_and(|errno| refused.contains(&errno))
}
