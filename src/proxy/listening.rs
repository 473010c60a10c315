//! One proxied service: its sockets, each with a task on the thread that all proxied services share.

use std::collections::btree_map::{BTreeMap, Entry};
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak, mpsc};

use overlay::PublishedService;
use tokio::net::{TcpListener, UdpSocket};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use wire::service::Protocol;

use super::https::{self, Registration, Sites};
use super::limits::{CLOSE_TIMEOUT, RESOLVING_MAX};
use super::{ProxyError, Upstream, tcp, udp};
use crate::sync::Task;
use platform::host::ServiceRedirect;
use platform::proxy::{self, Obstacle, obstacle};

/// The thread that forwards all traffic. Dropping this ends its tasks.
#[derive(Debug)]
pub(super) struct Thread {
    runtime: Handle,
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
        let runtime =
            Builder::new_current_thread().enable_all().max_blocking_threads(RESOLVING_MAX).build()?;
        let (end, ended) = oneshot::channel::<()>();
        let handle = runtime.handle().clone();
        std::thread::Builder::new().name("proxy".to_owned()).spawn(move || {
            let _dropped = runtime.block_on(ended);
            // Does not wait for blocked name resolutions.
            runtime.shutdown_background();
        })?;
        Ok(Self { runtime: handle, sockets: vec![], shared: BTreeMap::new(), _end: end })
    }

    /// Opens a socket and starts its task, or shares one for HTTPS. Returns its port, and the task, which closes the
    /// socket when it is dropped.
    fn serve(
        &mut self,
        upstream: Arc<Upstream>,
        sites: Option<Arc<Sites>>,
        address: SocketAddr,
        interface: Option<&str>,
    ) -> io::Result<(u16, Arc<Task>)> {
        let shared_key = sites.is_some().then(|| (address, interface.map(str::to_owned)));
        if let Some(task) = shared_key.as_ref().and_then(|key| self.shared.get(key)?.upgrade()) {
            return Ok((address.port(), task));
        }
        let _entered = self.runtime.enter();
        let (open, closed) = mpsc::channel();
        let port;
        let task = match upstream.protocol {
            Protocol::Tcp => {
                let listen = if sites.is_some() { proxy::listen_beside_streams } else { proxy::listen };
                let socket = TcpListener::from_std(bind(&mut self.sockets, || listen(address, interface))?)?;
                port = socket.local_addr()?.port();
                let listener = Bound { socket, _open: open };
                match sites {
                    Some(sites) => tokio::spawn(https::serve(listener, sites)),
                    None => tokio::spawn(tcp::serve(listener, upstream)),
                }
            }
            Protocol::Udp => {
                let socket =
                    UdpSocket::from_std(bind(&mut self.sockets, || proxy::receive(address, interface))?)?;
                port = socket.local_addr()?.port();
                tokio::spawn(udp::serve(Arc::new(Bound { socket, _open: open }), upstream))
            }
        };
        let task = Arc::new(Task(task));
        self.sockets.retain(|socket| socket.closed.try_recv() == Err(mpsc::TryRecvError::Empty));
        self.sockets.push(OpenSocket { task: Arc::downgrade(&task), closed });
        self.shared.retain(|_, task| task.strong_count() > 0);
        self.shared.extend(shared_key.map(|key| (key, Arc::downgrade(&task))));
        Ok((port, task))
    }
}

/// Opens a socket. If its port is in use, waits for the sockets whose task was dropped, and tries once more.
fn bind<T>(sockets: &mut Vec<OpenSocket>, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    match open() {
        Err(error) if obstacle(&error) == Obstacle::InUse => {}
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
    /// Whether it listens on other ports, to which the host redirects `port`.
    pub(super) is_redirected: bool,
    pub(super) upstream: Arc<Upstream>,
    /// Present if it is served with HTTPS.
    pub(super) site: Option<Registration>,
    /// Why it does not listen on all addresses.
    pub(super) problem: Option<String>,
    /// The port and the task of each socket, by its address and the interface that it accepts traffic from.
    sockets: BTreeMap<(IpAddr, Option<String>), (u16, Arc<Task>)>,
}

impl ProxiedService {
    pub(super) fn new(published: &PublishedService, upstream: Upstream) -> Self {
        Self {
            port: published.port,
            is_redirected: published.proxies_loopback,
            upstream: Arc::new(upstream),
            site: None,
            problem: None,
            sockets: BTreeMap::new(),
        }
    }

    /// Whether it has the protocol, port and target of a service.
    pub(super) fn is_for(&self, published: &PublishedService) -> bool {
        (self.upstream.protocol, self.port) == (published.protocol, published.port)
            && published.target.as_ref() == Some(&self.upstream.target)
            && published.is_https() == self.site.is_some()
            && published.proxies_loopback == self.is_redirected
    }

    /// The redirects that clients need to reach it.
    pub(super) fn redirects(&self) -> impl Iterator<Item = ServiceRedirect> {
        self.sockets.iter().filter(|_| self.is_redirected).map(|((ip, _), (port, _))| ServiceRedirect {
            protocol: self.upstream.protocol,
            published: SocketAddr::new(*ip, self.port),
            port: *port,
        })
    }

    /// Listens on exactly these addresses, with one socket per interface. Sockets that are already open stay open.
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
                let Entry::Vacant(entry) = self.sockets.entry((*ip, interface.clone())) else { continue };
                let sites = self.site.as_ref().map(|site| site.sites.clone());
                match thread.serve(self.upstream.clone(), sites, address, interface.as_deref()) {
                    // A redirect leads to the same port on all interfaces.
                    Ok(socket) => address.set_port(entry.insert(socket).0),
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
