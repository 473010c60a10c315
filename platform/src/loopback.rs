//! A minimal HTTP/1.1 server on a loopback port. It serves one request per connection, and
//! everything is bounded.
//!
//! Every program on this machine can reach such a port. So can every web site in a local browser,
//! if it resolves its own name to 127.0.0.1 (DNS rebinding). Handlers must therefore check each
//! request with [`has_allowed_host`].

use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use http_body_util::Full;
use hyper::Request;
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time;

use super::connections::{Calls, Connections};

/// Maximum number of connections. A browser opens six. A further connection closes an idle one.
const CONNECTIONS_MAX: usize = 16;
/// Maximum size of a request's head in bytes. hyper accepts no smaller limit.
const REQUEST_MAX: usize = 8 * 1024;
/// Deadline for receiving a request's head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum lifetime of a connection. It leaves time for a slow daemon and a slow reader.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after a failed accept. The usual reason, a lack of file descriptors, persists for a while.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The response to a request.
pub type HttpResponse = Response<Full<Bytes>>;

/// Answers requests until `end`, then closes all connections. A handler that reads the body of a
/// request must limit its size.
pub async fn serve<F>(
    listener: TcpListener,
    answer: impl Fn(Parts, Incoming) -> F + Clone + Send + 'static,
    end: impl Future<Output = ()>,
) where
    F: Future<Output = HttpResponse> + Send + 'static,
{
    // TCP does not identify the user at the other end, so all connections count as one caller.
    let mut connections = Connections::new(CONNECTIONS_MAX, CONNECTIONS_MAX);
    let mut tasks = JoinSet::new();
    let mut end = pin!(end);
    loop {
        tokio::select! {
            () = &mut end => return,
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    let calls = Calls::default();
                    let task = tasks.spawn(serve_connection(stream, answer.clone(), calls.clone()));
                    connections.add((), task, calls);
                }
                Err(_) => time::sleep(ACCEPT_PAUSE).await,
            },
            Some(_) = tasks.join_next() => {}
        }
    }
}

async fn serve_connection<F: Future<Output = HttpResponse>>(
    stream: TcpStream,
    answer: impl Fn(Parts, Incoming) -> F,
    calls: Calls,
) {
    let service = service_fn(move |request: Request<Incoming>| {
        let call = calls.begin();
        let (parts, body) = request.into_parts();
        let answering = answer(parts, body);
        async move {
            let answer = answering.await;
            drop(call);
            Ok::<_, Infallible>(answer)
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(REQUEST_MAX)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    // A client that disconnects or is too slow gets no answer.
    let _broken_or_late = time::timeout(CONNECTION_TIMEOUT, connection).await;
}

/// The values of the `Host` header that name the server at this address.
#[must_use]
pub fn hosts(address: SocketAddr) -> [String; 2] {
    [address.to_string(), format!("localhost:{}", address.port())]
}

/// Whether a request names exactly one host, and that host is one of `hosts`. Checks the request
/// line as well.
#[must_use]
pub fn has_allowed_host(request: &Parts, hosts: &[String]) -> bool {
    let is_ours = |host: &str| hosts.iter().any(|ours| ours.eq_ignore_ascii_case(host));
    let mut named = request.headers.get_all(header::HOST).iter();
    let host = named.next().and_then(|host| host.to_str().ok());
    let another = named.next();
    // The request line may contain a host too.
    let also = request
        .uri
        .authority()
        .is_none_or(|authority| is_ours(authority.as_str()));
    also && another.is_none() && host.is_some_and(is_ours)
}

/// A response with this content type and body.
#[must_use]
pub fn text(kind: &'static str, body: Bytes) -> HttpResponse {
    let mut answer = Response::new(Full::new(body));
    answer
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    answer
}

/// The response with another status.
#[must_use]
pub fn with_status(status: StatusCode, mut answer: HttpResponse) -> HttpResponse {
    *answer.status_mut() = status;
    answer
}
