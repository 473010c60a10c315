//! Converts an Ingress. The node's proxy has one target for each name, and knows neither paths nor
//! passwords. So each host leads to one backend, and whatever would restrict it is refused.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use work_model::{Backend, BackendPort, Content, IDENTITY_HEADERS, Site, Sites};

use super::port;
use crate::json::Json;
use crate::report::Report;
use crate::resource::{Id, Resource};

/// The ways in which controllers spell the path that every request has.
const ROOT_PATHS: [&str; 5] = ["", "/", "/*", "/.*", "/(.*)"];
/// An annotation with one of these in its name may keep clients out. The list covers ingress-nginx,
/// NGINX, Traefik, HAProxy, Kong, Pomerium and the load balancers of AWS.
const GUARD_WORDS: &str = "access allow-list allowed allowlist auth blacklist block cidr deny jwt \
    middleware oidc owasp plugin polic security snippet source-range tls.options verify waf \
    whitelist";
/// The prefixes of the annotations in which kubectl and helm keep their notes.
const TOOLS: [&str; 3] = ["helm.sh/", "kubectl.kubernetes.io/", "meta.helm.sh/"];

/// One path of a host, and where it leads.
struct Route<'a> {
    path: &'a str,
    is_exact: bool,
    backend: Backend,
}

/// The sites have no names yet, because those depend on the network: see [`name_sites`].
pub(super) fn convert(id: &Id, object: &Value, report: &mut Report) -> Content {
    let spec = &object["spec"];
    let annotations = object.at("metadata.annotations");
    check_annotations(annotations, report);
    let names_callers = annotations.get(IDENTITY_HEADERS).is_some();
    warn_of_unused_fields(spec, report);

    let mut sites = Sites::new();
    for (host, routes) in routes(id, spec, report) {
        if let Some(backend) = report.take(only_backend(host, &routes)) {
            let name = String::new();
            sites.insert(
                host.into(),
                Site {
                    name,
                    backend,
                    names_callers,
                },
            );
        }
        if !routes.is_empty() && !routes.iter().any(Route::takes_all) {
            let host = describe(host);
            report.warn(format!("{host} passes on all paths, not only /"));
        }
    }
    Content::Ingress(sites)
}

/// Gives each site of an Ingress its name in the mesh's `domain`, and tells the user the URL.
pub(crate) fn name_sites(id: &Id, content: &mut Content, domain: &str, report: &mut Report) {
    let Content::Ingress(sites) = content else {
        return;
    };
    let mut backends = BTreeMap::new();
    for (host, site) in sites {
        let Some(name) = report.take(mesh_name(id, host, domain)) else {
            continue;
        };
        let earlier = backends.insert(name.clone(), site.backend.clone());
        report.require(
            earlier.is_none_or(|backend| backend == site.backend),
            format_args!(
                "two hosts with different backends would get the name {name}: change the first \
                 label of {}",
                describe(host)
            ),
        );
        explain_url(host, &name, domain, report);
        site.name = name;
    }
}

fn check_annotations(annotations: &Value, report: &mut Report) {
    for (key, _) in annotations.fields() {
        if key == IDENTITY_HEADERS || TOOLS.iter().any(|prefix| key.starts_with(prefix)) {
            continue;
        }
        let name = key.rsplit('/').next().unwrap_or_default().to_lowercase();
        if GUARD_WORDS.split(' ').any(|word| name.contains(word)) {
            report.refuse(format!(
                "the annotation {key} may restrict access, and Hopmesh cannot apply it: remove \
                 it, and write rules for service:NAME with `hopmesh policy edit`"
            ));
        } else {
            report.warn(format!("the annotation {key} has no effect in Hopmesh"));
        }
    }
}

fn warn_of_unused_fields(spec: &Value, report: &mut Report) {
    if !spec["ingressClassName"].is_blank() {
        report.warn("spec.ingressClassName has no effect in Hopmesh".into());
    }
    if !spec["tls"].is_blank() {
        report.warn("spec.tls has no effect in Hopmesh: the node has the certificates".into());
    }
}

/// The routes of each host. The default backend gets the paths that a host leaves over. Without
/// rules, it is the only site.
fn routes<'a>(id: &Id, spec: &'a Value, report: &mut Report) -> BTreeMap<&'a str, Vec<Route<'a>>> {
    let mut hosts = BTreeMap::<_, Vec<_>>::new();
    for rule in spec["rules"].items() {
        let paths = rule.at("http.paths").items().iter();
        let routes = paths.filter_map(|path| report.take(Route::parse(id, path)));
        hosts.entry(rule["host"].text()).or_default().extend(routes);
    }
    if hosts.is_empty() {
        hosts.insert("", vec![]);
    }

    let default = &spec["defaultBackend"];
    if !default.is_blank()
        && let Some(backend) = report.take(backend(id, default))
    {
        for routes in hosts.values_mut() {
            if !routes.iter().any(Route::takes_all) {
                routes.push(Route {
                    path: "/",
                    is_exact: false,
                    backend: backend.clone(),
                });
            }
        }
    }
    hosts
}

impl<'a> Route<'a> {
    fn parse(id: &Id, path: &'a Value) -> Result<Self> {
        Ok(Self {
            path: path["path"].text(),
            is_exact: path["pathType"] == "Exact",
            backend: backend(id, &path["backend"])?,
        })
    }

    fn is_root(&self) -> bool {
        ROOT_PATHS.contains(&self.path)
    }

    fn takes_all(&self) -> bool {
        self.is_root() && !self.is_exact
    }
}

fn backend(id: &Id, backend: &Value) -> Result<Backend> {
    let name = backend.at("service.name").word();
    let name = name.context("a backend needs service.name")?;
    let reference = backend.at("service.port");
    let port = match reference["name"].word() {
        Some(_) if reference["number"].integer() > Some(0) => {
            bail!("the port of the backend {name} needs a name or a number, not both")
        }
        Some(name) => BackendPort::Name(name.into()),
        None => BackendPort::Number(port(reference, "number")?.number),
    };
    let service = id.sibling(Resource::Service, name)?.name;
    Ok(Backend { service, port })
}

/// The backend that gets all requests of a host.
fn only_backend(host: &str, routes: &[Route<'_>]) -> Result<Backend> {
    let host = describe(host);
    let first = routes.first();
    let first = first.with_context(|| format!("{host} needs a path with a backend"))?;
    ensure!(
        routes.iter().all(|route| route.backend == first.backend),
        "the paths of {host} lead to different backends, but a name has only one: give each \
         backend its own host, or put a proxy such as nginx in front of them"
    );
    // The author may rely on the other paths staying closed.
    ensure!(
        routes.iter().any(Route::is_root),
        "Hopmesh cannot limit {host} to the path {}: use the path / to open all of its backend",
        first.path
    );
    Ok(first.backend.clone())
}

/// A host in the mesh's domain keeps its name. Others get a suffix, because their first label is
/// usually the name of their service too.
fn mesh_name(id: &Id, host: &str, domain: &str) -> Result<String> {
    let (label, parent) = host.split_once('.').unwrap_or((host, ""));
    ensure!(
        label != "*",
        "Hopmesh does not support the wildcard {host}: list each host"
    );
    if !host.is_empty() && parent == domain {
        return Ok(label.into());
    }
    let stem = if host.is_empty() { &id.name } else { label };
    let key = id.sibling(Resource::Ingress, &format!("{stem}-ingress"))?;
    Ok(key.name)
}

fn explain_url(host: &str, name: &str, domain: &str, report: &mut Report) {
    let full_name = format!("{name}.{domain}");
    if host.is_empty() {
        report.warn(format!("the Ingress is at https://{full_name}"));
    } else if host != full_name {
        report.warn(format!(
            "{host} is at https://{full_name}; for your own domain, set https.certificates on the \
             machines of its pods, and run `hopmesh dns add {host} CNAME {name}`"
        ));
    }
}

/// A host, as the subject of a message.
fn describe(host: &str) -> &str {
    if host.is_empty() { "the Ingress" } else { host }
}
