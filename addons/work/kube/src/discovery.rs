//! The documents from which kubectl learns the server's version and resources.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use work_model::Kind;

use crate::http::{self, Response};
use crate::json::Json;
use crate::resource::Resource;
use crate::view::VERSION;
use crate::{schema, unsupported};

/// The path of `kubectl auth can-i`.
pub(crate) const REVIEWS: &str = "apis/authorization.k8s.io/v1/selfsubjectaccessreviews";

pub(crate) fn document(path: &str) -> Option<Response> {
    let groups = groups();
    let document = match path.trim_end_matches('/') {
        // Clients require all these fields.
        "version" => json!({
            "major": "1", "minor": "32", "gitVersion": VERSION, "gitCommit": "", "gitTreeState": "", "buildDate": "",
            "goVersion": "", "compiler": "", "platform": "",
        }),
        "api" => {
            json!({"kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": []})
        }
        "apis" => {
            json!({"apiVersion": "v1", "kind": "APIGroupList", "groups": named_groups(groups.keys())})
        }
        // kubectl validates a `List` itself, against this protobuf message. An empty one accepts
        // everything.
        "openapi/v2" => return Some(http::empty()),
        "openapi/v3" => {
            let link = |root| {
                (
                    root,
                    json!({"serverRelativeURL": format!("/openapi/v3/{root}")}),
                )
            };
            json!({"paths": groups.keys().map(link).collect::<Value>()})
        }
        _ if let Some(root) = path.strip_prefix("openapi/v3/") => openapi(root, groups.get(root)?),
        root => json!({
            "apiVersion": "v1", "kind": "APIResourceList", "resources": groups.get(root)?,
            "groupVersion": root.split_once('/')?.1,
        }),
    };
    Some(http::json(&document))
}

/// The resources by the path of their API group.
fn groups() -> BTreeMap<String, Vec<Value>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for resource in Resource::ALL {
        groups
            .entry(resource.root())
            .or_default()
            .extend(with_subresources(resource));
    }
    let bare = |kind: &str, plural: &str, is_namespaced: bool, verbs: &[&str]| json!({"name": plural, "singularName": kind.to_lowercase(), "kind": kind, "namespaced": is_namespaced, "verbs": verbs});
    for one in &unsupported::KINDS {
        groups.entry(one.root.into()).or_default().push(bare(
            one.kind,
            &one.plural(),
            one.is_namespaced,
            &[],
        ));
    }
    let (root, plural) = REVIEWS.rsplit_once('/').expect("the path has slashes");
    groups.insert(
        root.into(),
        vec![bare("SelfSubjectAccessReview", plural, false, &["create"])],
    );
    groups
}

/// The groups other than the core group. The last version of each is preferred.
fn named_groups<'a>(roots: impl Iterator<Item = &'a String>) -> Value {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (name, version) in roots.filter_map(|root| root.strip_prefix("apis/")?.split_once('/')) {
        groups
            .entry(name)
            .or_default()
            .push(json!({"groupVersion": format!("{name}/{version}"), "version": version}));
    }
    let group = |(name, versions): (_, Vec<_>)| json!({"name": name, "preferredVersion": versions.last(), "versions": versions});
    groups.into_iter().map(group).collect()
}

fn with_subresources(resource: Resource) -> Vec<Value> {
    let (_, short_name, stored_as) = resource.definition();
    let verbs: &[&str] = match stored_as {
        None => &["get", "list", "watch"],
        Some(Kind::Node) => &["get", "list", "patch", "update", "watch"],
        Some(_) => &[
            "create", "delete", "get", "list", "patch", "update", "watch",
        ],
    };
    let category = matches!(stored_as, Some(Kind::Workload | Kind::Service)).then_some("all");
    let mut entries = vec![json!({
        "name": resource.plural(), "singularName": resource.kind().to_lowercase(), "kind": resource.kind(),
        "namespaced": resource.is_namespaced(), "shortNames": short_name.as_slice(),
        "categories": category.as_slice(), "verbs": verbs,
    })];
    let subresource = |group: &str, kind: &str, verbs: &[&str]| {
        let name = format!("{}/{}", resource.plural(), kind.to_lowercase());
        json!({"name": name, "singularName": "", "namespaced": true, "group": group, "version": "v1", "kind": kind, "verbs": verbs})
    };
    if resource.is_scalable() {
        entries.push(subresource(
            "autoscaling",
            "Scale",
            &["get", "patch", "update"],
        ));
    } else if resource == Resource::Pod {
        // Without this subresource, `kubectl drain` would restart the pods on the same machine and
        // report success.
        entries.push(subresource("policy", "Eviction", &["create"]));
    }
    entries
}

/// The parameter `fieldValidation` makes kubectl leave validation to the server. The schemas are
/// for `kubectl explain`.
fn openapi(root: &str, resources: &[Value]) -> Value {
    const KIND: &str = "x-kubernetes-group-version-kind";
    let (group, version) = root
        .trim_start_matches("apis/")
        .split_once('/')
        .unwrap_or_default();
    let group = if group == "api" { "" } else { group };
    let mut paths = json!({});
    let mut schemas = json!({});
    for resource in resources
        .iter()
        .filter(|resource| !resource["name"].text().contains('/'))
    {
        let name = resource["kind"].text();
        let kind = json!({"group": group, "version": version, "kind": name});
        let scope = if resource["namespaced"] == true {
            "/namespaces/{namespace}"
        } else {
            ""
        };
        let parameter =
            json!({"name": "fieldValidation", "in": "query", "schema": {"type": "string"}});
        paths[format!("/{root}{scope}/{}/{{name}}", resource["name"].text())] =
            json!({"patch": {"parameters": [parameter], "responses": {}, KIND: kind}});
        schemas[name] = schema::openapi(name);
        schemas[name][KIND] = json!([kind]);
    }
    let info = json!({"title": "Hopmesh", "version": env!("CARGO_PKG_VERSION")});
    json!({"openapi": "3.0.0", "info": info, "paths": paths, "components": {"schemas": schemas}})
}
