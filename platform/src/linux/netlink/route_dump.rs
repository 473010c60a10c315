//! Lists the machine's routes, except those to other networks of the internet. A router that speaks
//! BGP has a million of these, so they are recognized without parsing them.

use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;

use rtnetlink::packet_core::{Emitable, NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::route::{RouteHeader, RouteMessage};
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socket_with,
};
use wire::address::is_internet;

/// The kernel puts at most 32 KiB into one datagram of a dump.
const DATAGRAM_LENGTH_MAX: usize = 32 * 1024;
/// Length of `nlmsghdr` and `rtmsg` in bytes (rtnetlink(7)). The attributes follow.
const HEADERS_LENGTH: usize = 16 + 12;
/// Message types in linux/rtnetlink.h.
const NEW_ROUTE: u16 = 24;
const DELETED_ROUTE: u16 = 25;
/// Attribute types there: `RTA_DST`, and `RTA_GATEWAY`, `RTA_MULTIPATH` and `RTA_VIA`.
const DESTINATION: u16 = 1;
const GATEWAY: u16 = 5;
const MULTIPATH: u16 = 9;
const VIA: u16 = 18;
/// A shorter public prefix can contain a private range.
const PUBLIC_PREFIX_LENGTH_MIN: u8 = 16;

/// The origins of routes that no routing daemon owns, in linux/rtnetlink.h: `RTPROT_BOOT`,
/// `RTPROT_STATIC`, `RTPROT_RA` and `RTPROT_DHCP`.
const CONFIGURED: [u8; 4] = [3, 4, 9, 16];
/// The IPv6 prefix of a site has at least this length.
const SITE_PREFIX_LENGTH_MIN: u8 = 48;

/// A route via a gateway, other than a default route or one into this machine's own IPv6 site.
struct GatewayRoute {
    destination: IpAddr,
    prefix_length: u8,
    table: u8,
}

impl GatewayRoute {
    /// Reads a netlink message. `None` for all other messages and routes.
    fn read(message: &[u8]) -> Option<Self> {
        let (headers, mut attributes) = message.split_first_chunk::<HEADERS_LENGTH>()?;
        let prefix_length = headers[17];
        let table = headers[20];
        let is_of_site =
            prefix_length >= SITE_PREFIX_LENGTH_MIN && CONFIGURED.contains(&headers[21]);
        if prefix_length == 0
            || is_of_site
            || !matches!(
                u16::from_ne_bytes([headers[4], headers[5]]),
                NEW_ROUTE | DELETED_ROUTE
            )
        {
            return None;
        }

        // The destination comes before the gateway.
        let mut destination = None;
        while let [a, b, c, d, ref value @ ..] = *attributes {
            let length = u16::from_ne_bytes([a, b]) as usize;
            match (u16::from_ne_bytes([c, d]), length) {
                (_, 0..4) => break,
                (DESTINATION, 8) => destination = Some(IpAddr::from(*value.first_chunk::<4>()?)),
                (DESTINATION, 20) => destination = Some(IpAddr::from(*value.first_chunk::<16>()?)),
                (GATEWAY | MULTIPATH | VIA, _) => {
                    return Some(Self {
                        destination: destination?,
                        prefix_length,
                        table,
                    });
                }
                _ => {}
            }
            attributes = attributes.get(length.next_multiple_of(4)..)?;
        }
        None
    }

    fn leads_to_internet(&self) -> bool {
        self.table == RouteHeader::RT_TABLE_MAIN
            && self.prefix_length >= PUBLIC_PREFIX_LENGTH_MIN
            && is_internet(self.destination)
    }
}

/// Whether a message is about a route via a gateway, except for default routes. Such routes do not
/// affect us, and a machine that speaks BGP has thousands of changes a minute.
pub(in crate::linux) fn is_route_of_others(notice: &[u8]) -> bool {
    GatewayRoute::read(notice).is_some()
}

/// Opens a socket for [`exchange`].
pub(super) fn open() -> io::Result<OwnedFd> {
    Ok(socket_with(
        AddressFamily::NETLINK,
        SocketType::RAW,
        SocketFlags::CLOEXEC,
        None,
    )?)
}

/// Lists the routes of the request's address family.
pub(super) fn dump(socket: &OwnedFd, request: RouteMessage) -> io::Result<Vec<RouteMessage>> {
    Ok(
        exchange(socket, RouteNetlinkMessage::GetRoute(request), NLM_F_DUMP)?
            .into_iter()
            .filter_map(variant!(RouteNetlinkMessage::NewRoute))
            .collect(),
    )
}

/// Returns the parts of a dump, or the one reply to another request. It never waits: the kernel
/// writes each part while it is read.
pub(super) fn exchange(
    socket: &OwnedFd,
    request: RouteNetlinkMessage,
    flags: u16,
) -> io::Result<Vec<RouteNetlinkMessage>> {
    let is_dump = flags & NLM_F_DUMP != 0;
    let mut request = NetlinkMessage::from(request);
    request.header.flags = NLM_F_REQUEST | flags;
    let mut bytes = vec![];
    request.emit(&mut bytes).map_err(io::Error::other)?;

    let mut buffer = vec![0; DATAGRAM_LENGTH_MAX];
    let mut replies = vec![];
    // An earlier dump may have failed halfway.
    while recv(socket, &mut buffer[..], RecvFlags::DONTWAIT).is_ok() {}
    send(socket, &bytes, SendFlags::empty())?;

    loop {
        let (length, _) = recv(socket, &mut buffer[..], RecvFlags::DONTWAIT)?;
        let mut rest = &buffer[..length];
        while let Some(length) = rest
            .first_chunk()
            .map(|length| u32::from_ne_bytes(*length).max(4) as usize)
        {
            let message = rest.split_off(..length).ok_or(io::ErrorKind::InvalidData)?;
            if is_dump && GatewayRoute::read(message).is_some_and(|route| route.leads_to_internet())
            {
                continue;
            }

            match NetlinkMessage::deserialize(message).map(|message| message.payload) {
                Ok(NetlinkPayload::InnerMessage(reply)) if is_dump => replies.push(reply),
                Ok(NetlinkPayload::InnerMessage(reply)) => return Ok(vec![reply]),
                Ok(NetlinkPayload::Done(_)) => return Ok(replies),
                Ok(NetlinkPayload::Error(error)) => return Err(error.to_io()),
                Ok(_) | Err(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use rtnetlink::RouteMessageBuilder;

    use super::*;

    #[test]
    fn route_changes_of_other_programs_are_ignored() {
        let notice = |prefix: (Ipv4Addr, u8), router: Option<Ipv4Addr>| {
            let builder = RouteMessageBuilder::<IpAddr>::new_static()
                .destination_prefix(prefix.0.into(), prefix.1);
            let builder = builder.output_interface(2);
            let route = match router {
                Some(router) => builder.gateway(router.into()).build(),
                None => builder.build(),
            };
            let message = NetlinkMessage::from(RouteNetlinkMessage::NewRoute(route));
            let mut bytes = vec![];
            message.emit(&mut bytes).unwrap();
            bytes
        };
        let net = Ipv4Addr::new(198, 18, 7, 0);
        let router = Ipv4Addr::new(192, 0, 2, 2);
        assert!(is_route_of_others(&notice((net, 24), Some(router))));
        assert!(
            !is_route_of_others(&notice((net, 24), None)),
            "a route to a directly connected network must matter"
        );
        assert!(
            !is_route_of_others(&notice((Ipv4Addr::UNSPECIFIED, 0), Some(router))),
            "a default route must matter"
        );
        assert!(!is_route_of_others(b"something else"));
    }
}
