//! The socket of a process, with QUIC and the DHT on it.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use quinn::{Endpoint, EndpointConfig, TokioRuntime};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::discovery::{Bootstrap, Dht};
use crate::limits::{CLOSE_TIMEOUT, QUEUE_MAX};
use crate::socket::Socket;

pub(crate) struct Network {
    pub(crate) socket: Arc<Socket>,
    pub(crate) endpoint: Endpoint,
    pub(crate) dht: Dht,
}

impl Network {
    /// Binds a UDP port; 0 means any. Nothing is sent until the first use.
    pub(crate) fn new(port: u16, bootstrap: &Bootstrap) -> io::Result<Rc<Self>> {
        let (sender, krpc) = mpsc::channel(QUEUE_MAX);
        let socket = Arc::new(Socket::bind(port, sender)?);
        let mut config = EndpointConfig::default();
        // QUIC's fixed bit distinguishes its packets from our messages. The payload size also limits the
        // buffer for KRPC.
        config.grease_quic_bit(false).max_udp_payload_size(2048).map_err(io::Error::other)?;
        let endpoint =
            Endpoint::new_with_abstract_socket(config, None, socket.clone(), Arc::new(TokioRuntime))?;
        Ok(Rc::new(Self { dht: Dht::new(socket.clone(), krpc, bootstrap), socket, endpoint }))
    }

    /// Like [`Network::new`], but also waits for the addresses of the bootstrap nodes.
    pub(crate) async fn bind(port: u16, bootstrap: &Bootstrap) -> anyhow::Result<Rc<Self>> {
        let network = Self::new(port, bootstrap)?;
        network.dht.bootstrap().await;
        Ok(network)
    }

    /// Closes all connections, so that their other ends need not wait for a timeout.
    pub(crate) async fn close(&self) {
        self.endpoint.close(0u32.into(), b"");
        let _unanswered = timeout(CLOSE_TIMEOUT, self.endpoint.wait_idle()).await;
    }
}
