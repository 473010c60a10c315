//! Converts a Kubernetes object to the `Content` that Hopmesh acts on.

use std::str::FromStr;

use anyhow::{Context, Result, bail, ensure};
use data_encoding::BASE64;
use json_patch::merge;
use serde_json::{Value, json};
use work_model::{Container, Content, Import, Labels, Port, Template, Volume, Workload};

use crate::json::Json;
use crate::limits::GRACE_DEFAULT_S;
use crate::resource::{Id, Resource};
use crate::schema::{self, Warnings};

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
    let items = object.pointer_mut(pointer).and_then(Value::as_array_mut);
    items.map(|items| items.iter_mut()).unwrap_or_default()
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
    let is_selected =
        !selector.is_empty() && selector.iter().all(|(key, value)| labels.get(key) == Some(value));
    ensure!(is_pod || is_selected, "spec.selector.matchLabels must match spec.template.metadata.labels");
    let settings = object.at("metadata.annotations");
    let annotations = object.at("spec.template.metadata.annotations").labels();
    let keys = settings.fields().map(|(key, _)| key);
    let unknown = keys.filter(|key| ![EXCLUSIVE, ETCD_MEMBERS, GRACE, TOPIC].contains(&key.as_str()));
    if let Some(key) = unknown.chain(annotations.keys()).find(|key| key.starts_with("hopmesh/")) {
        bail!("the annotation {key} is misspelt, or belongs in the top-level metadata");
    }
    let containers = template.at("spec.containers").items();
    ensure!(!containers.is_empty(), "a pod needs a container");
    let volumes = template.at("spec.volumes").items();
    let claims = object.at("spec.volumeClaimTemplates").items();
    let pod = Pod { namespace: &id.namespace, volumes, claims };
    let (ports, health) = ports_and_health(containers, warnings)?;
    let containers =
        containers.iter().map(|container| pod.container(container, warnings)).collect::<Result<_>>()?;
    let is_exclusive = setting(settings, EXCLUSIVE)?.unwrap_or(false);
    let topic = setting(settings, TOPIC)?;
    Ok(Workload {
        replicas: object.at("spec.replicas").as_u64().and_then(|count| count.try_into().ok()).unwrap_or(1),
        template: Template { containers, ports, health, labels, annotations, topic, ..Template::default() },
        selector: node_selector(template.at("spec.nodeSelector")),
        grace_s: setting(settings, GRACE)?.unwrap_or(GRACE_DEFAULT_S),
        is_exclusive,
        etcd_members: setting(settings, ETCD_MEMBERS)?.unwrap_or(if is_exclusive { 3 } else { 0 }),
        ..Workload::default()
    })
}

fn setting<T: FromStr>(annotations: &Value, key: &str) -> Result<Option<T>> {
    let value = annotations[key].as_str().map(str::parse).transpose();
    value.ok().with_context(|| format!("the annotation {key} cannot be {}", annotations[key]))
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
    let probes = containers.iter().flat_map(|container| container["readinessProbe"].fields());
    let mut probes = probes.filter(|(kind, _)| matches!(kind.as_str(), "httpGet" | "tcpSocket"));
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
        _ => bail!("{field} must be a number from 1 to 65535, not {}", object[field]),
    }
}

fn service(spec: &Value) -> Result<Content> {
    let selector = spec["selector"].labels();
    ensure!(!selector.is_empty(), "spec.selector needs the labels of the pods");
    let ports =
        spec["ports"].items().iter().map(|one| Ok((port(one, "port")?, port(one, "targetPort")?.number)));
    Ok(Content::Service { selector, ports: ports.collect::<Result<_>>()?, options: Default::default() })
}

fn data(encoded: &Value, plain: &Value) -> Result<Content> {
    let mut values = encoded.labels();
    values.extend(plain.fields().map(|(key, text)| (key.clone(), BASE64.encode(text.text().as_bytes()))));
    match values.keys().find(|key| key.contains('/') || key.trim_matches('.').is_empty()) {
        Some(key) => bail!("the key {key:?} must be a file name"),
        None => Ok(Content::Data(values)),
    }
}

/// The parts of a pod that its containers refer to.
struct Pod<'a> {
    namespace: &'a str,
    volumes: &'a [Value],
    claims: &'a [Value],
}

impl Pod<'_> {
    fn container(&self, spec: &Value, warnings: &mut Warnings) -> Result<Container> {
        let strings = |field: &str| spec[field].items().iter().map(|item| item.text().to_owned()).collect();
        let name = spec["name"].text();
        let image = spec["image"].text();
        ensure!(
            !name.is_empty() && !image.is_empty(),
            "a container needs a name, and an image or the absolute path of a program"
        );
        let mut container = Container {
            name: name.to_owned(),
            command: strings("command"),
            arguments: strings("args"),
            directory: spec["workingDir"].as_str().map(str::to_owned),
            memory_bytes: amount(&spec["resources"], "memory", 1.0, warnings)?,
            millicpus: amount(&spec["resources"], "cpu", 1000.0, warnings)?.try_into().unwrap_or(u32::MAX),
            ..Container::default()
        };
        match container.command.first_mut() {
            _ if !image.starts_with('/') => container.image = Some(image.to_owned()),
            None => container.command.push(image.to_owned()),
            Some(program) => {
                if !image.ends_with(program.as_str()) {
                    warnings.insert(format!(
                        "the image {image} runs in place of {program}, the first word of the command"
                    ));
                }
                image.clone_into(program);
            }
        }
        self.add_environment(&mut container, spec)?;
        for mount in spec["volumeMounts"].items() {
            self.add_mount(&mut container, mount)?;
        }
        Ok(container)
    }

    fn add_environment(&self, container: &mut Container, spec: &Value) -> Result<()> {
        for source in spec["envFrom"].items() {
            container.imports.extend(self.import(source, "Ref", source["prefix"].text())?);
        }
        let values = spec["env"].items().iter().map(|variable| &variable["value"]);
        let texts = values.chain(spec["command"].items()).chain(spec["args"].items());
        for variable in spec["env"].items() {
            let name = variable["name"].text();
            let reference = format!("$({name})");
            let is_expanded = texts.clone().any(|text| text.text().contains(&reference));
            ensure!(!is_expanded, "Hopmesh does not expand {reference}: use a shell and ${name}");
            match self.import(&variable["valueFrom"], "KeyRef", name)? {
                Some(Import { key: None, .. }) => bail!("the source of {name} needs a key"),
                Some(import) => container.imports.push(import),
                None => {
                    drop(container.environment.insert(name.to_owned(), variable["value"].text().to_owned()))
                }
            }
        }
        Ok(())
    }

    fn add_mount(&self, container: &mut Container, mount: &Value) -> Result<()> {
        let name = mount["name"].text();
        let part = mount["subPath"].text();
        let path = mount["mountPath"].text().trim_end_matches('/');
        let refusal = |problem| format!("the mount of {name:?} {problem}");
        let claim = self.claims.iter().find(|claim| claim.at("metadata.name") == name);
        let volume = claim.or(self.volumes.iter().find(|volume| volume["name"] == name));
        let volume = volume.filter(|_| path.starts_with('/'));
        let volume = volume.with_context(|| refusal("needs a volume and an absolute path"))?;
        let Some(all) = self.import(volume, "", &format!("{path}/"))? else {
            let is_whole = part.is_empty() && mount["readOnly"] != true;
            ensure!(is_whole, refusal("can have subPath or readOnly only for a config map or secret"));
            let volume =
                Volume { name: name.to_owned(), is_persistent: claim.is_some(), ..Volume::default() };
            container.volumes.insert(path.to_owned(), volume);
            return Ok(());
        };
        let file = |key: &str, to| Import { key: Some(key.to_owned()), to, ..all.clone() };
        let items = [volume.at("configMap.items").items(), volume.at("secret.items").items()].concat();
        let item_file = |item: &Value| file(item["key"].text(), format!("{path}/{}", item["path"].text()));
        container.imports.extend(match (&items[..], part) {
            ([], "") => vec![all],
            ([], key) => vec![file(key, path.to_owned())],
            (_, "") => items.iter().map(item_file).collect(),
            _ if let Some(item) = items.iter().find(|item| item["path"] == part) => {
                vec![file(item["key"].text(), path.to_owned())]
            }
            _ => bail!(refusal("has a subPath that is not among the items")),
        });
        Ok(())
    }

    /// Reads the field of `source` whose name is `configMap` or `secret`, followed by `suffix`.
    fn import(&self, source: &Value, suffix: &str, to: &str) -> Result<Option<Import>> {
        for (resource, field) in [(Resource::ConfigMap, "configMap"), (Resource::Secret, "secret")] {
            let reference = &source[format!("{field}{suffix}")];
            if !reference.is_null() {
                let name = reference.get("secretName").unwrap_or(&reference["name"]);
                let id = Id::new(resource, self.namespace, name.text());
                id.check_name()?;
                let key = reference["key"].as_str().map(str::to_owned);
                let is_optional = reference["optional"] == true;
                let from = id.key().expect("config maps and secrets are stored");
                return Ok(Some(Import { from, key, to: to.to_owned(), is_optional }));
            }
        }
        Ok(None)
    }
}

/// One number is both the reservation and the limit. 0 means that neither is set.
fn amount(resources: &Value, name: &str, scale: f64, warnings: &mut Warnings) -> Result<u64> {
    let limit = &resources["limits"][name];
    let request = &resources["requests"][name];
    let Some(value) = [limit, request].into_iter().find(|value| !value.is_null()) else { return Ok(0) };
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    if !request.is_null() && request != limit {
        warnings.insert(format!("Hopmesh uses {text} as both the request and the limit for {name}"));
    }
    let number = quantity(&text)
        .with_context(|| format!("{name} must be a quantity such as 500m or 64Mi, not {text}"))?;
    Ok(((number * scale).round() as u64).max((number > 0.0).into()))
}

fn quantity(text: &str) -> Option<f64> {
    let (number, suffix) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
    let decimal = (-1..).zip(["m", "", "k", "M", "G", "T"]).map(|(power, unit)| (unit, 1000_f64.powi(power)));
    let binary = (1..).zip(["Ki", "Mi", "Gi", "Ti"]).map(|(power, unit)| (unit, 1024_f64.powi(power)));
    let (_, factor) = decimal.chain(binary).find(|(unit, _)| *unit == suffix)?;
    Some(number.parse::<f64>().ok()? * factor).filter(|number| number.is_finite() && *number >= 0.0)
}
