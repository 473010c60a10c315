//! A service: its workload, and what it still needs from the other services.

use std::collections::BTreeMap;

use work_model::{Container, Content, Key, Kind, Labels, NO_INTERNET, Template, Workload};

use crate::dependency::{self, Need};
use crate::document::Document;
use crate::findings::Findings;
use crate::health::{self, Health};
use crate::keys::Keys;
use crate::network::{self, Network, Networks};
use crate::storage::{Declared, Mounts};
use crate::{PROJECT_LABEL, SERVICE_LABEL, container, deploy, key, label, units};

/// The active services, by their names in the file.
pub(crate) type Services = BTreeMap<String, Service>;

/// What the keys of a service can refer to.
pub(crate) struct Context<'a> {
    pub(crate) project: &'a str,
    pub(crate) document: &'a Document,
    pub(crate) declared: Declared,
    pub(crate) networks: Networks,
}

pub(crate) struct Service {
    pub(crate) name: String,
    pub(crate) workload: Workload,
    pub(crate) network: Network,
    pub(crate) health: Health,
    pub(crate) mounts: Mounts,
    pub(crate) needs: Vec<Need>,
}

/// The active services, and the mounts of the others.
pub(crate) fn read_all(top: &mut Keys<'_>, context: &Context<'_>) -> (Services, Vec<Mounts>) {
    let mut services = Services::new();
    let mut inactive_mounts = vec![];
    for (name, mut keys) in top.sections("services") {
        if is_active(&mut keys, context.document) {
            services.insert(name.clone(), Service::read(name, keys, context));
        } else {
            let unreported = Findings::default();
            inactive_mounts.push(Mounts::read(
                &name,
                &mut keys.redirect(&unreported),
                context,
            ));
        }
    }
    (services, inactive_mounts)
}

impl Service {
    fn read(name: String, mut keys: Keys<'_>, context: &Context<'_>) -> Self {
        let mut deploy = keys.section("deploy");
        let network = Network::read(&mut keys, &mut deploy, &context.networks);
        let mut main = container::read(&mut keys, &mut deploy, context.document);
        main.has_host_network = network.is_host;
        let health = health::read(&mut keys, &mut main);

        let template = Template {
            containers: vec![main],
            labels: [
                (PROJECT_LABEL.into(), context.project.into()),
                (SERVICE_LABEL.into(), label(&name)),
            ]
            .into(),
            annotations: annotations(&mut keys, &network),
            hostname: network.hostname.clone(),
            resolver: network::resolver(&mut keys),
            stop_grace_s: keys.scalar("stop_grace_period", units::seconds),
            ..Template::default()
        };
        let service = Self {
            workload: Workload {
                template,
                ..deploy::read(&mut keys, &mut deploy)
            },
            mounts: Mounts::read(&name, &mut keys, context),
            needs: dependency::read(&mut keys),
            name,
            network,
            health,
        };
        deploy.finish();
        keys.ignore(&["attach"]);
        keys.finish();
        service
    }

    /// Its place in the file.
    pub(crate) fn place(&self) -> String {
        format!("services.{}", self.name)
    }

    pub(crate) fn container(&self) -> &Container {
        &self.workload.template.containers[0]
    }

    pub(crate) fn container_mut(&mut self) -> &mut Container {
        &mut self.workload.template.containers[0]
    }

    /// The workload, a service for each name, and the claims.
    pub(crate) fn into_objects(self, project: &str, grace_s: u32) -> Vec<(Key, Content)> {
        let claim = |name: &str| Key {
            kind: Kind::Claim,
            name: name.into(),
        };
        let claims = self
            .workload
            .claims()
            .map(|name| (claim(name), Content::Empty));
        let mut objects: Vec<_> = claims.collect();
        for (name, content) in self.network.services(&self.name, &self.workload) {
            objects.push((key(Kind::Service, name, project), content));
        }
        let workload = Workload {
            grace_s,
            ..self.workload
        };
        objects.push((
            key(Kind::Workload, &self.name, project),
            Content::Workload(workload.into()),
        ));
        objects
    }
}

/// Whether the service has no profile, or one that `COMPOSE_PROFILES` names.
fn is_active(keys: &mut Keys<'_>, document: &Document) -> bool {
    let profiles: Vec<String> = keys.each("profiles", Ok);
    let mut active = document
        .variables
        .get("COMPOSE_PROFILES")
        .unwrap_or_default()
        .split(',')
        .map(str::trim);
    profiles.is_empty()
        || active.any(|name| name == "*" || profiles.iter().any(|profile| profile == name))
}

fn annotations(keys: &mut Keys<'_>, network: &Network) -> Labels {
    keys.ignore_because(&["label_file"], "no program reads labels here");
    let pairs = keys
        .pairs("labels")
        .into_iter()
        .chain(keys.pairs("annotations"));
    let closed = network
        .is_internal
        .then(|| (NO_INTERNET.into(), "true".into()));
    pairs
        .map(|(name, value)| (name, value.unwrap_or_default()))
        .chain(closed)
        .collect()
}
