//! The interfaces that lead to neighbours on a local network.

use futures_util::TryStreamExt;
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo, LinkMessage};

use super::{Netlink, NetlinkError, failure};
use crate::underlay::Interface;

impl Netlink {
    /// See [`crate::underlay::Underlay::lan_interfaces`].
    pub(super) async fn read_lan_interfaces(&self) -> Result<Vec<Interface>, NetlinkError> {
        let mut interfaces: Vec<_> = self.dump_links().await?.iter().filter_map(lan_interface).collect();
        interfaces.sort();
        Ok(interfaces)
    }

    pub(super) async fn dump_links(&self) -> Result<Vec<LinkMessage>, NetlinkError> {
        let links = self.handle.link().get().execute().try_collect().await;
        links.map_err(|error| failure("listing the interfaces".to_owned(), error))
    }
}

fn lan_interface(link: &LinkMessage) -> Option<Interface> {
    if !link.header.flags.contains(LinkFlags::Up | LinkFlags::Multicast) || !has_neighbours(link) {
        return None;
    }
    Some(Interface { index: link.header.index, name: name_of(link)?.to_owned() })
}

pub(super) fn name_of(link: &LinkMessage) -> Option<&str> {
    link.attributes.iter().find_map(|attribute| {
        let LinkAttribute::IfName(name) = attribute else { return None };
        Some(name.as_str())
    })
}

pub(super) fn has_neighbours(link: &LinkMessage) -> bool {
    let unwanted = LinkFlags::Loopback | LinkFlags::Pointopoint | LinkFlags::Noarp;
    !link.header.flags.intersects(unwanted) && !is_tun(link)
}

/// Whether this is a TUN or TAP device, whose other end is a program.
pub(super) fn is_tun(link: &LinkMessage) -> bool {
    link.attributes.iter().any(|attribute| {
        let LinkAttribute::LinkInfo(infos) = attribute else { return false };
        infos.iter().any(|info| matches!(info, LinkInfo::Kind(InfoKind::Tun)))
    })
}
