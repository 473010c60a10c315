//! The forms of requests, responses and errors.

use std::convert::Infallible;
use std::fmt::Display;
use std::pin::Pin;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http_body_util::{Full, StreamBody};
use hyper::StatusCode;
use hyper::body::{Body, Frame};
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper_util::rt::TokioTimer;
use sdk::Permit;
use serde_json::{Value, json};

use crate::limits::{CLIENT_TIMEOUT, HEAD_MAX};
use crate::protobuf;

pub(crate) const JSON: &str = "application/json";

/// A server that limits the size and the time of a request's head.
pub(crate) fn server() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(CLIENT_TIMEOUT)
        .max_buf_size(HEAD_MAX);
    builder
}

pub(crate) struct Request {
    pub(crate) head: Parts,
    pub(crate) body: Bytes,
    /// A WebSocket keeps this permit, so that it still counts as a connection.
    pub(crate) permit: Rc<Permit>,
}

impl Request {
    pub(crate) fn header(&self, name: HeaderName) -> &str {
        self.head
            .headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    }

    pub(crate) fn parameters(&self, name: &str) -> impl Iterator<Item = String> {
        let pairs = form_urlencoded::parse(self.head.uri.query().unwrap_or_default().as_bytes());
        pairs
            .filter(move |(key, _)| key == name)
            .map(|(_, value)| value.into_owned())
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<String> {
        self.parameters(name).find(|value| !value.is_empty())
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.parameter(name)
            .is_some_and(|value| !value.eq_ignore_ascii_case("false") && value != "0")
    }

    pub(crate) fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>> {
        let number = self.parameter(name).map(|value| value.parse()).transpose();
        number.map_err(|_| Status::invalid(format!("{name} must be a number")))
    }

    /// The body, or `null` if there is none.
    pub(crate) fn json(&self) -> Result<Value> {
        match self.body.strip_prefix(protobuf::MAGIC) {
            Some(envelope) => Ok(protobuf::decode(envelope)?),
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
pub(crate) fn stream(
    media_type: &'static str,
    chunks: impl Stream<Item = Bytes> + 'static,
) -> Response {
    response(
        media_type,
        StreamBody::new(chunks.map(|chunk| Ok(Frame::data(chunk)))),
    )
}

pub(crate) fn failure(status: &Status) -> Response {
    let mut response = json(&status.to_json());
    *response.status_mut() = status.code;
    // A client without the secret must not keep its connection.
    response
        .headers_mut()
        .insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

fn response(
    media_type: &'static str,
    body: impl Body<Data = Bytes, Error = Infallible> + 'static,
) -> Response {
    let mut response = Response::new(Box::pin(body));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

pub(crate) type Result<T> = std::result::Result<T, Status>;

/// An error, as the object that kubectl prints.
#[derive(Debug)]
pub(crate) struct Status {
    code: StatusCode,
    reason: &'static str,
    message: String,
}

impl Status {
    pub(crate) fn new(code: StatusCode, reason: &'static str, message: impl Display) -> Self {
        Self {
            code,
            reason,
            message: message.to_string(),
        }
    }

    pub(crate) fn invalid(message: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "BadRequest", message)
    }

    pub(crate) fn forbidden(message: impl Display) -> Self {
        Self::new(StatusCode::FORBIDDEN, "Forbidden", message)
    }

    pub(crate) fn not_found(message: impl Display) -> Self {
        Self::new(StatusCode::NOT_FOUND, "NotFound", message)
    }

    pub(crate) fn unsupported(message: impl Display) -> Self {
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", message)
    }

    pub(crate) fn conflict(message: impl Display) -> Self {
        Self::new(StatusCode::CONFLICT, "Conflict", message)
    }

    pub(crate) fn unavailable(message: impl Display) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "ServiceUnavailable",
            message,
        )
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({
            "apiVersion": "v1", "kind": "Status", "status": "Failure",
            "code": self.code.as_u16(), "reason": self.reason, "message": self.message,
        })
    }
}

/// The modules that parse and validate objects report errors only as text.
impl From<anyhow::Error> for Status {
    fn from(error: anyhow::Error) -> Self {
        Self::invalid(error)
    }
}

impl From<work_model::Error> for Status {
    fn from(error: work_model::Error) -> Self {
        match error {
            work_model::Error::Invalid(message) => Self::invalid(message),
            work_model::Error::Forbidden(message) => Self::forbidden(message),
            work_model::Error::Unavailable(message) => Self::unavailable(message),
        }
    }
}
