//! Converts a Kubernetes object to the `Content` that Hopmesh acts on.

use std::str::FromStr;

use data_encoding::BASE64;
use json_patch::merge;
use serde_json::{Value, json};
use work_model::{Content, Labels, Port, Template, Workload};

use crate::container::Pod;
use crate::json::Json;
use crate::limits::GRACE_DEFAULT_S;
use crate::resource::{Id, Resource};
use crate::schema::{self, Warnings};
use crate::status::{Result, Status};

// Annotations for the settings that Kubernetes lacks.
pub(crate) const EXCLUSIVE: &str = "hopmesh/exclusive";
pub(crate) const ETCD_MEMBERS: &str = "hopmesh/etcd-members";
pub(crate) const GRACE: &str = "hopmesh/grace-seconds";
pub(crate) const TOPIC: &str = "hopmesh/topic";

pub(crate) const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";

pub(crate) const SERVER_FIELDS: [&str; 6] = [
    "metadata.creationTimestamp",
    "metadata.generation",
    "metadata.managedFields",
    "metadata.resourceVersion",
    "metadata.uid",
    "status",
];

/// Removes the fields that the server sets, and adds the defaults that kubectl relies on.
pub(crate) fn normalise(id: &Id, mut sent: Value) -> Value {
    SERVER_FIELDS.into_iter().for_each(|path| sent.set(path, ()));
    sent.set("metadata", sent["metadata"].clone().compact());
    let defaults = match id.resource {
        Resource::Deployment => json!({"spec": {"replicas": 1, "strategy": {"type": "RollingUpdate"}}}),
        Resource::StatefulSet => {
            let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 0}});
            json!({"spec": {"replicas": 1, "updateStrategy": strategy}})
        }
        Resource::Service => json!({"spec": {"type": "ClusterIP", "clusterIP": "None"}}),
        Resource::Secret => json!({"type": "Opaque"}),
        Resource::ConfigMap
        | Resource::EndpointSlice
        | Resource::Event
        | Resource::Namespace
        | Resource::Node
        | Resource::Pod => json!({}),
    };
    let mut object = with_defaults(&sent, defaults);
    for port in items_mut(&mut object, "/spec/ports") {
        *port = with_defaults(port, json!({"protocol": "TCP", "targetPort": port["port"]}));
    }
    let containers =
        if id.resource == Resource::Pod { "/spec/containers" } else { "/spec/template/spec/containers" };
    for port in items_mut(&mut object, containers).flat_map(|container| items_mut(container, "/ports")) {
        *port = with_defaults(port, json!({"protocol": "TCP"}));
    }
    id.identify(&mut object);
    object
}

fn items_mut<'a>(object: &'a mut Value, pointer: &str) -> std::slice::IterMut<'a, Value> {
    object
        .pointer_mut(pointer)
        .and_then(Value::as_array_mut)
        .map(|items| items.iter_mut())
        .unwrap_or_default()
}

fn with_defaults(value: &Value, mut defaults: Value) -> Value {
    let mut without_nulls = Value::Null;
    merge(&mut without_nulls, value);
    merge(&mut defaults, &without_nulls);
    defaults
}

/// Validates a normalised object.
pub(crate) fn parse(id: &Id, object: &Value, warnings: &mut Warnings) -> Result<Content> {
    schema::check(object, &id.resource.kind(), "", warnings)?;
    match id.resource {
        Resource::Deployment | Resource::StatefulSet | Resource::Pod => {
            Ok(Content::Workload(workload(id, object, warnings)?.into()))
        }
        Resource::Service => service(&object["spec"]),
        Resource::ConfigMap => data(&object["binaryData"], &object["data"]),
        Resource::Secret => data(&object["data"], &object["stringData"]),
        Resource::Node => Ok(Content::Node {
            is_cordoned: object.at("spec.unschedulable") == true,
            is_drained: false,
            labels: object.at("metadata.labels").labels(),
        }),
        Resource::Namespace | Resource::Event | Resource::EndpointSlice => Ok(Content::Empty),
    }
}

fn workload(id: &Id, object: &Value, warnings: &mut Warnings) -> Result<Workload> {
    let is_pod = id.resource == Resource::Pod;
    let template = if is_pod { object } else { object.at("spec.template") };
    let labels = template.at("metadata.labels").labels();
    let selector = object.at("spec.selector.matchLabels").labels();
    if !is_pod && (selector.is_empty() || selector.iter().any(|(key, value)| labels.get(key) != Some(value)))
    {
        return Err(Status::invalid("spec.selector.matchLabels must match spec.template.metadata.labels"));
    }
    let settings = object.at("metadata.annotations");
    let annotations = object.at("spec.template.metadata.annotations").labels();
    let unknown = settings
        .fields()
        .map(|(key, _)| key)
        .filter(|key| ![EXCLUSIVE, ETCD_MEMBERS, GRACE, TOPIC].contains(&key.as_str()));
    if let Some(key) = unknown.chain(annotations.keys()).find(|key| key.starts_with("hopmesh/")) {
        return Err(Status::invalid(format!(
            "the annotation {key} is misspelt, or belongs in the top-level metadata"
        )));
    }
    let containers = template.at("spec.containers").items();
    if containers.is_empty() {
        return Err(Status::invalid("a pod needs a container"));
    }
    let volumes = template.at("spec.volumes").items();
    let claims = object.at("spec.volumeClaimTemplates").items();
    let pod = Pod { namespace: &id.namespace, volumes, claims };
    let (ports, health) = ports_and_health(containers, warnings)?;
    let containers =
        containers.iter().map(|container| pod.container(container, warnings)).collect::<Result<_>>()?;
    let is_exclusive = setting(settings, EXCLUSIVE)?.unwrap_or(false);
    Ok(Workload {
        replicas: object.at("spec.replicas").as_u64().and_then(|count| count.try_into().ok()).unwrap_or(1),
        template: Template {
            containers,
            ports,
            health,
            labels,
            annotations,
            topic: setting(settings, TOPIC)?,
        },
        selector: node_selector(template.at("spec.nodeSelector")),
        grace_s: setting(settings, GRACE)?.unwrap_or(GRACE_DEFAULT_S),
        is_exclusive,
        etcd_members: setting(settings, ETCD_MEMBERS)?.unwrap_or(if is_exclusive { 3 } else { 0 }),
    })
}

fn setting<T: FromStr>(annotations: &Value, key: &str) -> Result<Option<T>> {
    let value = annotations[key].as_str().map(str::parse).transpose();
    value.map_err(|_| Status::invalid(format!("the annotation {key} cannot be {}", annotations[key])))
}

fn node_selector(selector: &Value) -> Labels {
    let needed =
        selector.labels().into_iter().filter(|(key, value)| key != "kubernetes.io/os" || value != "linux");
    needed.map(|(key, value)| (if key == HOSTNAME_LABEL { "node".into() } else { key }, value)).collect()
}

/// A replica has one health check, on its first port. So the port of the first probe moves to the front.
fn ports_and_health(containers: &[Value], warnings: &mut Warnings) -> Result<(Vec<Port>, String)> {
    let declared = || containers.iter().flat_map(|container| container["ports"].items());
    let mut ports = declared().map(|one| port(one, "containerPort")).collect::<Result<Vec<_>>>()?;
    let mut probes = containers
        .iter()
        .flat_map(|container| container["readinessProbe"].fields())
        .filter(|(kind, _)| matches!(kind.as_str(), "httpGet" | "tcpSocket"));
    let Some((kind, probe)) = probes.next() else { return Ok((ports, String::new())) };
    if probes.next().is_some() {
        warnings.insert("Hopmesh runs only the first readinessProbe of a pod".into());
    }
    let named = declared().find(|one| one["name"] == probe["port"]);
    let checked = named.map_or_else(|| port(probe, "port"), |named| port(named, "containerPort"))?;
    ports.retain(|port| *port != checked);
    ports.insert(0, checked);
    let path = probe["path"].text().trim_start_matches('/');
    Ok((ports, if kind == "httpGet" { format!("http:/{path}") } else { "tcp".into() }))
}

fn port(object: &Value, field: &str) -> Result<Port> {
    match object[field].as_u64().map(u16::try_from) {
        Some(Ok(number @ 1..)) => Ok(Port { number, is_udp: object["protocol"] == "UDP" }),
        _ => Err(Status::invalid(format!("{field} must be a number from 1 to 65535, not {}", object[field]))),
    }
}

fn service(spec: &Value) -> Result<Content> {
    let selector = spec["selector"].labels();
    if selector.is_empty() {
        return Err(Status::invalid("spec.selector needs the labels of the pods"));
    }
    let ports =
        spec["ports"].items().iter().map(|one| Ok((port(one, "port")?, port(one, "targetPort")?.number)));
    Ok(Content::Service { selector, ports: ports.collect::<Result<_>>()? })
}

fn data(encoded: &Value, plain: &Value) -> Result<Content> {
    let mut values = encoded.labels();
    values.extend(plain.fields().map(|(key, text)| (key.clone(), BASE64.encode(text.text().as_bytes()))));
    match values.keys().find(|key| key.contains('/') || key.trim_matches('.').is_empty()) {
        Some(key) => Err(Status::invalid(format!("the key {key:?} must be a file name"))),
        None => Ok(Content::Data(values)),
    }
}
