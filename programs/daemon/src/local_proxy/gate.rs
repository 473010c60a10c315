//! Decides who may use a local port, and for which targets. The kernel names the owner of each
//! client's socket.
//!
//! **Must never** admit a client whose owner is unknown, unless everyone is allowed; or connect to
//! this machine for another user, because the server there would see the node's own user; or take a
//! socket of the node itself for the owner's, because it carries the traffic of others.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, Weak};

use hopmesh::engine::Callers;
use hopmesh::engine::Dialer;
use hopmesh::engine::{Connection, Datagrams};
use platform::sync::lock;
use platform::{listeners, process};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wire::service::Protocol;

/// Connections and UDP flows of the owner: as many as the userspace stack has.
const OWNER_CLIENTS_MAX: usize = 4096;
/// Those of all other allowed users, who must leave room for the owner.
const ALLOWED_CLIENTS_MAX: usize = 2048;
/// Connections that wait for their refusal. Further ones are closed without an explanation.
const STRANGER_CLIENTS_MAX: usize = 16;

/// The rights of a local user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// Root, or the node's own user.
    Owner,
    Allowed,
    Stranger,
}

/// A port of the node that must not be its own client or target.
pub(super) type OwnPort = (Protocol, u16);

/// The quotas and ports that all gates share.
pub(super) struct Shared {
    /// Counts the clients, by their standing.
    quotas: [Arc<Semaphore>; 3],
    own_ports: Mutex<Vec<Weak<OwnPort>>>,
}

impl Default for Shared {
    fn default() -> Self {
        let limits = [OWNER_CLIENTS_MAX, ALLOWED_CLIENTS_MAX, STRANGER_CLIENTS_MAX];
        Self {
            quotas: limits.map(|max| Arc::new(Semaphore::new(max))),
            own_ports: Mutex::default(),
        }
    }
}

/// The entrance of one port.
#[derive(Clone)]
pub(super) struct Gate {
    pub(super) dialer: Dialer,
    shared: Arc<Shared>,
    /// The sockets of published services. Empty for a fixed target: publishing its port shares
    /// nothing else.
    callers: Callers,
    /// Names or IDs of users, or "everyone".
    allow: Arc<[String]>,
    /// Whether an operator has chosen the target, which may therefore be this machine.
    has_fixed_target: bool,
}

impl Gate {
    pub(super) fn of_proxy(
        dialer: Dialer,
        shared: Arc<Shared>,
        callers: Callers,
        allow: Vec<String>,
    ) -> Self {
        Self {
            dialer: dialer.for_any_program(),
            shared,
            callers,
            allow: allow.into(),
            has_fixed_target: false,
        }
    }

    pub(super) fn of_tunnel(dialer: Dialer, shared: Arc<Shared>, allow: Vec<String>) -> Self {
        Self {
            dialer,
            shared,
            callers: Callers::default(),
            allow: allow.into(),
            has_fixed_target: true,
        }
    }

    /// Notes a port as the node's own, until the result is dropped.
    pub(super) fn claim(&self, port: OwnPort) -> Arc<OwnPort> {
        let port = Arc::new(port);
        let mut ports = lock(&self.shared.own_ports);
        ports.retain(|port| port.strong_count() > 0);
        ports.push(Arc::downgrade(&port));
        port
    }

    fn is_own(&self, port: OwnPort) -> bool {
        let ports = lock(&self.shared.own_ports);
        ports
            .iter()
            .filter_map(Weak::upgrade)
            .any(|own| *own == port)
    }

    /// The standing of the user whose socket at `client` has sent something to ours at `server`.
    pub(super) fn standing(
        &self,
        protocol: Protocol,
        client: SocketAddr,
        server: SocketAddr,
    ) -> Standing {
        let is_node = self.callers.contains(protocol, client, server)
            || self.is_own((protocol, client.port()));
        let owner = listeners::owner(protocol, client, server).inspect_err(
            |error| tracing::debug!(%client, %error, "cannot identify a local client"),
        );

        let owner = if is_node { None } else { owner.ok() };
        match owner {
            Some(uid) if uid == 0 || uid == process::effective_uid() => Standing::Owner,
            _ if self
                .allow
                .iter()
                .any(|user| user == config::Proxy::EVERYONE) =>
            {
                Standing::Allowed
            }
            Some(uid) if crate::control::is_listed(uid, &self.allow) => Standing::Allowed,
            Some(_) | None => Standing::Stranger,
        }
    }

    /// Counts a client. Returns `None` if there are too many of its standing.
    pub(super) fn admit(&self, standing: Standing) -> Option<Client> {
        let permit = self.shared.quotas[standing as usize]
            .clone()
            .try_acquire_owned()
            .ok()?;
        Some(Client {
            gate: self.clone(),
            standing,
            _permit: permit,
        })
    }
}

/// A connection or a UDP flow of a local program.
pub(super) struct Client {
    gate: Gate,
    standing: Standing,
    _permit: OwnedSemaphorePermit,
}

impl Client {
    /// Identifies a TCP client again after its first byte: only then is a socket of a published
    /// service known.
    pub(super) fn confirm(self, client: SocketAddr, server: SocketAddr) -> Option<Self> {
        let standing = self.gate.standing(Protocol::Tcp, client, server);
        if standing == self.standing {
            Some(self)
        } else {
            self.gate.admit(standing)
        }
    }

    /// Fails with `PermissionDenied` if the user may not use the port.
    pub(super) fn check(&self) -> io::Result<()> {
        if self.standing != Standing::Stranger {
            return Ok(());
        }
        let remedy = if self.gate.has_fixed_target {
            "--allow"
        } else {
            "`proxy.allow`"
        };
        let message = format!("the port belongs to another user, who can share it with {remedy}");
        Err(io::Error::new(ErrorKind::PermissionDenied, message))
    }

    /// Opens a TCP connection for this user.
    pub(super) async fn connect(&self, host: &str, port: u16) -> io::Result<Connection> {
        self.gate
            .dialer
            .connect_any(&self.resolve(host, (Protocol::Tcp, port)).await?, port)
            .await
    }

    /// Opens a UDP socket for this user, and returns it with the address of the target.
    pub(super) async fn connect_udp(
        &self,
        host: &str,
        port: u16,
    ) -> io::Result<(Datagrams, SocketAddr)> {
        let mut outcome = Err(ErrorKind::NotFound.into());
        for address in self.resolve(host, (Protocol::Udp, port)).await? {
            let target = SocketAddr::new(address, port);
            outcome = self
                .gate
                .dialer
                .network()
                .connect_udp(target)
                .await
                .map(|socket| (socket, target));
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    /// Whether a name now has only other addresses than `address`.
    pub(super) async fn has_moved(&self, host: &str, address: IpAddr) -> bool {
        self.gate
            .dialer
            .resolve(host)
            .await
            .is_ok_and(|addresses| !addresses.contains(&address))
    }

    async fn resolve(&self, host: &str, port: OwnPort) -> io::Result<Vec<IpAddr>> {
        self.check()?;
        let mut addresses = self.gate.dialer.resolve(host).await?;
        let is_trusted = (self.standing == Standing::Owner || self.gate.has_fixed_target)
            && !self.gate.is_own(port);
        addresses.retain(|address| is_trusted || is_elsewhere(*address));
        if addresses.is_empty() {
            let message = format!("{host} is this machine: connect to it directly");
            return Err(io::Error::new(ErrorKind::PermissionDenied, message));
        }
        Ok(addresses)
    }
}

/// Whether an address certainly belongs to another machine. Only this machine's own can be bound.
fn is_elsewhere(address: IpAddr) -> bool {
    !address.is_loopback()
        && UdpSocket::bind((address, 0))
            .is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}
