//! Converts the services that the configuration declares.

use anyhow::Context;
use node::{HealthCheck, PublishedService, Sharing, Target};
use wire::service::Protocol;

/// The value in the configuration that lets every member publish under the same name.
const ANY: &str = "any";
/// The port of HTTPS services, unless the user chooses another.
const HTTPS_PORT: u16 = 443;

/// Converts a declaration to a service, and lists the nodes that may publish under the same name.
pub(super) fn parse_declared(
    service: &config::Service,
) -> anyhow::Result<(PublishedService, Vec<String>)> {
    let (sharing, nodes) = match &service.with[..] {
        [] => (Sharing::Owner, vec![]),
        with if with.iter().any(|node| node == ANY) => (Sharing::Members, vec![]),
        // The list is filled when the names are resolved to node IDs, at publication.
        with => (Sharing::Nodes(vec![]), with.to_vec()),
    };

    let version = service.version.as_ref().map(|version| version.parse());
    let target: Option<Target> = service
        .to
        .as_ref()
        .map(|to| to.to_string().parse())
        .transpose()?;
    let protocol = match service.protocol {
        config::Protocol::Tcp => Protocol::Tcp,
        config::Protocol::Udp => Protocol::Udp,
    };

    let is_https = service.https || service.https_port.is_some();
    let proxies_loopback =
        (service.proxy_loopback || service.proxy_protocol || is_https) && target.is_none();

    let mut published = PublishedService {
        name: service.name.parse()?,
        version: version.transpose()?,
        protocol,
        port: service.port,
        labels: service.labels.clone(),
        ttl_s: service.ttl_s,
        sharing,
        health: match &service.health {
            Some(health) => health.parse()?,
            None => HealthCheck::usual(protocol, target.as_ref(), proxies_loopback),
        },
        target,
        proxies_loopback,
        has_https_guard: false,
        sends_proxy_header: false,
        keeps_port_open: service.keep_port_open,
        sends_identity: service.identity_headers,
    };

    if service.proxy_protocol {
        published = published
            .with_proxy_header()
            .context("the PROXY protocol needs the protocol tcp")?;
    }

    if !is_https {
        return Ok((published, nodes));
    }
    let published = published.with_https(service.https_port.map_or(HTTPS_PORT, u16::from));
    Ok((published.context("HTTPS needs the protocol tcp")?, nodes))
}
