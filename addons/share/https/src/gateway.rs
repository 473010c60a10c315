//! Accepts tunnels from owners and TLS connections from browsers.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;

use sdk::{BlockSize, Quota};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::limits::{CONNECTIONS_MAX, PREFIX_CONNECTIONS_MAX, REQUEST_TIMEOUT, SILENCE_TIMEOUT};
use crate::proxy::Proxy;
use crate::token::Token;
use crate::tunnel::Tunnel;
use crate::{Certificate, Secret};

/// The address block that one customer of an ISP may have.
const CUSTOMER: BlockSize = BlockSize::new(32, 48);

/// The public side of all shares at one domain.
pub struct Gateway {
    /// The hash has a random key, so the time of a lookup reveals nothing about a token.
    tunnels: RefCell<HashMap<Token, Tunnel>>,
    connections: Quota<IpAddr>,
}

impl Default for Gateway {
    fn default() -> Self {
        Self {
            tunnels: RefCell::default(),
            connections: Quota::with_total(PREFIX_CONNECTIONS_MAX, CONNECTIONS_MAX),
        }
    }
}

impl Gateway {
    /// Serves a share until its tunnel ends or `end` completes. A new tunnel replaces an older one.
    ///
    /// The caller limits the number of tunnels.
    pub async fn serve_owner(
        &self,
        secret: Secret,
        stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
        end: impl Future<Output = ()>,
    ) {
        let Ok((tunnel, driver)) = Tunnel::new(stream).await else { return };
        self.tunnels.borrow_mut().insert(secret.token(), tunnel);
        tokio::select! {
            () = driver => {}
            () = end => {}
        }
        #[expect(
            clippy::disallowed_methods,
            reason = "the order does not matter, and a tree would leak tokens by its timing"
        )]
        self.tunnels.borrow_mut().retain(|_, tunnel| tunnel.is_open());
    }

    /// Serves one connection from the internet.
    ///
    /// # Errors
    /// If there are too many connections, or the TLS handshake fails.
    pub async fn serve_browser(
        self: Rc<Self>,
        stream: TcpStream,
        certificate: Rc<Certificate>,
    ) -> io::Result<()> {
        let address = stream.peer_addr()?.ip().to_canonical();
        let _permit =
            self.connections.acquire(CUSTOMER.block_of(address)).ok_or(io::ErrorKind::QuotaExceeded)?;
        let socket = SockRef::from(&stream);
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(SILENCE_TIMEOUT / 2))?;
        socket.set_tcp_user_timeout(Some(SILENCE_TIMEOUT))?;
        let stream = timeout(REQUEST_TIMEOUT, certificate.acceptor.accept(stream)).await??;
        Proxy::new(self, certificate, address).serve(stream).await;
        Ok(())
    }

    pub(crate) fn tunnel(&self, share: Token) -> Option<Tunnel> {
        self.tunnels.borrow().get(&share).cloned()
    }
}
