//! Finds the servers on this machine that members could connect to, if the firewall let them.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use ipnet::IpNet;
use wire::service::Protocol;

use super::Needs;
use crate::firewall::SPEEDTEST_PORT;
use crate::linux::listeners;

/// systemd-resolved listens on this port on many laptops (RFC 4795).
const LLMNR_PORT: u16 = 5355;
/// The server that is assumed if the kernel does not list the sockets.
const SSH: SocketAddr = SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), 22);
/// Maximum number of servers, because the rules are evaluated for each one.
const SERVERS_MAX: usize = 64;

/// The addresses of the TCP servers of other programs.
pub(super) fn list(needs: &Needs) -> BTreeSet<SocketAddr> {
    let mut servers = BTreeSet::from_iter(listeners::tcp_servers().unwrap_or_else(|_| vec![SSH]));
    // The node's name server has both protocols at a mesh address.
    for udp in listeners::list(Protocol::Udp).unwrap_or_default() {
        if !udp.address.ip().is_unspecified() {
            servers.remove(&udp.address);
        }
    }
    let is_for_members = |server: &SocketAddr| {
        ![LLMNR_PORT, SPEEDTEST_PORT].contains(&server.port())
            && needs.ranges.iter().any(|range| listens_in(*server, *range))
    };
    servers
        .into_iter()
        .filter(is_for_members)
        .take(SERVERS_MAX)
        .collect()
}

/// Whether a server accepts connections to this machine's address in `range`.
pub(super) fn listens_in(server: SocketAddr, range: IpNet) -> bool {
    let ip = server.ip();
    range.contains(&ip) || (ip.is_unspecified() && (ip.is_ipv6() || range.addr().is_ipv4()))
}
