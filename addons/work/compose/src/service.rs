//! A service as a workload: its number of replicas, its restarts, and the services that it waits
//! for.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use docker_compose_types::DependsOnOptions;
use work_model::{
    Condition, Content, Dependency, Job, Key, Kind, Labels, Mode, Restart, Strategy, Template,
    Workload,
};

use crate::document::Document;
use crate::keys::{Keys, Problems};
use crate::mounts::Sources;
use crate::network::{self, Network};
use crate::{PROJECT_LABEL, Project, SERVICE_LABEL, container, key, label, units};

pub(crate) struct Service {
    name: String,
    workload: Workload,
    network: Network,
    needs: Vec<Need>,
}

/// An item of `depends_on` or `links`.
#[derive(Clone)]
struct Need {
    service: String,
    condition: Condition,
    is_required: bool,
    alias: Option<String>,
}

/// Whether the service has no profile, or one that `COMPOSE_PROFILES` names.
pub(crate) fn is_active(keys: &mut Keys<'_>, document: &Document) -> bool {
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

impl Service {
    pub(crate) fn read(
        name: &str,
        keys: &mut Keys<'_>,
        sources: &Sources<'_>,
        networks: &[String],
        project: &mut Project,
    ) -> Self {
        let mut deploy = keys.section("deploy");
        let replicas = deploy
            .scalar("replicas", units::count)
            .or(keys.scalar("scale", units::count))
            .unwrap_or(1);
        let mut main = container::read(keys, &mut deploy, sources.document);
        sources.mount(keys, (name, replicas), &mut main, project);
        let mut network = Network::read(name, keys, networks, project);
        let hostname = keys.text("hostname");
        // A name with dots is only the container's own.
        let _has_dots = hostname
            .as_deref()
            .map(|hostname| network.add_name(hostname));
        let labels = keys
            .take("labels", |written| Ok(container::pairs(written)))
            .unwrap_or_default();
        let template = Template {
            containers: vec![main],
            labels: [
                (PROJECT_LABEL.into(), project.name.clone()),
                (SERVICE_LABEL.into(), label(name)),
            ]
            .into(),
            annotations: labels
                .into_iter()
                .map(|(name, value)| (name, value.unwrap_or_default()))
                .collect(),
            hostname,
            resolver: network::resolver(keys),
            stop_grace_s: keys.scalar("stop_grace_period", units::seconds),
            ..Template::default()
        };
        let workload = Workload {
            replicas,
            template,
            selector: selector(keys, deploy.section("placement")),
            mode: mode(keys, &mut deploy, replicas),
            // Programs that were written for Compose do not expect a second copy.
            strategy: Some(Strategy::Recreate),
            ..Workload::default()
        };
        deploy.ignore(&["labels"]);
        deploy.finish();
        keys.ignore(&["attach"]);
        Self {
            name: name.into(),
            workload,
            network,
            needs: needs(keys),
        }
    }

    /// The workload, and a service for each name.
    pub(crate) fn into_objects(self, project: &str, grace_s: u32) -> Vec<(Key, Content)> {
        let labels = &self.workload.template.labels;
        let service = |name: &String| {
            (
                key(Kind::Service, name, project),
                self.network
                    .service(labels.clone(), *name == label(&self.name)),
            )
        };
        let mut objects: Vec<_> = self.network.names.iter().map(service).collect();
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

/// Resolves the references between services.
pub(crate) fn connect(
    services: &mut BTreeMap<String, Service>,
    project: &str,
    problems: &Problems,
) {
    share_constraints(services, problems);
    for name in services.keys().cloned().collect::<Vec<_>>() {
        let place = format!("services.{name}.depends_on");
        if waits_for_itself(services, &name) {
            problems.add(
                &place,
                "the service waits for itself: remove one dependency of the cycle",
            );
        }
        let needs = services[&name].needs.clone();
        let resolve = |need: Need| {
            problems
                .note(&place, resolve(services, need, project))
                .flatten()
        };
        let dependencies = needs.into_iter().filter_map(resolve).collect();
        services
            .entry(name)
            .and_modify(|service| service.workload.dependencies = dependencies);
    }
}

/// Services with a common volume run on one machine, which the first of them chooses. So each needs
/// all their constraints.
fn share_constraints(services: &mut BTreeMap<String, Service>, problems: &Problems) {
    let mut pending: Vec<_> = services.keys().cloned().collect();
    while let Some(name) = pending.pop() {
        let Workload {
            selector, template, ..
        } = services[&name].workload.clone();
        let is_common = |claim: &str| template.claims().any(|own| own == claim);
        for other in services
            .values_mut()
            .filter(|other| other.workload.template.claims().any(is_common))
        {
            for (key, value) in &selector {
                match other.workload.selector.get(key) {
                    None => {
                        other.workload.selector.insert(key.clone(), value.clone());
                        pending.push(other.name.clone());
                    }
                    Some(known) if known == value => {}
                    Some(_) => problems.add(
                        &format!("services.{name}.volumes"),
                        format!(
                            "it shares a volume, and so a machine, with {}: give both the same \
                             {key}",
                            other.name
                        ),
                    ),
                }
            }
        }
    }
}

fn resolve(
    services: &mut BTreeMap<String, Service>,
    need: Need,
    project: &str,
) -> Result<Option<Dependency>> {
    let Need {
        service: name,
        condition,
        is_required,
        alias,
    } = need;
    let Some(other) = services.get_mut(&name) else {
        ensure!(
            !is_required,
            "there is no service {name}, or COMPOSE_PROFILES lacks its profile"
        );
        return Ok(None);
    };
    alias.map_or(Ok(()), |alias| other.network.add_name(&alias))?;
    let workload = &other.workload;
    ensure!(
        condition != Condition::Ready || workload.template.containers[0].readiness.is_some(),
        "{name} has no `healthcheck.test`, and the check of its image does not run: copy that \
         into this file"
    );
    ensure!(
        condition != Condition::Succeeded || workload.job().is_some(),
        "{name} never completes: remove its `restart`"
    );
    Ok((workload.replicas > 0).then(|| Dependency {
        workload: key(Kind::Workload, &name, project).name,
        condition,
    }))
}

fn waits_for_itself(services: &BTreeMap<String, Service>, name: &str) -> bool {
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
    reached.contains(name)
}

fn needs(keys: &mut Keys<'_>) -> Vec<Need> {
    let started = |service: &str| Need {
        service: service.into(),
        condition: Condition::Started,
        is_required: true,
        alias: None,
    };
    let mut needs = keys.each("links", |link: String| {
        let (service, alias) = link.split_once(':').unwrap_or((&link, &link));
        Ok(Need {
            alias: Some(alias.into()),
            ..started(service)
        })
    });
    match keys.take("depends_on", Ok) {
        None => {}
        Some(DependsOnOptions::Simple(names)) => {
            needs.extend(names.iter().map(|name| started(name)))
        }
        Some(DependsOnOptions::Conditional(map)) => {
            for (name, options) in map {
                let is_required = options.required.unwrap_or(true);
                let condition =
                    keys.note("depends_on", condition(&options.condition, options.restart));
                needs.extend(condition.map(|condition| Need {
                    condition,
                    is_required,
                    ..started(&name)
                }));
            }
        }
    }
    needs
}

fn condition(text: &str, restart: Option<bool>) -> Result<Condition> {
    ensure!(
        restart != Some(true),
        "a service does not restart with another: remove `restart`, and let it reconnect"
    );
    match text {
        "service_started" => Ok(Condition::Started),
        "service_healthy" => Ok(Condition::Ready),
        "service_completed_successfully" => Ok(Condition::Succeeded),
        _ => bail!(
            "{text} is not service_started, service_healthy or service_completed_successfully"
        ),
    }
}

/// A service that does not restart after a success is a job, even if it never ends.
fn mode(keys: &mut Keys<'_>, deploy: &mut Keys<'_>, replicas: u32) -> Mode {
    let job = |restart, failures_max| {
        Mode::Job(Job {
            parallelism: replicas,
            restart,
            failures_max,
            ..Job::default()
        })
    };
    let parse = |text: &str, attempts: Option<u32>| match text {
        "always" | "unless-stopped" | "any" if attempts.is_none() => Ok(Mode::Replicated),
        "no" | "none" | "false" | "" => Ok(job(Restart::Never, 0)),
        "on-failure" => Ok(job(
            Restart::OnFailure,
            attempts.filter(|count| *count > 0).unwrap_or(u32::MAX),
        )),
        _ => bail!(
            "write no, always, unless-stopped or on-failure; only the last can have a number of \
             attempts"
        ),
    };
    let short = keys.scalar("restart", |text| match text.split_once(':') {
        Some((text, attempts)) => parse(text, Some(units::count(attempts)?)),
        None => parse(text, None),
    });
    let has_policy = deploy.has("restart_policy");
    let mut policy = deploy.section("restart_policy");
    let attempts = policy.scalar("max_attempts", units::count);
    let condition = policy
        .text("condition")
        .or(has_policy.then(|| "any".into()));
    let long = condition.and_then(|text| policy.note("condition", parse(&text, attempts)));
    // Compose applies these only in a swarm.
    policy.ignore(&["delay", "window"]);
    policy.finish();
    let is_global = deploy.scalar("mode", |text| {
        ensure!(
            ["replicated", "global"].contains(&text),
            "write replicated or global"
        );
        Ok(text == "global")
    });
    if is_global == Some(true) {
        Mode::Daemon
    } else {
        long.or(short).unwrap_or(job(Restart::Never, 0))
    }
}

fn selector(keys: &mut Keys<'_>, mut placement: Keys<'_>) -> Labels {
    let constraints = placement.each("constraints", |text: String| {
        let invalid = || format!("write {text:?} as node.hostname==NAME or node.labels.KEY==VALUE");
        let (name, value) = text.split_once("==").with_context(invalid)?;
        let name = if name.trim() == "node.hostname" {
            Some("node")
        } else {
            name.trim().strip_prefix("node.labels.")
        };
        Ok((name.with_context(invalid)?.into(), value.trim().into()))
    });
    placement.finish();
    let architecture = keys.scalar("platform", |text| {
        match text.split('/').collect::<Vec<_>>()[..] {
            ["linux", architecture, ..] => Ok((
                "kubernetes.io/arch".into(),
                architecture.replace("x86_64", "amd64"),
            )),
            _ => bail!("write it as linux/amd64 or linux/arm64"),
        }
    });
    constraints.into_iter().chain(architecture).collect()
}
