//! End-to-end tests of the server with a real socket and client. The tests answer the calls
//! themselves.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::Permission;
use futures_util::{StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::{Bytes, Frame};
use hyper::{Request, Response};
use platform::socket::Socket;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::{Code, Status};

use super::authorization::tests::{owner, user};
use super::server::{CONNECTIONS_PER_PROGRAM_MAX, serve_connection};
use super::*;
use platform::connections::Calls;

/// A service that passes each call to the test, which replies later.
#[derive(Clone)]
struct Service(mpsc::UnboundedSender<oneshot::Sender<api::WhoIsReply>>);

#[tonic::async_trait]
impl api::identity_server::Identity for Service {
    async fn who_is(
        &self,
        _: tonic::Request<api::WhoIsRequest>,
    ) -> Result<tonic::Response<api::WhoIsReply>, Status> {
        let (reply, answer) = oneshot::channel();
        self.0.send(reply).expect("the test waits for calls");
        answer
            .await
            .map(tonic::Response::new)
            .map_err(|_| Status::unavailable("the test has ended"))
    }
}

impl Service {
    fn new() -> (
        Self,
        mpsc::UnboundedReceiver<oneshot::Sender<api::WhoIsReply>>,
    ) {
        let (sender, calls) = mpsc::unbounded_channel();
        (Self(sender), calls)
    }

    fn answer(&self, request: Request<Body>) -> GrpcFuture {
        api::identity_server::IdentityServer::new(self.clone()).call(request)
    }
}

/// The access rules for the service above, and for any other.
fn access(path: &str) -> Access {
    match path {
        "/hopmesh.v1.Identity/WhoIs" => Access::Program(Permission::WhoIs),
        _ => Access::Operator,
    }
}

/// A server whose socket is in a temporary directory.
struct TestServer {
    directory: tempfile::TempDir,
    calls: mpsc::UnboundedReceiver<oneshot::Sender<api::WhoIsReply>>,
    shutdown: Option<oneshot::Sender<()>>,
    server: JoinHandle<()>,
}

impl TestServer {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let socket = Socket::bind(&directory.path().join("control.sock")).unwrap();
        let (service, calls) = Service::new();
        let (shutdown, stop) = oneshot::channel::<()>();
        let answer = move |_: &Caller, request| service.answer(request);
        let server = tokio::spawn(serve(socket, access, answer, async {
            let _ = stop.await;
        }));
        Self {
            directory,
            calls,
            shutdown: Some(shutdown),
            server,
        }
    }

    fn path(&self) -> PathBuf {
        self.directory.path().join("control.sock")
    }

    async fn client(&self) -> api::Client {
        api::connect(&self.path()).await.unwrap()
    }

    /// Sends a call and replies to it.
    async fn call(&mut self, client: &api::Client) -> Result<api::WhoIsReply, Status> {
        let answer = async {
            let reply = self.calls.recv().await.unwrap();
            reply
                .send(api::WhoIsReply {
                    node: "b".to_owned(),
                    ..api::WhoIsReply::default()
                })
                .unwrap();
        };
        tokio::join!(ask(client.clone()), answer).0
    }
}

async fn ask(client: api::Client) -> Result<api::WhoIsReply, Status> {
    client
        .identity()
        .who_is(api::WhoIsRequest::default())
        .await
        .map(tonic::Response::into_inner)
}

#[tokio::test]
async fn an_oversized_request_is_refused_and_the_next_one_is_served() {
    let mut house = TestServer::new();
    let huge = api::WhoIsRequest {
        address: "x".repeat(1 << 20),
        ..Default::default()
    };
    assert!(house.client().await.identity().who_is(huge).await.is_err());
    assert!(house.calls.try_recv().is_err());
    let client = house.client().await;
    assert_eq!(house.call(&client).await.unwrap().node, "b");
}

#[tokio::test]
async fn a_pending_reply_is_still_sent_at_shutdown() {
    let mut house = TestServer::new();
    let client = house.client().await;
    let idle = house.client().await;
    let path = house.path();
    let call = tokio::spawn(ask(client));
    let reply = house.calls.recv().await.unwrap();
    house.shutdown.take().unwrap().send(()).unwrap();
    wait_gone(&path).await;
    assert!(matches!(
        api::connect(&path).await,
        Err(api::ConnectError::NoDaemon)
    ));
    reply.send(api::WhoIsReply::default()).unwrap();
    assert!(call.await.unwrap().is_ok());
    house.server.await.unwrap();
    assert!(
        ask(idle).await.is_err(),
        "calls must fail after the server has stopped"
    );
}

async fn wait_gone(path: &Path) {
    while path.exists() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn idle_connections_never_keep_a_new_one_waiting() {
    let mut house = TestServer::new();
    let busy = tokio::spawn(ask(house.client().await));
    let asked = house.calls.recv().await.unwrap();
    let mut idle = Vec::new();
    for _ in 0..2 * CONNECTIONS_PER_PROGRAM_MAX {
        let client = house.client().await;
        house.call(&client).await.unwrap();
        idle.push(client);
    }
    asked.send(api::WhoIsReply::default()).unwrap();
    assert!(
        busy.await.unwrap().is_ok(),
        "a connection with a pending call must not count as idle"
    );
}

/// Serves one connection of this caller, and returns its client.
async fn connected(
    caller: Caller,
    answer: impl Fn(&Caller, Request<Body>) -> GrpcFuture + Send + 'static,
) -> (api::Client, watch::Sender<()>) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("control.sock");
    let listener = tokio::net::UnixListener::bind(&path).unwrap();
    let (closing, closed) = watch::channel(());
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        serve_connection(
            stream.into(),
            caller,
            access,
            answer,
            closed,
            Calls::default(),
        )
        .await;
    });
    (api::connect(&path).await.unwrap(), closing)
}

#[tokio::test]
async fn an_unauthorized_call_is_rejected_before_it_runs() {
    let (service, mut calls) = Service::new();
    let (client, _running) =
        connected(user(1000, &[]), move |_, request| service.answer(request)).await;
    for status in [
        ask(client.clone()).await.unwrap_err(),
        client.daemon().down(api::DownRequest {}).await.unwrap_err(),
    ] {
        assert_eq!(status.code(), Code::PermissionDenied);
        assert!(
            status.message().starts_with("user 1000 may not"),
            "{}",
            status.message()
        );
    }
    assert!(calls.try_recv().is_err());
}

#[tokio::test]
async fn a_program_may_call_what_its_file_permits_and_nothing_else() {
    let (service, mut calls) = Service::new();
    let hub = user(990, &[Permission::WhoIs]);
    let (client, _running) = connected(hub, move |_, request| service.answer(request)).await;
    let answer = async {
        calls
            .recv()
            .await
            .unwrap()
            .send(api::WhoIsReply::default())
            .unwrap()
    };
    assert!(tokio::join!(ask(client.clone()), answer).0.is_ok());
    let refused = client.daemon().down(api::DownRequest {}).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
}

#[tokio::test]
async fn a_stream_is_freed_when_its_reader_disconnects() {
    let alive = Arc::new(());
    let held = alive.clone();
    let answer = move |_: &Caller, _: Request<Body>| -> GrpcFuture {
        // An empty message, and then silence.
        let first = stream::iter([Ok::<_, Status>(Frame::data(Bytes::from_static(&[0; 5])))]);
        let held = held.clone();
        let frames = first.chain(stream::pending()).map(move |frame| {
            let _until_the_stream_ends = &held;
            frame
        });
        Box::pin(async move { Ok(Response::new(Body::new(StreamBody::new(frames)))) })
    };
    let (client, _running) = connected(owner(), answer).await;
    let mut changes = client
        .services()
        .watch(api::WatchRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert!(changes.message().await.unwrap().is_some());
    assert_eq!(
        Arc::strong_count(&alive),
        3,
        "the test, the service and the stream must each hold a reference"
    );
    drop(changes);
    while Arc::strong_count(&alive) > 2 {
        tokio::task::yield_now().await;
    }
}
