//! The user whose program serves a shared port.
//!
//! Any local user can listen on a port while its service is down. A share therefore belongs to one
//! user, and visitors reach only that user's servers and root's. For a published service, the node
//! enforces that rule.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Instant;

use anyhow::{Result, ensure};
use platform::listeners;
use sdk::report::Problem;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::limits::{TARGET_TIMEOUT, TARGET_TTL};
use crate::link::Protocol;
use crate::shares::{Share, Shared};

const LOOPBACK: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::LOCALHOST),
    IpAddr::V6(Ipv6Addr::LOCALHOST),
];

/// The user of a new share: the one that serves the port now, or else `creator`.
pub(crate) async fn choose_user(port: u16, protocol: Protocol, creator: u32) -> Result<u32> {
    ensure!(
        protocol == Protocol::Udp || !is_forwarded(port).await,
        "only a firewall rule forwards port {port}, so the user of its server is unknown: share \
         the port on which the server itself listens, or put a proxy in front of it"
    );
    let users = loopback_users(port, protocol);
    ensure!(
        users.len() <= 1,
        "several users listen on port {port}: see `sudo ss -lnpe sport {port}`, and use another port"
    );
    Ok(users.first().copied().unwrap_or(creator))
}

/// Whether a TCP port accepts connections although no socket listens on it.
async fn is_forwarded(port: u16) -> bool {
    let has_no_socket = || loopback_users(port, Protocol::Tcp).is_empty();
    let connect = timeout(TARGET_TIMEOUT, TcpStream::connect((LOOPBACK[0], port)));
    has_no_socket() && matches!(connect.await, Ok(Ok(_))) && has_no_socket()
}

impl Share {
    /// Gives a share of version 0.2.0 the user whose server listens now, if there is one.
    pub(crate) fn learn_user(&self) {
        if let (Some(port), None) = (self.port, self.user.get()) {
            let users = loopback_users(port, self.protocol);
            self.user
                .set(users.first().copied().filter(|_| users.len() == 1));
        }
    }

    /// Whether visitors may reach the server at this address.
    pub(super) fn accepts_server(&self, address: SocketAddr) -> bool {
        if self.port.is_none() {
            return true;
        }
        self.learn_user();
        let users = users_at(address, self.protocol);
        if users.is_empty() {
            // In version 0.2.0, a share could have a port that only a firewall rule forwards.
            return self.user.get().is_none();
        }
        users.iter().all(|uid| self.accepts(*uid))
    }

    /// The problem of a share whose port another user has taken.
    pub(crate) fn port_problem(&self) -> Option<Problem> {
        let port = self.port?;
        self.user.get()?;
        let mut users = loopback_users(port, self.protocol).into_iter();
        let other = users.find(|uid| !self.accepts(*uid))?;
        let text = format!(
            "user {other} now listens on port {port}, and gets no visitors: if that is the \
             service, share it again"
        );
        Some(Problem::new("share-port-taken", text))
    }

    fn accepts(&self, uid: u32) -> bool {
        uid == 0 || self.user.get() == Some(uid)
    }
}

impl Shared {
    /// Whether datagrams may go to the service. The kernel is asked too rarely to keep it busy.
    pub(crate) fn has_udp_server(&self, address: SocketAddr) -> bool {
        match self.udp_server.get() {
            Some((checked, is_accepted)) if checked.elapsed() < TARGET_TTL => is_accepted,
            Some(_) | None => {
                let is_accepted = self.share.accepts_server(address);
                self.udp_server.set(Some((Instant::now(), is_accepted)));
                is_accepted
            }
        }
    }
}

fn loopback_users(port: u16, protocol: Protocol) -> BTreeSet<u32> {
    let users = LOOPBACK.map(|ip| users_at((ip, port).into(), protocol));
    users.into_iter().flatten().collect()
}

fn users_at(address: SocketAddr, protocol: Protocol) -> BTreeSet<u32> {
    let sockets = listeners::receivers(protocol.into(), address).unwrap_or_default();
    sockets.iter().map(|socket| socket.uid).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_udp_server_at_a_loopback_address_and_a_low_port_has_a_user() {
        let bind = |port| std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok();
        let server = (20_000..21_000).find_map(bind).unwrap();
        let users = users_at(server.local_addr().unwrap(), Protocol::Udp);
        assert_eq!(users, [rustix::process::geteuid().as_raw()].into());
    }
}
