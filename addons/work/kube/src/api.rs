//! Accepts connections, authenticates each request, and routes it by its path and method.

use std::convert::Infallible;
use std::rc::Rc;

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::StatusCode;
use hyper::body::Incoming;
use hyper::header::{HOST, ORIGIN};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use sdk::{Permit, Quota};
use serde_json::Value;
use subtle::ConstantTimeEq;
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::timeout;
use work_model::{Attach, Cluster, Error};

use crate::http::{self, Request, Response, Result, Status};
use crate::json::Json;
use crate::limits::{BODY_MAX, CONNECTIONS_MAX, REQUEST_TIMEOUT};
use crate::resource::{Id, Resource};
use crate::store::Store;
use crate::{attach, discovery, forward, read, unsupported};

pub(crate) struct Api<C> {
    pub(crate) cluster: Rc<C>,
    pub(crate) store: Rc<Store>,
    /// Held between reading an object and writing it, so that concurrent requests to this node lose
    /// no change.
    pub(crate) writing: Mutex<()>,
    secret: String,
    connections: Quota<()>,
}

impl<C: Cluster + 'static> Api<C> {
    pub(crate) fn new(cluster: Rc<C>, store: Rc<Store>, secret: String) -> Self {
        Self {
            cluster,
            store,
            writing: Mutex::new(()),
            secret,
            connections: Quota::new(CONNECTIONS_MAX),
        }
    }

    pub(crate) async fn serve(&self, stream: TcpStream) {
        let Some(permit) = self.connections.acquire(()).map(Rc::new) else {
            return;
        };
        let service = service_fn(|request| async {
            let late = |_| {
                Err(Status::unavailable(
                    "a machine does not respond: see `hopmesh work list`",
                ))
            };
            let outcome = timeout(REQUEST_TIMEOUT, self.answer(request, permit.clone())).await;
            Ok::<_, Infallible>(
                outcome
                    .unwrap_or_else(late)
                    .unwrap_or_else(|status| http::failure(&status)),
            )
        });
        let _closed = http::server()
            .serve_connection(TokioIo::new(stream), service)
            .with_upgrades()
            .await;
    }

    async fn answer(
        &self,
        request: hyper::Request<Incoming>,
        permit: Rc<Permit>,
    ) -> Result<Response> {
        let (head, body) = request.into_parts();
        let mut request = Request {
            head,
            body: Bytes::new(),
            permit,
        };
        let path = self.authenticate(&request)?.to_owned();
        let body = Limited::new(body, BODY_MAX).collect().await.map_err(|_| {
            let message = format!("the request is incomplete, or larger than {BODY_MAX} bytes");
            Status::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                "RequestEntityTooLarge",
                message,
            )
        })?;
        request.body = body.to_bytes();
        self.route(&path, &request).await
    }

    /// Returns the path after the secret. Requests from web pages are refused even with the secret,
    /// because kubectl prints it in some errors.
    fn authenticate<'a>(&self, request: &'a Request) -> Result<&'a str> {
        let is_local = matches!(
            request.header(HOST).split(':').next(),
            Some("127.0.0.1" | "localhost")
        );
        // The Python client names the API itself as the origin of a WebSocket. The API serves no
        // web page.
        let is_own = request.header(ORIGIN).strip_prefix("http://") == Some(request.header(HOST));
        if !is_local || request.head.headers.contains_key(ORIGIN) && !is_own {
            return Err(Status::forbidden(
                "this API is for kubectl at 127.0.0.1, not for browsers",
            ));
        }
        match request
            .head
            .uri
            .path()
            .trim_start_matches('/')
            .split_once('/')
        {
            Some((secret, path)) if secret.as_bytes().ct_eq(self.secret.as_bytes()).into() => {
                Ok(path)
            }
            _ => Err(Status::forbidden(
                "the secret in the URL is wrong: run `hopmesh work kubeconfig` again",
            )),
        }
    }

    async fn route(&self, path: &str, request: &Request) -> Result<Response> {
        let method = request.head.method.as_str();
        let unknown = || format!("Hopmesh does not support {method} /{path}");
        let Some((id, subresource)) = parse_path(path) else {
            if let Some(kind) = unsupported::KINDS
                .iter()
                .find(|kind| split_path(path, kind.root, &kind.plural()).is_some())
            {
                // Clients look for an object before they create it, and after a failure they delete
                // it.
                let is_lookup = matches!(method, "GET" | "DELETE");
                return Err(if is_lookup {
                    Status::not_found(kind.message())
                } else {
                    Status::invalid(kind.message())
                });
            } else if (method, path) == ("POST", discovery::REVIEWS) {
                return self.review(request.json()?).await;
            }
            let document = discovery::document(path).filter(|_| method == "GET");
            return document.ok_or_else(|| Status::not_found(unknown()));
        };
        let is_named = !id.name.is_empty();
        let is_scalable = id.resource.is_scalable();
        match (method, subresource) {
            ("GET", "") if request.flag("watch") => {
                read::watch(self.store.clone(), id, request, || true)
            }
            ("GET", "" | "status") if is_named => read::get(&self.store, &id, request),
            ("GET", "") => read::list(&self.store, id, request),
            ("POST", "") if !is_named => self.create(id, request).await,
            ("PUT" | "PATCH", "") if is_named => self.update(&id, request).await,
            ("DELETE", "") if is_named => self.delete(&id, request).await,
            ("GET", "scale") if is_scalable => {
                Ok(http::json(&read::scale(&self.store.get(&id)?.object)))
            }
            ("PUT" | "PATCH", "scale") if is_scalable => self.scale(&id, request).await,
            ("GET", "log") => {
                attach::logs(&*self.cluster, self.store.get(&id)?.placed()?, request).await
            }
            ("GET" | "POST", "exec" | "attach") => {
                let container = request.parameter("container");
                let command = request.parameters("command").collect();
                let target = match subresource {
                    "exec" => Attach::Exec {
                        container,
                        command,
                        terminal: request.flag("tty"),
                    },
                    _ => Attach::Main { container },
                };
                attach::process(
                    &*self.cluster,
                    self.store.get(&id)?.placed()?,
                    target,
                    request,
                )
                .await
            }
            ("GET" | "POST", "portforward") => forward::serve(
                self.cluster.clone(),
                self.store.get(&id)?.placed()?.clone(),
                request,
            ),
            (_, "eviction") => Err(Status::unsupported("use `hopmesh work drain` instead")),
            (_, "proxy") => Err(Status::unsupported(
                "use `kubectl port-forward`, or the pod's mesh address",
            )),
            _ => Err(Status::unsupported(unknown())),
        }
    }

    /// `kubectl auth can-i`. The holder of the secret may read all that this machine knows, and has
    /// its grants.
    async fn review(&self, mut review: Value) -> Result<Response> {
        let asked = review.at("spec.resourceAttributes");
        let resource = Resource::ALL
            .into_iter()
            .find(|resource| asked["resource"] == resource.plural());
        let id = resource
            .map(|resource| Id::new(resource, asked["namespace"].text(), asked["name"].text()));
        let is_reading = matches!(asked["verb"].text(), "get" | "list" | "watch")
            && asked["subresource"].is_blank();
        let is_allowed = match id {
            Some(_) if is_reading => true,
            Some(id) if let Ok(mut key) = id.key() => {
                // The grant for a pod is that for its workload.
                let source = self
                    .store
                    .get(&id)
                    .ok()
                    .and_then(|entry| entry.source.as_ref()?.key().ok());
                if id.name.is_empty() {
                    key.name.clear();
                }
                match self.cluster.check(&source.unwrap_or(key), None).await {
                    Err(Error::Forbidden(_)) => false,
                    checked => checked.map(|()| true)?,
                }
            }
            Some(_) | None => false,
        };
        review.set("status.allowed", is_allowed);
        Ok(http::json(&review))
    }
}

/// The objects and the subresource that a path names.
pub(crate) fn parse_path(path: &str) -> Option<(Id, &str)> {
    Resource::ALL.into_iter().find_map(|resource| {
        let [namespace, name, subresource] =
            split_path(path, &resource.root(), &resource.plural())?;
        Some((Id::new(resource, namespace, name), subresource))
    })
}

/// Splits `ROOT/[namespaces/NAMESPACE/]PLURAL[/NAME[/SUBRESOURCE]]` into its three variable parts.
fn split_path<'a>(path: &'a str, root: &str, plural: &str) -> Option<[&'a str; 3]> {
    let segments: Vec<_> = path
        .strip_prefix(root)?
        .strip_prefix('/')?
        .split('/')
        .collect();
    let (namespace, rest) = match &segments[..] {
        ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
        rest => ("", rest),
    };
    let segment = |index| rest.get(index).copied().unwrap_or_default();
    (segment(0) == plural).then(|| [namespace, segment(1), segment(2)])
}
