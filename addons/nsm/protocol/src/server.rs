//! Serves gRPC on a unix socket. Each call runs in a task from `spawn_local`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;

use anyhow::Context;
use futures_util::{StreamExt, stream};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::TokioIo;
use rustix::net::{RecvFlags, recv};
use sdk::Quota;
use tokio::io::Interest;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use tonic::body::Body;
use tonic::codegen::BoxStream;
use tonic::server::NamedService;
use tonic::{Request, Response, Result, Status};
use tower::util::BoxCloneService;
use tower::{Service, ServiceExt};

use crate::health::health_server::{Health, HealthServer};
use crate::health::{HealthCheckRequest, HealthCheckResponse, ServingStatus};
use crate::limits::{
    ACCEPT_RETRY, CALL_MAX, HANDSHAKE_TIMEOUT, OPERATOR, UNPRIVILEGED, UNPRIVILEGED_CONNECTIONS_MAX,
};
use crate::tls::{HANDSHAKE_RECORD, Stream, leaf};
use crate::{Authority, Peer, account, denied, relay};

type Call = hyper::Request<Incoming>;
type Reply = hyper::Response<Body>;

/// The gRPC services of a socket.
#[derive(Debug, Default)]
pub struct Services(BTreeMap<&'static str, BoxCloneService<Call, Reply, Infallible>>);

impl Services {
    /// Adds a generated server, such as `NetworkServiceServer`.
    #[must_use]
    pub fn with<S>(mut self, server: S) -> Self
    where
        S: Service<Call, Response = Reply, Error = Infallible, Future: Send>
            + NamedService
            + Clone
            + Send
            + 'static,
    {
        self.0.insert(S::NAME, BoxCloneService::new(server));
        self
    }

    async fn answer(self: Rc<Self>, mut call: Call, peer: Peer) -> Result<Reply, Infallible> {
        if peer.is_impostor() {
            return Ok(denied().into_http());
        }
        call.extensions_mut().insert(peer);
        match call
            .uri()
            .path()
            .split('/')
            .nth(1)
            .and_then(|name| self.0.get(name))
        {
            Some(server) => server.clone().oneshot(call).await,
            None => Ok(Status::unimplemented("this socket has no such service").into_http()),
        }
    }
}

/// Serves `services` and their health checks in plaintext and, with an authority, also with mutual
/// TLS. Handlers get their caller from [`Peer::of`].
pub async fn serve(
    listener: &UnixListener,
    authority: Option<Arc<Authority>>,
    services: Services,
) -> ! {
    let health = HealthServer::new(Serving(services.0.keys().copied().collect()))
        .max_decoding_message_size(CALL_MAX);
    let services = Rc::new(services.with(health));
    let operators = Quota::new(OPERATOR.connections);
    let users = Quota::with_total(UNPRIVILEGED.connections, UNPRIVILEGED_CONNECTIONS_MAX);
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_RETRY).await;
            continue;
        };
        let Ok(peer) = Peer::identify(&stream, authority.as_ref()) else {
            relay::refuse(stream);
            continue;
        };
        let permit = if peer.is_operator {
            operators.acquire(peer.uid)
        } else {
            users.acquire(account::of(peer.uid))
        };
        let Some(permit) = permit else {
            relay::refuse(stream);
            continue;
        };
        let connection = serve_connection(stream, peer, authority.clone(), services.clone());
        spawn_local(async move {
            if let Err(error) = connection.await {
                tracing::debug!("a local connection failed: {error:#}");
            }
            drop(permit);
        });
    }
}

async fn serve_connection(
    stream: UnixStream,
    mut peer: Peer,
    authority: Option<Arc<Authority>>,
    services: Rc<Services>,
) -> anyhow::Result<()> {
    let stream = peer.isolate(stream)?;
    let stream = timeout(HANDSHAKE_TIMEOUT, handshake(stream, &mut peer, authority)).await??;
    let answer = hyper::service::service_fn(|call| services.clone().answer(call, peer.clone()));
    let mut server = http2::Builder::new(sdk::LocalExecutor);
    server.max_concurrent_streams(peer.user_limits().calls);
    Ok(server
        .serve_connection(TokioIo::new(stream), answer)
        .await?)
}

async fn handshake(
    stream: UnixStream,
    peer: &mut Peer,
    authority: Option<Arc<Authority>>,
) -> anyhow::Result<Box<dyn Stream>> {
    let mut first = [0];
    stream
        .async_io(Interest::READABLE, || {
            Ok(recv(&stream, &mut first, RecvFlags::PEEK)?)
        })
        .await?;
    let stream = peer.pass_descriptors(stream);
    let (Some(authority), [HANDSHAKE_RECORD]) = (authority, first) else {
        return Ok(Box::new(stream));
    };
    let stream = authority.tls()?.acceptor.accept(stream).await?;
    peer.certificate = Some(leaf(stream.get_ref().1).context("the caller has no certificate")?);
    Ok(Box::new(stream))
}

/// The names of the services. They are healthy as long as the thread answers.
struct Serving(Vec<&'static str>);

#[tonic::async_trait]
impl Health for Serving {
    type WatchStream = BoxStream<HealthCheckResponse>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>> {
        let name = request.get_ref().service.as_str();
        if !name.is_empty() && !self.0.contains(&name) {
            return Err(Status::not_found("this socket has no such service"));
        }
        Ok(Response::new(HealthCheckResponse {
            status: ServingStatus::Serving.into(),
        }))
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>> {
        let unknown = HealthCheckResponse {
            status: ServingStatus::ServiceUnknown.into(),
        };
        Ok(unchanging(
            self.check(request)
                .await
                .map_or(unknown, Response::into_inner),
        ))
    }
}

/// A stream that sends one message and stays open.
pub(crate) fn unchanging<T: Send + 'static>(message: T) -> Response<BoxStream<T>> {
    Response::new(Box::pin(
        stream::iter([Ok(message)]).chain(stream::pending()),
    ))
}
