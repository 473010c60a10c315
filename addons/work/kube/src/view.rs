//! Shows the state of the cluster as Kubernetes objects, with their status.

use std::collections::BTreeMap;

use json_patch::merge;
use serde_json::{Value, json};
use work_model::{Content, Key, Kind, Labels, Machine, Object, Phase, Replica, State};

use crate::content::HOSTNAME_LABEL;
use crate::export;
use crate::http::{Result, Status};
use crate::json::{Json, timestamp};
use crate::resource::{DEFAULT_NAMESPACE, Id, Resource};

#[derive(PartialEq)]
pub(crate) struct Entry {
    pub(crate) id: Id,
    pub(crate) object: Value,
    /// The creation time, or 0 if it is unknown.
    pub(crate) created_unix: u64,
    /// Present only for a pod.
    pub(crate) replica: Option<Replica>,
}

impl Entry {
    fn new(id: Id, mut object: Value, uid: (u64, u64), created_unix: u64) -> Self {
        let mut uid = format!("{:016x}{:016x}", uid.0, uid.1);
        [20, 16, 12, 8].into_iter().for_each(|index| uid.insert(index, '-'));
        id.identify(&mut object);
        object.set("metadata.uid", uid);
        object.set("metadata.creationTimestamp", timestamp(created_unix));
        Self { id, object, created_unix, replica: None }
    }

    pub(crate) fn uid(&self) -> &Value {
        self.object.at("metadata.uid")
    }

    /// The name of the workload, if this is a pod of a Deployment or StatefulSet.
    pub(crate) fn owner(&self) -> Option<&str> {
        self.object.at("metadata.ownerReferences")[0]["name"].as_str()
    }

    /// The replica of a pod that has a machine.
    pub(crate) fn placed(&self) -> Result<&Replica> {
        let replica = self.replica.as_ref().filter(|replica| replica.node.is_some());
        replica
            .ok_or_else(|| Status::invalid(format!("{} runs on no machine: see `hopmesh work why`", self.id)))
    }

    /// An object of another resource, with the same name and age.
    fn derive(&self, resource: Resource, object: Value) -> Self {
        Self::new(Id { resource, ..self.id.clone() }, object, (0, 0), self.created_unix)
    }

    fn reference(&self) -> Value {
        json!({
            "apiVersion": self.object["apiVersion"], "kind": self.object["kind"],
            "name": self.id.name, "uid": self.uid(),
        })
    }
}

pub(crate) fn entries(state: &State) -> BTreeMap<Id, Entry> {
    let mut entries: Vec<_> = state.machines.iter().map(|machine| node(machine, state)).collect();
    let mut derived = Vec::new();
    for (key, object) in state.objects.iter().filter(|(key, _)| key.kind != Kind::Node) {
        let mut entry = stored(key, object);
        let replicas = || state.replicas.iter().filter(|replica| replica.workload == key.name);
        if entry.id.resource == Resource::Pod {
            add_pod_status(&mut entry, replicas().max_by_key(rank).cloned().unwrap_or_default());
        } else if entry.id.resource.is_scalable() {
            let mut ranked: Vec<_> = replicas().collect();
            ranked.sort_by_key(rank);
            let slots: BTreeMap<_, _> =
                ranked.into_iter().map(|replica| (replica.ordinal, replica)).collect();
            derived.extend(slots.values().map(|replica| pod(&entry, object, replica)));
            add_workload_status(&mut entry.object, object.generation, &slots);
        }
        entries.push(entry);
    }
    let pods: Vec<_> = entries.iter().chain(&derived).filter(|entry| entry.replica.is_some()).collect();
    let services = entries.iter().filter(|entry| entry.id.resource == Resource::Service);
    let mut implied: Vec<_> = services.map(|service| endpoints(service, &pods)).collect();
    implied.extend(pods.into_iter().filter_map(event));
    let namespaces = entries.iter().map(|entry| entry.id.namespace.as_str()).chain([DEFAULT_NAMESPACE]);
    implied.extend(namespaces.filter(|name| !name.is_empty()).map(|name| {
        Entry::new(Id::new(Resource::Namespace, "", name), json!({"status": {"phase": "Active"}}), (0, 0), 0)
    }));
    // A stored object replaces an implied or derived object with the same name.
    [implied, derived, entries].into_iter().flatten().map(|entry| (entry.id.clone(), entry)).collect()
}

/// The status of a pod in one word.
pub(crate) fn reason(phase: Phase) -> &'static str {
    match phase {
        Phase::Pending => "Pending",
        Phase::Starting => "Starting",
        Phase::Ready => "Running",
        Phase::Failing => "CrashLoopBackOff",
        Phase::Stopping => "Terminating",
        Phase::Lost => "NodeLost",
        Phase::Succeeded => "Completed",
        Phase::Failed => "Error",
    }
}

/// The labels of a machine that kubectl cannot change. The machine's offer also lists the labels that kubectl
/// has added.
pub(crate) fn own_labels(machine: &Machine, state: &State) -> Labels {
    let mut own = machine.offer.clone().unwrap_or_default().labels;
    let settings = state.objects.get(&Key { kind: Kind::Node, name: machine.name.clone() });
    if let Some(Content::Node { labels, .. }) = settings.map(|object| &object.manifest.content) {
        own.retain(|key, _| !labels.contains_key(key));
    }
    own.extend(["node", HOSTNAME_LABEL].map(|key| (key.to_owned(), machine.name.clone())));
    own
}

/// If a slot has two replicas, the one with the higher rank is shown.
fn rank(replica: &&Replica) -> (bool, bool, bool) {
    let is_staying = !matches!(replica.phase, Phase::Stopping | Phase::Lost);
    (replica.phase == Phase::Ready, is_staying, replica.is_current)
}

fn stored(key: &Key, object: &Object) -> Entry {
    let (id, mut declared) = export::object(key, &object.manifest);
    declared.set("status.phase", (key.kind == Kind::Namespace).then_some("Active"));
    Entry::new(id, declared, (object.uid, 0), object.created_unix)
}

fn add_workload_status(workload: &mut Value, generation: u64, slots: &BTreeMap<u32, &Replica>) {
    let wanted = workload.at("spec.replicas").as_u64().unwrap_or(0);
    let kept = slots.values().filter(|replica| u64::from(replica.ordinal) < wanted);
    let ready = kept.clone().filter(|replica| replica.phase == Phase::Ready).count() as u64;
    let generation = generation.min(i64::MAX.cast_unsigned());
    let status = json!({
        "observedGeneration": generation, "replicas": slots.len(),
        "updatedReplicas": kept.filter(|replica| replica.is_current).count(),
        "readyReplicas": ready, "availableReplicas": ready, "unavailableReplicas": wanted - ready,
        "conditions": [condition("Available", ready == wanted)],
    });
    workload.set("metadata.generation", generation);
    workload.set("status", status);
}

fn pod(owner: &Entry, workload: &Object, replica: &Replica) -> Entry {
    let id = Id::new(Resource::Pod, &owner.id.namespace, &format!("{}-{}", owner.id.name, replica.ordinal));
    let mut object = owner.object.at("spec.template").clone();
    let mut reference = owner.reference();
    reference.set("controller", true);
    object.set("metadata.ownerReferences", vec![reference]);
    // A replacement has the same name, so kubectl recognises it by its UID.
    let uid = (workload.uid, replica.started_unix << 32 | (u64::from(replica.ordinal) + 1));
    let mut entry = Entry::new(id, object, uid, replica.started_unix.max(workload.created_unix));
    add_pod_status(&mut entry, replica.clone());
    entry
}

fn add_pod_status(pod: &mut Entry, replica: Replica) {
    let is_ready = replica.phase == Phase::Ready;
    let started = timestamp(replica.started_unix);
    let phase = match replica.phase {
        Phase::Pending | Phase::Starting => "Pending",
        Phase::Ready | Phase::Failing | Phase::Stopping => "Running",
        Phase::Lost => "Unknown",
        Phase::Succeeded => "Succeeded",
        Phase::Failed => "Failed",
    };
    let state = if is_ready {
        json!({"running": {"startedAt": started}})
    } else {
        json!({"waiting": {"reason": reason(replica.phase)}})
    };
    let containers = pod.object.at("spec.containers").items().iter().map(|container| {
        json!({
            "name": container["name"], "image": container["image"], "ready": is_ready, "state": state,
            "restartCount": i32::try_from(replica.restarts).unwrap_or(i32::MAX),
        })
    });
    let status = json!({
        "phase": phase, "message": replica.problem, "startTime": started, "podIP": replica.addresses.first(),
        "podIPs": replica.addresses.iter().map(|address| json!({"ip": address})).collect::<Value>(),
        "conditions": [condition("PodScheduled", replica.node.is_some()), condition("Ready", is_ready)],
        "containerStatuses": containers.collect::<Value>(),
    });
    pod.object.set("status", status.compact());
    pod.object.set("spec.nodeName", replica.node.clone());
    pod.replica = Some(replica);
}

/// The current problem of a pod. Past events are not kept.
fn event(pod: &Entry) -> Option<Entry> {
    let replica = pod.replica.as_ref()?;
    let mut event = json!({
        "type": "Warning", "reason": reason(replica.phase), "message": replica.problem.as_ref()?,
        "involvedObject": pod.reference(), "source": {"component": "hopmesh"},
    });
    event.set("involvedObject.namespace", pod.id.namespace.as_str());
    Some(pod.derive(Resource::Event, event))
}

fn endpoints(service: &Entry, pods: &[&Entry]) -> Entry {
    let is_selected = |pod: &&&Entry| {
        let has = |(key, value): (&String, &Value)| pod.object.at("metadata.labels")[key] == *value;
        pod.id.namespace == service.id.namespace && service.object.at("spec.selector").fields().all(has)
    };
    let selected = pods.iter().filter(is_selected).filter_map(|pod| pod.replica.as_ref());
    let ready = selected.filter(|replica| replica.phase == Phase::Ready);
    let addresses = ready.flat_map(|replica| &replica.addresses).filter(|address| address.is_ipv4());
    let port = |port: &Value| json!({"name": port["name"].text(), "port": port["targetPort"], "protocol": port["protocol"]});
    let slice = json!({
        "metadata": {"labels": {"kubernetes.io/service-name": service.id.name}}, "addressType": "IPv4",
        "endpoints": addresses.map(|address| json!({"addresses": [address]})).collect::<Value>(),
        "ports": service.object.at("spec.ports").items().iter().map(port).collect::<Value>(),
    });
    service.derive(Resource::EndpointSlice, slice)
}

fn node(machine: &Machine, state: &State) -> Entry {
    let key = Key { kind: Kind::Node, name: machine.name.clone() };
    let settings = state.objects.get(&key);
    let mut node = settings.map(|object| export::object(&key, &object.manifest).1).unwrap_or_default();
    let reason = match (machine.is_alive, &machine.offer) {
        (false, _) => "NotReady",
        (true, None) => "NoOffer",
        (true, Some(_)) => "Ready",
    };
    let mut ready = condition("Ready", reason == "Ready");
    ready.set("reason", reason);
    let offer = machine.offer.as_ref().map(|offer| export::amounts(offer.memory_bytes, offer.millicpus));
    let address = |address| json!({"type": "InternalIP", "address": address});
    let status = json!({
        "conditions": [ready], "capacity": offer, "allocatable": offer,
        "addresses": machine.addresses.iter().map(address).collect::<Value>(),
        "nodeInfo": {"machineID": machine.id, "operatingSystem": "linux"},
    });
    let labels = own_labels(machine, state);
    merge(&mut node, &json!({"metadata": {"labels": labels}, "spec": {}, "status": status}));
    let mut entry = Entry::new(Id::new(Resource::Node, "", &machine.name), node, (0, 0), 0);
    entry.object.set("metadata.uid", machine.id.as_str());
    entry
}

fn condition(kind: &str, holds: bool) -> Value {
    json!({"type": kind, "status": if holds { "True" } else { "False" }})
}
