//! Decides which ports the host closes, so that no caller can bypass the proxy and claim to be
//! another one.

use std::collections::BTreeSet;

use node::{Host, PublishedService};
use platform::host::ClosedPort;
use platform::listeners::ServerSocket;
use wire::service::Protocol;

use super::Listeners;
use crate::proxy::{HTTP_PORT, Port, ServiceProxy, identity, is_own};

impl Listeners {
    /// Assumes that a target is on this machine if its port had a server there in the last run.
    /// Otherwise the port would be open until the proxy has resolved the target.
    pub(crate) fn assume_local_targets(&mut self, proxy: &ServiceProxy) {
        for ours in &self.services {
            if let Some(target) = &ours.target
                && self.owners.owner((ours.protocol, target.port())).is_some()
            {
                proxy.assume_local(target);
            }
        }
        self.local_targets = proxy.local_targets();
        self.find_servers();
    }

    /// Notes a new service whose target is an address of this machine, before it has a proxy.
    pub(crate) fn note_own_target(&mut self, new: &PublishedService, proxy: &ServiceProxy) {
        if let Some(target) = &new.target
            && let Host::Address(ip) = target.host()
            && is_own((*ip, target.port()).into()).unwrap_or(false)
        {
            proxy.assume_local(target);
            self.local_targets = proxy.local_targets();
        }
    }

    /// The ports that the host must close.
    pub(crate) fn closed_ports(&self) -> Vec<ClosedPort> {
        let opened = self.opened_ports();
        let describe = |port: &Port| ClosedPort {
            port: port.1,
            users: self.owners.users(*port).into_iter().collect(),
            has_proxy: self.has_proxy(*port),
            other_servers: self.other_servers.get(port).cloned().unwrap_or_default(),
        };
        self.servers.difference(&opened).map(describe).collect()
    }

    /// Whether the port of a service's server is among [`Self::closed_ports`].
    pub(crate) fn closes_port_of(&self, service: &PublishedService) -> bool {
        self.server_port(service)
            .is_some_and(|port| !self.opened_ports().contains(&port))
    }

    /// The service whose closed port a new one would open without being told to.
    pub(crate) fn opened_by(&self, new: &PublishedService) -> Option<&PublishedService> {
        let port = self.server_port(new)?;
        let is_opening =
            !new.trusts_proxy() && !new.keeps_port_open && !self.opened_ports().contains(&port);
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
    fn opened_ports(&self) -> BTreeSet<Port> {
        let opens = |ours: &&PublishedService| !ours.trusts_proxy() || ours.keeps_port_open;
        let opening = self.services.iter().filter(opens);
        opening.filter_map(|ours| self.server_port(ours)).collect()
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
