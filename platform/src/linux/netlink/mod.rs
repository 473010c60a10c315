//! Reads and changes the machine's links, addresses and routes through netlink.
//!
//! A [`Netlink`] works in the network namespace of the thread that opened it. The text of an error
//! names the failed action.

/// A function that returns the value of one variant of an enum, and `None` for all others.
macro_rules! variant {
    ($kind:path) => {
        |it| {
            if let $kind(value) = it {
                Some(value)
            } else {
                None
            }
        }
    };
}

/// The value of a message's first attribute of this kind.
macro_rules! attribute {
    ($message:expr, $kind:path) => {
        $message.attributes.iter().find_map(variant!($kind))
    };
}

mod bridges;
mod configure;
mod diversion;
mod egress;
mod reached;
mod route_dump;
mod rules;
mod surroundings;
mod underlay;

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::OwnedFd;
use std::sync::Mutex;

use futures_util::TryStreamExt;
use ipnet::IpNet;
use rtnetlink::packet_core::NLM_F_DUMP;
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage};
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo, LinkMessage};
use rtnetlink::packet_route::route::{RouteAddress, RouteAttribute, RouteFlags, RouteMessage};
use rtnetlink::{Handle, RouteMessageBuilder};
use rustix::io::Errno;
use tokio::task::AbortHandle;

use crate::sync::lock;
use crate::underlay::is_choosable;

pub use configure::InterfaceRepair;
pub(super) use route_dump::is_route_of_others;
pub use surroundings::Surroundings;
pub use underlay::open_underlay;

/// An open netlink socket.
#[derive(Debug)]
pub struct Netlink {
    handle: Handle,
    connection: AbortHandle,
    /// The socket for listing links, addresses and routes. It serves one request at a time.
    dumps: Mutex<OwnedFd>,
}

impl Netlink {
    /// Opens the socket. A task in the current tokio runtime serves it until this is dropped.
    pub fn open() -> io::Result<Self> {
        let (connection, handle, _) = rtnetlink::new_connection().map_err(unavailable)?;
        let dumps = route_dump::open().map_err(unavailable)?;
        Ok(Self {
            handle,
            connection: tokio::spawn(connection).abort_handle(),
            dumps: Mutex::new(dumps),
        })
    }

    async fn index(&self, interface: &str) -> io::Result<u32> {
        Ok(self.link(interface).await?.header.index)
    }

    async fn link(&self, interface: &str) -> io::Result<LinkMessage> {
        let absent = || {
            io::Error::new(
                ErrorKind::NotFound,
                format!("there is no interface named {interface}"),
            )
        };
        match self
            .handle
            .link()
            .dump()
            .match_name(interface)
            .execute()
            .try_next()
            .await
        {
            Ok(link) => link.ok_or_else(absent),
            Err(error) if errno(&error) == Some(Errno::NODEV) => Err(absent()),
            Err(error) => Err(failure(
                &format!("looking for the interface {interface}"),
                &error,
            )),
        }
    }

    /// Changes the settings of an interface. `action` describes this in an error.
    async fn set_link(&self, settings: LinkMessage, action: &str) -> io::Result<()> {
        self.handle
            .link()
            .set(settings)
            .execute()
            .await
            .map_err(|error| failure(action, &error))
    }

    fn dump_links(&self) -> io::Result<Vec<LinkMessage>> {
        let request = RouteNetlinkMessage::GetLink(LinkMessage::default());
        let links = self.dump(request, "listing the interfaces")?.into_iter();
        Ok(links
            .filter_map(variant!(RouteNetlinkMessage::NewLink))
            .collect())
    }

    fn dump_addresses(&self) -> io::Result<Vec<AddressMessage>> {
        let request = RouteNetlinkMessage::GetAddress(AddressMessage::default());
        let addresses = self.dump(request, "listing the addresses")?.into_iter();
        Ok(addresses
            .filter_map(variant!(RouteNetlinkMessage::NewAddress))
            .collect())
    }

    /// Also returns a list that has changed while it was read, which [`Handle`] would refuse. That
    /// is common beside containers, and the kernel announces the change anyway.
    fn dump(
        &self,
        request: RouteNetlinkMessage,
        action: &str,
    ) -> io::Result<Vec<RouteNetlinkMessage>> {
        let socket = lock(&self.dumps);
        route_dump::exchange(&socket, request, NLM_F_DUMP)
            .map_err(|error| io::Error::other(format!("{action} failed: {error}")))
    }

    /// Omits the routes that the kernel has derived from others, after a redirect or for a host
    /// with a small path MTU.
    fn dump_routes(&self) -> io::Result<Vec<RouteMessage>> {
        let v4 = RouteMessageBuilder::<Ipv4Addr>::new().build();
        let v6 = RouteMessageBuilder::<Ipv6Addr>::new().build();
        let socket = lock(&self.dumps);
        let mut routes = Vec::new();
        for family in [v4, v6] {
            match route_dump::dump(&socket, family) {
                Ok(part) => routes.extend(part),
                Err(error) if is_family_off(Errno::from_io_error(&error)) => {}
                Err(error) => {
                    return Err(io::Error::other(format!(
                        "listing the routes failed: {error}"
                    )));
                }
            }
        }
        routes.retain(|route| !route.header.flags.contains(RouteFlags::Cloned));
        Ok(routes)
    }
}

impl Drop for Netlink {
    fn drop(&mut self) {
        self.connection.abort();
    }
}

fn name_of(link: &LinkMessage) -> Option<&str> {
    attribute!(link, LinkAttribute::IfName).map(String::as_str)
}

fn has_neighbours(link: &LinkMessage) -> bool {
    let unwanted = LinkFlags::Loopback | LinkFlags::PointToPoint | LinkFlags::NoArp;
    !link.header.flags.intersects(unwanted) && !is_tun(link)
}

/// Whether this is a TUN or TAP device, whose other end is a program.
fn is_tun(link: &LinkMessage) -> bool {
    attribute!(link, LinkAttribute::LinkInfo)
        .is_some_and(|infos| infos.contains(&LinkInfo::Kind(InfoKind::Tun)))
}

/// The interface's own address, with the prefix length of its network. If both attributes are
/// present, `Address` is the remote end's, so `Local` takes precedence.
fn address_of(message: &AddressMessage) -> Option<IpNet> {
    let own = attribute!(message, AddressAttribute::Local)
        .or(attribute!(message, AddressAttribute::Address))?;
    IpNet::new(*own, message.header.prefix_len).ok()
}

fn destination(route: &RouteMessage) -> Option<IpNet> {
    let address = ip_of(attribute!(route, RouteAttribute::Destination)?)?;
    IpNet::new(address, route.header.destination_prefix_length).ok()
}

fn ip_of(address: &RouteAddress) -> Option<IpAddr> {
    if let RouteAddress::Inet(ip) = address {
        return Some((*ip).into());
    }
    if let RouteAddress::Inet6(ip) = address {
        Some((*ip).into())
    } else {
        None
    }
}

fn output_of(route: &RouteMessage) -> Option<u32> {
    attribute!(route, RouteAttribute::Oif).copied()
}

fn table_of(route: &RouteMessage) -> u32 {
    attribute!(route, RouteAttribute::Table)
        .copied()
        .unwrap_or(route.header.table.into())
}

/// Whether any of several steps has changed something, or the first error.
fn any_change(outcomes: Vec<io::Result<bool>>) -> io::Result<bool> {
    outcomes
        .into_iter()
        .try_fold(false, |is_changed, outcome| Ok(outcome? || is_changed))
}

fn errno(error: &rtnetlink::Error) -> Option<Errno> {
    let rtnetlink::Error::NetlinkError(message) = error else {
        return None;
    };
    Some(Errno::from_raw_os_error(message.code.abs()))
}

/// Whether the kernel does not support the address family.
fn is_family_off(errno: Option<Errno>) -> bool {
    matches!(errno, Some(Errno::OPNOTSUPP | Errno::AFNOSUPPORT))
}

/// Whether the kernel rejected an IPv6 setting because IPv6 is switched off, by sysctl or on the
/// kernel's command line.
fn is_ipv6_off(prefix: &IpNet, error: &rtnetlink::Error) -> bool {
    let refused = [
        Errno::ACCESS,
        Errno::OPNOTSUPP,
        Errno::AFNOSUPPORT,
        Errno::NODEV,
    ];
    prefix.addr().is_ipv6() && errno(error).is_some_and(|errno| refused.contains(&errno))
}

fn failure(action: &str, error: &rtnetlink::Error) -> io::Error {
    match errno(error) {
        Some(Errno::PERM) => {
            let text = format!("{action} needs root or CAP_NET_ADMIN: run hopmesh with sudo");
            io::Error::new(ErrorKind::PermissionDenied, text)
        }
        Some(errno) => io::Error::other(format!("{action} failed: {errno}")),
        None => io::Error::other(format!("{action} failed: {error}")),
    }
}

pub(super) fn unavailable(error: io::Error) -> io::Error {
    let problem =
        "the kernel provides no netlink socket, which Hopmesh needs to set addresses and routes";
    io::Error::other(format!("{problem}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::underlay::{LocalAddress, Underlay};

    #[test]
    fn only_prefixes_that_a_network_could_use_are_considered() {
        for (prefix, counts) in [
            ("0.0.0.0/0", false),
            ("::/0", false),
            ("127.0.0.0/8", false),
            ("169.254.0.0/16", false),
            ("224.0.0.0/4", false),
            ("255.255.255.255/32", false),
            ("::1/128", false),
            ("fe80::/64", false),
            ("ff00::/8", false),
            ("10.0.0.0/8", true),
            ("100.64.0.0/10", true),
            ("fd00::/8", true),
        ] {
            assert_eq!(is_choosable(&prefix.parse().unwrap()), counts, "{prefix}");
        }
    }

    #[tokio::test]
    async fn this_machine_can_be_read_without_privilege() {
        let netlink = Netlink::open().unwrap();
        let routes = netlink.routes().await.unwrap();
        for LocalAddress { ip: address, .. } in
            netlink.local_addresses("no-such-device").await.unwrap()
        {
            assert!(!address.is_loopback());
            assert!(
                routes.iter().any(|prefix| prefix.contains(&address)),
                "{address} is in none of {routes:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_missing_interface_is_named_in_the_error() {
        let netlink = Netlink::open().unwrap();
        let error = netlink.index("no-such-device").await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "there is no interface named no-such-device"
        );
    }
}
