//! Sets the MTU and the addresses of the interface. Settings made before a failure remain.
//!
//! An address is set without its automatic route. Routes to the mesh are in a table of their own
//! (`diversion`): in the main table, they would send the mesh's own datagrams into the mesh.

use std::io;

use ipnet::IpNet;
use rtnetlink::LinkUnspec;
use rtnetlink::packet_route::address::{AddressAttribute, AddressFlags};
use rtnetlink::packet_route::link::{
    AfSpecInet6, AfSpecUnspec, In6AddrGenMode, LinkAttribute, LinkFlags,
};
use rustix::io::Errno;

use super::{Netlink, address_of, errno, failure, is_choosable};

/// The result of [`Netlink::hold_interface`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InterfaceRepair {
    /// Whether anything was missing and has been restored.
    pub is_restored: bool,
    /// False if an IPv6 address is missing because IPv6 is switched off on this machine.
    pub ipv6: bool,
}

impl Netlink {
    /// Sets the MTU (in bytes) of `interface`, brings it up, and adds `addresses`, each with the
    /// prefix length of its network. Returns false if an IPv6 address could not be set because IPv6
    /// is switched off; IPv4 works anyway.
    pub async fn configure(
        &self,
        interface: &str,
        addresses: &[IpNet],
        mtu: u32,
    ) -> io::Result<bool> {
        let index = self.index(interface).await?;
        self.keep_link_local_off(index).await;
        let link = LinkUnspec::new_with_ifindex(index).mtu(mtu).up().build();
        self.set_link(
            link,
            &format!("setting MTU {mtu} of {interface} and bringing it up"),
        )
        .await?;
        self.add_addresses(index, addresses).await
    }

    /// Brings `interface` up and adds those of `addresses` that are missing.
    pub async fn hold_interface(
        &self,
        interface: &str,
        addresses: &[IpNet],
    ) -> io::Result<InterfaceRepair> {
        let link = self.link(interface).await?.header;
        let is_up = link.flags.contains(LinkFlags::Up);
        if !is_up {
            let up = LinkUnspec::new_with_ifindex(link.index).up().build();
            self.set_link(up, &format!("bringing {interface} up"))
                .await?;
        }

        let mut missing = addresses.to_vec();
        for present in self
            .dump_addresses()?
            .iter()
            .filter(|it| it.header.index == link.index)
        {
            missing.retain(|address| Some(*address) != address_of(present));
        }

        let ipv6 = self.add_addresses(link.index, &missing).await?;
        let is_restored = !is_up
            || missing
                .iter()
                .any(|address| address.addr().is_ipv4() || ipv6);
        Ok(InterfaceRepair { is_restored, ipv6 })
    }

    /// The MTU of `interface`, in bytes.
    pub async fn mtu(&self, interface: &str) -> io::Result<u32> {
        let link = self.link(interface).await?;
        Ok(attribute!(link, LinkAttribute::Mtu).copied().unwrap_or(0))
    }

    /// Sets the MTU of `interface`, in bytes.
    pub async fn set_mtu(&self, interface: &str, mtu: u32) -> io::Result<()> {
        let link = LinkUnspec::new_with_ifindex(self.index(interface).await?)
            .mtu(mtu)
            .build();
        self.set_link(link, &format!("setting MTU {mtu} of {interface}"))
            .await
    }

    /// Replaces the addresses of `interface` with `addresses`, except for link-local ones, which
    /// belong to the kernel. Does not disturb connections over addresses that stay. Returns the
    /// same as [`Netlink::configure`].
    pub async fn replace_addresses(
        &self,
        interface: &str,
        addresses: &[IpNet],
    ) -> io::Result<bool> {
        let index = self.index(interface).await?;
        // Add the new addresses first. When the last address of a family is removed, the kernel
        // drops the interface's routes, and packets for the mesh would leave through the default
        // route.
        self.add_addresses(index, addresses).await?;

        for message in self.dump_addresses()? {
            let Some(old) = address_of(&message).filter(|it| !addresses.contains(it)) else {
                continue;
            };
            if message.header.index != index || !is_choosable(&old.addr().into()) {
                continue;
            }

            // The kernel may have removed this secondary address together with its primary one.
            if let Err(error) = self.handle.address().del(message).execute().await
                && errno(&error) != Some(Errno::ADDRNOTAVAIL)
            {
                return Err(failure(
                    &format!("removing {} from {interface}", old.addr()),
                    &error,
                ));
            }
        }

        // Removing an address also removes its secondary addresses, which may include the new ones,
        // so add them again.
        self.add_addresses(index, addresses).await
    }

    /// Disables link-local addresses, which a mesh interface does not need: it would send router
    /// solicitations that no router answers. A kernel without IPv6 returns an error, which does no
    /// harm.
    async fn keep_link_local_off(&self, index: u32) {
        let none = vec![AfSpecInet6::AddrGenMode(In6AddrGenMode::None)];
        let spec = LinkAttribute::AfSpecUnspec(vec![AfSpecUnspec::Inet6(none)]);
        let link = LinkUnspec::new_with_ifindex(index).append_attribute(spec);
        if let Err(error) = self.handle.link().set(link.build()).execute().await {
            tracing::debug!("cannot disable IPv6 link-local addresses: {error}");
        }
    }

    /// Returns false if an IPv6 address could not be set, usually because IPv6 is off.
    async fn add_addresses(&self, index: u32, addresses: &[IpNet]) -> io::Result<bool> {
        let mut ipv6 = true;
        for prefix in addresses {
            let mut request =
                self.handle
                    .address()
                    .replace_ip(index, prefix.addr(), prefix.prefix_len());
            // Node addresses are unique, and duplicate address detection would block them for a
            // second.
            let flags = AddressFlags::NoPrefixRoute | AddressFlags::NoDad;
            request
                .message_mut()
                .attributes
                .push(AddressAttribute::Flags(flags));

            match request.execute().await {
                Ok(()) => {}
                Err(_) if prefix.addr().is_ipv6() => ipv6 = false,
                Err(error) => {
                    return Err(failure(&format!("setting the address {prefix}"), &error));
                }
            }
        }
        Ok(ipv6)
    }
}
