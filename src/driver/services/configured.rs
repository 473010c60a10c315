//! Parses the services that the configuration declares.

use overlay::{HealthCheck, PublishedService, Sharing, Target};
use wire::service::Protocol;

/// The value in the configuration that lets every member publish under the same name.
const ANY: &str = "any";

/// Converts a declaration to a service, and lists the nodes that may publish under the same name.
pub(super) fn parse(service: &config::Service) -> Result<(PublishedService, Vec<String>), String> {
    let (sharing, nodes) = match &service.with[..] {
        [] => (Sharing::Owner, vec![]),
        with if with.iter().any(|node| node == ANY) => (Sharing::Members, vec![]),
        with => (Sharing::Nodes(vec![]), with.to_vec()),
    };
    let version = service.version.as_ref().map(|version| version.parse());
    let target: Option<Target> = match &service.to {
        Some(to) => Some(to.to_string().parse().map_err(|error: overlay::TargetError| error.to_string())?),
        None => None,
    };
    let protocol = match service.protocol {
        config::Protocol::Tcp => Protocol::Tcp,
        config::Protocol::Udp => Protocol::Udp,
    };
    let published = PublishedService {
        name: service.name.parse().map_err(|error: wire::NameError| error.to_string())?,
        version: version.transpose().map_err(|error: wire::service::VersionError| error.to_string())?,
        protocol,
        port: service.port,
        labels: service.labels.clone(),
        ttl_s: service.ttl_s,
        sharing,
        health: match &service.health {
            Some(health) => health.parse().map_err(|error: overlay::HealthCheckError| error.to_string())?,
            None => HealthCheck::usual(protocol, target.as_ref()),
        },
        target,
    };
    Ok((published, nodes))
}
