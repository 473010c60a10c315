//! The rules for a change that depend on the object's previous version, or on other objects.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use work_model::{Content, Key, Kind, Manifest, NODE_PORTS, State, cluster_address};

use crate::json::{Json, items_mut};
use crate::report::Report;
use crate::resource::{Id, Resource};
use crate::view::{Entry, REVISION, own_labels};
use crate::{content, export, history, patch};

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Removes the fields that the view has added to an object.
pub(crate) fn remove_derived(
    key: &Key,
    current: &Entry,
    object: &mut Value,
    state: &State,
    report: &mut Report,
) {
    let stored = state
        .objects
        .get(key)
        .map(|stored| export::object(key, &stored.manifest).1)
        .unwrap_or_default();
    if object.at("spec.nodeName") == current.object.at("spec.nodeName") {
        object.set("spec.nodeName", stored.at("spec.nodeName").clone());
    }
    if current.id.resource == Resource::Node {
        let mut labels = object.at("metadata.labels").labels();
        let machines = state
            .machines
            .iter()
            .filter(|machine| machine.name == current.id.name);
        for (key, value) in machines.flat_map(|machine| own_labels(machine, state)) {
            let is_kept = labels.remove(&key) == Some(value);
            report.require(
                is_kept,
                format_args!("the machine sets the label {key} itself: see `hopmesh work offer`"),
            );
        }
        object.set("metadata.labels", json!(labels));
    }
}

/// Removes the values that an exported object carries, and that the server sets again.
pub(crate) fn remove_assigned(key: &Key, object: &mut Value) {
    if let Some(annotations) = object
        .pointer_mut("/metadata/annotations")
        .and_then(Value::as_object_mut)
    {
        annotations.remove(REVISION);
    }
    if key.kind == Kind::Service
        && *object.at("spec.clusterIP") == cluster_address(&key.name).to_string()
    {
        object.set("spec.clusterIP", ());
    }
}

/// Gives each port of a service its earlier node port, or else a free one.
pub(crate) fn allocate_node_ports(
    key: &Key,
    service: &mut Value,
    current: &Value,
    state: &State,
) -> Result<()> {
    let is_needed = content::has_node_ports(&service["spec"]);
    let number = |port: &Value| {
        u16::try_from(port["nodePort"].integer()?)
            .ok()
            .filter(|number| *number > 0)
    };
    let others = state.objects.iter().filter(|(other, _)| *other != key);
    let mut taken: BTreeSet<_> = others
        .flat_map(|(_, other)| node_ports(&other.manifest.content))
        .collect();
    taken.extend(service.at("spec.ports").items().iter().filter_map(number));
    // Two machines may allocate at the same time, so each name starts its search elsewhere.
    let start = cluster_address(&key.name).to_bits() as usize % NODE_PORTS.len();
    let had_node_ports = content::has_node_ports(&current["spec"]);
    for port in items_mut(service, "spec.ports") {
        // A service of Compose can have node ports for only some of its ports.
        if is_needed && had_node_ports && current.at("spec.ports").items().contains(port) {
            continue;
        }
        let earlier = current
            .at("spec.ports")
            .items()
            .iter()
            .find(|old| old["name"] == port["name"])
            .and_then(number);
        if !is_needed && number(port) == earlier {
            port.set("nodePort", ());
        } else if is_needed && number(port).is_none() {
            let candidates = NODE_PORTS.cycle().skip(start).take(NODE_PORTS.len());
            let free = earlier
                .into_iter()
                .chain(candidates)
                .find(|candidate| taken.insert(*candidate));
            port.set(
                "nodePort",
                free.context("all node ports are taken: delete a service")?,
            );
        }
    }
    Ok(())
}

/// Refuses the changes that Kubernetes refuses, and on which Hopmesh could not act.
pub(crate) fn check_immutable(
    id: &Id,
    previous: &Manifest,
    current: &Value,
    content: &Content,
    report: &mut Report,
) {
    let is_changed = match (&previous.content, content) {
        (Content::Workload(old), Content::Workload(new)) => {
            id.resource == Resource::Job && old.template != new.template
        }
        (old, new) => current["immutable"] == true && old != new,
    };
    report.require(
        !is_changed,
        format_args!("{id} is immutable: delete it, and create it again"),
    );
}

/// Refuses an anti-affinity between two workloads, because placement separates only the replicas of
/// one.
pub(crate) fn check_anti_affinity(
    id: &Id,
    object: &Value,
    content: &Content,
    state: &State,
    report: &mut Report,
) {
    let Content::Workload(own) = content else {
        return;
    };
    for (key, stored) in &state.objects {
        let Content::Workload(other) = &stored.manifest.content else {
            continue;
        };
        let (name, namespace) = Key::split(&key.name);
        if namespace == id.namespace
            && name != id.name
            && (own.is_one_per_machine || other.is_one_per_machine)
        {
            let (other_id, shown) = export::object(key, &stored.manifest);
            let must_be_apart = content::avoids(
                object.at(&id.resource.in_template("spec")),
                &other.template.labels,
            ) || content::avoids(
                shown.at(&other_id.resource.in_template("spec")),
                &own.template.labels,
            );
            report.require(
                !must_be_apart,
                format_args!(
                    "a required podAntiAffinity cannot keep it away from {other_id}: use \
                     nodeSelector"
                ),
            );
        }
    }
}

/// Keeps the settings that the Kubernetes object does not show, and drops the warnings that are not
/// new.
pub(crate) fn keep_hidden(
    key: &Key,
    previous: &Manifest,
    object: &Value,
    new: Content,
    report: &mut Report,
) -> Content {
    let (id, shown) = export::object(key, previous);
    let mut earlier = Report::default();
    let old = content::convert(&id, &shown, &mut earlier);
    let Ok(known) = earlier.finish() else {
        return new;
    };
    report.warnings.retain(|warning| !known.contains(warning));
    // Uncordoning also ends a drain.
    if matches!(
        new,
        Content::Node {
            is_cordoned: false,
            ..
        }
    ) || [Kind::Ingress, Kind::Policy].contains(&key.kind)
    {
        return new;
    } else if key.kind == Kind::Service {
        return keep_all_ports(&previous.content, new);
    }
    let mut kept = report
        .take(patch::rebase_content(&previous.content, &old, &new))
        .unwrap_or_else(|| new.clone());
    if let (Content::Workload(kept), Content::Workload(old), Content::Workload(new)) =
        (&mut kept, &old, &new)
    {
        // The health check of `hopmesh work run` is shown as this probe.
        let probes = [old, new].map(|workload| {
            workload
                .template
                .containers
                .first()
                .map(|one| &one.readiness)
        });
        if probes[0] != probes[1] {
            kept.template.health.clear();
        }
        for container in &mut kept.template.containers {
            container.has_image_probe &= container.readiness.is_none();
        }
        // An edit that empties the rest of the resolver would remove these too.
        if let Content::Workload(previous) = &previous.content {
            let names = &previous.template.resolver.machine_names;
            kept.template.resolver.machine_names.clone_from(names);
        }
        kept.template.annotations.remove(content::FILES);
        history::restore_files(&id, object, previous, kept);
        // The first agent stored applied files without these settings. They arrive when the
        // replicas are replaced anyway.
        if matches!(&previous.content, Content::Workload(first) if first.template.stop_grace_s.is_none() && first.template != kept.template)
            && object.at("metadata.annotations")[LAST_APPLIED].is_string()
        {
            kept.template.account.clone_from(&new.template.account);
            kept.template.has_token = new.template.has_token;
            kept.template.has_service_links = new.template.has_service_links;
            kept.template.stop_grace_s = new.template.stop_grace_s;
        }
    }
    kept
}

/// No field shows that a service of Compose publishes ranges, or that it passes on all ports. The
/// latter lasts until an edit removes its cluster address.
fn keep_all_ports(previous: &Content, mut new: Content) -> Content {
    if let (Content::Service { options: old, .. }, Content::Service { options, .. }) =
        (previous, &mut new)
    {
        options.ranges.clone_from(&old.ranges);
        if old.has_all_ports && options.has_cluster_address {
            options.has_all_ports = true;
            options.has_cluster_address = old.has_cluster_address;
        }
    }
    new
}

/// Applies the settings of a workload's service account that its pods do not set themselves.
pub(crate) fn inherit_from_account(id: &Id, object: &Value, content: &mut Content, state: &State) {
    let Content::Workload(workload) = content else {
        return;
    };
    let spec = object.at(&id.resource.in_template("spec"));
    let key = workload.template.account.clone().map(|name| Key {
        kind: Kind::Account,
        name,
    });
    let account =
        key.and_then(|key| Some(export::object(&key, &state.objects.get(&key)?.manifest).1));
    let Some(account) = account else { return };
    workload.template.has_token = content::has_token(spec, &account);
    if spec["imagePullSecrets"].is_blank() {
        workload.template.pull_secrets = content::pull_secrets(id, &account).unwrap_or_default();
    }
}

/// The workloads that change with a service account, with their new manifests. kubectl may have
/// created them first, because it applies files in alphabetical order.
pub(crate) fn heirs(account: &Key, state: &State) -> Vec<(Key, Manifest)> {
    let mut heirs = Vec::new();
    for (key, stored) in &state.objects {
        // Only this field counts, because the author's grant for it has been checked.
        if let Content::Workload(workload) = &stored.manifest.content
            && workload.template.account.as_ref() == Some(&account.name)
        {
            let mut manifest = stored.manifest.clone();
            let (id, object) = export::object(key, &manifest);
            inherit_from_account(&id, &object, &mut manifest.content, state);
            heirs.extend((manifest != stored.manifest).then(|| (key.clone(), manifest)));
        }
    }
    heirs
}

fn node_ports(content: &Content) -> Vec<u16> {
    let Content::Service { options, .. } = content else {
        return Vec::new();
    };
    options
        .ports
        .iter()
        .filter_map(|port| port.node_port)
        .collect()
}
