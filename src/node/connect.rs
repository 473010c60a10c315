//! Resolves names, and connects to them. Both stay within the mesh.

use std::fmt::Display;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;

use tokio::time::{Instant, sleep, timeout};

use super::error::parse;
use super::limits::{NAME_CHECK_INTERVAL, NAME_WAIT};
use super::{Error, Node, Result, TcpStream};
use crate::net::Connection;
use crate::stack::Route;

impl Node {
    /// Opens a TCP connection through the mesh. It tries the addresses that [`Node::resolve`]
    /// returns until one accepts.
    ///
    /// # Errors
    /// Those of [`Node::resolve`]. [`Error::Io`] if the connection is refused, the access policy
    /// forbids it, or nothing answers within 30 seconds.
    pub async fn connect(&self, address: impl Display) -> Result<TcpStream> {
        let addresses = self.resolve(address).await?;
        match self.dialer.connect_first(&addresses).await {
            Ok(Connection::Stack(stream)) => Ok(TcpStream(stream)),
            // This dialer makes none.
            Ok(Connection::System(..)) => {
                Err(io::Error::from(io::ErrorKind::NetworkUnreachable).into())
            }
            Err(_) if self.control.has_stopped() => Err(self.control.stop_error()),
            Err(error) => Err(error.into()),
        }
    }

    /// Finds where to reach an address: at least one place, the preferred one first.
    ///
    /// | address | stands for |
    /// |---|---|
    /// | `db:5432`, `db.home.internal:5432` | this port of a service's instances, a machine or a guest |
    /// | `db` | a service's instances, each with its published port |
    /// | `10.77.0.2:5432`, a [`SocketAddr`] | itself: a mesh address, or one behind a subnet router |
    ///
    /// A name that was just published needs a moment to arrive, so this waits up to five seconds
    /// for an unknown one. It never asks the machine's resolver, and never returns an address that
    /// the mesh does not carry.
    ///
    /// # Errors
    /// [`Error::NotFound`] for an unknown name, a service without a healthy instance, or an address
    /// outside the mesh.
    pub async fn resolve(&self, address: impl Display) -> Result<Vec<SocketAddr>> {
        let address = address.to_string();
        let Some((host, port)) = address.rsplit_once(':') else {
            return self.resolve_service(&address).await;
        };
        let port = parse::<NonZeroU16>(port)?.get();
        let mut ips = self.resolve_host(host).await?;
        ips.retain(|ip| self.stack.route(*ip) == Route::Mesh);
        if ips.is_empty() {
            return Err(Error::NotFound(format!(
                "{host} is outside the mesh: use an ordinary socket"
            )));
        }
        Ok(ips
            .into_iter()
            .map(|ip| SocketAddr::new(ip, port))
            .collect())
    }

    async fn resolve_service(&self, name: &str) -> Result<Vec<SocketAddr>> {
        if name.contains('.') {
            return Err(Error::InvalidInput(format!(
                "{name:?} needs a port, as in {name}:80"
            )));
        }
        let mut watch = self.watch(name).await?;
        let first_instances = async {
            loop {
                let instances = watch.next().await?;
                if !instances.is_empty() {
                    return Ok(instances.iter().map(|instance| instance.address).collect());
                }
            }
        };
        let unknown = |_| {
            Error::NotFound(format!(
                "no healthy service is called {name}; a machine needs a port"
            ))
        };
        timeout(NAME_WAIT, first_instances).await.map_err(unknown)?
    }

    async fn resolve_host(&self, host: &str) -> Result<Vec<IpAddr>> {
        let started = Instant::now();
        loop {
            let error = match self.dialer.resolve(host).await {
                _ if self.control.has_stopped() => return Err(self.control.stop_error()),
                Ok(ips) => return Ok(ips),
                Err(error) => error,
            };
            if started.elapsed() >= NAME_WAIT {
                return Err(match error.kind() == io::ErrorKind::NotFound {
                    true => {
                        Error::NotFound(format!("no machine or healthy service is called {host}"))
                    }
                    false => error.into(),
                });
            }
            // The pauses grow, because a name server of the network may be asked each time.
            sleep(NAME_CHECK_INTERVAL + started.elapsed() / 10).await;
        }
    }
}
