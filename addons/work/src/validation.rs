//! Checks a manifest before it is published, and again when it arrives from another machine.

use anyhow::{Result, bail, ensure};
use data_encoding::BASE64;
use work_model::{Container, Content, Key, Kind, Labels, Mode, Role, Sites, Workload};
use work_placement::limits::REPLICAS_MAX;
use work_runtime::limits::{LABEL_MAX, STOP_GRACE_S_MAX};

use crate::limits::{
    COMPLETIONS_MAX, CONTAINERS_MAX, GRACE_MAX_S, IMPORTS_MAX, LABELS_BYTES_MAX, NAME_MAX,
    PORTS_MAX, SCHEDULED_NAME_MAX, SITES_MAX, WORKLOAD_NAME_MAX,
};
use crate::{schedule, volumes};

/// Checks a new manifest, and reports each problem on its own line. Stored manifests need to pass
/// only [`check`].
pub(crate) fn check_submitted(key: &Key, content: &Content) -> Result<()> {
    let mut results = vec![check(key, content)];
    if let Content::Workload(workload) = content {
        let mut containers = workload.template.containers.clone();
        volumes::use_labels(&mut containers, |_| Ok(0))?;
        if results[0].is_ok() {
            results.push(work_runtime::check::containers(&containers));
        }
        let alone = |one: &Container| Container {
            role: Role::Main,
            ..one.clone()
        };
        let are_valid = containers.iter().filter(|one| check_container(one).is_ok());
        results.extend(are_valid.map(|one| work_runtime::check::containers(&[alone(one)])));
        results.extend(containers.iter().map(check_container));
        results.extend([check_stop_grace(workload), check_mode(&key.name, workload)]);
        if let Mode::Scheduled(_, schedule) = &workload.mode {
            results.push(schedule::check(schedule));
        }
    }
    let mut problems = vec![];
    for problem in results
        .into_iter()
        .filter_map(Result::err)
        .map(|error| format!("{error:#}"))
    {
        if !problems.contains(&problem) {
            problems.push(problem);
        }
    }
    ensure!(problems.is_empty(), problems.join("\n"));
    Ok(())
}

pub(crate) fn check(key: &Key, content: &Content) -> Result<()> {
    let is_printable = key
        .name
        .bytes()
        .all(|byte| byte.is_ascii_graphic() && byte != b'/');
    ensure!(
        is_printable && (1..=NAME_MAX).contains(&key.name.len()),
        "a name has 1 to {NAME_MAX} characters, without spaces or slashes"
    );
    match (key.kind, content) {
        (Kind::Workload, Content::Workload(workload)) => {
            crate::wires::check(&workload.template.annotations)?;
            check_workload(&key.name, workload)
        }
        (Kind::Service, Content::Service { ports, options, .. }) => {
            crate::services::check(ports, options)?;
            let are_valid = ports
                .iter()
                .all(|(port, target)| port.number > 0 && *target > 0);
            ensure!(
                are_valid && ports.len() <= PORTS_MAX,
                "a service has up to {PORTS_MAX} ports from 1 to 65535"
            );
            check_name(&key.name, LABEL_MAX)
        }
        (Kind::Policy, Content::Policy { selector, ports }) => {
            ensure!(
                ports.iter().flatten().count() <= PORTS_MAX,
                "a policy has up to {PORTS_MAX} ports"
            );
            check_labels(selector)
        }
        (Kind::Backup, Content::Backup(backup)) => crate::backups::check(backup),
        (Kind::Ingress, Content::Ingress(sites)) => check_sites(&key.name, sites),
        (Kind::ConfigMap | Kind::Secret, Content::Data(data)) => check_base64(data),
        (Kind::Node, Content::Node { labels, .. }) => check_labels(labels),
        (
            Kind::Namespace | Kind::Claim | Kind::Account | Kind::Budget | Kind::Policy,
            Content::Empty,
        ) => Ok(()),
        (
            Kind::Role | Kind::RoleBinding | Kind::ClusterRole | Kind::ClusterRoleBinding,
            Content::Empty,
        ) => Ok(()),
        (kind, _) => bail!("this is not the content of a {kind:?}"),
    }
}

pub(crate) fn check_labels(labels: &Labels) -> Result<()> {
    ensure!(
        serde_json::to_vec(labels)?.len() <= LABELS_BYTES_MAX,
        "the labels exceed {LABELS_BYTES_MAX} bytes: use fewer"
    );
    Ok(())
}

fn check_sites(ingress: &str, sites: &Sites) -> Result<()> {
    ensure!(
        sites.len() <= SITES_MAX,
        "an Ingress has up to {SITES_MAX} hosts"
    );
    for site in sites.values() {
        check_name(&site.name, LABEL_MAX)?;
        check_name(&site.backend.service, LABEL_MAX)?;
        ensure!(
            !site.name.ends_with("-etcd"),
            "names that end in -etcd are reserved: choose another host"
        );
        ensure!(
            Key::split(&site.backend.service).1 == Key::split(ingress).1,
            "a backend must be in the namespace of its Ingress"
        );
    }
    Ok(())
}

fn check_workload(name: &str, workload: &Workload) -> Result<()> {
    let template = &workload.template;
    let containers = &workload.template.containers;
    check_name(name, WORKLOAD_NAME_MAX)?;
    check_labels(&workload.selector)?;
    ensure!(
        !name.ends_with("-etcd"),
        "names that end in -etcd are reserved: choose another, in a Helm chart with `fullnameOverride`"
    );
    ensure!(
        template
            .account
            .iter()
            .all(|account| Key::split(account).1 == Key::split(name).1),
        "the service account must be in the workload's namespace"
    );
    ensure!(
        workload.replicas <= REPLICAS_MAX,
        "a workload has at most {REPLICAS_MAX} replicas"
    );
    ensure!(
        workload.grace_s <= GRACE_MAX_S,
        "the grace period is at most {GRACE_MAX_S} seconds"
    );
    ensure!(
        [0, 3, 5].contains(&workload.etcd_members),
        "etcd needs 3 or 5 members, so that a majority survives a failure"
    );
    ensure!(
        !workload.is_exclusive || workload.etcd_members > 0,
        "exclusive work needs etcd with 3 or 5 members"
    );
    ensure!(
        (1..=CONTAINERS_MAX).contains(&containers.len()),
        "a replica has 1 to {CONTAINERS_MAX} containers"
    );
    ensure!(
        template.ports.iter().all(|port| port.number > 0),
        "a port is a number from 1 to 65535"
    );
    if !["", "none"].contains(&template.health.as_str()) {
        ensure!(
            template.health == "tcp" || template.health.starts_with("http:/"),
            "a health check is none, tcp or http:/PATH"
        );
        ensure!(
            template.ports.first().is_some_and(|port| !port.is_udp),
            "a health check needs a TCP port"
        );
    }
    if let Some(topic) = &template.topic {
        let is_level = |level: &str| level == "+" || !level.contains(['+', '#', '\0']);
        let is_filter = topic == "#"
            || topic
                .strip_suffix("/#")
                .unwrap_or(topic)
                .split('/')
                .all(is_level);
        ensure!(
            is_filter && !topic.is_empty(),
            "{topic:?} is not a topic filter such as photos/+/new or photos/#"
        );
        ensure!(
            !containers[0].command.is_empty(),
            "give the command for each message after `--`"
        );
    }
    for (position, container) in containers.iter().enumerate() {
        ensure!(
            containers[..position]
                .iter()
                .all(|other| other.name != container.name),
            "two containers have the same name"
        );
        check_container(container)?;
    }
    Ok(())
}

fn check_stop_grace(workload: &Workload) -> Result<()> {
    ensure!(
        workload.template.stop_grace_s <= Some(STOP_GRACE_S_MAX),
        "a replica may take at most {STOP_GRACE_S_MAX} seconds to stop"
    );
    Ok(())
}

fn check_mode(name: &str, workload: &Workload) -> Result<()> {
    match workload.mode {
        Mode::Replicated | Mode::Daemon => {}
        Mode::Job(_) => {
            ensure!(
                workload.replicas <= COMPLETIONS_MAX,
                "a job has at most {COMPLETIONS_MAX} completions"
            );
        }
        Mode::Scheduled(..) => check_name(name, SCHEDULED_NAME_MAX)?,
    }
    Ok(())
}

fn check_container(container: &Container) -> Result<()> {
    check_name(&container.name, LABEL_MAX)?;
    ensure!(
        container.image.is_some() || !container.command.is_empty(),
        "there is nothing to run: give a command after `--`, or an image"
    );
    ensure!(
        container.imports.len() <= IMPORTS_MAX,
        "a container has at most {IMPORTS_MAX} imports"
    );
    work_runtime::check::paths(container)?;
    if let Some(path) = &container.directory {
        ensure!(
            path.starts_with('/') && path.split('/').all(|part| part != ".."),
            "{path:?} must be an absolute path without `..`"
        );
    }
    for name in container.environment.keys() {
        ensure!(
            !name.is_empty() && !name.contains(['=', '\0']),
            "{name:?} is not the name of a variable"
        );
    }
    let mut own = container
        .volumes
        .values()
        .filter(|volume| volume.claim.is_none());
    own.try_for_each(|volume| check_name(&volume.name, LABEL_MAX))?;
    check_base64(&container.files)
}

fn check_name(name: &str, maximum: usize) -> Result<()> {
    let is_label = name
        .bytes()
        .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && name.trim_matches('-') == name;
    ensure!(
        is_label && (1..=maximum).contains(&name.len()),
        "{name:?} is not a valid name: use up to {maximum} lower-case letters, digits and inner \
         hyphens"
    );
    Ok(())
}

fn check_base64(values: &Labels) -> Result<()> {
    let invalid = values
        .iter()
        .find(|(_, value)| BASE64.decode(value.as_bytes()).is_err());
    invalid.map_or(Ok(()), |(key, _)| {
        bail!("the value of {key:?} must be base64")
    })
}
