//! Shows a template that kubectl has not written, such as that of `hopmesh work run`.

use serde_json::{Value, json};
use work_model::{Container, Handler, Import, Kind, Port, Probe, Role, Template, Volume, Workload};

use super::{amounts, protocol};
use crate::content::{FILES, escape};
use crate::json::Json;
use crate::resource::{Id, Resource};

/// The template, and the claim templates for its persistent volumes.
pub(super) fn template(id: &Id, workload: &Workload) -> (Value, Vec<Value>) {
    let template = &workload.template;
    let mut volumes = Vec::new();
    let mut claims = Vec::new();
    for volume in template
        .containers
        .iter()
        .flat_map(|container| container.volumes.values())
    {
        let (list, item) = match &volume.claim {
            Some(claim) => (&mut volumes, claimed(volume, claim)),
            None if !volume.is_persistent => {
                (&mut volumes, json!({"name": volume.name, "emptyDir": {}}))
            }
            None if matches!(id.resource, Resource::Deployment | Resource::StatefulSet) => {
                (&mut claims, json!({"metadata": {"name": volume.name}}))
            }
            None => (&mut volumes, claimed(volume, &volume.name)),
        };
        if !list.contains(&item) {
            list.push(item);
        }
    }

    let mut main = Vec::new();
    let mut others = Vec::new();
    for one in &template.containers {
        let exported = container(one, &mut volumes);
        if one.role == Role::Main {
            main.push(exported);
        } else {
            others.push(exported);
        }
    }

    if let (Some(container), Some(first)) = (main.first_mut(), template.ports.first()) {
        let port = |port: &Port| json!({"containerPort": port.number, "protocol": protocol(port)});
        container.set("ports", template.ports.iter().map(port).collect::<Value>());
        if let Some(path) = template.health.strip_prefix("http:") {
            container.set(
                "readinessProbe",
                json!({"httpGet": {"path": path, "port": first.number}}),
            );
        }
    }

    let account = template
        .account
        .as_ref()
        .map(|account| Id::from_key(Resource::ServiceAccount, account).name);
    let spec = json!({
        "containers": main, "initContainers": others, "volumes": volumes, "nodeSelector": workload.selector,
        "restartPolicy": workload.job().map(|job| format!("{:?}", job.restart)), "serviceAccountName": account,
    });
    (
        json!({"metadata": metadata(id, template), "spec": spec.compact()}),
        claims,
    )
}

fn claimed(volume: &Volume, claim: &str) -> Value {
    let claim = Id::from_key(Resource::PersistentVolumeClaim, claim).name;
    json!({"name": volume_name(volume), "persistentVolumeClaim": {"claimName": claim}})
}

/// The volumes of different claims may have the same name, or none.
fn volume_name(volume: &Volume) -> &str {
    volume.claim.as_ref().unwrap_or(&volume.name)
}

fn metadata(id: &Id, template: &Template) -> Value {
    let mut labels = template.labels.clone();
    if labels.is_empty() {
        // kubectl finds pods only by label.
        labels.insert("app".into(), id.name.clone());
    }
    let mut annotations = template.annotations.clone();
    let with_files = template
        .containers
        .iter()
        .filter(|one| !one.files.is_empty());
    let mut files = Workload::default();
    files
        .template
        .containers
        .extend(with_files.map(|one| Container {
            files: one.files.clone(),
            ..Container::default()
        }));
    if !files.template.containers.is_empty() {
        annotations.insert(FILES.into(), format!("{:016x}", files.revision()));
    }
    json!({"labels": labels, "annotations": annotations}).compact()
}

/// Converts a container, and adds the volumes for its imported files to `volumes`.
fn container(container: &Container, volumes: &mut Vec<Value>) -> Value {
    let literals = container
        .environment
        .iter()
        .map(|(name, value)| (name.clone(), escape(value)));
    let values = literals.chain(container.expansions.iter().cloned());
    let mut variables: Vec<_> = values
        .map(|(name, value)| json!({"name": name, "value": value}))
        .collect();
    let mount = |(path, volume): (&String, &Volume)| {
        json!({"name": volume_name(volume), "mountPath": path, "subPath": volume.sub_path})
            .compact()
    };
    let mut mounts: Vec<_> = container.volumes.iter().map(mount).collect();
    let mut sources = Vec::new();
    for Import {
        from,
        key,
        to,
        is_optional,
    } in &container.imports
    {
        let (kind, name_field) = if from.kind == Kind::Secret {
            ("secret", "secretName")
        } else {
            ("configMap", "name")
        };
        let name = Id::from_key(Resource::Secret, &from.name).name;
        let reference = json!({"name": name, "key": key, "optional": is_optional}).compact();
        if to.starts_with('/') {
            let volume = format!("import-{}", volumes.len());
            volumes
                .push(json!({"name": volume, kind: {name_field: name, "optional": is_optional}}));
            mounts.push(
                json!({"name": volume, "mountPath": to.trim_end_matches('/'), "subPath": key})
                    .compact(),
            );
        } else if key.is_some() {
            variables.push(json!({"name": to, "valueFrom": {format!("{kind}KeyRef"): reference}}));
        } else {
            sources.push(json!({"prefix": to, format!("{kind}Ref"): reference}).compact());
        }
    }
    let word = |word: &String| {
        if container.expands_command {
            word.clone()
        } else {
            escape(word)
        }
    };
    let words = |words: &[String]| words.iter().map(word).collect::<Value>();
    let requests = amounts(
        container.memory_request_bytes.unwrap_or(0),
        container.millicpus_request.unwrap_or(0),
    );
    let hooks = json!({"postStart": container.post_start.as_ref().map(handler), "preStop": container.pre_stop.as_ref().map(handler)});
    let container = json!({
        "name": container.name, "image": container.image.as_ref().or(container.command.first()),
        "command": words(&container.command), "args": words(&container.arguments), "workingDir": container.directory,
        "env": variables, "envFrom": sources, "volumeMounts": mounts, "lifecycle": hooks.compact(),
        "resources": json!({"limits": amounts(container.memory_bytes, container.millicpus), "requests": requests}).compact(),
        "restartPolicy": (container.role == Role::Sidecar).then_some("Always"),
        "startupProbe": container.startup.as_ref().map(probe), "livenessProbe": container.liveness.as_ref().map(probe),
        "readinessProbe": container.readiness.as_ref().map(probe),
    });
    container.compact()
}

fn probe(probe: &Probe) -> Value {
    let mut object = handler(&probe.handler);
    for (field, number) in [
        ("initialDelaySeconds", probe.delay_s),
        ("periodSeconds", probe.period_s),
        ("timeoutSeconds", probe.timeout_s),
        ("successThreshold", probe.successes),
        ("failureThreshold", probe.failures),
    ] {
        object.set(field, i32::try_from(number).unwrap_or(i32::MAX));
    }
    object
}

fn handler(handler: &Handler) -> Value {
    match handler {
        Handler::Exec(command) => json!({"exec": {"command": command}}),
        Handler::Tcp(port) => json!({"tcpSocket": {"port": port}}),
        Handler::Http {
            port, path, is_tls, ..
        } => {
            json!({"httpGet": {"port": port, "path": path, "scheme": if *is_tls { "HTTPS" } else { "HTTP" }}})
        }
        Handler::Grpc { port, service } => json!({"grpc": {"port": port, "service": service}}),
        Handler::Sleep(seconds) => json!({"sleep": {"seconds": seconds}}),
    }
}
