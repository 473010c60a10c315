//! Accepts programs: MQTT over TCP, and MQTT or webmesh over WebSocket.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::ready;
use std::rc::Rc;

use futures_util::{SinkExt, TryStreamExt};
use hub_engine::{Bytes, Identity, MESSAGE_MAX};
use hyper::header::{HeaderValue, ORIGIN, SEC_WEBSOCKET_PROTOCOL};
use hyper::{StatusCode, Uri};
use sdk::{Permit, Quota};
use serde::{Deserialize, Serialize};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::handshake::server::{ErrorResponse, Request, Response};
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{self, Message};
use tokio_util::codec::{BytesCodec, Framed};

use crate::access::{Access, Subject};
use crate::limits::{
    CLIENT_CONNECTIONS_MAX, CLIENT_KEEPALIVE, CLIENT_KEEPALIVE_RETRIES, HANDSHAKE_TIMEOUT, WEBSOCKET_BUFFER,
};
use crate::names::Names;
use crate::runner::Engines;

/// The engine that a WebSocket is for.
enum Route {
    Topics,
    Channels { name: String },
}

/// Why a connection was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Refusal {
    #[error(
        "the client cannot be identified: it must be local, a node or a guest, and wait for CONNACK before it closes"
    )]
    Unidentified,
    #[error("this user or machine has too many connections: close some")]
    Quota,
    #[error("the URL is not valid: use /mqtt, or the URL from `hopmesh hub token NAME`")]
    Token,
    #[error("the page's origin is not allowed: add it with --origin")]
    Origin,
    #[error("a program with this name is already connected: give each program its own token")]
    NameInUse,
}

/// Admits programs, and hands their connections to an engine.
pub(crate) struct Clients {
    access: Rc<Access>,
    engines: Rc<Engines>,
    names: Rc<Names>,
    /// The origins of the web pages that may connect, besides local ones.
    origins: Vec<String>,
    /// The open connections, by [`Subject::owner`].
    connections: Quota<String>,
    /// The number of refused connections, by reason.
    pub(crate) refusals: RefCell<BTreeMap<Refusal, u64>>,
}

impl Clients {
    pub(crate) fn new(
        access: Rc<Access>,
        engines: Rc<Engines>,
        names: Rc<Names>,
        origins: &[String],
    ) -> Self {
        let connections = Quota::new(CLIENT_CONNECTIONS_MAX);
        Self { access, engines, names, origins: origins.to_vec(), connections, refusals: RefCell::default() }
    }

    /// Serves a connection to the MQTT port.
    pub(crate) async fn accept_mqtt(&self, stream: TcpStream) {
        if let Some((subject, _permit)) = self.admit(&stream).await {
            self.serve_mqtt(&subject, stream).await;
        }
    }

    /// Serves an MQTT client that has already been identified.
    pub(crate) async fn serve_mqtt(&self, subject: &Subject, stream: impl AsyncRead + AsyncWrite) {
        let socket = Framed::new(stream, BytesCodec::new());
        self.engines.topics.serve(Identity::Program(subject.owner()), subject, socket).await;
    }

    /// Serves a connection to the WebSocket port.
    #[expect(clippy::result_large_err, reason = "the library defines the result of the callback")]
    pub(crate) async fn accept_websocket(&self, stream: TcpStream) {
        let Some((subject, _permit)) = self.admit(&stream).await else { return };
        // The webmesh package retries after a refused upgrade, but hangs if an open socket closes before the first reply.
        if self.access.grants(&subject).await.is_err() {
            return;
        }
        let mut chosen = None;
        let check = |request: &Request, mut response: Response| {
            let route = chosen.insert(self.route(request).map_err(|refusal| self.refuse(refusal))?);
            if matches!(route, Route::Topics) && request.headers().contains_key(SEC_WEBSOCKET_PROTOCOL) {
                response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("mqtt"));
            }
            Ok(response)
        };
        let config = WebSocketConfig::default()
            .read_buffer_size(WEBSOCKET_BUFFER)
            .write_buffer_size(WEBSOCKET_BUFFER)
            .max_frame_size(Some(MESSAGE_MAX))
            .max_message_size(Some(MESSAGE_MAX));
        let handshake = tokio_tungstenite::accept_hdr_async_with_config(stream, check, Some(config));
        let Ok(Ok(socket)) = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await else { return };
        let socket = socket
            .with(|message: Bytes| ready(Ok::<_, tungstenite::Error>(Message::Binary(message))))
            .try_filter(|message| ready(message.is_binary() || message.is_text()));
        let Engines { topics, channels } = &*self.engines;
        match chosen {
            Some(Route::Topics) => topics.serve(Identity::Program(subject.owner()), &subject, socket).await,
            Some(Route::Channels { name }) => channels.serve(Identity::Program(name), &subject, socket).await,
            None => {}
        }
    }

    async fn admit(&self, stream: &TcpStream) -> Option<(Subject, Permit)> {
        let keepalive = TcpKeepalive::new().with_time(CLIENT_KEEPALIVE).with_interval(CLIENT_KEEPALIVE);
        SockRef::from(stream).set_tcp_keepalive(&keepalive.with_retries(CLIENT_KEEPALIVE_RETRIES)).ok()?;
        let subject =
            self.access.identify(stream).await.inspect_err(|_| self.count(Refusal::Unidentified)).ok()?;
        let Some(permit) = self.connections.acquire(subject.owner()) else {
            self.count(Refusal::Quota);
            return None;
        };
        Some((subject, permit))
    }

    fn route(&self, request: &Request) -> Result<Route, Refusal> {
        // Only browsers send the header, and pages cannot change it.
        let is_from = |allowed: &[String]| {
            request.headers().get(ORIGIN).is_none_or(|origin| is_allowed(origin.as_bytes(), allowed))
        };
        let path = request.uri().path().trim_matches('/');
        if matches!(path, "" | "mqtt") {
            return is_from(&self.origins).then_some(Route::Topics).ok_or(Refusal::Origin);
        }
        let (name, origins) = self.names.authenticate(path).ok_or(Refusal::Token)?;
        if !is_from(&origins) && !is_from(&self.origins) {
            return Err(Refusal::Origin);
        }
        if self.engines.channels.with(|switch, _| switch.is_connected(&name)) {
            return Err(Refusal::NameInUse);
        }
        Ok(Route::Channels { name })
    }

    fn refuse(&self, refusal: Refusal) -> ErrorResponse {
        self.count(refusal);
        let mut response = ErrorResponse::new(Some(format!("{refusal}\n")));
        *response.status_mut() = StatusCode::FORBIDDEN;
        response
    }

    fn count(&self, refusal: Refusal) {
        *self.refusals.borrow_mut().entry(refusal).or_default() += 1;
    }
}

/// Converts an option to the origin of a web page (RFC 6454), in the form that browsers send.
pub(crate) fn parse_origin(text: &str) -> Result<String, String> {
    let wrong =
        || format!("{text:?} is not an origin: write it like https://app.example.org, without a path");
    let uri: Uri = text.parse().map_err(|_| wrong())?;
    let (Some(scheme), Some(host), "/") = (uri.scheme_str(), uri.host(), uri.path()) else {
        return Err(wrong());
    };
    Ok(match (scheme, uri.port_u16()) {
        (_, None) | ("http", Some(80)) | ("https", Some(443)) => format!("{scheme}://{host}"),
        (_, Some(port)) => format!("{scheme}://{host}:{port}"),
    }
    .to_lowercase())
}

/// Whether the page comes from the browser's own machine, or from one of the `allowed` origins. Any page in a local
/// browser can open a WebSocket to this machine.
fn is_allowed(origin: &[u8], allowed: &[String]) -> bool {
    let is_local = |uri: Uri| matches!(uri.host(), Some("127.0.0.1" | "[::1]" | "localhost"));
    Uri::try_from(origin).is_ok_and(is_local) || allowed.iter().any(|allowed| allowed.as_bytes() == origin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_and_listed_origins_are_allowed() {
        let allowed = [parse_origin("https://App.example.org:443/").unwrap()];
        for origin in
            ["http://localhost:5173", "http://127.0.0.1", "http://[::1]:80", "https://app.example.org"]
        {
            assert!(is_allowed(origin.as_bytes(), &allowed), "{origin}");
        }
        for origin in
            ["null", "", "http://localhost.evil.org", "http://app.example.org", "https://app.example.org:8"]
        {
            assert!(!is_allowed(origin.as_bytes(), &allowed), "{origin}");
        }
        assert!(parse_origin("example.org").is_err() && parse_origin("https://example.org/app").is_err());
    }
}
