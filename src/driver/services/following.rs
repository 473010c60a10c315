//! Makes the proxies, health checks and records of services follow their servers and the host's
//! closed ports.

use std::collections::BTreeSet;

use node::{HealthCheck, Node, PublishedService};
use platform::clock;
use platform::host::ClosedPort;

use super::Services;
use crate::error::{CallError, CallErrorKind};
use crate::health::Listener;

impl Services {
    /// The ports that the host must close.
    pub(in crate::driver) fn closed_ports(&self) -> Vec<ClosedPort> {
        self.listeners.closed_ports()
    }

    /// Refuses a new service that would open the closed port of another one.
    pub(super) fn check_closed_ports(&mut self, new: &PublishedService) -> Result<(), CallError> {
        self.listeners.note_own_target(new, &self.proxy);
        let (Some(_), Some(other)) = (&self.closed, self.listeners.opened_by(new)) else {
            return Ok(());
        };
        let message = format!(
            "this would open the port of {}, whose callers could then pass for others: add \
             --keep-port-open if you want that",
            other.name
        );
        Err(CallError::new(CallErrorKind::Precondition, message))
    }

    /// Notes the ports that the host has closed. Only their servers learn who is calling.
    pub(in crate::driver) fn handle_closed_ports(
        &mut self,
        node: &mut Node,
        closed: Option<&[ClosedPort]>,
    ) {
        if closed != self.closed.as_deref() {
            self.closed = closed.map(Vec::from);
            if !self.addresses.is_empty() {
                self.apply_listeners(node);
            }
        }
    }

    /// Adapts proxies, health checks and records to where the servers listen. A service is
    /// unhealthy while its proxy is not listening. Without a health check, a listening proxy is
    /// enough to be healthy.
    pub(super) fn apply_listeners(&mut self, node: &mut Node) {
        let adapted = self.adapted(node);
        // Services with the same server share one proxy.
        let mut ports = BTreeSet::new();
        let with_target = adapted.iter().filter(|ours| ours.target.is_some());
        let proxied = with_target
            .filter(|ours| !ours.proxies_loopback || ports.insert((ours.protocol, ours.port)));
        self.proxy.keep(proxied, &self.addresses);
        self.proxy
            .keep_http_redirects(self.listeners.is_http_free(), &self.addresses);
        self.refresh_health_checks(node);

        let listeners: Vec<_> = node
            .naming()
            .published_services()
            .map(|ours| self.listeners.of(ours))
            .collect();
        for (ours, listener) in adapted.iter().zip(listeners) {
            let version = ours.version.as_ref();
            let is_reachable = self.is_reachable(ours);
            if !is_reachable || ours.health == HealthCheck::None {
                node.naming_mut()
                    .handle_health(&ours.name, version, is_reachable, clock::now());
            }

            node.naming_mut().handle_ipv4_only_server(
                &ours.name,
                version,
                listener == Some(Listener::Ipv4Only) && ours.target.is_none(),
                clock::now(),
            );
        }
    }

    /// Our services with the targets and health checks that they need now.
    fn adapted(&self, node: &Node) -> Vec<PublishedService> {
        let adapt = |ours| PublishedService {
            sends_identity: self.names_callers(ours),
            ..self.listeners.adapt(ours)
        };
        node.naming().published_services().map(adapt).collect()
    }

    /// Whether the requests to a service get identity headers.
    fn names_callers(&self, service: &PublishedService) -> bool {
        let port = service.target.as_ref().map(|target| target.port());
        let is_closed = self.closed.iter().flatten().any(|it| Some(it.port) == port);
        service.sends_identity || (is_closed && self.listeners.closes_port_of(service))
    }

    pub(super) fn is_reachable(&self, adapted: &PublishedService) -> bool {
        let is_served = adapted.target.is_none() || self.proxy.serves(adapted);
        is_served && self.listeners.taken_from(adapted).is_none()
    }

    pub(super) fn refresh_health_checks(&mut self, node: &Node) {
        // Before `start`, a check would fail for lack of an address.
        if self.addresses.is_empty() {
            return;
        }
        let adapted = self.adapted(node);
        self.health.keep(adapted.iter(), |ours| {
            ours.guest()
                .and_then(|guest| self.guests.get(guest))
                .unwrap_or(&self.addresses)
                .clone()
        });
    }
}
