//! One proxied service: its sockets, each with a task on the thread that all proxied services share.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::mpsc;

use overlay::Target;
use tokio::net::{TcpListener, UdpSocket};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use wire::service::Protocol;

use super::connection_limit::ConnectionLimit;
use super::counters::Counters;
use super::limits::{
    ASSOCIATIONS_PER_SERVICE_MAX, CLOSE_TIMEOUT, CONNECTIONS_PER_SERVICE_MAX, RESOLVING_MAX,
};
use super::tcp::{self, Connections};
use super::udp::{self, Associations};
use super::{Common, Presence, ProxyError};
use platform::proxy::{self, Obstacle, obstacle};

/// The thread that forwards all traffic. Dropping this ends its tasks.
#[derive(Debug)]
pub(super) struct Thread {
    runtime: Handle,
    /// Sockets that are being closed. Each entry disconnects when its socket is closed.
    closing: mpsc::Receiver<Closing>,
    closer: mpsc::Sender<Closing>,
    _end: oneshot::Sender<()>,
}

/// Disconnects when a socket is closed; never carries a message.
type Closing = mpsc::Receiver<std::convert::Infallible>;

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
        let (closer, closing) = mpsc::channel();
        Ok(Self { runtime: handle, closing, closer, _end: end })
    }

    /// Opens a socket. If its port is in use, waits for closing sockets and tries once more.
    fn bind<T>(&self, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let closing: Vec<Closing> = match open() {
            Err(error) if obstacle(&error) == Obstacle::InUse => self.closing.try_iter().collect(),
            outcome => return outcome,
        };
        for closing in closing {
            let _closed_or_late = closing.recv_timeout(CLOSE_TIMEOUT);
        }
        open()
    }

    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, serve: impl FnOnce(Presence) -> F) -> Running {
        let (presence, gone) = mpsc::channel();
        let still_closing: Vec<Closing> = self.closing.try_iter().filter(is_open).collect();
        still_closing.into_iter().for_each(|closing| drop(self.closer.send(closing)));
        let task = self.runtime.spawn(serve(presence));
        Running { task: task.abort_handle(), gone: Some(gone), closer: self.closer.clone() }
    }
}

fn is_open(closing: &Closing) -> bool {
    closing.try_recv() == Err(mpsc::TryRecvError::Empty)
}

/// A socket and its task. Dropping this closes the socket.
#[derive(Debug)]
struct Running {
    task: AbortHandle,
    gone: Option<Closing>,
    closer: mpsc::Sender<Closing>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
        // Fails only if the thread has ended, and then all sockets are closed.
        let _no_thread = self.gone.take().map(|gone| self.closer.send(gone));
    }
}

/// Identifies a socket: its address, and the interface that it accepts traffic from.
type ListenAddress = (IpAddr, Option<String>);

/// A service that is forwarded to a target.
#[derive(Debug)]
pub(super) struct ProxiedService {
    pub(super) protocol: Protocol,
    pub(super) port: u16,
    pub(super) target: Target,
    pub(super) counters: Arc<Counters>,
    /// Why it does not listen on all addresses.
    pub(super) problem: Option<String>,
    served: Served,
    sockets: BTreeMap<ListenAddress, Running>,
}

/// The state of the connections or UDP clients.
#[derive(Debug)]
enum Served {
    Tcp(Arc<Connections>),
    Udp(Arc<Associations>),
}

impl ProxiedService {
    pub(super) fn new(protocol: Protocol, port: u16, target: Target, common: Arc<Common>) -> Self {
        let counters = Arc::<Counters>::default();
        let to = target.clone();
        let counted = counters.clone();
        let served = match protocol {
            Protocol::Tcp => Served::Tcp(Arc::new(Connections {
                target: to,
                common,
                permits: ConnectionLimit::total(CONNECTIONS_PER_SERVICE_MAX),
                counters: counted,
            })),
            Protocol::Udp => Served::Udp(Arc::new(Associations {
                target: to,
                common,
                permits: ConnectionLimit::total(ASSOCIATIONS_PER_SERVICE_MAX),
                counters: counted,
            })),
        };
        Self { protocol, port, target, counters, problem: None, served, sockets: BTreeMap::new() }
    }

    /// Whether it matches these properties of a service.
    pub(super) fn is_for(&self, protocol: Protocol, port: u16, target: &Target) -> bool {
        (self.protocol, self.port, &self.target) == (protocol, port, target)
    }

    /// Current number of connections or UDP clients.
    pub(super) fn taken(&self) -> usize {
        match &self.served {
            Served::Tcp(connections) => connections.permits.taken(),
            Served::Udp(associations) => associations.permits.taken(),
        }
    }

    /// Listens on exactly these addresses, with one socket per interface. Sockets that are already open stay open.
    pub(super) fn listen(
        &mut self,
        thread: &Thread,
        addresses: &[IpAddr],
        interfaces: &[Option<String>],
    ) -> Result<(), ProxyError> {
        self.sockets.retain(|(address, _), _| addresses.contains(address));
        for address in addresses {
            for interface in interfaces {
                let place = (*address, interface.clone());
                if self.sockets.contains_key(&place) {
                    continue;
                }
                if let Some(running) = self.open(thread, *address, interface.as_deref())? {
                    self.sockets.insert(place, running);
                }
            }
        }
        Ok(())
    }

    /// Opens one socket. Returns `None` if the machine does not support the address family.
    fn open(
        &self,
        thread: &Thread,
        address: IpAddr,
        interface: Option<&str>,
    ) -> Result<Option<Running>, ProxyError> {
        let address = SocketAddr::new(address, self.port);
        let opened = match &self.served {
            Served::Tcp(connections) => {
                thread.bind(|| proxy::listen(address, interface)).and_then(|listener| {
                    let _entered = thread.runtime.enter();
                    let listener = Arc::new(TcpListener::from_std(listener)?);
                    let connections = connections.clone();
                    Ok(thread.spawn(|presence| async move {
                        let _here = presence;
                        tcp::serve(listener, connections).await;
                    }))
                })
            }
            Served::Udp(associations) => {
                thread.bind(|| proxy::receive(address, interface)).and_then(|socket| {
                    let _entered = thread.runtime.enter();
                    let socket = Arc::new(UdpSocket::from_std(socket)?);
                    let associations = associations.clone();
                    Ok(thread.spawn(|presence| async move {
                        let _here = presence.clone();
                        udp::serve(socket, associations, presence).await;
                    }))
                })
            }
        };
        match opened {
            Ok(running) => Ok(Some(running)),
            Err(error) => match obstacle(&error) {
                Obstacle::NoFamily => Ok(None),
                Obstacle::InUse => Err(ProxyError::InUse { address }),
                Obstacle::NotPermitted => Err(ProxyError::NotPermitted { address }),
                Obstacle::Other => Err(ProxyError::Os { address, error }),
            },
        }
    }
}
