//! The API as pods see it. It has the state but no [`work_model::Cluster`], so it can never change
//! anything.

use std::convert::Infallible;
use std::rc::Rc;

use bytes::Bytes;
use hyper::Method;
use hyper::StatusCode;
use hyper::body::Incoming;
use hyper::header::AUTHORIZATION;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use sdk::{Permit, Quota};
use subtle::ConstantTimeEq;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use work_model::State;

use crate::api::parse_path;
use crate::http::{self, Request, Response, Result, Status};
use crate::limits::{CLIENT_TIMEOUT, POD_CONNECTIONS_MAX, POD_PAUSE};
use crate::resource::{Id, Resource};
use crate::store::Store;
use crate::{Credentials, discovery, rbac, read};

/// Lets the pods of this machine read the objects that their roles list.
pub struct PodApi {
    state: watch::Receiver<State>,
    store: Rc<Store>,
}

/// The server of one pod.
struct Server {
    state: watch::Receiver<State>,
    store: Rc<Store>,
    account: Id,
    token: String,
    tls: TlsAcceptor,
    /// A request holds it for [`POD_PAUSE`].
    turn: Mutex<()>,
}

impl PodApi {
    /// An API that shows this state, which `store` must follow.
    #[must_use]
    pub fn new(state: watch::Receiver<State>, store: Rc<Store>) -> Self {
        Self { state, store }
    }

    /// Answers one pod with HTTPS until the result is dropped, which also closes its connections.
    ///
    /// # Errors
    /// If the credentials are damaged.
    pub fn serve(
        &self,
        listener: TcpListener,
        credentials: &Credentials,
    ) -> anyhow::Result<JoinSet<()>> {
        let server = Rc::new(Server {
            state: self.state.clone(),
            store: self.store.clone(),
            account: Id::from_key(Resource::ServiceAccount, &credentials.account),
            token: credentials.token.clone(),
            tls: credentials.acceptor()?,
            turn: Mutex::default(),
        });
        let mut task = JoinSet::new();
        task.spawn_local(server.accept(listener));
        Ok(task)
    }
}

impl Server {
    async fn accept(self: Rc<Self>, listener: TcpListener) {
        let quota = Quota::new(POD_CONNECTIONS_MAX);
        let mut connections = JoinSet::new();
        loop {
            if let Ok((stream, _)) = listener.accept().await
                && let Some(permit) = quota.acquire(())
            {
                connections.spawn_local(self.clone().serve(stream, permit.into()));
            }
            while connections.try_join_next().is_some() {}
            sleep(POD_PAUSE).await;
        }
    }

    async fn serve(self: Rc<Self>, stream: TcpStream, permit: Rc<Permit>) {
        let Ok(Ok(stream)) = timeout(CLIENT_TIMEOUT, self.tls.accept(stream)).await else {
            return;
        };
        let service = service_fn(|request: hyper::Request<Incoming>| async {
            let _turn = self.turn.lock().await;
            sleep(POD_PAUSE).await;
            let request = Request {
                head: request.into_parts().0,
                body: Bytes::new(),
                permit: permit.clone(),
            };
            Ok::<_, Infallible>(
                self.answer(&request)
                    .unwrap_or_else(|status| http::failure(&status)),
            )
        });
        let _closed = http::server()
            .serve_connection(TokioIo::new(stream), service)
            .await;
    }

    fn answer(&self, request: &Request) -> Result<Response> {
        self.authenticate(request)?;
        let read_only =
            || Status::forbidden("in Hopmesh, pods can only get, list and watch objects");
        if request.head.method != Method::GET {
            return Err(read_only());
        }
        let path = request.head.uri.path().trim_start_matches('/');
        match parse_path(path) {
            None => discovery::document(path)
                .ok_or_else(|| Status::not_found(format!("Hopmesh does not support GET /{path}"))),
            Some((id, "")) if request.flag("watch") => self.watch(id, request),
            Some((id, "")) if id.name.is_empty() => {
                read::list(&self.store, self.authorize("list", id, request)?, request)
            }
            Some((id, "")) => read::get(&self.store, &self.authorize("get", id, request)?, request),
            Some(_) => Err(read_only()),
        }
    }

    fn watch(&self, id: Id, request: &Request) -> Result<Response> {
        let target = self.authorize("watch", id, request)?;
        let state = self.state.clone();
        let account = self.account.clone();
        let scope = target.clone();
        let is_allowed = move || rbac::allows(&state.borrow(), &account, "watch", &target);
        read::watch(self.store.clone(), scope, request, is_allowed)
    }

    /// Only the pod reaches this socket, but its own clients may be able to make it fetch a URL.
    fn authenticate(&self, request: &Request) -> Result<()> {
        let (scheme, token) = request
            .header(AUTHORIZATION)
            .split_once(' ')
            .unwrap_or_default();
        if scheme.eq_ignore_ascii_case("bearer")
            && token.as_bytes().ct_eq(self.token.as_bytes()).into()
        {
            return Ok(());
        }
        let message = format!(
            "send the bearer token from {}/token",
            Credentials::DIRECTORY
        );
        Err(Status::new(
            StatusCode::UNAUTHORIZED,
            "Unauthorized",
            message,
        ))
    }

    /// Returns the objects that the request may read. As in Kubernetes, a field selector can narrow
    /// them to one name.
    fn authorize(&self, verb: &str, mut target: Id, request: &Request) -> Result<Id> {
        let selector = request.parameter("fieldSelector").unwrap_or_default();
        let selected = selector
            .strip_prefix("metadata.name=")
            .filter(|name| !name.contains([',', '=']));
        if let Some(name) = selected.filter(|_| target.name.is_empty()) {
            target.name = name.into();
        }
        if rbac::allows(&self.state.borrow(), &self.account, verb, &target) {
            return Ok(target);
        }
        let place = if target.namespace.is_empty() {
            "the cluster"
        } else {
            &target.namespace
        };
        let account = &self.account.name;
        let objects = target.resource.plural();
        Err(Status::forbidden(format!(
            "the service account {account} may not {verb} {objects} in {place}: bind a role to it"
        )))
    }
}
