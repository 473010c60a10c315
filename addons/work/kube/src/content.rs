//! Converts a Kubernetes object to the `Content` that Hopmesh acts on.
//!
//! The conversion continues after a problem, so that one reply names all of them.

mod container;
mod environment;
mod ingress;
mod mount;
mod pod;
mod policy;
mod quantity;
mod service;
mod workload;

use anyhow::{Result, bail};
use data_encoding::BASE64;
use serde_json::Value;
use work_model::{Content, Port};

pub(crate) use self::environment::escape;
pub(crate) use self::ingress::name_sites;
pub(crate) use self::pod::{
    HOSTNAME_LABEL, POD_INDEX_LABEL, POD_NAME_LABEL, avoids, has_token, pull_secrets,
};
pub(crate) use self::service::has_node_ports;
pub(crate) use self::workload::{ETCD_MEMBERS, EXCLUSIVE, FILES, GRACE, TOPIC};
use crate::json::Json;
use crate::report::Report;
use crate::resource::{Id, Resource};
use crate::{rbac, schema};

/// Converts a normalised object. The result is valid only if the report has no problems.
pub(crate) fn convert(id: &Id, object: &Value, report: &mut Report) -> Content {
    schema::check(object, &id.resource.kind(), "", report);
    match id.resource {
        Resource::CronJob
        | Resource::DaemonSet
        | Resource::Deployment
        | Resource::Job
        | Resource::Pod
        | Resource::ReplicaSet
        | Resource::ReplicationController
        | Resource::StatefulSet => Content::Workload(workload::convert(id, object, report).into()),
        Resource::Service => service::convert(&object["spec"], report),
        Resource::Ingress => ingress::convert(id, object, report),
        Resource::NetworkPolicy => policy::convert(&object["spec"], report),
        Resource::ConfigMap => data(&object["binaryData"], &object["data"], report),
        Resource::Secret => {
            let is_token = object["type"] == "kubernetes.io/service-account-token";
            report.require(
                !is_token,
                "a token is valid only in its own pod: omit the secret",
            );
            data(&object["data"], &object["stringData"], report)
        }
        Resource::Node => Content::Node {
            is_cordoned: object.at("spec.unschedulable") == true,
            is_drained: false,
            labels: object.at("metadata.labels").labels(),
        },
        Resource::PersistentVolumeClaim => {
            let is_shared = !object
                .at("spec.accessModes")
                .items()
                .contains(&"ReadWriteOncePod".into());
            report.require(
                is_shared,
                "Hopmesh cannot keep a claim to one pod: use ReadWriteOnce",
            );
            Content::Empty
        }
        Resource::ClusterRoleBinding | Resource::RoleBinding => {
            rbac::check_binding(object, report);
            Content::Empty
        }
        Resource::ClusterRole | Resource::Role => {
            rbac::check_role(object, report);
            Content::Empty
        }
        Resource::ControllerRevision
        | Resource::Endpoints
        | Resource::EndpointSlice
        | Resource::Event
        | Resource::Namespace
        | Resource::PodDisruptionBudget
        | Resource::ServiceAccount => Content::Empty,
    }
}

/// The content of a normalised object, if it is valid.
pub(crate) fn parse(id: &Id, object: &Value) -> Result<Content> {
    let mut report = Report::default();
    let content = convert(id, object, &mut report);
    report.finish().map(|_| content)
}

fn data(encoded: &Value, plain: &Value, report: &mut Report) -> Content {
    let mut values = encoded.labels();
    values.extend(
        plain
            .fields()
            .map(|(key, text)| (key.clone(), BASE64.encode(text.text().as_bytes()))),
    );
    for key in values
        .keys()
        .filter(|key| key.contains('/') || key.trim_matches('.').is_empty())
    {
        report.refuse(format!("the key {key:?} must be a file name"));
    }
    Content::Data(values)
}

fn port(object: &Value, field: &str) -> Result<Port> {
    match object[field].as_u64().map(u16::try_from) {
        Some(Ok(number @ 1..)) => Ok(Port {
            number,
            is_udp: object["protocol"] == "UDP",
        }),
        _ => bail!(
            "{field} must be a number from 1 to 65535, not {}",
            object[field]
        ),
    }
}
