//! One proxied service: its sockets, each with a task on the thread that all proxied services
//! share.

use std::collections::btree_map::{BTreeMap, Entry};
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak, mpsc};

use overlay::{PublishedService, Target};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use wire::service::Protocol;

use super::https::{self, Registration, Sites};
use super::limits::{CLOSE_TIMEOUT, RESOLVING_MAX};
use super::socket::{TcpListener, UdpSocket};
use super::{Common, Destination, ProxyError, Upstream, tcp, udp};
use crate::net::Network;
use crate::stack::Stack;
use crate::sync::Task;
use platform::host::ServiceRedirect;
use platform::proxy::{self, Obstacle, obstacle};

/// The thread that forwards all traffic. Dropping this ends its tasks.
#[derive(Debug)]
pub(super) struct Thread {
    pub(super) runtime: Handle,
    sockets: Vec<OpenSocket>,
    /// The sockets for HTTPS, by address and interface. All services on a port share them.
    shared: BTreeMap<(SocketAddr, Option<String>), Weak<Task>>,
    _end: oneshot::Sender<()>,
}

/// A socket that may still be open, even if its task has been dropped.
#[derive(Debug)]
struct OpenSocket {
    task: Weak<Task>,
    /// Disconnects when the socket is closed.
    closed: mpsc::Receiver<Infallible>,
}

/// A socket that signals when its port is free again.
pub(super) struct Bound<S> {
    pub(super) socket: S,
    /// Dropped after the socket.
    _open: mpsc::Sender<Infallible>,
}

impl Thread {
    pub(super) fn start() -> io::Result<Self> {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(RESOLVING_MAX)
            .build()?;
        let (end, ended) = oneshot::channel::<()>();
        let handle = runtime.handle().clone();
        std::thread::Builder::new()
            .name("proxy".to_owned())
            .spawn(move || {
                let _dropped = runtime.block_on(ended);
                // Does not wait for blocked name resolutions.
                runtime.shutdown_background();
            })?;
        Ok(Self {
            runtime: handle,
            sockets: vec![],
            shared: BTreeMap::new(),
            _end: end,
        })
    }

    /// Opens a socket and starts its task, or shares one for HTTPS. Returns its port, and the task,
    /// which closes the socket when it is dropped.
    fn serve(
        &mut self,
        upstream: Arc<Upstream>,
        sites: Option<Arc<Sites>>,
        address: SocketAddr,
        interface: Option<&str>,
    ) -> io::Result<(u16, Arc<Task>)> {
        // All HTTPS services on a port share one socket, which lasts while any of them uses it.
        let shared_key = sites
            .is_some()
            .then(|| (address, interface.map(str::to_owned)));
        if let Some(task) = shared_key
            .as_ref()
            .and_then(|key| self.shared.get(key)?.upgrade())
        {
            return Ok((address.port(), task));
        }

        // The new socket must register with the proxy's runtime, not with the caller's.
        let runtime = self.runtime.clone();
        let _entered = runtime.enter();
        let network = upstream.common.dialer.network().clone();
        let (port, task) = match upstream.protocol {
            Protocol::Tcp => {
                let open = || listen(&network, address, interface, sites.is_some());
                let (socket, port) = bind(&mut self.sockets, open)?;
                let task = match sites {
                    Some(sites) => self.spawn(socket, |socket| https::serve(socket, sites)),
                    None => self.spawn(socket, |socket| tcp::serve(socket, upstream)),
                };
                (port, task)
            }
            Protocol::Udp => {
                let (socket, port) =
                    bind(&mut self.sockets, || receive(&network, address, interface))?;
                (
                    port,
                    self.spawn(socket, |socket| udp::serve(Arc::new(socket), upstream)),
                )
            }
        };

        self.shared.retain(|_, task| task.strong_count() > 0);
        self.shared
            .extend(shared_key.map(|key| (key, Arc::downgrade(&task))));
        Ok((port, task))
    }

    /// Starts the tasks that continue the traffic which the stack receives for other addresses than
    /// its own.
    pub(super) fn serve_gateway(
        &mut self,
        stack: &Stack,
        destination: &Destination,
        common: &Arc<Common>,
    ) -> io::Result<[Arc<Task>; 2]> {
        let (listener, socket) = stack.forwarded()?;
        let upstream =
            |protocol| Arc::new(Upstream::new(protocol, destination.clone(), common.clone()));
        Ok([
            self.spawn(TcpListener::Stack(listener), |socket| {
                tcp::serve(socket, upstream(Protocol::Tcp))
            }),
            self.spawn(UdpSocket::Stack(socket), |socket| {
                udp::serve(Arc::new(socket), upstream(Protocol::Udp))
            }),
        ])
    }

    /// Starts the task that owns a socket.
    fn spawn<S, F>(&mut self, socket: S, serve: impl FnOnce(Bound<S>) -> F) -> Arc<Task>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (open, closed) = mpsc::channel();
        let task = Arc::new(Task(self.runtime.spawn(serve(Bound {
            socket,
            _open: open,
        }))));
        self.sockets
            .retain(|socket| socket.closed.try_recv() == Err(mpsc::TryRecvError::Empty));
        self.sockets.push(OpenSocket {
            task: Arc::downgrade(&task),
            closed,
        });
        task
    }
}

/// Opens a TCP socket, and returns it with its port.
fn listen(
    network: &Network,
    address: SocketAddr,
    interface: Option<&str>,
    is_https: bool,
) -> io::Result<(TcpListener, u16)> {
    if let Network::Stack(stack) = network {
        return Ok((
            TcpListener::Stack(stack.listen(address.port())?),
            address.port(),
        ));
    }
    let listen = if is_https {
        proxy::listen_beside_streams
    } else {
        proxy::listen
    };
    let socket = tokio::net::TcpListener::from_std(listen(address, interface)?)?;
    let port = socket.local_addr()?.port();
    Ok((TcpListener::System(socket), port))
}

/// Opens a UDP socket, and returns it with its port.
fn receive(
    network: &Network,
    address: SocketAddr,
    interface: Option<&str>,
) -> io::Result<(UdpSocket, u16)> {
    if let Network::Stack(stack) = network {
        return Ok((
            UdpSocket::Stack(stack.bind(address.port())?),
            address.port(),
        ));
    }
    let socket = tokio::net::UdpSocket::from_std(proxy::receive(address, interface)?)?;
    let local = socket.local_addr()?;
    Ok((UdpSocket::System(socket, local), local.port()))
}

/// Opens a socket. If its port is in use, waits for the sockets whose task was dropped, and tries
/// once more.
fn bind<T>(sockets: &mut Vec<OpenSocket>, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    match open() {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
        outcome => return outcome,
    }
    for closing in sockets.extract_if(.., |socket| socket.task.strong_count() == 0) {
        let _closed_or_late = closing.closed.recv_timeout(CLOSE_TIMEOUT);
    }
    open()
}

/// A service that is forwarded to a target.
#[derive(Debug)]
pub(super) struct ProxiedService {
    pub(super) port: u16,
    pub(super) target: Target,
    sends_proxy_header: bool,
    /// Whether its target is the server at the same port of this machine. All services on that port
    /// share it.
    pub(super) is_shared: bool,
    /// Whether it listens on other ports, to which the host redirects `port`.
    pub(super) is_redirected: bool,
    pub(super) upstream: Arc<Upstream>,
    /// Present if it is served with HTTPS.
    pub(super) site: Option<Registration>,
    /// Why it does not listen on all addresses.
    pub(super) problem: Option<String>,
    /// The port and the task of each socket, by its address and the interface that it accepts
    /// traffic from.
    sockets: BTreeMap<(IpAddr, Option<String>), (u16, Arc<Task>)>,
}

impl ProxiedService {
    pub(super) fn new(published: &PublishedService, target: Target, common: Arc<Common>) -> Self {
        let header_port = published.sends_proxy_header.then_some(published.port);
        let destination = Destination::Server {
            target: target.clone(),
            header_port,
        };
        Self {
            port: published.port,
            target,
            sends_proxy_header: published.sends_proxy_header,
            is_shared: published.proxies_loopback,
            is_redirected: published.proxies_loopback
                && !common.is_on_stack()
                && proxy::HAS_REDIRECTS,
            upstream: Arc::new(Upstream::new(published.protocol, destination, common)),
            site: None,
            problem: None,
            sockets: BTreeMap::new(),
        }
    }

    /// Whether it has the protocol, port and target of a service.
    pub(super) fn is_for(&self, published: &PublishedService) -> bool {
        (self.upstream.protocol, self.port) == (published.protocol, published.port)
            && published.target.as_ref() == Some(&self.target)
            && published.is_https() == self.site.is_some()
            && published.proxies_loopback == self.is_shared
            && published.sends_proxy_header == self.sends_proxy_header
    }

    /// Whether it stands in for the server at its port, and has a socket of the system at this
    /// address.
    pub(super) fn occupies(&self, protocol: Protocol, address: SocketAddr) -> bool {
        let is_at = |((ip, _), (port, _)): (&(IpAddr, _), &(u16, _))| {
            (*ip, *port) == (address.ip(), address.port())
        };
        // On the node's own stack, its address is the unspecified one.
        let is_of_system = !address.ip().is_unspecified();
        self.is_shared
            && self.upstream.protocol == protocol
            && is_of_system
            && self.sockets.iter().any(is_at)
    }

    /// The redirects that clients need to reach it.
    pub(super) fn redirects(&self) -> impl Iterator<Item = ServiceRedirect> {
        let redirected = self.is_redirected.then_some(&self.sockets);
        redirected
            .into_iter()
            .flatten()
            .map(|((ip, _), (port, _))| ServiceRedirect {
                protocol: self.upstream.protocol,
                published: SocketAddr::new(*ip, self.port),
                port: *port,
            })
    }

    /// Listens on exactly these addresses, with one socket per interface. Sockets that are already
    /// open stay open.
    pub(super) fn listen(
        &mut self,
        thread: &mut Thread,
        addresses: &[IpAddr],
        interfaces: &[Option<String>],
    ) -> Result<(), ProxyError> {
        self.sockets.retain(|(ip, _), _| addresses.contains(ip));
        for ip in addresses {
            let mut address = SocketAddr::new(*ip, if self.is_redirected { 0 } else { self.port });
            for interface in interfaces {
                let Entry::Vacant(entry) = self.sockets.entry((*ip, interface.clone())) else {
                    continue;
                };

                let sites = self.site.as_ref().map(|site| site.sites.clone());
                match thread.serve(self.upstream.clone(), sites, address, interface.as_deref()) {
                    // A redirect leads to the same port on all interfaces.
                    Ok(socket) => address.set_port(entry.insert(socket).0),
                    Err(error)
                        if error.kind() == io::ErrorKind::AddrInUse
                            && self.upstream.common.is_on_stack() =>
                    {
                        return Err(ProxyError::InUseOnStack(self.port));
                    }
                    Err(error) => match obstacle(&error) {
                        Obstacle::NoFamily => {}
                        Obstacle::InUse if self.site.is_some() => {
                            return Err(ProxyError::HttpsInUse(self.port));
                        }
                        Obstacle::NotPermitted if self.site.is_some() => {
                            return Err(ProxyError::HttpsNotPermitted(self.port));
                        }
                        Obstacle::InUse => return Err(ProxyError::InUse(address)),
                        Obstacle::NotPermitted => return Err(ProxyError::NotPermitted(address)),
                        Obstacle::Other => return Err(ProxyError::Os(address, error)),
                    },
                }
            }
        }
        Ok(())
    }
}
