//! One proxied service.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use node::{PublishedService, Target};
use platform::proxy::{self, Obstacle, obstacle};
use wire::service::Protocol;

use super::https::Registration;
use super::listening::{Entrance, Server, Sockets, Thread};
use super::{Common, Destination, ProxyError, Upstream};

/// A service that is forwarded to a target.
#[derive(Debug)]
pub(super) struct ProxiedService {
    pub(super) sockets: Sockets,
    pub(super) target: Target,
    sends_proxy_header: bool,
    /// Whether its target is the server at the same port of this machine. All services on that port
    /// share it.
    pub(super) is_shared: bool,
    pub(super) upstream: Arc<Upstream>,
    /// Present if it is served with HTTPS.
    pub(super) site: Option<Registration>,
    /// Why it does not listen on all addresses.
    pub(super) problem: Option<String>,
}

impl ProxiedService {
    pub(super) fn new(published: &PublishedService, target: Target, common: Arc<Common>) -> Self {
        let header_port = published.sends_proxy_header.then_some(published.port);
        let destination = Destination::Server {
            target: target.clone(),
            header_port,
        };
        let is_redirected =
            published.proxies_loopback && !common.is_on_stack() && proxy::HAS_REDIRECTS;
        Self {
            sockets: Sockets::new(published.port, is_redirected),
            target,
            sends_proxy_header: published.sends_proxy_header,
            is_shared: published.proxies_loopback,
            upstream: Arc::new(Upstream::new(published.protocol, destination, common)),
            site: None,
            problem: None,
        }
    }

    /// Whether it has the protocol, port and target of a service.
    pub(super) fn is_for(&self, published: &PublishedService) -> bool {
        (self.upstream.protocol, self.sockets.port) == (published.protocol, published.port)
            && published.target.as_ref() == Some(&self.target)
            && published.is_https() == self.site.is_some()
            && published.proxies_loopback == self.is_shared
            && published.sends_proxy_header == self.sends_proxy_header
    }

    /// Whether it stands in for the server at its port, and has a socket of the system at this
    /// address.
    pub(super) fn occupies(&self, protocol: Protocol, address: SocketAddr) -> bool {
        // On the node's own stack, its address is the unspecified one.
        let is_of_system = !address.ip().is_unspecified();
        self.is_shared
            && self.upstream.protocol == protocol
            && is_of_system
            && self.sockets.addresses().any(|ours| ours == address)
    }

    /// See [`Sockets::listen`].
    pub(super) fn listen(
        &mut self,
        thread: &mut Thread,
        addresses: &[IpAddr],
        entrances: &[Entrance],
    ) -> Result<(), ProxyError> {
        let server = match &self.site {
            Some(site) => Server::Https(site.sites.clone()),
            None => Server::Plain(self.upstream.clone()),
        };
        let network = self.upstream.common.dialer.network();
        self.sockets
            .listen(thread, &server, network, addresses, entrances)
            .map_err(|(address, error)| self.explain(address, error))
    }

    fn explain(&self, address: SocketAddr, error: io::Error) -> ProxyError {
        let port = self.sockets.port;
        if error.kind() == io::ErrorKind::AddrInUse && self.upstream.common.is_on_stack() {
            return ProxyError::InUseOnStack(port);
        }
        match obstacle(&error) {
            Obstacle::InUse if self.site.is_some() => ProxyError::HttpsInUse(port),
            Obstacle::NotPermitted if self.site.is_some() => ProxyError::HttpsNotPermitted(port),
            Obstacle::InUse => ProxyError::InUse(address),
            Obstacle::NotPermitted => ProxyError::NotPermitted(address),
            Obstacle::NoFamily | Obstacle::Other => ProxyError::Os(address, error),
        }
    }
}
