//! Accepts streams from other nodes: the TCP socket and its accept loop.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use problem::Problem;
use tokio::net::TcpListener;
use wire::StreamUrl;
use wire::address::is_local;

use super::connection::{self, Accepted};
use super::limits::{ACCEPT_PAUSE, BACKLOG};
use super::{Shared, tls};
use platform::clock;
use platform::sync::lock;

/// A TCP socket that accepts streams.
pub(crate) struct StreamServer {
    listener: TcpListener,
    port: u16,
    url: Option<StreamUrl>,
}

impl StreamServer {
    /// Listens as the configuration says, or else on the number of the UDP port. Also returns the
    /// problem if the URL cannot work.
    #[must_use]
    pub(crate) fn configured(
        settings: &config::Stream,
        udp_port: u16,
    ) -> (Option<Self>, Option<Problem>) {
        let Some(url) = settings.served_url() else {
            return (
                Self::on_port(settings.listen.unwrap_or(udp_port), udp_port),
                None,
            );
        };
        let port = settings.listen.unwrap_or(url.server().port);
        let (server, problem) = match Self::on_every_address(port) {
            Ok(server) => (Some(server), None),
            Err(error) => (
                Self::on_port(udp_port, udp_port),
                Some(problem(url, port, udp_port, &error)),
            ),
        };
        (
            server.map(|server| Self {
                url: Some(url.clone()),
                ..server
            }),
            problem,
        )
    }

    /// Listens on `local`. On `[::]`, accepts IPv4 too. Must be called in a tokio runtime.
    ///
    /// # Errors
    /// Any system error, for example if the port is in use or privileged.
    pub(crate) fn bind(local: SocketAddr) -> io::Result<Self> {
        let listener = platform::stream::listen(local, BACKLOG)?;
        let port = listener.local_addr()?.port();
        Ok(Self {
            listener,
            port,
            url: None,
        })
    }

    /// Listens on every address, on `port` or otherwise on `other_port`. If `port` is 0, does not
    /// listen at all. It is normal that a port is in use or privileged, so this is only logged.
    #[must_use]
    pub(crate) fn on_port(port: u16, other_port: u16) -> Option<Self> {
        if port == 0 {
            return None;
        }
        for port in [port, other_port] {
            match Self::on_every_address(port) {
                Ok(server) => {
                    tracing::info!(port, "accepting streams over TCP");
                    return Some(server);
                }
                Err(error) => {
                    tracing::info!(port, %error, "cannot accept streams over TCP on this port")
                }
            }
        }
        None
    }

    fn on_every_address(port: u16) -> io::Result<Self> {
        match Self::bind((Ipv6Addr::UNSPECIFIED, port).into()) {
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
                // The kernel may have no IPv6. If the reason is another one, this attempt fails
                // too.
                Self::bind((Ipv4Addr::UNSPECIFIED, port).into())
            }
            done => done,
        }
    }

    /// The port on which the server listens.
    #[must_use]
    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    /// Accepts connections forever. Each has its own task.
    pub(super) async fn serve(self, shared: Arc<Shared>) {
        let host = self
            .url
            .as_ref()
            .map_or("localhost", |url| &url.server().host);
        let tls = Arc::new(tls::Acceptor::new(host));

        // If the URL names another port than ours, a reverse proxy may forward the connections.
        // They then all come from its address, so the limit per address cannot apply yet.
        let is_forwarded = self
            .url
            .as_ref()
            .is_some_and(|url| url.server().port != self.port);

        loop {
            match self.listener.accept().await {
                Ok((stream, remote)) => {
                    let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
                    let local = stream.local_addr().ok();
                    let is_allowed = |local: SocketAddr| {
                        let uplinks = shared.uplinks.load();
                        uplinks.allows_between(local.ip().to_canonical(), remote.ip())
                    };
                    if !local.is_none_or(is_allowed) {
                        continue;
                    }

                    let is_proxy = is_forwarded && is_nearby(remote, local);
                    let admitted = match is_proxy {
                        true => lock(&shared.limiter).accept_proxy(clock::now()),
                        false => lock(&shared.limiter).accept(remote.ip(), clock::now()),
                    };

                    match admitted {
                        Ok(permit) => {
                            let accepted = Accepted {
                                stream,
                                remote,
                                permit,
                                is_proxy,
                            };
                            tokio::spawn(connection::accept(
                                Arc::clone(&shared),
                                Arc::clone(&tls),
                                accepted,
                            ));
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

/// Whether a connection may come from the operator's reverse proxy: on this machine, in a container
/// or in the LAN.
fn is_nearby(remote: SocketAddr, local: Option<SocketAddr>) -> bool {
    is_local(remote.ip()) || local.is_some_and(|local| local.ip().to_canonical() == remote.ip())
}

/// Why `url` cannot be served on `port`.
fn problem(url: &StreamUrl, port: u16, free_port: u16, error: &io::Error) -> Problem {
    let has_web_server = error.kind() == io::ErrorKind::AddrInUse && port == url.server().port;
    if has_web_server {
        Problem::StreamPortInUse {
            url: url.to_string(),
            path: url.path().to_owned(),
            port,
            free_port,
        }
    } else {
        Problem::StreamPortUnavailable {
            url: url.to_string(),
            port,
            reason: error.to_string(),
        }
    }
}
