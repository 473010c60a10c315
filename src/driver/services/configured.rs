//! Services that the configuration declares. They stay published as long as the configuration contains them.

use std::collections::BTreeSet;

use overlay::{HealthCheck, PublishedService, Sharing, Target};
use wire::service::Protocol;

use super::{Driver, identity};
use crate::health::Identity;
use platform::clock;

/// The value in the configuration that lets every member publish under the same name.
const ANY: &str = "any";

impl Driver {
    /// Publishes the declared services, in addition to those that were published before the restart. The Node does
    /// not save declared services, and withdraws those of the last run that are not declared again.
    pub(in crate::driver) fn publish_configured(&mut self, configured: Vec<config::Service>) {
        let kept: Vec<(Identity, bool)> = self
            .node
            .published_services()
            .map(|ours| (identity(ours), ours.health == HealthCheck::None))
            .collect();
        for ((name, version), is_healthy) in kept {
            self.node.handle_health(&name, version.as_ref(), is_healthy, clock::now());
        }
        self.publish_each(configured);
    }

    /// Publishes the services that the configuration declares now, and withdraws those that it no longer declares.
    pub(in crate::driver) fn reconfigure_services(&mut self, configured: Vec<config::Service>) {
        let wanted: BTreeSet<Identity> = configured
            .iter()
            .filter_map(|service| published(service).ok())
            .map(|(published, _)| identity(&published))
            .collect();
        let (kept, gone) = std::mem::take(&mut self.services.configured)
            .into_iter()
            .partition::<BTreeSet<_>, _>(|configured| wanted.contains(configured));
        self.services.configured = kept;
        for (name, version) in gone {
            // The user may have withdrawn it already.
            let _not_there = self.node.unpublish(&name, version.as_ref(), clock::now());
        }
        self.services.failed.clear();
        self.publish_each(configured);
    }

    /// Retries services that could not be published, for example because they are shared with a node that was still
    /// unknown.
    pub(in crate::driver) fn retry_configured(&mut self) {
        if !self.services.failed.is_empty() {
            let failed = std::mem::take(&mut self.services.failed);
            self.publish_each(failed.into_iter().map(|(service, _)| service).collect());
        }
    }

    fn publish_each(&mut self, services: Vec<config::Service>) {
        for service in services {
            let configured = published(&service).and_then(|(published, nodes)| {
                let identity = identity(&published);
                self.offer(published, &nodes, true).map_err(|refusal| refusal.message)?;
                self.services.configured.insert(identity);
                Ok(())
            });
            if let Err(error) = configured {
                let problem =
                    format!("Service {} from the configuration is not published: {error}.", service.name);
                tracing::warn!("{problem}");
                self.services.failed.push((service, problem));
            }
        }
        self.refresh_services();
    }
}

/// Converts a declaration to a service, and lists the nodes that may publish under the same name.
fn published(service: &config::Service) -> Result<(PublishedService, Vec<String>), String> {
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
