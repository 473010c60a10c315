//! The documents from which kubectl learns the server's version and resources.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use work_model::Kind;

use crate::http::{self, Response};
use crate::resource::Resource;
use crate::schema;

pub(crate) fn document(path: &str) -> Option<Response> {
    let mut groups = BTreeMap::<String, Vec<Resource>>::new();
    for resource in Resource::ALL {
        groups.entry(resource.root()).or_default().push(resource);
    }
    let document = match path {
        "version" => json!({"major": "1", "minor": "32", "gitVersion": "v1.32.0+hopmesh"}),
        "api" => json!({"kind": "APIVersions", "versions": ["v1"]}),
        "apis" => {
            let named = groups.values().map(|members| members[0]).filter(|first| !first.group().is_empty());
            json!({"apiVersion": "v1", "kind": "APIGroupList", "groups": named.map(group).collect::<Value>()})
        }
        // kubectl validates a `List` itself, against this protobuf message. An empty one accepts everything.
        "openapi/v2" => return Some(http::empty()),
        "openapi/v3" => {
            let link = |root| (root, json!({"serverRelativeURL": format!("/openapi/v3/{root}")}));
            json!({"paths": groups.keys().map(link).collect::<Value>()})
        }
        _ if let Some(root) = path.strip_prefix("openapi/v3/") => openapi(groups.get(root)?),
        root => {
            let members = groups.get(root)?;
            json!({
                "apiVersion": "v1", "kind": "APIResourceList", "groupVersion": members[0].api_version(),
                "resources": members.iter().copied().flat_map(with_subresources).collect::<Value>(),
            })
        }
    };
    Some(http::json(&document))
}

fn group(member: Resource) -> Value {
    let version = json!({"groupVersion": member.api_version(), "version": "v1"});
    json!({"name": member.group(), "versions": [version], "preferredVersion": version})
}

fn with_subresources(resource: Resource) -> Vec<Value> {
    let (_, short_name, stored_as) = resource.definition();
    let verbs: &[&str] = match stored_as {
        None => &["get", "list", "watch"],
        Some(Kind::Node) => &["get", "list", "patch", "update", "watch"],
        Some(_) => &["create", "delete", "get", "list", "patch", "update", "watch"],
    };
    let category = matches!(stored_as, Some(Kind::Workload | Kind::Service)).then_some("all");
    let mut entries = vec![json!({
        "name": resource.plural(), "singularName": resource.kind().to_lowercase(), "kind": resource.kind(),
        "namespaced": resource.is_namespaced(), "shortNames": short_name.as_slice(),
        "categories": category.as_slice(), "verbs": verbs,
    })];
    let subresource = |group: &str, kind: &str, verbs: &[&str]| {
        let name = format!("{}/{}", resource.plural(), kind.to_lowercase());
        json!({"name": name, "namespaced": true, "group": group, "version": "v1", "kind": kind, "verbs": verbs})
    };
    if resource.is_scalable() {
        entries.push(subresource("autoscaling", "Scale", &["get", "patch", "update"]));
    } else if resource == Resource::Pod {
        // Without this subresource, `kubectl drain` would restart the pods on the same machine and report
        // success.
        entries.push(subresource("policy", "Eviction", &["create"]));
    }
    entries
}

/// The parameter `fieldValidation` makes kubectl leave validation to the server. The schemas are for `kubectl explain`.
fn openapi(members: &[Resource]) -> Value {
    const KIND: &str = "x-kubernetes-group-version-kind";
    let mut paths = json!({});
    let mut schemas = json!({});
    for resource in members {
        let kind = json!({"group": resource.group(), "version": "v1", "kind": resource.kind()});
        let scope = if resource.is_namespaced() { "/namespaces/{namespace}" } else { "" };
        let parameter = json!({"name": "fieldValidation", "in": "query", "schema": {"type": "string"}});
        paths[format!("/{}{scope}/{}/{{name}}", resource.root(), resource.plural())] =
            json!({"patch": {"parameters": [parameter], "responses": {}, KIND: kind}});
        schemas[resource.kind()] = schema::openapi(&resource.kind());
        schemas[resource.kind()][KIND] = json!([kind]);
    }
    let info = json!({"title": "Hopmesh", "version": env!("CARGO_PKG_VERSION")});
    json!({"openapi": "3.0.0", "info": info, "paths": paths, "components": {"schemas": schemas}})
}
