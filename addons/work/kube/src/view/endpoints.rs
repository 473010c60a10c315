//! Shows the pods that a service selects, as EndpointSlices and as the older kind Endpoints.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use work_model::{Key, Kind, Phase, State};

use super::Entry;
use crate::json::Json;
use crate::resource::{Id, Resource};

/// A selected pod that has an address.
struct Endpoint {
    /// An `EndpointAddress`.
    address: Value,
    ports: Value,
    is_ready: bool,
}

pub(super) fn derive(service: &Entry, pods: &[&Entry], state: &State) -> Vec<Entry> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for endpoint in pods.iter().filter_map(|pod| endpoint(service, pod, state)) {
        groups
            .entry(endpoint.ports.to_string())
            .or_default()
            .push(endpoint);
    }
    let mut groups: Vec<_> = groups.into_values().collect();

    let subsets: Value = groups.iter().map(|group| subset(group)).collect();
    let labels = service.object.at("metadata.labels").labels();
    let older = json!({"metadata": {"labels": labels}, "subsets": subsets});

    // A service without endpoints has an empty slice.
    groups.resize_with(groups.len().max(1), Vec::new);
    let slices = groups
        .iter()
        .enumerate()
        .map(|(index, group)| slice(service, index, group));
    slices
        .chain([service.derive(Resource::Endpoints, older)])
        .collect()
}

fn endpoint(service: &Entry, pod: &Entry, state: &State) -> Option<Endpoint> {
    let spec = &service.object["spec"];
    let has = |(key, value): (&String, &Value)| pod.object.at("metadata.labels")[key] == *value;
    let is_selected = pod.id.namespace == service.id.namespace
        && !spec["selector"].is_blank()
        && spec["selector"].fields().all(has);
    let replica = pod
        .replica
        .as_ref()
        .filter(|replica| is_selected && are_connected(service, &replica.workload, state))?;
    let hostname = (*pod.object.at("spec.subdomain") == service.id.name)
        .then(|| pod.object.at("spec.hostname"));
    let mut address = json!({
        "ip": replica.addresses.iter().find(|address| address.is_ipv4())?,
        "hostname": hostname, "nodeName": replica.node, "targetRef": pod.reference(),
    });
    address.set("targetRef.namespace", pod.id.namespace.as_str());
    Some(Endpoint {
        address: address.compact(),
        ports: spec["ports"]
            .items()
            .iter()
            .filter_map(|port| target(port, pod))
            .collect(),
        is_ready: replica.phase == Phase::Ready || spec["publishNotReadyAddresses"] == true,
    })
}

/// The pod's port for a port of the service, unless the pod lacks a port of that name.
fn target(port: &Value, pod: &Entry) -> Option<Value> {
    let mut declared = pod
        .object
        .at("spec.containers")
        .items()
        .iter()
        .flat_map(|one| one["ports"].items());
    let named = declared.find(|one| one["name"] == port["targetPort"]);
    let number = named
        .map_or(&port["targetPort"], |named| &named["containerPort"])
        .integer()?;
    Some(json!({"name": port["name"].text(), "port": number, "protocol": port["protocol"]}))
}

/// Whether the authors of both could deploy the other, as the agent requires.
fn are_connected(service: &Entry, workload: &str, state: &State) -> bool {
    let reaches = |key: &Key, name: &str| {
        state
            .objects
            .get(key)
            .is_some_and(|object| object.manifest.reaches(name))
    };
    let workload = Key {
        kind: Kind::Workload,
        name: workload.into(),
    };
    let service = service.id.key();
    service
        .is_ok_and(|service| reaches(&service, &workload.name) && reaches(&workload, &service.name))
}

/// The endpoints of a group have the same ports.
fn subset(group: &[Endpoint]) -> Value {
    let addresses = |is_ready| {
        let matching = group.iter().filter(|one| one.is_ready == is_ready);
        matching.map(|one| &one.address).collect::<Vec<_>>()
    };
    json!({"addresses": addresses(true), "notReadyAddresses": addresses(false), "ports": group[0].ports})
        .compact()
}

/// The first slice has the name of the service. The others have a dot, which no service has.
fn slice(service: &Entry, index: usize, group: &[Endpoint]) -> Entry {
    let mut id = Id {
        resource: Resource::EndpointSlice,
        ..service.id.clone()
    };
    if index > 0 {
        id.name = format!("{}.{index}", id.name);
    }
    let mut labels = service.object.at("metadata.labels").labels();
    labels.insert("kubernetes.io/service-name".into(), service.id.name.clone());
    let slice = json!({
        "metadata": {"labels": labels}, "addressType": "IPv4", "ports": group.first().map(|first| &first.ports),
        "endpoints": group.iter().map(in_slice).collect::<Value>(),
    });
    Entry::new(id, slice, (0, 0), service.created_unix)
}

fn in_slice(endpoint: &Endpoint) -> Value {
    let mut item = endpoint.address.clone();
    item.set("ip", ());
    item.set("addresses", json!([endpoint.address["ip"]]));
    item.set("conditions.ready", endpoint.is_ready);
    item
}
