//! Connections to web servers, for a program that runs a node.

use std::io;

use tokio::net::TcpStream;
use tokio::time::timeout;
use wire::HostPort;

use super::Proxy;
use super::limits::PROXY_TIMEOUT;

/// Opens TCP connections like any other program on this machine, but with the node's HTTP proxy.
#[derive(Clone)]
pub struct WebConnector(pub(crate) Option<Proxy>);

impl WebConnector {
    /// Tries the proxy, then a direct connection, because a laptop keeps its settings when it
    /// leaves the office. The caller must limit the time.
    ///
    /// # Errors
    /// If both fail, the reason of the first.
    pub async fn connect(&self, server: &HostPort) -> io::Result<TcpStream> {
        let Some(proxy) = self.0.as_ref().filter(|proxy| proxy.applies_to(server)) else {
            return connect(server).await;
        };
        match tunnel(proxy, server).await {
            Ok(stream) => Ok(stream),
            Err(error) => connect(server).await.map_err(|_| error),
        }
    }
}

async fn tunnel(proxy: &Proxy, server: &HostPort) -> io::Result<TcpStream> {
    let to_proxy = || async {
        let connecting = connect(&proxy.url.server);
        timeout(PROXY_TIMEOUT, connecting).await.ok()?.ok()
    };
    proxy
        .tunnel(to_proxy, server)
        .await
        .map_err(io::Error::other)
}

async fn connect(server: &HostPort) -> io::Result<TcpStream> {
    TcpStream::connect((server.host.as_str(), server.port)).await
}
