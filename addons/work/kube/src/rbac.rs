//! Roles and their bindings, as in Kubernetes' "Using RBAC Authorization". They let pods read, and
//! nothing else.
//!
//! Two machines can accept conflicting changes, so a pod that elected a leader through this API
//! could be misled.

use serde_json::Value;
use work_model::{Key, Kind, State};

use crate::export;
use crate::json::Json;
use crate::report::Report;
use crate::resource::{Id, Resource};

const READING: [&str; 3] = ["get", "list", "watch"];
/// A client opens these with `get`, although they are no objects.
const STREAMS: [&str; 4] = ["pods/attach", "pods/exec", "pods/log", "pods/portforward"];
/// Programs work without the right to change these. Kubernetes may drop events too, and no longer
/// has the policies.
const DISPENSABLE: [&str; 2] = ["events", "podsecuritypolicies"];
const BUILT_IN: [&str; 4] = ["admin", "cluster-admin", "edit", "view"];

/// Refuses the rights that no pod can have.
pub(crate) fn check_role(role: &Value, report: &mut Report) {
    for rule in role["rules"].items() {
        let verbs = rule["verbs"].items().iter().map(Json::text);
        let changing = verbs
            .filter(|verb| !READING.contains(verb))
            .collect::<Vec<_>>()
            .join(", ");
        for resource in rule["resources"].items().iter().map(Json::text) {
            if STREAMS.contains(&resource) {
                report.refuse(format!(
                    "pods cannot use {resource}: run that program on a machine instead"
                ));
            } else if !changing.is_empty() && DISPENSABLE.contains(&resource) {
                report.warn(format!(
                    "the right to {changing} {resource} has no effect in Hopmesh"
                ));
            } else if !changing.is_empty() {
                report.refuse(format!(
                    "pods can only get, list and watch {resource}: remove the verbs {changing}"
                ));
            }
        }
    }
}

pub(crate) fn check_binding(binding: &Value, report: &mut Report) {
    let role = binding.at("roleRef.name").text();
    let is_built_in = binding.at("roleRef.kind") == "ClusterRole"
        && (role.starts_with("system:") || BUILT_IN.contains(&role));
    report.require(
        !is_built_in,
        format_args!(
            "Hopmesh does not have the role {role}: create a role that lists what the pods read"
        ),
    );
}

/// Whether a service account may apply a verb to the objects at `target`.
///
/// It reads only roles and bindings, so a pod without rights cannot make the agent build its view
/// of all objects.
pub(crate) fn allows(state: &State, account: &Id, verb: &str, target: &Id) -> bool {
    let read = |key: &Key| Some(export::object(key, &state.objects.get(key)?.manifest));
    let keys = state.objects.keys().filter(|key| {
        key.kind == Kind::ClusterRoleBinding
            || key.kind == Kind::RoleBinding && Key::split(&key.name).1 == target.namespace
    });
    let role = |(id, binding): (Id, Value)| {
        let is_account = |subject: &&Value| {
            subject["name"] == account.name
                && subject["namespace"].word().unwrap_or(&id.namespace) == account.namespace
        };
        binding["subjects"].items().iter().find(is_account)?;
        let kind = match binding.at("roleRef.kind").text() {
            "ClusterRole" => Resource::ClusterRole,
            "Role" if id.resource == Resource::RoleBinding => Resource::Role,
            _ => return None,
        };
        read(&id.sibling(kind, binding.at("roleRef.name").text()).ok()?)
    };
    let mut roles = keys.filter_map(read).filter_map(role);
    roles.any(|(_, role)| {
        role["rules"]
            .items()
            .iter()
            .any(|rule| covers(rule, verb, target))
    })
}

fn covers(rule: &Value, verb: &str, target: &Id) -> bool {
    let lists = |field: &str, word: &str| {
        rule[field]
            .items()
            .iter()
            .any(|one| one == word || one == "*")
    };
    let names = rule["resourceNames"].items();
    lists("verbs", verb)
        && lists("apiGroups", target.resource.group())
        && lists("resources", &target.resource.plural())
        && (names.is_empty() || names.iter().any(|name| name.word() == Some(&target.name)))
}
