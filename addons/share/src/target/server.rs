//! The user whose program serves a shared port.
//!
//! Any local user can listen on a port while its service is down. A share therefore belongs to one
//! user, and visitors reach only that user's servers and root's.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Instant;

use anyhow::{Result, ensure};
use platform::listeners;
use sdk::report::Problem;
use wire::service::Protocol::{Tcp, Udp};

use crate::limits::TARGET_TTL;
use crate::link::Protocol;
use crate::shares::{Share, Shared};

/// The user of a new share: the one that serves the port now, or else `creator`.
pub(crate) fn choose_user(port: u16, protocol: Protocol, creator: u32) -> Result<u32> {
    let users = users(port, protocol);
    ensure!(
        users.len() <= 1,
        "several users listen on port {port}: see `sudo ss -lnpe sport {port}`, and use another port"
    );
    Ok(users.first().copied().unwrap_or(creator))
}

impl Share {
    /// Whether visitors may reach the server at this address.
    pub(super) fn accepts_server(&self, address: SocketAddr) -> bool {
        self.user.is_none() || user_at(address, self.protocol).is_some_and(|uid| self.accepts(uid))
    }

    /// The problem of a share whose port another user has taken.
    pub(crate) fn port_problem(&self) -> Option<Problem> {
        let port = self.port?;
        let mut users = users(port, self.protocol).into_iter();
        let other = users.find(|uid| !self.accepts(*uid))?;
        let text = format!(
            "user {other} now listens on port {port}, and gets no visitors: if that is the \
             service, share it again"
        );
        Some(Problem::new("share-port-taken", text))
    }

    fn accepts(&self, uid: u32) -> bool {
        uid == 0 || self.user.is_none_or(|own| own == uid)
    }
}

impl Shared {
    /// Whether datagrams may go to the service. The kernel is asked too rarely to keep it busy.
    pub(crate) fn has_udp_server(&self) -> bool {
        let Some(port) = self.share.port else {
            return true;
        };
        match self.udp_server.get() {
            Some((checked, is_accepted)) if checked.elapsed() < TARGET_TTL => is_accepted,
            Some(_) | None => {
                let is_accepted = self
                    .share
                    .accepts_server((Ipv4Addr::LOCALHOST, port).into());
                self.udp_server.set(Some((Instant::now(), is_accepted)));
                is_accepted
            }
        }
    }
}

/// The users that serve a port at the loopback addresses.
fn users(port: u16, protocol: Protocol) -> BTreeSet<u32> {
    let addresses = [
        (Ipv4Addr::LOCALHOST, port).into(),
        (Ipv6Addr::LOCALHOST, port).into(),
    ];
    let users = addresses.map(|address| user_at(address, protocol));
    users.into_iter().flatten().collect()
}

/// The user that receives the clients of an address. `None` if there is none, or more than one.
fn user_at(address: SocketAddr, protocol: Protocol) -> Option<u32> {
    if protocol == Protocol::Udp {
        // A UDP server is the only user who can send from its address to any client.
        return listeners::owner(Udp, address, (address.ip(), 0).into()).ok();
    }
    let covers = |bound: SocketAddr| {
        let is_wildcard = bound.ip().is_unspecified() && (bound.is_ipv6() || address.is_ipv4());
        bound == address || (is_wildcard && bound.port() == address.port())
    };
    let mut servers = listeners::list(Tcp).ok()?;
    servers.retain(|server| covers(server.address));
    let user = servers.first()?.uid;
    servers
        .iter()
        .all(|server| server.uid == user)
        .then_some(user)
}
