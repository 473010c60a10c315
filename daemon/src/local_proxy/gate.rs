//! Decides who may use a local port, and for which targets. The kernel names the owner of each client's socket.
//!
//! **Must never** admit a client whose owner is unknown, unless everyone is allowed; or connect to this machine for
//! another user, because the server there, which may be the proxy itself, would see the node's own user.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;

use hopmesh::dial::Dialer;
use hopmesh::net::{Connection, Datagrams};
use platform::accounts::Accounts;
use platform::{listeners, process};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wire::service::Protocol;

/// Connections and UDP flows of the owner: as many as the userspace stack has.
const OWNER_CLIENTS_MAX: usize = 4096;
/// Those of all other allowed users, who must leave room for the owner.
const ALLOWED_CLIENTS_MAX: usize = 2048;
/// Connections that wait for their refusal. Further ones are closed without an explanation.
const STRANGER_CLIENTS_MAX: usize = 16;

/// What a user may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// Root, or the node's own user.
    Owner,
    Allowed,
    Stranger,
}

/// Counts the clients of all ports, by their standing.
#[derive(Clone)]
pub(super) struct Quotas([Arc<Semaphore>; 3]);

impl Default for Quotas {
    fn default() -> Self {
        Self(
            [OWNER_CLIENTS_MAX, ALLOWED_CLIENTS_MAX, STRANGER_CLIENTS_MAX]
                .map(|max| Arc::new(Semaphore::new(max))),
        )
    }
}

/// The entrance of one port.
#[derive(Clone)]
pub(super) struct Gate {
    pub(super) dialer: Dialer,
    quotas: Quotas,
    /// Names or IDs of users, or "everyone".
    allow: Arc<[String]>,
    /// Whether an operator has chosen the target, which may therefore be this machine.
    has_fixed_target: bool,
}

impl Gate {
    pub(super) fn of_proxy(dialer: Dialer, quotas: Quotas, allow: Vec<String>) -> Self {
        Self { dialer: dialer.for_any_program(), quotas, allow: allow.into(), has_fixed_target: false }
    }

    pub(super) fn of_tunnel(dialer: Dialer, quotas: Quotas, allow: Vec<String>) -> Self {
        Self { dialer, quotas, allow: allow.into(), has_fixed_target: true }
    }

    /// The standing of the user whose socket at `client` has sent something to ours at `server`.
    pub(super) fn standing(&self, protocol: Protocol, client: SocketAddr, server: SocketAddr) -> Standing {
        let owner = listeners::owner(protocol, client, server)
            .inspect_err(|error| tracing::debug!(%client, %error, "cannot identify a local client"));
        match owner {
            Ok(uid) if uid == 0 || uid == process::effective_uid() => Standing::Owner,
            _ if self.allow.iter().any(|user| user == config::Proxy::EVERYONE) => Standing::Allowed,
            Ok(uid) if self.lists(uid) => Standing::Allowed,
            Ok(_) | Err(_) => Standing::Stranger,
        }
    }

    fn lists(&self, uid: u32) -> bool {
        let accounts = Accounts::read();
        let names = accounts.names_of(uid);
        self.allow.iter().any(|user| user.parse() == Ok(uid) || names.iter().any(|name| name == user))
    }

    /// Counts a client. Returns `None` if there are too many of its standing.
    pub(super) fn admit(&self, standing: Standing) -> Option<Client> {
        let permit = self.quotas.0[standing as usize].clone().try_acquire_owned().ok()?;
        Some(Client { gate: self.clone(), standing, _permit: permit })
    }
}

/// A connection or a UDP flow of a local program.
pub(super) struct Client {
    gate: Gate,
    standing: Standing,
    _permit: OwnedSemaphorePermit,
}

impl Client {
    /// Fails with `PermissionDenied` if the user may not use the port.
    pub(super) fn check(&self) -> io::Result<()> {
        if self.standing != Standing::Stranger {
            return Ok(());
        }
        let remedy = if self.gate.has_fixed_target { "--allow" } else { "`proxy.allow`" };
        let message = format!("the port belongs to another user, who can share it with {remedy}");
        Err(io::Error::new(ErrorKind::PermissionDenied, message))
    }

    /// Opens a TCP connection for this user.
    pub(super) async fn connect(&self, host: &str, port: u16) -> io::Result<Connection> {
        self.gate.dialer.connect_any(&self.resolve(host).await?, port).await
    }

    /// Opens a UDP socket for this user, and returns it with the address of the target.
    pub(super) async fn connect_udp(&self, host: &str, port: u16) -> io::Result<(Datagrams, SocketAddr)> {
        let mut outcome = Err(ErrorKind::NotFound.into());
        for address in self.resolve(host).await? {
            let target = SocketAddr::new(address, port);
            outcome = self.gate.dialer.network().connect_udp(target).await.map(|socket| (socket, target));
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        self.check()?;
        let mut addresses = self.gate.dialer.resolve(host).await?;
        let is_trusted = self.standing == Standing::Owner || self.gate.has_fixed_target;
        addresses.retain(|address| is_trusted || is_elsewhere(*address));
        if addresses.is_empty() {
            let message = format!("{host} is this machine: connect to it without the proxy");
            return Err(io::Error::new(ErrorKind::PermissionDenied, message));
        }
        Ok(addresses)
    }
}

/// Whether an address certainly belongs to another machine. Only this machine's own can be bound.
fn is_elsewhere(address: IpAddr) -> bool {
    !address.is_loopback()
        && UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}
