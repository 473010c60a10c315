//! The instances that a pod publishes, and the ports of the services that select it.
//!
//! Each machine publishes only its own pods, so no machine needs the manifests of other workloads.
//! `catalog.rs` reads the instances of all machines.

use api::{Protocol, PublishRequest, Sharing};
use work_model::{Key, Labels, Port};
use work_placement::Exposure;
use work_runtime::Redirect;

use crate::catalog::Service;
use crate::pod::Context;
use crate::store::digest;

/// This label places an instance at the addresses of a guest.
pub(crate) const GUEST_LABEL: &str = "hopmesh.guest";
/// The name of the pod below the name of the instance.
pub(crate) const HOST_LABEL: &str = "hopmesh.host";
/// Marks an endpoint of the service with the instance's name. The value has one field for each port
/// of the service, separated by commas: the pod's port if the service refers to it by name.
pub(crate) const ENDPOINT_LABEL: &str = "hopmesh.endpoint";
/// The labels of Kubernetes that differ between the pods of a workload.
const POD_NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
const POD_INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";
/// A name needs a port, so a replica without a port publishes the discard port.
const NO_PORT: Port = Port {
    number: 9,
    is_udp: false,
};

/// The instances of a pod whose guest has this name.
pub(crate) fn instances(
    context: &Context,
    guest: &str,
    exposure: Exposure,
    services: &[Service],
) -> Vec<PublishRequest> {
    let is_ready = match exposure {
        Exposure::Hidden | Exposure::Draining => return vec![],
        Exposure::Started => false,
        Exposure::Ready => true,
    };
    let workload = &context.slot.workload;
    let ordinal = context.slot.ordinal;
    let own = || PublishRequest {
        health: context.health.clone().unwrap_or_else(|| "none".into()),
        ..instance(context, guest, workload, ordinal.to_string(), context.port)
    };
    let mut instances = vec![];
    for service in
        selecting(context, services).filter(|service| is_ready || service.options.includes_unready)
    {
        let port = service.ports.first().map(|(port, _)| *port);
        // An endpoint that counts while it is not ready has no health check: only a dead machine
        // makes it unhealthy.
        let is_own = service.name == *workload
            && !context.ends
            && !(service.options.includes_unready && context.health.is_some());
        // A service may select several workloads with the same ordinals. The runs of a job reuse
        // their guest's versions, because withdrawn ones still count against the quota.
        let mut endpoint = match &context.guest {
            None if is_own => own(),
            None => instance(
                context,
                guest,
                &service.name,
                format!("{ordinal}-{:.8}", digest(workload)),
                port,
            ),
            Some(_) => instance(
                context,
                guest,
                &service.name,
                format!("0-{:.8}", digest(guest)),
                port,
            ),
        };
        endpoint
            .labels
            .insert(ENDPOINT_LABEL.into(), named_targets(context, service));
        instances.push(endpoint);
    }
    let is_published = instances
        .iter()
        .any(|it| it.name == *workload && it.version == own().version);
    if !is_published && !context.ends && (is_ready || context.health.is_some()) {
        instances.push(own());
    }
    instances
}

/// Each port of the services that select a pod, with the pod's port behind it.
pub(crate) fn targets(context: &Context, services: &[Service]) -> Vec<Redirect> {
    let resolve = |service: &Service| -> Vec<Redirect> {
        let target = |index| match service.target_name(index) {
            Some(name) => context.port_names.get(name).copied(),
            None => Some(service.ports[index].1),
        };
        let ports = service.ports.iter().enumerate();
        ports
            .filter_map(|(index, (port, _))| Some((*port, target(index)?)))
            .collect()
    };
    selecting(context, services).flat_map(resolve).collect()
}

/// Clients on the mesh use the port of a service at the pod's own address. The pod's known ports
/// stay as they are.
pub(crate) fn redirects(context: &Context, services: &[Service]) -> Vec<Redirect> {
    let all = targets(context, services);
    let is_in_use = |port: Port| {
        Some(port) == context.port
            || context
                .port_names
                .values()
                .any(|number| *number == port.number)
            || all
                .iter()
                .any(|(other, target)| (other.is_udp, *target) == (port.is_udp, port.number))
    };
    all.iter()
        .filter(|(port, _)| !is_in_use(*port))
        .copied()
        .collect()
}

/// The services whose selectors match a pod.
pub(crate) fn selecting<'a>(
    context: &'a Context,
    services: &'a [Service],
) -> impl Iterator<Item = &'a Service> {
    services.iter().filter(move |service| {
        service.options.external_name.is_none()
            && !service.selector.is_empty()
            && is_selected(context, &service.name, &service.selector)
    })
}

/// Whether a pod is in the namespace of the object `name`, and has all its labels.
pub(crate) fn is_selected(context: &Context, name: &str, selector: &Labels) -> bool {
    let has_label = |(label, value): (&String, &String)| match label.as_str() {
        POD_NAME_LABEL => *value == pod_name(context),
        POD_INDEX_LABEL => *value == context.slot.ordinal.to_string(),
        _ => context.labels.get(label) == Some(value),
    };
    let workload = &context.slot.workload;
    // A node port would open an etcd to everybody, with the rights of its host.
    let is_etcd = work_consensus::owner(workload) != workload;
    !is_etcd && Key::split(name).1 == Key::split(workload).1 && selector.iter().all(has_label)
}

/// Whether a selector matches some pod of a workload with these labels. An empty one matches all.
pub(crate) fn may_select(selector: &Labels, workload: &str, labels: &Labels) -> bool {
    let has_label = |(label, value): (&String, &String)| match label.as_str() {
        POD_NAME_LABEL => value
            .rsplit_once('-')
            .is_some_and(|(name, _)| name == Key::split(workload).0),
        POD_INDEX_LABEL => true,
        _ => labels.get(label) == Some(value),
    };
    selector.iter().all(has_label)
}

fn instance(
    context: &Context,
    guest: &str,
    name: &str,
    version: String,
    port: Option<Port>,
) -> PublishRequest {
    let port = port.unwrap_or(NO_PORT);
    let is_subdomain = context.subdomain.as_deref() == Some(Key::split(name).0);
    let host = if is_subdomain {
        context.hostname.clone()
    } else {
        pod_name(context)
    };
    PublishRequest {
        name: name.into(),
        version: Some(version),
        protocol: if port.is_udp {
            Protocol::Udp
        } else {
            Protocol::Tcp
        }
        .into(),
        port: port.number.into(),
        labels: [
            (GUEST_LABEL.into(), guest.into()),
            (HOST_LABEL.into(), host),
        ]
        .into(),
        health: "none".into(),
        sharing: Sharing::Members.into(),
        ..PublishRequest::default()
    }
}

/// The value of [`ENDPOINT_LABEL`].
fn named_targets(context: &Context, service: &Service) -> String {
    let target = |index| {
        Some(
            context
                .port_names
                .get(service.target_name(index)?)?
                .to_string(),
        )
    };
    let fields: Vec<_> = (0..service.ports.len())
        .map(|index| target(index).unwrap_or_default())
        .collect();
    fields.join(",")
}

/// The name in Kubernetes, which lacks the namespace.
fn pod_name(context: &Context) -> String {
    format!(
        "{}-{}",
        Key::split(&context.slot.workload).0,
        context.slot.ordinal
    )
}
