//! Accepts connections and serves HTTP/2 on them.
//!
//! The gRPC services run on plain hyper. The server in tonic would add a second web framework, and
//! it does not let us limit connections and authorize callers ourselves.

use std::convert::Infallible;
use std::future::ready;
use std::pin::pin;
use std::time::Duration;

use config::Permission;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use platform::connections::{Calls, Connections};
use platform::socket::{Connection, Socket};
use std::io::PipeReader;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::BoxFuture;

use super::authorization::{Access, Caller};

/// The response to one request, as the servers that tonic generates return it.
pub(crate) type GrpcFuture = BoxFuture<Response<Body>, Infallible>;

/// Maximum number of connections of root, and of all operators together: more commands than a
/// playbook runs at once. Root is counted separately, so that no other user can displace it.
const OPERATOR_CONNECTIONS_MAX: usize = 1024;
/// Maximum number of connections of a program. Most need one only for a moment, a monitor for longer.
pub(super) const CONNECTIONS_PER_PROGRAM_MAX: usize = 32;
/// Maximum number of connections of all programs, because each needs a file descriptor.
const PROGRAM_CONNECTIONS_MAX: usize = 128;
/// Maximum number of connections per user without any right. They are counted separately too, so
/// that they cannot displace operators and programs.
const CONNECTIONS_PER_VIEWER_MAX: usize = 16;
/// Maximum number of connections of all such users.
const VIEWER_CONNECTIONS_MAX: usize = 32;
/// Maximum number of concurrent calls per connection.
const CALLS_MAX: u32 = 16;
/// The same for a user without any right. Each call may hold a long response that the client never
/// reads.
const VIEWER_CALLS_MAX: u32 = 2;
/// Maximum size of a request, in bytes. The largest valid request contains a few names.
const REQUEST_MAX: usize = 16 * 1024;
/// Maximum size of a request of operators and desktop users, in bytes. An edited policy includes its
/// previous text.
const OPERATOR_REQUEST_MAX: usize = 2 * wire::policy::FILES_LENGTH_MAX + REQUEST_MAX;
/// Maximum size of a request about wires, in bytes: one request can renew all of them.
const WIRES_REQUEST_MAX: usize = 1 << 20;
/// Maximum number of descriptors per connection that wait for their calls. A client sends them
/// before the calls are served.
const DESCRIPTORS_MAX: usize = 1024;
/// The only callers whose descriptors are kept.
const WIRES: Access = Access::Program(Permission::Wires);
/// Pause after a failed accept. The usual cause, a lack of file descriptors, does not pass
/// immediately.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// File descriptors that are kept for commands, in case the clients of services use up all others.
const RESERVED_DESCRIPTORS: usize = 8;
/// How long pending responses may take after the shutdown.
const DRAIN: Duration = Duration::from_secs(2);

/// Serves gRPC on `socket` until `shutdown` completes. Then removes the socket, sends the pending
/// responses and returns.
///
/// `access` returns who may call the method at a path, such as `/hopmesh.v1.Identity/WhoIs`.
/// `answer` responds to the requests of callers who may. Must run on a tokio runtime with I/O and
/// time enabled.
pub(crate) async fn serve(
    socket: Socket,
    access: fn(&str) -> Access,
    answer: impl Fn(&Caller, Request<Body>) -> GrpcFuture + Clone + Send + 'static,
    shutdown: impl Future<Output = ()>,
) {
    let daemon_uid = platform::process::effective_uid();

    // Each class of callers has its own limit, so that one class cannot lock out another.
    let mut of_root = Connections::new(OPERATOR_CONNECTIONS_MAX, OPERATOR_CONNECTIONS_MAX);
    let mut of_operators = Connections::new(OPERATOR_CONNECTIONS_MAX, OPERATOR_CONNECTIONS_MAX);
    let mut of_programs = Connections::new(CONNECTIONS_PER_PROGRAM_MAX, PROGRAM_CONNECTIONS_MAX);
    let mut refused = Connections::new(CONNECTIONS_PER_PROGRAM_MAX, PROGRAM_CONNECTIONS_MAX);
    let mut of_viewers = Connections::new(CONNECTIONS_PER_VIEWER_MAX, VIEWER_CONNECTIONS_MAX);

    let (closing, closed) = watch::channel(());
    let mut tasks = JoinSet::new();
    let mut reserve = vec![];
    let mut shutdown = pin!(shutdown);

    loop {
        tokio::select! {
            () = &mut shutdown => break,
            stream = accept(&socket, &mut reserve) => {
                let caller = Caller::of(&stream, daemon_uid);
                let connections = if caller.is_root() {
                    &mut of_root
                } else if caller.program().is_none() {
                    &mut of_operators
                } else if caller.is_unprivileged() {
                    &mut of_viewers
                } else {
                    &mut of_programs
                };

                let user = caller.uid;
                let calls = Calls::default();
                if let Some(count) = connections.busy_at_limit(user) {
                    let task = serve_connection(stream, caller, access, refuse(count), closed.clone(), calls.clone());
                    refused.add(user, tasks.spawn(task), calls);
                } else {
                    let task = serve_connection(stream, caller, access, answer.clone(), closed.clone(), calls.clone());
                    connections.add(user, tasks.spawn(task), calls);
                }
            }
            Some(_) = tasks.join_next() => {}
        }
    }

    drop(socket);
    drop(closing);
    let drained = async { while tasks.join_next().await.is_some() {} };
    if time::timeout(DRAIN, drained).await.is_err() {
        tracing::debug!("closed open control connections at shutdown");
    }
}

/// Refuses every call. Closing a busy connection instead would leave its caller in doubt whether its
/// command has run.
fn refuse(count: usize) -> impl Fn(&Caller, Request<Body>) -> GrpcFuture {
    move |_, _| {
        let message = format!(
            "this user has {count} commands running, which is the limit: try again when one has ended"
        );
        Box::pin(ready(Ok(Status::resource_exhausted(message).into_http())))
    }
}

async fn accept(socket: &Socket, reserve: &mut Vec<PipeReader>) -> Connection {
    let missing = RESERVED_DESCRIPTORS - reserve.len();
    reserve.extend((0..missing).map_while(|_| std::io::pipe().ok().map(|(reader, _)| reader)));

    let mut is_reported = false;
    loop {
        let error = match socket.accept().await {
            Ok(connection) => return connection,
            Err(error) => error,
        };
        if reserve.pop().is_none() {
            if !std::mem::replace(&mut is_reported, true) {
                tracing::warn!(%error, "cannot accept a control connection");
            }
            time::sleep(ACCEPT_PAUSE).await;
        }
    }
}

/// Serves one connection until the client closes it. After the sender of `closed` is dropped,
/// completes the pending calls and closes the connection.
pub(super) async fn serve_connection(
    stream: Connection,
    caller: Caller,
    access: fn(&str) -> Access,
    answer: impl Fn(&Caller, Request<Body>) -> GrpcFuture,
    mut closed: watch::Receiver<()>,
    calls: Calls,
) {
    let stream = stream.into_stream(caller.check(WIRES).map_or(0, |()| DESCRIPTORS_MAX));
    let descriptors = stream.descriptors();
    let calls_max = if caller.is_unprivileged() {
        VIEWER_CALLS_MAX
    } else {
        CALLS_MAX
    };

    let counted = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(descriptors.clone());
        let call = calls.begin();

        let access = access(request.uri().path());
        let length_max = match access {
            Access::Operator | Access::Desktop => OPERATOR_REQUEST_MAX,
            WIRES => WIRES_REQUEST_MAX,
            Access::Owner | Access::Program(_) | Access::Viewer(_) | Access::Everyone => {
                REQUEST_MAX
            }
        };
        let answer: GrpcFuture = match caller.check(access) {
            Ok(()) => answer(&caller, request.map(|body| limited(body, length_max))),
            Err(refusal) => Box::pin(ready(Ok(refusal.into_http()))),
        };

        async move {
            // A streaming response counts as one call until the stream ends.
            let hold_call = move |frame| {
                let _until_the_body_ends = &call;
                frame
            };
            answer
                .await
                .map(|answer| answer.map(|body| body.map_frame(hold_call)))
        }
    });

    let mut connection = pin!(
        http2::Builder::new(TokioExecutor::new())
            .max_concurrent_streams(calls_max)
            .serve_connection(TokioIo::new(stream), counted)
    );
    let result = tokio::select! {
        result = &mut connection => result,
        _ = closed.changed() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };

    if let Err(error) = result {
        tracing::debug!(%error, "a control connection failed");
    }
}

/// The body of a request, which ends with an error after `length_max` bytes.
fn limited(body: Incoming, length_max: usize) -> Body {
    let too_long =
        move || Status::invalid_argument(format!("a request has at most {length_max} bytes"));
    Body::new(Limited::new(body, length_max).map_err(move |error| {
        match error.is::<LengthLimitError>() {
            true => too_long().into(),
            false => error,
        }
    }))
}
