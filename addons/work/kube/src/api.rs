//! Routes a request by its path and method.

use std::rc::Rc;

use tokio::sync::Mutex;
use work_model::Cluster;

use crate::http::{self, Request, Response};
use crate::resource::{Id, Resource};
use crate::status::{Result, Status};
use crate::store::Store;
use crate::{attach, discovery, read};

pub(crate) struct Api<C> {
    pub(crate) cluster: Rc<C>,
    pub(crate) store: Rc<Store>,
    /// Held between reading an object and writing it, so that concurrent requests to this node lose no
    /// change.
    pub(crate) writing: Mutex<()>,
}

impl<C: Cluster> Api<C> {
    pub(crate) fn new(cluster: Rc<C>) -> Self {
        Self { store: Rc::new(Store::new(cluster.state())), cluster, writing: Mutex::new(()) }
    }

    pub(crate) async fn answer(&self, path: &str, request: &Request) -> Result<Response> {
        let method = request.head.method.as_str();
        let unknown = || format!("Hopmesh does not support {method} /{path}");
        let Some((id, subresource)) = parse_path(path) else {
            return discovery::document(path)
                .filter(|_| method == "GET")
                .ok_or_else(|| Status::not_found(unknown()));
        };
        let is_named = !id.name.is_empty();
        let is_scalable = id.resource.is_scalable();
        match (method, subresource) {
            ("GET", "") if request.flag("watch") => read::watch(self.store.clone(), id, request),
            ("GET", "" | "status") if is_named => read::get(&self.store, &id, request),
            ("GET", "") => read::list(&self.store, id, request),
            ("POST", "") if !is_named => self.create(id, request).await,
            ("PUT" | "PATCH", "") if is_named => self.update(&id, request).await,
            ("DELETE", "") if is_named => self.delete(&id, request).await,
            ("GET", "scale") if is_scalable => Ok(http::json(&read::scale(&self.store.get(&id)?.object))),
            ("PUT" | "PATCH", "scale") if is_scalable => self.scale(&id, request).await,
            ("GET", "log") => attach::logs(&*self.cluster, self.store.get(&id)?.placed()?, request).await,
            ("GET" | "POST", "exec") => {
                attach::exec(&*self.cluster, self.store.get(&id)?.placed()?, request).await
            }
            (_, "attach") => Err(Status::unsupported("use `kubectl logs -f` or `kubectl exec` instead")),
            (_, "eviction") => Err(Status::unsupported("use `hopmesh work drain` instead")),
            (_, "portforward" | "proxy") => {
                Err(Status::unsupported("connect to the pod's mesh address instead"))
            }
            _ => Err(Status::unsupported(unknown())),
        }
    }
}

/// Splits `GROUP/[namespaces/NAMESPACE/]PLURAL[/NAME[/SUBRESOURCE]]`.
fn parse_path(path: &str) -> Option<(Id, &str)> {
    Resource::ALL.into_iter().find_map(|resource| {
        let segments: Vec<_> = path.strip_prefix(&(resource.root() + "/"))?.split('/').collect();
        let (namespace, rest) = match &segments[..] {
            ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
            rest => ("", rest),
        };
        let segment = |index| rest.get(index).copied().unwrap_or_default();
        (segment(0) == resource.plural()).then(|| (Id::new(resource, namespace, segment(1)), segment(2)))
    })
}
