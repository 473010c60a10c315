//! Converts a manifest to a Kubernetes object without a status: the reverse of [`content`].

mod pod;

use data_encoding::BASE64;
use json_patch::merge;
use serde_json::{Value, json};
use work_model::{
    BackendPort, Content, Key, Kind, Manifest, Mode, Port, ServiceOptions, Site, Workload,
};

use crate::content::{self, ETCD_MEMBERS, EXCLUSIVE, GRACE, TOPIC};
use crate::defaults::normalise;
use crate::json::Json;
use crate::limits::GRACE_DEFAULT_S;
use crate::resource::{Id, Resource};
use crate::{patch, schema};

/// Returns the object that kubectl sent only if it matches the manifest's content. Otherwise a
/// member could show one program and run another.
pub(crate) fn object(
    key: &Key,
    Manifest {
        content,
        kubernetes,
        ..
    }: &Manifest,
) -> (Id, Value) {
    let mut sent = kubernetes
        .as_ref()
        .map(|state| state["object"].clone())
        .unwrap_or_default();
    let id = Id::from_key(resource(key.kind, content, sent["kind"].text()), &key.name);
    if !schema::is_valid(&sent, &id.resource.kind()) {
        sent = json!({});
    }
    if let (Content::Workload(workload), true) = (content, id.resource.is_scalable()) {
        sent.set("spec.replicas", workload.replicas);
    }
    let sent = normalise(&id, sent);
    let claimed = content::parse(&id, &sent).ok();
    if claimed.as_ref() == Some(content) {
        return (id, sent);
    }
    let mut derived = sent.clone();
    overwrite(&mut derived, &id, content);
    let derived = normalise(&id, derived);
    // The content may have settings that no object shows. Then it is enough that `sent` adds
    // nothing false.
    let is_true =
        claimed
            .zip(content::parse(&id, &derived).ok())
            .is_some_and(|(claimed, plain)| {
                patch::rebase_content(content, &plain, &claimed)
                    .is_ok_and(|rebased| rebased == *content)
            });
    (id, if is_true { sent } else { derived })
}

/// Quantities, without those that are 0.
pub(crate) fn amounts(memory_bytes: u64, millicpus: u32) -> Value {
    let power = (memory_bytes.trailing_zeros() as usize / 10).min(3);
    let memory = format!(
        "{}{}",
        memory_bytes >> (10 * power),
        ["", "Ki", "Mi", "Gi"][power]
    );
    let cpu = (f64::from(millicpus) / 1000.0).to_string();
    json!({"memory": (memory_bytes > 0).then_some(memory), "cpu": (millicpus > 0).then_some(cpu)})
        .compact()
}

/// Whether a service has a cluster address. Compose asks for one with `has_all_ports`.
pub(crate) fn has_address(options: &ServiceOptions) -> bool {
    options.has_cluster_address || options.has_all_ports
}

/// `sent` is the kind that kubectl has sent.
fn resource(kind: Kind, content: &Content, sent: &str) -> Resource {
    let Content::Workload(workload) = content else {
        let is_stored_as = |resource: &Resource| resource.definition().2 == Some(kind);
        return Resource::ALL
            .into_iter()
            .find(is_stored_as)
            .expect("backups are not exported, and each other kind has a resource");
    };
    match (&workload.mode, sent) {
        (Mode::Replicated | Mode::Job(_), "Pod") if workload.replicas == 1 => Resource::Pod,
        (Mode::Replicated, "StatefulSet") => Resource::StatefulSet,
        (Mode::Replicated, "ReplicaSet") => Resource::ReplicaSet,
        (Mode::Replicated, "ReplicationController") => Resource::ReplicationController,
        (Mode::Replicated, _) => Resource::Deployment,
        (Mode::Daemon, _) => Resource::DaemonSet,
        (Mode::Job(_), _) => Resource::Job,
        (Mode::Scheduled(..), _) => Resource::CronJob,
    }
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
            object.set("spec", workload_spec(id, workload));
        }
        Content::Service {
            selector,
            ports,
            options,
        } => {
            let mut spec = service_spec(ports, options);
            spec.set("selector", json!(selector));
            object.set("spec", spec);
        }
        Content::Policy { selector, ports } => {
            let port = |port: &Port| json!({"port": port.number, "protocol": protocol(port)});
            let rule = |one| json!({"ports": [port(one)]});
            let rules = ports
                .as_ref()
                .map_or(json!([{}]), |ports| ports.iter().map(rule).collect());
            object.set(
                "spec",
                json!({"podSelector": {"matchLabels": selector}, "ingress": rules}),
            );
        }
        Content::Ingress(sites) => {
            let rules: Value = sites.iter().map(ingress_rule).collect();
            object.set("spec", json!({"rules": rules}));
            if sites.values().any(|site| site.names_callers) {
                let annotations = json!({work_model::IDENTITY_HEADERS: "true"});
                merge(object, &json!({"metadata": {"annotations": annotations}}));
            }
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
        Content::Node {
            is_cordoned,
            is_drained,
            labels,
            ..
        } => {
            object.set(
                "spec.unschedulable",
                (*is_cordoned || *is_drained).then_some(true),
            );
            object.set("metadata.labels", json!(labels));
        }
        Content::Empty if id.resource == Resource::NetworkPolicy => {
            object.set("spec", json!({"policyTypes": ["Egress"], "egress": [{}]}));
        }
        Content::Backup(_) | Content::Empty => {}
    }
}

fn workload_spec(id: &Id, workload: &Workload) -> Value {
    let (template, claims) = pod::template(id, workload);
    let labels = template.at("metadata.labels");
    let job = |job: &work_model::Job| {
        json!({
            "template": template, "parallelism": job.parallelism, "backoffLimit": job.failures_max.min(i32::MAX as u32),
            "activeDeadlineSeconds": job.deadline_s, "ttlSecondsAfterFinished": job.ttl_s,
        })
    };
    match &workload.mode {
        _ if id.resource == Resource::Pod => template["spec"].clone(),
        Mode::Replicated => {
            let is_plain = id.resource == Resource::ReplicationController;
            let selector = if is_plain {
                labels.clone()
            } else {
                json!({"matchLabels": labels})
            };
            json!({"replicas": workload.replicas, "selector": selector, "template": template, "volumeClaimTemplates": claims})
        }
        Mode::Daemon => json!({"selector": {"matchLabels": labels}, "template": template}),
        Mode::Job(rules) => {
            let mut spec = job(rules);
            spec.set("completions", workload.replicas);
            spec
        }
        Mode::Scheduled(rules, schedule) => json!({
            "jobTemplate": {"spec": job(rules)}, "schedule": schedule.cron, "timeZone": schedule.time_zone,
            "suspend": schedule.is_suspended, "concurrencyPolicy": format!("{:?}", schedule.concurrency),
        }),
    }
}

fn service_spec(ports: &[(Port, u16)], options: &ServiceOptions) -> Value {
    let port = |(index, (port, target)): (usize, &(Port, u16))| {
        let details = options.ports.get(index).cloned().unwrap_or_default();
        json!({
            "name": details.name, "port": port.number, "protocol": protocol(port), "nodePort": details.node_port,
            "targetPort": details.target_name.map_or(json!(target), Value::from),
        })
    };
    let (kind, is_headless) = match options {
        ServiceOptions {
            external_name: Some(_),
            ..
        } => ("ExternalName", false),
        _ if options.ports.iter().any(|port| port.node_port.is_some()) => ("NodePort", false),
        _ => ("ClusterIP", !has_address(options)),
    };
    json!({
        "type": kind, "clusterIP": is_headless.then_some("None"), "externalName": options.external_name,
        "ports": ports.iter().enumerate().map(port).collect::<Value>(),
        "publishNotReadyAddresses": options.includes_unready.then_some(true),
        "sessionAffinity": options.has_affinity.then_some("ClientIP"),
    })
}

fn ingress_rule((host, Site { backend, .. }): (&String, &Site)) -> Value {
    let port = match &backend.port {
        BackendPort::Number(number) => json!({"number": number}),
        BackendPort::Name(name) => json!({"name": name}),
    };
    let service = json!({"name": Key::split(&backend.service).0, "port": port});
    let path = json!({"path": "/", "pathType": "Prefix", "backend": {"service": service}});
    json!({"host": host, "http": {"paths": [path]}}).compact()
}

fn protocol(port: &Port) -> &'static str {
    if port.is_udp { "UDP" } else { "TCP" }
}
