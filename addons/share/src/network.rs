//! The socket of a process, with QUIC and the DHT on it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use dht::{Client, Event, Operation, Output};
use futures_util::future::join_all;
use quinn::{Endpoint, EndpointConfig, TokioRuntime};
use tokio::sync::{Notify, mpsc};
use tokio::task::spawn_local;
use tokio::time::{sleep_until, timeout};

use crate::limits::{CLOSE_TIMEOUT, DATAGRAM_BYTES_MAX, DHT_RETRY, QUEUE_MAX, RESOLVE_TIMEOUT};
use crate::message::RendezvousId;
use crate::socket::Socket;

pub(crate) struct Network {
    pub(crate) socket: Arc<Socket>,
    pub(crate) endpoint: Endpoint,
    pub(crate) dht: Rc<Dht>,
}

impl Network {
    /// Binds a UDP port; 0 means any. Nothing is sent until the first use.
    pub(crate) fn new(port: u16, bootstrap: &Bootstrap) -> io::Result<Rc<Self>> {
        let (sender, krpc) = mpsc::channel(QUEUE_MAX);
        let socket = Arc::new(Socket::bind(port, sender)?);
        let mut config = EndpointConfig::default();
        // QUIC's fixed bit distinguishes its packets from our messages. The payload size also
        // limits the buffer for KRPC.
        config
            .grease_quic_bit(false)
            .max_udp_payload_size(DATAGRAM_BYTES_MAX)
            .map_err(io::Error::other)?;
        let endpoint = Endpoint::new_with_abstract_socket(
            config,
            None,
            socket.clone(),
            Arc::new(TokioRuntime),
        )?;
        let dht = Rc::new(Dht {
            client: Client::new(sdk::random()).into(),
            operations: RefCell::default(),
            changed: Notify::new(),
            hosts: bootstrap.hosts.clone().into(),
            resolved_at: Cell::default(),
        });
        spawn_local(dht.clone().run(socket.clone(), krpc));
        Ok(Rc::new(Self {
            socket,
            endpoint,
            dht,
        }))
    }

    /// Closes all connections, so that their other ends need not wait for a timeout.
    pub(crate) async fn close(&self) {
        self.endpoint.close(0u32.into(), b"");
        let _unanswered = timeout(CLOSE_TIMEOUT, self.endpoint.wait_idle()).await;
    }
}

// The option that selects a DHT. A doc comment would replace the help text of the command.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Bootstrap {
    /// DHT nodes to contact first [default: BitTorrent's well-known nodes; for the agent, those
    /// of its node]
    #[arg(
        long = "bootstrap",
        env = "HOPMESH_BOOTSTRAP",
        value_name = "HOST:PORT",
        value_delimiter = ','
    )]
    #[arg(default_values = dht::ROUTERS, hide_default_value = true, value_parser = host_and_port)]
    hosts: Vec<String>,
}

impl Bootstrap {
    pub(crate) fn is_default(&self) -> bool {
        self.hosts == dht::ROUTERS
    }
}

/// The DHT client, and its operations.
pub(crate) struct Dht {
    client: RefCell<Client>,
    operations: RefCell<BTreeMap<Operation, mpsc::Sender<Event>>>,
    changed: Notify,
    /// The bootstrap nodes. They may be replaced before the first use.
    pub(crate) hosts: RefCell<Vec<String>>,
    resolved_at: Cell<Option<Instant>>,
}

/// The events of an operation. Dropping it cancels the operation.
pub(crate) struct Events {
    dht: Rc<Dht>,
    operation: Operation,
    /// It closes after [`Event::Done`].
    pub(crate) receiver: mpsc::Receiver<Event>,
}

impl Dht {
    /// Resolves and adds the bootstrap nodes, unless other nodes answer. A slow name is added
    /// later.
    pub(crate) async fn bootstrap(self: &Rc<Self>) {
        let is_recent = self
            .resolved_at
            .get()
            .is_some_and(|time| time.elapsed() < DHT_RETRY);
        if is_recent || !self.client.borrow().nodes().is_empty() {
            return;
        }
        self.resolved_at.set(Some(Instant::now()));
        let resolve = |host: &String| {
            let dht = self.clone();
            let host = host.clone();
            spawn_local(async move {
                let nodes = ipv4(tokio::net::lookup_host(host).await.into_iter().flatten());
                dht.with(|client| client.add_nodes(&nodes));
            })
        };
        let lookups = join_all(self.hosts.borrow().iter().map(resolve));
        let _slow = timeout(RESOLVE_TIMEOUT, lookups).await;
    }

    pub(crate) fn start(self: &Rc<Self>, start: impl FnOnce(&mut Client) -> Operation) -> Events {
        let operation = self.with(start);
        let (sender, receiver) = mpsc::channel(QUEUE_MAX);
        self.operations.borrow_mut().insert(operation, sender);
        Events {
            dht: self.clone(),
            operation,
            receiver,
        }
    }

    /// Runs a write to its end. Returns whether any node has stored it.
    pub(crate) async fn write(
        self: &Rc<Self>,
        start: impl FnOnce(&mut Client) -> Operation,
    ) -> bool {
        let mut events = self.start(start);
        matches!(
            events.receiver.recv().await,
            Some(Event::Done { stored: 1.. })
        )
    }

    pub(crate) fn with<T>(&self, call: impl FnOnce(&mut Client) -> T) -> T {
        self.changed.notify_one();
        call(&mut self.client.borrow_mut())
    }

    async fn run(
        self: Rc<Self>,
        socket: Arc<Socket>,
        mut krpc: mpsc::Receiver<(SocketAddrV4, Vec<u8>)>,
    ) {
        loop {
            let deadline = self.drain(&socket);
            tokio::select! {
                Some((from, datagram)) = krpc.recv() => self.client.borrow_mut().handle_datagram(from, &datagram, Instant::now()),
                () = self.changed.notified() => {}
                () = sleep_until(deadline.unwrap_or_else(Instant::now).into()), if deadline.is_some() => {}
            }
        }
    }

    /// Handles all outputs, and returns the next deadline.
    fn drain(&self, socket: &Socket) -> Option<Instant> {
        let mut client = self.client.borrow_mut();
        let mut operations = self.operations.borrow_mut();
        loop {
            match client.poll_output(Instant::now()) {
                Output::Send { to, datagram } => socket.send(to.into(), &datagram),
                Output::Event(operation, event) => {
                    let is_last = matches!(event, Event::Done { .. });
                    let _full = operations
                        .get(&operation)
                        .map(|events| events.try_send(event).is_err());
                    if is_last {
                        operations.remove(&operation);
                    }
                }
                Output::Reflexive(address) => {
                    tracing::debug!("the DHT sees this machine at {address}")
                }
                Output::Wait(deadline) => return deadline,
            }
        }
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        self.dht.operations.borrow_mut().remove(&self.operation);
        self.dht.with(|client| client.cancel(self.operation));
    }
}

/// The place in the DHT where visitors leave their addresses for an owner.
pub(crate) fn mailbox(id: &RendezvousId) -> dht::Id {
    dht::Id::of(&[b"hopshare1 mailbox", id])
}

/// The addresses that the DHT can use.
pub(crate) fn ipv4(nodes: impl IntoIterator<Item = SocketAddr>) -> Vec<SocketAddrV4> {
    let as_ipv4 = |node| {
        if let SocketAddr::V4(node) = node {
            Some(node)
        } else {
            None
        }
    };
    nodes.into_iter().filter_map(as_ipv4).collect()
}

fn host_and_port(text: &str) -> Result<String, &'static str> {
    let is_valid = text
        .rsplit_once(':')
        .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected a host and a port, like dht.example:6881")
}
