//! The sockets of the proxy, each with a task on the thread that all proxied services share.

use std::collections::btree_map::{BTreeMap, Entry};
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak, mpsc};

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use wire::service::Protocol;

use super::https::{self, Sites, redirect};
use super::limits::{CLOSE_TIMEOUT, RESOLVING_MAX};
use super::socket::{TcpListener, UdpSocket};
use super::{Common, Destination, Upstream, tcp, udp};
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
    /// The sockets for HTTPS. All services on a port share them.
    shared: BTreeMap<(SocketAddr, Entrance), Weak<Task>>,
    _end: oneshot::Sender<()>,
}

/// Where the clients of a socket come from.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Entrance {
    /// This interface, or any.
    Interface(Option<String>),
    /// A bridge of containers. A new bridge with the same name has another index, and needs another
    /// socket.
    Bridge { name: String, index: u32 },
}

/// The way in which a socket serves its clients.
#[derive(Debug, Clone)]
pub(super) enum Server {
    /// Forwards their bytes or datagrams.
    Plain(Arc<Upstream>),
    Https(Arc<Sites>),
    /// Sends them from HTTP to HTTPS.
    Redirects(Arc<Sites>),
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
        server: Server,
        network: &Network,
        address: SocketAddr,
        entrance: &Entrance,
    ) -> io::Result<(u16, Arc<Task>)> {
        // All HTTPS services on a port share one socket, which lasts while any of them uses it.
        let is_https = matches!(server, Server::Https(_));
        let shared_key = is_https.then(|| (address, entrance.clone()));
        if let Some(task) = shared_key
            .as_ref()
            .and_then(|key| self.shared.get(key)?.upgrade())
        {
            return Ok((address.port(), task));
        }

        // The new socket must register with the proxy's runtime, not with the caller's.
        let runtime = self.runtime.clone();
        let _entered = runtime.enter();
        let listen = || listen(network, address, entrance, is_https);
        let (port, task) = match server {
            Server::Plain(upstream) if upstream.protocol == Protocol::Udp => {
                let open = || receive(network, address, entrance.interface());
                let (socket, port) = bind(&mut self.sockets, open)?;
                let serve = |socket| udp::serve(Arc::new(socket), upstream);
                (port, self.spawn(socket, serve))
            }
            Server::Plain(upstream) => {
                let (socket, port) = bind(&mut self.sockets, listen)?;
                (port, self.spawn(socket, |it| tcp::serve(it, upstream)))
            }
            Server::Https(sites) => {
                let (socket, port) = bind(&mut self.sockets, listen)?;
                (port, self.spawn(socket, |it| https::serve(it, sites)))
            }
            Server::Redirects(sites) => {
                let (socket, port) = bind(&mut self.sockets, listen)?;
                (port, self.spawn(socket, |it| redirect::serve(it, sites)))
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

impl Entrance {
    fn interface(&self) -> Option<&str> {
        match self {
            Self::Interface(name) => name.as_deref(),
            Self::Bridge { name, .. } => Some(name),
        }
    }
}

/// Opens a TCP socket, and returns it with its port.
fn listen(
    network: &Network,
    address: SocketAddr,
    entrance: &Entrance,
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
    let socket = tokio::net::TcpListener::from_std(listen(address, entrance.interface())?)?;
    let port = socket.local_addr()?.port();
    Ok(match entrance {
        Entrance::Interface(_) => (TcpListener::System(socket), port),
        Entrance::Bridge { .. } => (TcpListener::Containers(socket), port),
    })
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

/// The sockets behind one port of the mesh addresses.
#[derive(Debug)]
pub(super) struct Sockets {
    pub(super) port: u16,
    /// Whether they listen on other ports, to which the host redirects `port`.
    pub(super) is_redirected: bool,
    /// The port and the task of each socket.
    open: BTreeMap<(IpAddr, Entrance), (u16, Arc<Task>)>,
}

impl Sockets {
    pub(super) fn new(port: u16, is_redirected: bool) -> Self {
        Self {
            port,
            is_redirected,
            open: BTreeMap::new(),
        }
    }

    /// Listens on exactly these addresses, with one socket for each entrance. Sockets that are
    /// already open stay open.
    pub(super) fn listen(
        &mut self,
        thread: &mut Thread,
        server: &Server,
        network: &Network,
        addresses: &[IpAddr],
        entrances: &[Entrance],
    ) -> Result<(), (SocketAddr, io::Error)> {
        self.open
            .retain(|(ip, entrance), _| addresses.contains(ip) && entrances.contains(entrance));

        for ip in addresses {
            let mut address = SocketAddr::new(*ip, if self.is_redirected { 0 } else { self.port });
            for entrance in entrances {
                let socket = match self.open.entry((*ip, entrance.clone())) {
                    Entry::Occupied(entry) => entry.into_mut(),
                    Entry::Vacant(entry) => {
                        match thread.serve(server.clone(), network, address, entrance) {
                            Ok(socket) => entry.insert(socket),
                            Err(error) if obstacle(&error) == Obstacle::NoFamily => continue,
                            // The bridge may be gone already, and members do not need it.
                            Err(_) if matches!(entrance, Entrance::Bridge { .. }) => continue,
                            Err(error) => return Err((address, error)),
                        }
                    }
                };
                // A redirect leads to the same port on all interfaces.
                address.set_port(socket.0);
            }
        }
        Ok(())
    }

    pub(super) fn close(&mut self) {
        self.open.clear();
    }

    /// The address of each socket.
    pub(super) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let sockets = self.open.iter();
        sockets.map(|((ip, _), (port, _))| SocketAddr::new(*ip, *port))
    }

    /// The redirects that clients need to reach them.
    pub(super) fn redirects(&self, protocol: Protocol) -> impl Iterator<Item = ServiceRedirect> {
        let redirected = self.is_redirected.then(|| self.addresses());
        let redirect = move |address: SocketAddr| ServiceRedirect {
            protocol,
            published: SocketAddr::new(address.ip(), self.port),
            port: address.port(),
        };
        redirected.into_iter().flatten().map(redirect)
    }
}
