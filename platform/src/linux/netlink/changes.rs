//! Notifications about changes to the machine's network. Combines many netlink messages into one notification.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::Protocol;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, bind, recv, socket_with};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::Instant;

use super::route_dump::GatewayRoute;

/// `RTMGRP_*` in linux/rtnetlink.h: links, then addresses, routes and rules of IPv4, then addresses and routes of
/// IPv6. Each value is one bit, at the group's number minus one. The last three have no such names:
/// `RTNLGRP_IPV6_RULE` (19), and the forwarding settings `RTNLGRP_IPV4_NETCONF` (24) and `RTNLGRP_IPV6_NETCONF` (25).
const GROUPS: u32 = 0x1 | 0x10 | 0x40 | 0x80 | 0x100 | 0x400 | 1 << 18 | 1 << 23 | 1 << 24;
/// Buffer size for one message. A longer one is truncated and still counts.
const NOTICE_LENGTH_MAX: usize = 4096;
/// Waiting time after the first message. A pulled cable or a roaming laptop causes a dozen messages at once.
const SETTLE: Duration = Duration::from_millis(100);
/// Maximum number of messages to read before the caller is notified, so that a flood of them cannot delay it forever.
const NOTICES_MAX: usize = 4096;

/// Receives notifications. They do not say what has changed, so the caller has to read the current state.
#[derive(Debug)]
pub struct Changes {
    socket: AsyncFd<OwnedFd>,
    /// The end of the waiting time after a message.
    settled: Option<Instant>,
}

impl Changes {
    /// Notifies about links, addresses, routes and rules.
    pub(in crate::linux) fn of_routing() -> io::Result<Self> {
        // `None` means protocol number 0, which is NETLINK_ROUTE.
        Self::open(None, GROUPS)
    }

    /// Notifies about these multicast groups of a netlink protocol, one bit each.
    pub(in crate::linux) fn open(protocol: Option<Protocol>, groups: u32) -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, protocol)?;
        bind(&socket, &SocketAddrNetlink::new(0, groups))?;
        // SAFETY: the `AsyncFd` owns the descriptor from here on. An `OwnedFd` refers to the same open file until it
        // is dropped, and `Changes` drops it only together with the `AsyncFd`.
        #[expect(unsafe_code, reason = "tokio asks that the descriptor stays open while it is registered")]
        let socket = unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) }?;
        Ok(Self { socket, settled: None })
    }

    /// Waits for the next relevant change, and then a moment longer for further ones. Cancel-safe: neither changes
    /// nor the time already waited are lost.
    ///
    /// # Errors
    /// When the runtime is shutting down, or when the socket has failed.
    pub async fn next(&mut self) -> io::Result<()> {
        while !self.next_batch().await? {}
        Ok(())
    }

    /// Reads all pending messages. Returns whether one of them is relevant.
    async fn next_batch(&mut self) -> io::Result<bool> {
        let mut readable = self.socket.readable().await?;
        // Keep the deadline if the caller cancels the wait. Otherwise, a caller with frequent other events would
        // start again each time.
        let settled = *self.settled.get_or_insert_with(|| Instant::now() + SETTLE);
        tokio::time::sleep_until(settled).await;
        self.settled = None;
        let mut buffer = [0; NOTICE_LENGTH_MAX];
        let mut matters = false;
        for _ in 0..NOTICES_MAX {
            let notice = readable
                .try_io(|socket| recv(socket, &mut buffer, RecvFlags::empty()).map_err(io::Error::from));
            match notice {
                Ok(Ok((_, length))) => matters = matters || !is_route_of_others(&buffer[..length]),
                // The socket's buffer has overflowed, so a relevant message may be lost.
                Ok(Err(error)) if error.raw_os_error() == Some(Errno::NOBUFS.raw_os_error()) => {
                    matters = true;
                }
                Ok(Err(error)) => return Err(error),
                Err(_empty) => break,
            }
        }
        Ok(matters)
    }
}

/// Whether a message is about a route via a gateway, except for default routes. Such routes do not affect us, and a
/// machine that speaks BGP has thousands of changes a minute.
fn is_route_of_others(notice: &[u8]) -> bool {
    GatewayRoute::read(notice).is_some()
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use rtnetlink::RouteMessageBuilder;
    use rtnetlink::packet_core::NetlinkMessage;
    use rtnetlink::packet_route::RouteNetlinkMessage;

    use super::*;

    #[test]
    fn route_changes_of_other_programs_are_ignored() {
        let notice = |prefix: (Ipv4Addr, u8), router: Option<Ipv4Addr>| {
            let builder = RouteMessageBuilder::<IpAddr>::new().destination_prefix(prefix.0.into(), prefix.1);
            let builder = builder.unwrap().output_interface(2);
            let route = match router {
                Some(router) => builder.gateway(router.into()).unwrap().build(),
                None => builder.build(),
            };
            let mut message = NetlinkMessage::from(RouteNetlinkMessage::NewRoute(route));
            message.finalize();
            let mut bytes = vec![0; message.buffer_len()];
            message.serialize(&mut bytes);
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
