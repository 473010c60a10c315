//! `depends_on` and `links`: the services that a service waits for.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use work_model::{Condition, Dependency, Kind};

use crate::findings::Findings;
use crate::health::Health;
use crate::keys::Keys;
use crate::service::{Service, Services};
use crate::{key, units};

/// With the name of a service, the annotation that holds its revision.
const REVISION_PREFIX: &str = "com.docker.compose.depends_on.";

/// An item of `depends_on` or `links`.
#[derive(Clone)]
pub(crate) struct Need {
    service: String,
    condition: Condition,
    is_required: bool,
    /// Whether a change of that service also replaces this one.
    restarts: bool,
    alias: Option<String>,
}

pub(crate) fn read(keys: &mut Keys<'_>) -> Vec<Need> {
    let mut needs = keys.each("links", |link: String| Ok(Need::link(&link)));
    for (service, mut options) in keys.sections("depends_on") {
        needs.push(Need {
            service,
            condition: options
                .scalar("condition", condition)
                .unwrap_or(Condition::Started),
            is_required: options.scalar("required", units::boolean).unwrap_or(true),
            restarts: options.flag("restart"),
            alias: None,
        });
        options.finish();
    }
    needs
}

/// Resolves the references between services. Their templates must be complete otherwise.
pub(crate) fn connect(services: &mut Services, project: &str, findings: &Findings) {
    let mut names: Vec<_> = services.keys().cloned().collect();
    for name in &names {
        let place = format!("services.{name}.depends_on");
        if awaited(services, name).contains(name.as_str()) {
            findings.refuse(
                &place,
                "the service waits for itself: remove one dependency of the cycle",
            );
        }
        let needs = services[name].needs.clone();
        let results = needs.iter().map(|need| need.resolve(services, project));
        let dependencies = results
            .filter_map(|result| findings.check(&place, result)?)
            .collect();
        if let Some(service) = services.get_mut(name) {
            service.workload.dependencies = dependencies;
        }
    }

    // A service waits for more services than each of its dependencies, so those come first.
    names.sort_by_cached_key(|name| awaited(services, name).len());
    for name in &names {
        annotate_revisions(services, name);
    }
}

impl Need {
    /// Parses `SERVICE[:ALIAS]`.
    fn link(text: &str) -> Self {
        let (service, alias) = text.split_once(':').unwrap_or((text, text));
        Self {
            service: service.into(),
            condition: Condition::Started,
            is_required: true,
            restarts: false,
            alias: Some(alias.into()),
        }
    }

    /// `None` if there is nothing to wait for.
    fn resolve(&self, services: &mut Services, project: &str) -> Result<Option<Dependency>> {
        let name = &self.service;
        let Some(other) = services.get_mut(name) else {
            ensure!(
                !self.is_required,
                "there is no service {name}, or COMPOSE_PROFILES lacks its profile"
            );
            return Ok(None);
        };
        other.network.aliases.extend(self.alias.clone());
        match self.condition {
            Condition::Started => {}
            Condition::Ready => require_probe(other)?,
            Condition::Succeeded => ensure!(
                other.workload.job().is_some(),
                "{name} never completes: remove its `restart`"
            ),
        }
        Ok((other.workload.replicas > 0).then(|| Dependency {
            workload: key(Kind::Workload, name, project).name,
            condition: self.condition,
        }))
    }
}

fn condition(text: &str) -> Result<Condition> {
    match text {
        "service_started" => Ok(Condition::Started),
        "service_healthy" => Ok(Condition::Ready),
        "service_completed_successfully" => Ok(Condition::Succeeded),
        _ => bail!(
            "{text} is not service_started, service_healthy or service_completed_successfully"
        ),
    }
}

fn require_probe(service: &mut Service) -> Result<()> {
    ensure!(
        service.health == Health::Enabled,
        "{} never becomes healthy: enable its `healthcheck`",
        service.name
    );
    let container = service.container_mut();
    container.has_image_probe = container.readiness.is_none();
    Ok(())
}

/// The services that a service waits for, directly or through others.
fn awaited<'a>(services: &'a Services, name: &'a str) -> BTreeSet<&'a str> {
    let mut reached = BTreeSet::new();
    let mut pending = vec![name];
    while let Some(current) = pending.pop() {
        let needed = services
            .get(current)
            .into_iter()
            .flat_map(|service| &service.needs);
        pending.extend(
            needed
                .map(|need| need.service.as_str())
                .filter(|next| reached.insert(*next)),
        );
    }
    reached
}

/// Makes a service's template change with those that it restarts with.
fn annotate_revisions(services: &mut Services, name: &str) {
    let annotation = |need: &Need| {
        let revision = services.get(&need.service)?.workload.revision();
        Some((
            format!("{REVISION_PREFIX}{}", need.service),
            format!("{revision:016x}"),
        ))
    };
    let followed = services[name].needs.iter().filter(|need| need.restarts);
    let annotations: Vec<_> = followed.filter_map(annotation).collect();
    if let Some(service) = services.get_mut(name) {
        service.workload.template.annotations.extend(annotations);
    }
}
