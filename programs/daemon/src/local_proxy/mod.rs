//! The ports through which programs of this machine reach the mesh: the proxy, and those of
//! `forward` and `nc`.
//!
//! ```text
//!  program ─▶ gate: who is it? ─▶ socks, http, or a fixed target ─▶ hopmesh::engine::Dialer ─▶ the mesh, or outside
//! ```
//!
//! They have their own thread, which starts with the first port. [`gate`] decides who may use them.

pub(crate) mod fuzz;
mod gate;
mod http;
mod socks;
mod tcp;
mod tunnel;
mod udp;

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::RangeInclusive;
use std::sync::Arc;

use anyhow::Context;
use hopmesh::engine::Driver;
use platform::{listeners, process};
use problem::Problem;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use wire::service::Protocol;

use gate::{Client, Gate, OwnPort, Shared};
pub(crate) use tunnel::Tunnels;

/// The usual port of SOCKS, and the next ones, so that a second node gets the same port at each
/// start.
const DEFAULT_PORTS: RangeInclusive<u16> = 1080..=1089;

/// The proxy, and the thread of all ports. Dropping it closes them, and their connections.
#[derive(Default)]
pub(crate) struct LocalProxy {
    /// Dropping the sender stops the thread.
    thread: Option<(Handle, oneshot::Sender<()>)>,
    shared: Arc<Shared>,
    /// The settings of `port`.
    settings: Option<config::Proxy>,
    port: Option<Port>,
    problem: Option<Problem>,
}

/// The open port of the proxy.
struct Port {
    listener: TcpListener,
    _claim: Arc<OwnPort>,
    /// Dropping the sender closes the connections.
    _stop: oneshot::Sender<()>,
}

impl LocalProxy {
    /// Opens, changes or closes the proxy as the configuration says. A change closes its
    /// connections, because their users may no longer be allowed.
    pub(crate) fn configure(&mut self, driver: &Driver) {
        let settings = &driver.settings().proxy;
        if self.settings.as_ref() == Some(settings) && self.problem.is_none() {
            return;
        }

        let before = self
            .settings
            .replace(settings.clone())
            .and_then(|before| before.listen);
        let stays = settings.listen == before || settings.listen == self.address();
        if !stays {
            // Close the old port first, because the new address may overlap with it.
            self.port = None;
        }
        let listener = match (self.port.take(), settings.listen) {
            (Some(port), _) => Ok(port.listener),
            (None, Some(address)) => platform::proxy::listen(address, None),
            (None, None) if driver.is_userspace() => listen_at_default(),
            (None, None) => return self.problem = None,
        };

        let served = listener.and_then(|listener| self.serve(listener, driver));
        self.problem = served.err().map(|error| {
            let address = driver.settings().proxy.listen.map(|it| it.to_string());
            let problem = Problem::ProxyCannotListen {
                address: address.unwrap_or_else(|| "127.0.0.1".to_owned()),
                reason: error.to_string(),
            };
            tracing::warn!("{problem}");
            problem
        });
    }

    fn serve(&mut self, listener: TcpListener, driver: &Driver) -> io::Result<()> {
        let callers = driver.services.proxy().callers();
        let allow = driver.settings().proxy.allow.clone();
        let gate = Gate::of_proxy(driver.dialer(), self.shared.clone(), callers, allow);
        let claim = gate.claim((Protocol::Tcp, listener.local_addr()?.port()));
        let runtime = self.runtime()?;
        let _entered = runtime.enter();
        let accepting = tokio::net::TcpListener::from_std(listener.try_clone()?)?;
        let (stop, stopped) = oneshot::channel();
        runtime.spawn(async move {
            tokio::select! {
                () = tcp::accept_all(&accepting, &gate, |stream, client| serve_client(stream, client, gate.clone())) => {}
                _ = stopped => {}
            }
        });
        tracing::info!(address = %listener.local_addr()?, "the proxy is running");
        self.port = Some(Port {
            listener,
            _claim: claim,
            _stop: stop,
        });
        Ok(())
    }

    /// The means to open further ports for the user `caller`.
    pub(crate) fn tunnels(
        &mut self,
        driver: &Driver,
        caller: Option<u32>,
        allow: Vec<String>,
    ) -> io::Result<Tunnels> {
        let users = allow
            .into_iter()
            .chain(caller.map(|uid| uid.to_string()))
            .collect();
        Ok(Tunnels {
            runtime: self.runtime()?,
            gate: Gate::of_tunnel(driver.dialer(), self.shared.clone(), users),
        })
    }

    /// The address of the proxy, if it runs.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.port.as_ref()?.listener.local_addr().ok()
    }

    /// Why the proxy does not run although it should, or does not have its usual port.
    pub(crate) fn problem(&self) -> Option<Problem> {
        self.problem.clone().or_else(|| self.usual_port_problem())
    }

    /// Reports another user at the usual port, unless the owner has chosen a port.
    fn usual_port_problem(&self) -> Option<Problem> {
        let port = *DEFAULT_PORTS.start();
        if self.settings.as_ref()?.listen.is_some() || self.address()?.port() == port {
            return None;
        }

        let trusted = [0, process::effective_uid()];
        let mut sockets = listeners::list(Protocol::Tcp).ok()?.into_iter();
        let other = sockets.find(|it| it.address.port() == port && !trusted.contains(&it.uid))?;
        let user = listeners::user_name(other.uid);
        Some(Problem::ProxyPortTaken { port, user })
    }

    fn runtime(&mut self) -> io::Result<Handle> {
        if let Some((handle, _)) = &self.thread {
            return Ok(handle.clone());
        }
        let runtime = Builder::new_current_thread()
            .enable_io()
            .enable_time()
            .build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        std::thread::Builder::new()
            .name("local-proxy".to_owned())
            .spawn(move || {
                let _dropped = runtime.block_on(stopped);
                // Do not wait for unanswered name lookups.
                runtime.shutdown_background();
            })?;
        self.thread = Some((handle.clone(), stop));
        Ok(handle)
    }
}

fn listen_at_default() -> io::Result<TcpListener> {
    let listen = |port| platform::proxy::listen((Ipv4Addr::LOCALHOST, port).into(), None);
    let listener = DEFAULT_PORTS
        .into_iter()
        .find_map(|port| listen(port).ok())
        .map_or_else(|| listen(0), Ok)?;
    let usual = *DEFAULT_PORTS.start();
    let port = listener.local_addr()?.port();
    if port != usual {
        tracing::warn!(
            "another program has port {usual}: tell your programs that the proxy is at port {port}"
        );
    }
    Ok(listener)
}

/// Serves one connection to the proxy. Its first byte tells the protocol.
async fn serve_client(stream: TcpStream, client: Client, gate: Gate) -> anyhow::Result<()> {
    let mut first = [0];
    tokio::time::timeout(tcp::REQUEST_TIMEOUT, stream.peek(&mut first)).await??;
    let client = client
        .confirm(stream.peer_addr()?, stream.local_addr()?)
        .context("too many local clients")?;
    match first {
        [fast_socks5::consts::SOCKS5_VERSION] => socks::serve(stream, client, gate).await,
        _ => http::serve(stream, client).await,
    }
}
