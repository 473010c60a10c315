//! TCP listeners. A program never listens on all addresses: only a mesh address proves the identity
//! of a client.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::sync::Arc;

use platform::descriptor_store::{self, DescriptorStore, Inherited};
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;

use crate::Node;
use crate::limits::{BACKLOG, BIND_RETRY, RETRY};

/// Listens on an address, even if no interface has it yet.
///
/// # Errors
/// If the port is in use, or the address family is off.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM.nonblocking(),
        None,
    )?;
    socket.set_reuse_address(true)?;
    socket.set_tcp_nodelay(true)?;
    // Linux applies this option to IPv6 sockets too.
    socket.set_freebind_v4(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// Opens listeners that systemd keeps while the service restarts, so that no other user can take
/// their ports. The unit needs `FileDescriptorStoreMax`. Dropping it releases the ports of the
/// previous run that were not opened again.
#[derive(Debug)]
pub struct KeptPorts {
    inherited: Inherited,
    store: Option<DescriptorStore>,
}

impl KeptPorts {
    /// Takes the listeners of the previous run. A run opens at most `count`.
    ///
    /// # Errors
    /// If the process lacks resources.
    pub fn inherit(count: usize) -> io::Result<Self> {
        Ok(Self {
            inherited: descriptor_store::inherit(),
            // Each new listener may replace an old one.
            store: DescriptorStore::open(2 * count)?,
        })
    }

    /// Like [`bind`].
    ///
    /// # Errors
    /// The same.
    pub fn bind(&mut self, address: SocketAddr) -> io::Result<TcpListener> {
        // A colon separates names.
        let name = address.to_string().replace(':', "_");
        if let Some(kept) = self.inherited.remove(&name) {
            let listener = std::net::TcpListener::from(kept);
            listener.set_nonblocking(true)?;
            return TcpListener::from_std(listener);
        }

        let listener = bind(address)?;
        if let Some(store) = &self.store {
            store.add(&name, Arc::new(listener.as_fd().try_clone_to_owned()?));
        }
        Ok(listener)
    }
}

impl Drop for KeptPorts {
    fn drop(&mut self) {
        if let Some(store) = self.store.take() {
            self.inherited.keys().for_each(|name| store.remove(name));
            store.close();
        }
    }
}

/// Calls `serve` for each connection, in a task of its own.
pub async fn accept(listener: TcpListener, serve: impl AsyncFn(TcpStream) + Clone + 'static) {
    loop {
        let serve = serve.clone();
        match listener.accept().await {
            Ok((stream, _)) => drop(spawn_local(async move { serve(stream).await })),
            Err(_out_of_descriptors) => sleep(RETRY).await,
        }
    }
}

/// Like [`accept`], on a port of this node's mesh addresses. Follows changes of the addresses.
pub async fn listen_on_mesh(
    node: Node,
    port: u16,
    serve: impl AsyncFn(TcpStream) + Clone + 'static,
) {
    // Dropping a set ends its task.
    let mut listeners = BTreeMap::<IpAddr, JoinSet<()>>::new();
    let mut changes = node.changes();

    loop {
        if let Ok(own) = node.grants("").await {
            let listen = |address: IpAddr| {
                let mut task = listeners.remove(&address).unwrap_or_default();
                if task.is_empty() {
                    task.spawn_local(listen((address, port).into(), serve.clone()));
                }
                (address, task)
            };
            listeners = own
                .addresses
                .iter()
                .filter_map(|address| address.parse().ok())
                .map(listen)
                .collect();
        }

        if changes.changed().await.is_err() {
            return;
        }
    }
}

async fn listen(address: SocketAddr, serve: impl AsyncFn(TcpStream) + Clone + 'static) {
    loop {
        match bind(address) {
            Ok(listener) => return accept(listener, serve).await,
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                tracing::warn!(
                    "another program listens on {address}: find it with `ss -tlnp`, and stop it"
                );
            }
            Err(error) => return tracing::warn!(%error, "cannot listen on {address}"),
        }
        sleep(BIND_RETRY).await;
    }
}
