//! Decides which ports the host closes, so that no caller can bypass the proxy and claim to be
//! another one.

use overlay::PublishedService;
use platform::host::ClosedPort;
use platform::listeners::ServerSocket;
use wire::service::Protocol;

use super::Listeners;
use crate::proxy::{HTTP_PORT, Port, identity};

impl Listeners {
    /// The ports that the host must close.
    pub(crate) fn closed_ports(&self) -> Vec<ClosedPort> {
        let closed = self.servers.iter().filter(|port| self.is_closed(**port));
        let describe = |port: &Port| ClosedPort {
            port: port.1,
            users: self.owners.users(*port).into_iter().collect(),
            has_proxy: self.has_proxy(*port),
            other_servers: self.other_servers.get(port).cloned().unwrap_or_default(),
        };
        closed.map(describe).collect()
    }

    /// Whether the port of a service's server is among [`Self::closed_ports`].
    pub(crate) fn closes_port_of(&self, service: &PublishedService) -> bool {
        self.server_port(service)
            .is_some_and(|port| self.is_closed(port))
    }

    /// The service whose closed port a new one would open without being told to.
    pub(crate) fn opened_by(&self, new: &PublishedService) -> Option<&PublishedService> {
        let port = self.server_port(new)?;
        let is_opening = !new.trusts_proxy() && !new.keeps_port_open && self.is_closed(port);
        let is_other = |ours: &&PublishedService| {
            self.server_port(ours) == Some(port) && identity(ours) != identity(new)
        };
        self.services.iter().find(is_other).filter(|_| is_opening)
    }

    /// Notes the sockets at other addresses that cannot be the server's, because they have another
    /// user. Without a server, that is not known.
    pub(super) fn note_other_servers(
        &mut self,
        port: Port,
        server: &[ServerSocket],
        others: &[ServerSocket],
    ) {
        let is_apart = |other: &&ServerSocket| {
            !server.is_empty() && server.iter().all(|it| it.uid != other.uid)
        };
        let addresses = others
            .iter()
            .filter(is_apart)
            .map(|it| it.address.ip().to_canonical());
        self.other_servers.insert(port, addresses.collect());
    }

    /// The owner opens a port with an option, or by also publishing it as a plain service.
    fn is_closed(&self, port: Port) -> bool {
        let at_port = |ours: &&PublishedService| self.server_port(ours) == Some(port);
        let mut services = self.services.iter().filter(at_port);
        services.all(|ours| ours.trusts_proxy() && !ours.keeps_port_open)
    }

    /// Whether one of our proxies listens at this port of the mesh addresses.
    fn has_proxy(&self, port: Port) -> bool {
        let listens = |ours: &PublishedService| {
            (ours.protocol, ours.port) == port && (ours.target.is_some() || ours.sends_proxy_header)
        };
        self.services.iter().any(listens)
            || (port == (Protocol::Tcp, HTTP_PORT) && self.is_http_free)
    }
}
