//! Removes the fields that the server sets, and adds the defaults that kubectl and helm rely on.

use json_patch::merge;
use serde_json::{Value, json};

use crate::json::{Json, items_mut};
use crate::resource::{Id, Resource};

pub(crate) const SERVER_FIELDS: [&str; 6] = [
    "metadata.creationTimestamp",
    "metadata.generation",
    "metadata.managedFields",
    "metadata.resourceVersion",
    "metadata.uid",
    "status",
];

pub(crate) fn normalise(id: &Id, mut sent: Value) -> Value {
    SERVER_FIELDS
        .into_iter()
        .for_each(|path| sent.set(path, ()));
    sent.set("metadata", sent["metadata"].clone().compact());
    if sent["spec"].is_object() {
        sent.set("spec", sent["spec"].clone().compact());
    }
    let mut object = with_defaults(&sent, defaults(id, &sent));
    for strategy in ["spec.strategy", "spec.updateStrategy"] {
        if object.at(strategy)["type"] != "RollingUpdate" {
            object.set(&format!("{strategy}.rollingUpdate"), ());
        }
    }
    for port in items_mut(&mut object, "spec.ports") {
        *port = with_defaults(&port.take().compact(), json!({"protocol": "TCP"}));
        if port["targetPort"].is_null() || port["targetPort"] == 0 {
            port.set("targetPort", port["port"].clone());
        }
    }
    let containers = items_mut(&mut object, &id.resource.in_template("spec.containers"));
    for port in containers.flat_map(|container| items_mut(container, "ports")) {
        *port = with_defaults(port, json!({"protocol": "TCP"}));
    }
    id.identify(&mut object);
    object
}

/// The labels by which kubectl finds the pods of a job.
pub(crate) fn job_labels(name: &str) -> Value {
    json!({"batch.kubernetes.io/job-name": name, "job-name": name})
}

fn defaults(id: &Id, sent: &Value) -> Value {
    let rolling = |settings| json!({"type": "RollingUpdate", "rollingUpdate": settings});
    let spec = match id.resource {
        Resource::Deployment => {
            json!({"replicas": 1, "strategy": rolling(json!({"maxSurge": "25%", "maxUnavailable": "25%"}))})
        }
        Resource::StatefulSet => {
            json!({"replicas": 1, "updateStrategy": rolling(json!({"partition": 0}))})
        }
        Resource::DaemonSet => {
            json!({"updateStrategy": rolling(json!({"maxSurge": 0, "maxUnavailable": 1}))})
        }
        Resource::ReplicationController if sent.at("spec.selector").is_blank() => {
            json!({"replicas": 1, "selector": sent.at("spec.template.metadata.labels")})
        }
        Resource::ReplicaSet | Resource::ReplicationController => json!({"replicas": 1}),
        Resource::Job => {
            let labels = job_labels(&id.name);
            json!({
                "parallelism": 1, "completions": sent.at("spec.parallelism").integer().unwrap_or(1).max(1),
                "backoffLimit": 6, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}},
            })
        }
        Resource::CronJob => json!({
            "concurrencyPolicy": "Allow", "suspend": false,
            "successfulJobsHistoryLimit": 3, "failedJobsHistoryLimit": 1,
        }),
        Resource::Service => json!({"type": "ClusterIP"}),
        Resource::Secret => return json!({"type": "Opaque"}),
        Resource::ClusterRole
        | Resource::ClusterRoleBinding
        | Resource::ConfigMap
        | Resource::ControllerRevision
        | Resource::Endpoints
        | Resource::EndpointSlice
        | Resource::Event
        | Resource::Ingress
        | Resource::Namespace
        | Resource::NetworkPolicy
        | Resource::Node
        | Resource::PersistentVolumeClaim
        | Resource::Pod
        | Resource::PodDisruptionBudget
        | Resource::Role
        | Resource::RoleBinding
        | Resource::ServiceAccount => return json!({}),
    };
    json!({"spec": spec})
}

fn with_defaults(value: &Value, mut defaults: Value) -> Value {
    let mut without_nulls = Value::Null;
    merge(&mut without_nulls, value);
    merge(&mut defaults, &without_nulls);
    defaults
}
