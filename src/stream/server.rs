//! Accepts streams from other nodes: the TCP socket and its accept loop.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use tokio::net::TcpListener;

use super::Shared;
use super::connection;
use super::limits::{ACCEPT_PAUSE, BACKLOG};
use crate::sync::lock;
use platform::clock;

/// A TCP socket that accepts streams.
pub struct StreamServer {
    listener: TcpListener,
    port: u16,
}

impl StreamServer {
    /// Listens on `local`. On `[::]`, accepts IPv4 too. Must be called in a tokio runtime.
    ///
    /// # Errors
    /// Any system error, for example if the port is in use or privileged.
    pub fn bind(local: SocketAddr) -> io::Result<Self> {
        let listener = platform::stream::listen(local, BACKLOG)?;
        let port = listener.local_addr()?.port();
        Ok(Self { listener, port })
    }

    /// Listens on every address, on `port` or otherwise on `other_port`. If `port` is 0, does not listen at all. It
    /// is normal that a port is in use or privileged, so this is only logged.
    #[must_use]
    pub fn on_port(port: u16, other_port: u16) -> Option<Self> {
        if port == 0 {
            return None;
        }
        for port in [port, other_port] {
            match Self::on_every_address(port) {
                Ok(server) => {
                    tracing::info!(port, "accepting streams over TCP");
                    return Some(server);
                }
                Err(error) => tracing::info!(port, %error, "cannot accept streams over TCP on this port"),
            }
        }
        None
    }

    fn on_every_address(port: u16) -> io::Result<Self> {
        match Self::bind((Ipv6Addr::UNSPECIFIED, port).into()) {
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
                // The kernel may have no IPv6. If the reason is another one, this attempt fails too.
                Self::bind((Ipv4Addr::UNSPECIFIED, port).into())
            }
            done => done,
        }
    }

    /// The port on which the server listens.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Accepts connections forever. Each has its own task.
    pub(super) async fn serve(self, shared: Arc<Shared>) {
        loop {
            match self.listener.accept().await {
                Ok((stream, remote)) => {
                    let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
                    let admitted = lock(&shared.ledger).accept(remote.ip(), clock::now());
                    match admitted {
                        Ok(permit) => {
                            tokio::spawn(connection::accept(Arc::clone(&shared), permit, stream, remote));
                        }
                        Err(refusal) => tracing::debug!(%remote, ?refusal, "a stream was refused"),
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}
