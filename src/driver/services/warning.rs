//! Warnings about where the server of a published service listens.

use std::net::IpAddr;

use overlay::{HealthCheck, PublishedService, Target};
use problem::Warning;
use wire::service::Protocol;

use super::Services;
use crate::health::Listener;
use crate::proxy::ServiceProxy;

impl Services {
    /// A warning if the server of a published service is absent, proxied, or exposed without HTTPS.
    #[must_use]
    pub fn warning(&self, service: &PublishedService) -> Option<Warning> {
        if service.is_https() {
            return application_warning(service.target.as_ref()?, service.port, &self.proxy);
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

/// Warns if the application of an HTTPS service runs on this machine, and is absent or can be
/// reached directly.
fn application_warning(target: &Target, https_port: u16, proxy: &ServiceProxy) -> Option<Warning> {
    let port = target.port();
    let is_local = matches!(target.host(), overlay::Host::Name(name) if name == "localhost");
    if !is_local {
        return None;
    }

    let mut listed = platform::listeners::list(Protocol::Tcp).ok()?;
    listed.retain(|socket| !socket.is_restricted);
    let mut sockets: Vec<_> = listed.iter().map(|socket| socket.address).collect();
    let redirects = proxy
        .redirects()
        .into_iter()
        .filter(|redirect| redirect.protocol == Protocol::Tcp);
    sockets.extend(redirects.map(|redirect| redirect.published));
    sockets.retain(|socket| socket.port() == port);

    if sockets.iter().any(|socket| socket.ip().is_unspecified()) {
        return Some(Warning::HttpsCanBeBypassed {
            port,
            address: None,
        });
    }

    // This includes our own proxy for another service, but not the one for HTTPS.
    let other = sockets
        .iter()
        .map(|socket| socket.ip().to_canonical())
        .find(|ip| !ip.is_loopback());
    if port != https_port
        && let Some(ip) = other
    {
        return Some(Warning::HttpsCanBeBypassed {
            port,
            address: Some(ip.to_string()),
        });
    }

    let mut loopback: Vec<IpAddr> = sockets
        .iter()
        .map(|socket| socket.ip().to_canonical())
        .collect();
    loopback.retain(IpAddr::is_loopback);
    if loopback.is_empty() {
        return Some(Warning::ApplicationAbsent { port });
    }
    loopback
        .iter()
        .all(IpAddr::is_ipv6)
        .then_some(Warning::ApplicationOnlyOnIpv6 { port })
}
