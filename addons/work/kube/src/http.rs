//! Connections, authentication, and the forms of requests and responses.

use std::convert::Infallible;
use std::pin::Pin;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::StatusCode;
use hyper::body::{Body, Frame, Incoming};
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, HeaderName, HeaderValue, ORIGIN};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use sdk::{Permit, Quota};
use serde_json::Value;
use subtle::ConstantTimeEq;
use tokio::net::TcpStream;
use tokio::time::timeout;
use work_model::Cluster;

use crate::api::Api;
use crate::limits::{BODY_MAX, CLIENT_TIMEOUT, CONNECTIONS_MAX, HEAD_MAX, REQUEST_TIMEOUT};
use crate::protobuf;
use crate::status::{Result, Status};

pub(crate) const JSON: &str = "application/json";

pub(crate) struct Server<C> {
    api: Api<C>,
    secret: String,
    connections: Quota<()>,
}

impl<C: Cluster> Server<C> {
    pub(crate) fn new(api: Api<C>, secret: String) -> Self {
        Self { api, secret, connections: Quota::new(CONNECTIONS_MAX) }
    }

    pub(crate) async fn serve(&self, stream: TcpStream) {
        let Some(permit) = self.connections.acquire(()).map(Rc::new) else { return };
        let service = service_fn(|request| async {
            let late = |_| Err(Status::unavailable("a machine does not respond: see `hopmesh work list`"));
            let outcome = timeout(REQUEST_TIMEOUT, self.answer(request, permit.clone())).await;
            Ok::<_, Infallible>(outcome.unwrap_or_else(late).unwrap_or_else(|status| failure(&status)))
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(CLIENT_TIMEOUT).max_buf_size(HEAD_MAX);
        let _closed = builder.serve_connection(TokioIo::new(stream), service).with_upgrades().await;
    }

    async fn answer(&self, request: hyper::Request<Incoming>, permit: Rc<Permit>) -> Result<Response> {
        let (head, body) = request.into_parts();
        let mut request = Request { head, body: Bytes::new(), permit };
        let path = self.authenticate(&request)?.to_owned();
        let body = Limited::new(body, BODY_MAX).collect().await.map_err(|_| {
            let message = format!("the request is incomplete, or larger than {BODY_MAX} bytes");
            Status::new(StatusCode::PAYLOAD_TOO_LARGE, "RequestEntityTooLarge", message)
        })?;
        request.body = body.to_bytes();
        self.api.answer(&path, &request).await
    }

    /// Returns the path after the secret. Requests from web pages are refused even with the secret, because
    /// kubectl prints it in some errors.
    fn authenticate<'a>(&self, request: &'a Request) -> Result<&'a str> {
        let is_local = matches!(request.header(HOST).split(':').next(), Some("127.0.0.1" | "localhost"));
        if !is_local || request.head.headers.contains_key(ORIGIN) {
            return Err(Status::forbidden("this API is for kubectl at 127.0.0.1, not for browsers"));
        }
        match request.head.uri.path().trim_start_matches('/').split_once('/') {
            Some((secret, path)) if secret.as_bytes().ct_eq(self.secret.as_bytes()).into() => Ok(path),
            _ => {
                Err(Status::forbidden("the secret in the URL is wrong: run `hopmesh work kubeconfig` again"))
            }
        }
    }
}

pub(crate) struct Request {
    pub(crate) head: Parts,
    pub(crate) body: Bytes,
    /// A WebSocket keeps this permit, so that it still counts as a connection.
    pub(crate) permit: Rc<Permit>,
}

impl Request {
    pub(crate) fn header(&self, name: HeaderName) -> &str {
        self.head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    pub(crate) fn parameters(&self, name: &str) -> impl Iterator<Item = String> {
        let pairs = form_urlencoded::parse(self.head.uri.query().unwrap_or_default().as_bytes());
        pairs.filter(move |(key, _)| key == name).map(|(_, value)| value.into_owned())
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<String> {
        self.parameters(name).find(|value| !value.is_empty())
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.parameter(name).is_some_and(|value| value != "false" && value != "0")
    }

    pub(crate) fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>> {
        let number = self.parameter(name).map(|value| value.parse()).transpose();
        number.map_err(|_| Status::invalid(format!("{name} must be a number")))
    }

    /// The body, or `null` if there is none.
    pub(crate) fn json(&self) -> Result<Value> {
        match self.body.strip_prefix(protobuf::MAGIC) {
            Some(envelope) => protobuf::decode(envelope),
            None if self.body.is_empty() => Ok(Value::Null),
            None => serde_json::from_slice(&self.body)
                .map_err(|error| Status::invalid(format!("the body must be JSON: {error}"))),
        }
    }
}

pub(crate) type Response = hyper::Response<Pin<Box<dyn Body<Data = Bytes, Error = Infallible>>>>;

pub(crate) fn json(value: &Value) -> Response {
    response(JSON, Full::from(value.to_string()))
}

pub(crate) fn empty() -> Response {
    response("application/octet-stream", Full::default())
}

/// The stream is dropped when the client leaves.
pub(crate) fn stream(media_type: &'static str, chunks: impl Stream<Item = Bytes> + 'static) -> Response {
    response(media_type, StreamBody::new(chunks.map(|chunk| Ok(Frame::data(chunk)))))
}

fn failure(status: &Status) -> Response {
    let mut response = json(&status.to_json());
    *response.status_mut() = status.code;
    // A client without the secret must not keep its connection.
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

fn response(
    media_type: &'static str,
    body: impl Body<Data = Bytes, Error = Infallible> + 'static,
) -> Response {
    let mut response = Response::new(Box::pin(body));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}
