//! Converts a manifest to a Kubernetes object without a status: the reverse of [`content`].

use data_encoding::BASE64;
use json_patch::merge;
use serde_json::{Value, json};
use work_model::{Container, Content, Import, Key, Kind, Manifest, Port, Volume, Workload};

use crate::content::{self, ETCD_MEMBERS, EXCLUSIVE, GRACE, TOPIC};
use crate::json::Json;
use crate::limits::GRACE_DEFAULT_S;
use crate::resource::{Id, Resource};
use crate::schema::{self, Warnings};

/// Returns the object that kubectl sent only if it matches the manifest's content. Otherwise a member could
/// show one program and run another.
pub(crate) fn object(key: &Key, Manifest { content, kubernetes }: &Manifest) -> (Id, Value) {
    let mut sent = kubernetes.as_ref().map(|state| state["object"].clone()).unwrap_or_default();
    let is_single = matches!(content, Content::Workload(workload) if workload.replicas == 1);
    let resource = match key.kind {
        Kind::Workload if sent["kind"] == "StatefulSet" => Resource::StatefulSet,
        Kind::Workload if sent["kind"] == "Pod" && is_single => Resource::Pod,
        Kind::Workload => Resource::Deployment,
        Kind::Service => Resource::Service,
        Kind::ConfigMap => Resource::ConfigMap,
        Kind::Secret => Resource::Secret,
        Kind::Namespace | Kind::Claim => Resource::Namespace,
        Kind::Node => Resource::Node,
    };
    let id = Id::from_key(resource, &key.name);
    if schema::check(&sent, &resource.kind(), "", &mut Warnings::new()).is_err() {
        sent = json!({});
    }
    if let (Content::Workload(workload), true) = (content, resource.is_scalable()) {
        sent.set("spec.replicas", workload.replicas);
    }
    if content::parse(&id, &sent, &mut Warnings::new()).ok().as_ref() != Some(content) {
        overwrite(&mut sent, &id, content);
    }
    let object = content::normalise(&id, sent);
    (id, object)
}

/// Quantities, without those that are 0.
pub(crate) fn amounts(memory_bytes: u64, millicpus: u32) -> Value {
    let power = (memory_bytes.trailing_zeros() as usize / 10).min(3);
    let memory = format!("{}{}", memory_bytes >> (10 * power), ["", "Ki", "Mi", "Gi"][power]);
    let cpu = (f64::from(millicpus) / 1000.0).to_string();
    json!({"memory": (memory_bytes > 0).then_some(memory), "cpu": (millicpus > 0).then_some(cpu)}).compact()
}

fn overwrite(object: &mut Value, id: &Id, content: &Content) {
    match content {
        Content::Workload(workload) => {
            let annotations = json!({
                EXCLUSIVE: workload.is_exclusive.then_some("true"),
                ETCD_MEMBERS: (workload.etcd_members > 0).then(|| workload.etcd_members.to_string()),
                GRACE: (workload.grace_s != GRACE_DEFAULT_S).then(|| workload.grace_s.to_string()),
                TOPIC: workload.template.topic,
            });
            merge(object, &json!({"metadata": {"annotations": annotations}}));
            let mut spec = workload_spec(id, workload);
            if id.resource == Resource::Pod {
                spec = spec.at("template.spec").clone();
            }
            object.set("spec", spec);
        }
        Content::Service { selector, ports, .. } => {
            let port = |(port, target): &(Port, u16)| {
                let protocol = protocol(port);
                json!({"port": port.number, "protocol": protocol, "targetPort": target})
            };
            let ports: Value = ports.iter().map(port).collect();
            object.set("spec", json!({"selector": selector, "ports": ports}));
        }
        Content::Data(values) => {
            let mut data = json!({"data": null, "binaryData": null, "stringData": null});
            merge(object, &data);
            for (key, value) in values {
                match BASE64.decode(value.as_bytes()).map(String::from_utf8) {
                    _ if id.resource == Resource::Secret => data["data"][key] = json!(value),
                    Ok(Ok(text)) => data["data"][key] = json!(text),
                    _ => data["binaryData"][key] = json!(value),
                }
            }
            merge(object, &data);
        }
        Content::Node { is_cordoned, is_drained, labels } => {
            object.set("spec.unschedulable", (*is_cordoned || *is_drained).then_some(true));
            object.set("metadata.labels", json!(labels));
        }
        Content::Empty => {}
    }
}

fn workload_spec(id: &Id, Workload { replicas, template, selector, .. }: &Workload) -> Value {
    let mut volumes = Vec::new();
    let mut claims = Vec::new();
    for volume in template.containers.iter().flat_map(|container| container.volumes.values()) {
        let (list, item) = match volume.is_persistent {
            true => (&mut claims, json!({"metadata": {"name": volume.name}})),
            false => (&mut volumes, json!({"name": volume.name, "emptyDir": {}})),
        };
        if !list.contains(&item) {
            list.push(item);
        }
    }
    let mut containers: Vec<_> = template.containers.iter().map(|one| container(one, &mut volumes)).collect();
    if let (Some(container), Some(first)) = (containers.first_mut(), template.ports.first()) {
        let port = |port: &Port| json!({"containerPort": port.number, "protocol": protocol(port)});
        container.set("ports", template.ports.iter().map(port).collect::<Value>());
        let probe =
            template.health.strip_prefix("http:").map(|path| json!({"path": path, "port": first.number}));
        container.set("readinessProbe.httpGet", probe);
    }
    let mut labels = template.labels.clone();
    if labels.is_empty() {
        // kubectl finds pods only by label.
        labels.insert("app".into(), id.name.clone());
    }
    let template = json!({
        "metadata": json!({"labels": labels, "annotations": template.annotations}).compact(),
        "spec": json!({"containers": containers, "volumes": volumes, "nodeSelector": selector}).compact(),
    });
    json!({
        "replicas": replicas, "selector": {"matchLabels": labels},
        "template": template, "volumeClaimTemplates": claims,
    })
    .compact()
}

/// Converts a container, and adds the volumes for its imported files to `volumes`.
fn container(container: &Container, volumes: &mut Vec<Value>) -> Value {
    let mut variables: Vec<_> =
        container.environment.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
    let mount = |(path, volume): (&String, &Volume)| json!({"name": volume.name, "mountPath": path});
    let mut mounts: Vec<_> = container.volumes.iter().map(mount).collect();
    let mut sources = Vec::new();
    for Import { from, key, to, is_optional } in &container.imports {
        let (kind, name_field) =
            if from.kind == Kind::Secret { ("secret", "secretName") } else { ("configMap", "name") };
        let name = Id::from_key(Resource::Secret, &from.name).name;
        let reference = json!({"name": name, "key": key, "optional": is_optional}).compact();
        if to.starts_with('/') {
            let volume = format!("import-{}", volumes.len());
            volumes.push(json!({"name": volume, kind: {name_field: name, "optional": is_optional}}));
            mounts.push(json!({"name": volume, "mountPath": to, "subPath": key}).compact());
        } else if key.is_some() {
            variables.push(json!({"name": to, "valueFrom": {format!("{kind}KeyRef"): reference}}));
        } else {
            sources.push(json!({"prefix": to, format!("{kind}Ref"): reference}).compact());
        }
    }
    let container = json!({
        "name": container.name, "image": container.image.as_ref().or(container.command.first()),
        "command": container.command, "args": container.arguments, "workingDir": container.directory,
        "env": variables, "envFrom": sources, "volumeMounts": mounts,
        "resources": json!({"limits": amounts(container.memory_bytes, container.millicpus)}).compact(),
    });
    container.compact()
}

fn protocol(port: &Port) -> &'static str {
    if port.is_udp { "UDP" } else { "TCP" }
}
