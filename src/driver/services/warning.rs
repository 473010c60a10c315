//! Warnings that a published service will not work, or will not last.

use std::net::IpAddr;

use node::{HealthCheck, PublishedService, Target};
use problem::{Problem, Warning};
use wire::service::Protocol;

use super::Services;
use super::declaration::parse_declared;
use crate::health::Listener;
use crate::proxy::identity;

impl Services {
    /// Waits for the first check of a service on another host, and returns a warning if that fails.
    pub fn target_warning(
        &self,
        service: &PublishedService,
    ) -> impl Future<Output = Option<Warning>> + use<> {
        let is_remote = service.target.as_ref().is_some_and(|it| !is_local(it));
        let failure = is_remote.then(|| self.health.failure_of(&identity(service)));
        async move {
            let Problem::ServiceUnhealthy { server, reason, .. } = failure?.await? else {
                return None;
            };
            Some(Warning::TargetUnhealthy {
                target: server,
                reason,
            })
        }
    }

    /// A warning if the next start replaces this service with the one in the configuration.
    #[must_use]
    pub fn restart_warning(
        service: &PublishedService,
        declared: &[config::Service],
    ) -> Option<Warning> {
        let mut parsed = declared.iter().filter_map(|it| parse_declared(it).ok());
        let is_declared = parsed.any(|(other, _)| identity(&other) == identity(service));
        is_declared.then_some(Warning::ServiceConfigured)
    }

    /// A warning if the server of a published service is absent or proxied, or does not learn its callers.
    #[must_use]
    pub fn warning(&self, service: &PublishedService) -> Option<Warning> {
        if service.is_https() {
            // The host has not followed a new service yet.
            let will_close = self.closed.is_some() && self.listeners.closes_port_of(service);
            let unnamed =
                (!will_close && !service.sends_identity).then_some(Warning::NoIdentityHeaders);
            return application_warning(service.target.as_ref()?).or(unnamed);
        }

        let listener = self.listeners.of(service)?;
        let is_absent = matches!(
            listener,
            Listener::Absent | Listener::Left(_) | Listener::Released
        );
        let is_awaited = is_absent && service.health != HealthCheck::None;
        let is_reachable = || self.is_reachable(&self.listeners.adapt(service));

        if self.listeners.always_proxies(service) {
            if !is_reachable() {
                return Some(Warning::ServerNotProxied { loopback: None });
            }
            // If the system cannot list its listeners, every server seems absent.
            if !is_awaited || !self.listeners.can_list() {
                return (!service.sends_proxy_header)
                    .then_some(Warning::CallersLookLocal { loopback: None });
            }
        }

        if is_awaited {
            return Some(Warning::ServerAbsent {
                port: service.port,
                is_proxied: service.proxies_loopback,
            });
        }

        let Listener::Loopback(ip) = listener else {
            return None;
        };
        let loopback = Some(ip.to_string());
        Some(if is_reachable() {
            Warning::CallersLookLocal { loopback }
        } else {
            Warning::ServerNotProxied { loopback }
        })
    }
}

fn is_local(target: &Target) -> bool {
    matches!(target.host(), node::Host::Name(name) if name == "localhost")
}

/// Warns if the application of an HTTPS service runs on this machine, and leaves its port at
/// 127.0.0.1 free.
fn application_warning(target: &Target) -> Option<Warning> {
    let port = target.port();
    if !is_local(target) {
        return None;
    }

    let mut listed = platform::listeners::list(Protocol::Tcp).ok()?;
    listed.retain(|socket| !socket.is_restricted && socket.address.port() == port);
    let bound = listed.iter().map(|it| it.address.ip().to_canonical());
    let local: Vec<IpAddr> = bound
        .filter(|ip| ip.is_loopback() || ip.is_unspecified())
        .collect();
    if local.is_empty() {
        return Some(Warning::ApplicationAbsent { port });
    }
    let is_only_ipv6 = local.iter().all(|ip| ip.is_ipv6() && ip.is_loopback());
    is_only_ipv6.then_some(Warning::ApplicationOnlyOnIpv6 { port })
}
