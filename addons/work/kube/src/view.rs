//! Shows the state of the cluster as Kubernetes objects, with their status.

mod endpoints;
mod job;
mod pod;
mod workload;

use std::collections::{BTreeMap, BTreeSet};

use json_patch::merge;
use serde_json::{Value, json};
use work_model::{
    Content, Key, Kind, Labels, Machine, Object, Replica, State, claim_id, cluster_address,
};

pub(crate) use self::pod::reason;
pub(crate) use self::workload::{REVISION, mark_stalled, progress_deadline_s};
use crate::content::HOSTNAME_LABEL;
use crate::export;
use crate::http::{Result, Status};
use crate::json::{Json, timestamp};
use crate::resource::{DEFAULT_NAMESPACE, Id, Resource};

/// The Kubernetes version whose API is served.
pub(crate) const VERSION: &str = "v1.32.0+hopmesh";

#[derive(PartialEq)]
pub(crate) struct Entry {
    pub(crate) id: Id,
    pub(crate) object: Value,
    /// The creation time, or 0 if it is unknown.
    pub(crate) created_unix: u64,
    /// Present only for a pod.
    pub(crate) replica: Option<Replica>,
    /// The workload from which this pod, run or revision is derived.
    pub(crate) source: Option<Id>,
}

impl Entry {
    fn new(id: Id, mut object: Value, uid: (u64, u64), created_unix: u64) -> Self {
        let mut uid = format!("{:016x}{:016x}", uid.0, uid.1);
        [20, 16, 12, 8]
            .into_iter()
            .for_each(|index| uid.insert(index, '-'));
        id.identify(&mut object);
        object.set("metadata.uid", uid);
        object.set("metadata.creationTimestamp", timestamp(created_unix));
        Self {
            id,
            object,
            created_unix,
            replica: None,
            source: None,
        }
    }

    pub(crate) fn uid(&self) -> &Value {
        self.object.at("metadata.uid")
    }

    /// Whether the object only follows from others, so that it has no UID of its own.
    pub(crate) fn is_implied(&self) -> bool {
        self.uid()
            .text()
            .bytes()
            .all(|byte| matches!(byte, b'0' | b'-'))
    }

    /// The replica of a pod that has a machine.
    pub(crate) fn placed(&self) -> Result<&Replica> {
        let replica = self
            .replica
            .as_ref()
            .filter(|replica| replica.node.is_some());
        replica.ok_or_else(|| {
            Status::invalid(format!(
                "{} runs on no machine: see `hopmesh work why`",
                self.id
            ))
        })
    }

    /// An object of another resource, with the same name and age.
    fn derive(&self, resource: Resource, object: Value) -> Self {
        Self::new(
            Id {
                resource,
                ..self.id.clone()
            },
            object,
            (0, 0),
            self.created_unix,
        )
    }

    /// Makes this the controller of a derived object.
    fn adopt(&self, mut child: Self) -> Self {
        let mut reference = self.reference();
        reference.set("controller", true);
        child
            .object
            .set("metadata.ownerReferences", vec![reference]);
        child.source = Some(self.source.as_ref().unwrap_or(&self.id).clone());
        child
    }

    fn reference(&self) -> Value {
        json!({
            "apiVersion": self.object["apiVersion"], "kind": self.object["kind"],
            "name": self.id.name, "uid": self.uid(),
        })
    }
}

pub(crate) fn entries(state: &State) -> BTreeMap<Id, Entry> {
    let mut entries: Vec<_> = state
        .machines
        .iter()
        .map(|machine| node(machine, state))
        .collect();
    let mut derived = Vec::new();
    // Kubernetes has no kind for a backup, whose manifest also contains a password.
    for (key, object) in state
        .objects
        .iter()
        .filter(|(key, _)| ![Kind::Backup, Kind::Node].contains(&key.kind))
    {
        let mut entry = stored(key, object, state);
        if let Content::Workload(content) = &object.manifest.content {
            let replicas = state
                .replicas
                .iter()
                .filter(|replica| replica.workload == key.name);
            derived.extend(workload::add_status(&mut entry, object, content, replicas));
        }
        entries.push(entry);
    }
    let pods: Vec<_> = entries
        .iter()
        .chain(&derived)
        .filter(|entry| entry.replica.is_some())
        .collect();
    let services = entries
        .iter()
        .filter(|entry| entry.id.resource == Resource::Service);
    let mut implied: Vec<_> = services
        .flat_map(|service| endpoints::derive(service, &pods, state))
        .collect();
    implied.extend(pods.into_iter().filter_map(pod::event));
    let namespaces: BTreeSet<_> = entries
        .iter()
        .map(namespace)
        .chain([DEFAULT_NAMESPACE])
        .collect();
    for name in namespaces.into_iter().filter(|name| !name.is_empty()) {
        let active = json!({"status": {"phase": "Active"}});
        implied.push(Entry::new(
            Id::new(Resource::Namespace, "", name),
            active,
            (0, 0),
            0,
        ));
        implied.push(Entry::new(
            Id::new(Resource::ServiceAccount, name, "default"),
            json!({}),
            (0, 0),
            0,
        ));
    }
    // A stored object replaces an implied or derived object with the same name.
    [implied, derived, entries]
        .into_iter()
        .flatten()
        .map(|entry| (entry.id.clone(), entry))
        .collect()
}

/// The labels of a machine that kubectl cannot change. The machine's offer also lists the labels
/// that kubectl has added.
pub(crate) fn own_labels(machine: &Machine, state: &State) -> Labels {
    let mut own = machine.offer.clone().unwrap_or_default().labels;
    let settings = state.objects.get(&Key {
        kind: Kind::Node,
        name: machine.name.clone(),
    });
    if let Some(Content::Node { labels, .. }) = settings.map(|object| &object.manifest.content) {
        own.retain(|key, _| !labels.contains_key(key));
    }
    own.extend(["node", HOSTNAME_LABEL].map(|key| (key.to_owned(), machine.name.clone())));
    own.insert("kubernetes.io/os".into(), "linux".into());
    own
}

/// Adds the addresses that follow from a service's name.
pub(crate) fn add_addresses(service: &mut Value, key: &Key, content: &Content) {
    if matches!(content, Content::Service { options, .. } if export::has_address(options)) {
        service.set("spec.clusterIP", cluster_address(&key.name).to_string());
        if service.at("spec.type") == "LoadBalancer" {
            service.set(
                "status.loadBalancer.ingress",
                json!([{"hostname": key.name}]),
            );
        }
    }
}

fn namespace(entry: &Entry) -> &str {
    if entry.id.resource == Resource::Namespace {
        &entry.id.name
    } else {
        &entry.id.namespace
    }
}

fn stored(key: &Key, object: &Object, state: &State) -> Entry {
    let (id, mut declared) = export::object(key, &object.manifest);
    declared.set(
        "status.phase",
        (key.kind == Kind::Namespace).then_some("Active"),
    );
    add_addresses(&mut declared, key, &object.manifest.content);
    if let Content::Ingress(sites) = &object.manifest.content {
        let names: BTreeSet<_> = sites.values().map(|site| &site.name).collect();
        let address = |name| json!({"hostname": format!("{name}.{}", state.domain)});
        let addresses: Value = names.into_iter().map(address).collect();
        declared.set("status.loadBalancer.ingress", addresses);
    }
    if key.kind == Kind::Claim {
        let machine = state
            .machines
            .iter()
            .find(|machine| machine.claims.contains(&claim_id(&key.name, object.uid)));
        declared.set(
            "status.phase",
            if machine.is_some() {
                "Bound"
            } else {
                "Pending"
            },
        );
    }
    Entry::new(id, declared, (object.uid, 0), object.created_unix)
}

fn node(machine: &Machine, state: &State) -> Entry {
    let key = Key {
        kind: Kind::Node,
        name: machine.name.clone(),
    };
    let settings = state.objects.get(&key);
    let mut node = settings
        .map(|object| export::object(&key, &object.manifest).1)
        .unwrap_or_default();
    let reason = match (machine.is_alive, &machine.offer) {
        (false, _) => "NotReady",
        (true, None) => "NoOffer",
        (true, Some(_)) => "Ready",
    };
    let mut ready = condition("Ready", reason == "Ready");
    ready.set("reason", reason);
    let offer = machine
        .offer
        .as_ref()
        .map(|offer| export::amounts(offer.memory_bytes, offer.millicpus));
    let address = |address| json!({"type": "InternalIP", "address": address});
    // Clients require all these fields. Agents do not publish those that are empty.
    let system = json!({
        "machineID": machine.id, "operatingSystem": "linux", "architecture": machine.architecture,
        "kubeletVersion": VERSION, "bootID": "", "containerRuntimeVersion": "", "kernelVersion": "",
        "kubeProxyVersion": "", "osImage": "", "systemUUID": "",
    });
    let status = json!({
        "conditions": [ready], "capacity": offer, "allocatable": offer, "nodeInfo": system,
        "addresses": machine.addresses.iter().map(address).collect::<Value>(),
    });
    let labels = own_labels(machine, state);
    merge(
        &mut node,
        &json!({"metadata": {"labels": labels}, "spec": {}, "status": status}),
    );
    let mut entry = Entry::new(Id::new(Resource::Node, "", &machine.name), node, (0, 0), 0);
    entry.object.set("metadata.uid", machine.id.as_str());
    entry
}

fn condition(kind: &str, holds: bool) -> Value {
    json!({"type": kind, "status": if holds { "True" } else { "False" }})
}
