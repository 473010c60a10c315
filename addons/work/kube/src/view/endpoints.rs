//! Shows the pods that a service selects, as an EndpointSlice and as the older kind Endpoints.

use std::collections::BTreeMap;

use json_patch::merge;
use serde_json::{Value, json};
use work_model::Phase;

use super::Entry;
use crate::json::Json;
use crate::resource::Resource;

/// A selected pod that has an address.
struct Endpoint {
    /// An `EndpointAddress`.
    address: Value,
    ports: Value,
    is_ready: bool,
}

pub(super) fn derive(service: &Entry, pods: &[&Entry]) -> [Entry; 2] {
    let endpoints: Vec<_> = pods
        .iter()
        .filter_map(|pod| endpoint(service, pod))
        .collect();
    let mut labels = json!(service.object.at("metadata.labels").labels());
    let older = json!({"metadata": {"labels": labels}, "subsets": subsets(&endpoints)});
    merge(
        &mut labels,
        &json!({"kubernetes.io/service-name": service.id.name}),
    );
    let slice = json!({
        "metadata": {"labels": labels}, "addressType": "IPv4", "ports": endpoints.first().map(|first| &first.ports),
        "endpoints": endpoints.iter().map(in_slice).collect::<Value>(),
    });
    [
        service.derive(Resource::Endpoints, older),
        service.derive(Resource::EndpointSlice, slice),
    ]
}

fn endpoint(service: &Entry, pod: &Entry) -> Option<Endpoint> {
    let spec = &service.object["spec"];
    let has = |(key, value): (&String, &Value)| pod.object.at("metadata.labels")[key] == *value;
    let is_selected = pod.id.namespace == service.id.namespace
        && !spec["selector"].is_blank()
        && spec["selector"].fields().all(has);
    let replica = pod.replica.as_ref().filter(|_| is_selected)?;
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

/// Groups the addresses by their ports.
fn subsets(endpoints: &[Endpoint]) -> Value {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for endpoint in endpoints {
        groups
            .entry(endpoint.ports.to_string())
            .or_default()
            .push(endpoint);
    }
    let subset = |group: Vec<&Endpoint>| {
        let addresses = |is_ready| {
            group
                .iter()
                .filter(|one| one.is_ready == is_ready)
                .map(|one| &one.address)
                .collect::<Vec<_>>()
        };
        json!({"addresses": addresses(true), "notReadyAddresses": addresses(false), "ports": group[0].ports})
            .compact()
    };
    groups.into_values().map(subset).collect()
}

fn in_slice(endpoint: &Endpoint) -> Value {
    let mut item = endpoint.address.clone();
    item.set("ip", ());
    item.set("addresses", json!([endpoint.address["ip"]]));
    item.set("conditions.ready", endpoint.is_ready);
    item
}
