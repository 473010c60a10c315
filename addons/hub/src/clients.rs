//! Accepts programs: MQTT over TCP, and MQTT or webmesh over WebSocket.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::ready;
use std::rc::Rc;

use bytes::BytesMut;
use futures_util::{SinkExt, TryStreamExt};
use hub_engine::{Bytes, Identity, MESSAGE_MAX, Report};
use hyper::header::{HOST, HeaderValue, ORIGIN, SEC_WEBSOCKET_PROTOCOL, USER_AGENT};
use hyper::{HeaderMap, StatusCode, Uri};
use sdk::{Permit, Quota};
use serde::{Deserialize, Serialize};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::handshake::server::{ErrorResponse, Request, Response};
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{self, Message};
use tokio_util::codec::{BytesCodec, Framed, FramedParts};

use crate::access::{Access, Subject};
use crate::limits::{
    CLIENT_CONNECTIONS_MAX, CLIENT_KEEPALIVE, CLIENT_KEEPALIVE_RETRIES, HANDSHAKE_TIMEOUT, NAME_MAX,
    WEBSOCKET_BUFFER,
};
use crate::names::Names;
use crate::reports::Reports;
use crate::runner::Engines;
use crate::settings::Settings;

/// The subprotocols of MQTT over WebSocket: that of 3.1.1 and 5, and that of 3.1.
const MQTT_PROTOCOLS: [&str; 2] = ["mqtt", "mqttv3.1"];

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
    #[error("a WebSocket message is larger than the size limit: for MQTT, raise HOPMESH_HUB_SIZE_LIMIT")]
    TooLarge,
    #[error("too many devices are logging in at once: they will try again")]
    Logins,
    #[error("it has not logged in within 15 s: check its connection to the LAN")]
    Silent,
    #[error("it has sent no user name: enter the settings from `hopmesh hub device add NAME`")]
    NoUserName,
    #[error(
        "the TLS handshake has failed: give the device the certificate from `hopmesh hub device add NAME`"
    )]
    Tls,
    #[error("the first packet is no MQTT CONNECT: check the device's port and its setting for TLS")]
    NotMqtt,
    #[error("there is no device with this user name: add it with `hopmesh hub device add NAME`")]
    UnknownDevice,
    #[error("the password is wrong: get a new one with `hopmesh hub device add NAME --new-password`")]
    Password,
    #[error("the device was added with --tls: connect it to the port for TLS")]
    NeedsTls,
}

impl Refusal {
    /// Whether anybody on the LAN, or any web page, can cause it. That is no reason for a warning.
    fn is_anonymous(self) -> bool {
        matches!(
            self,
            Self::Unidentified
                | Self::Token
                | Self::Origin
                | Self::Logins
                | Self::Silent
                | Self::NoUserName
                | Self::Tls
                | Self::NotMqtt
                | Self::UnknownDevice
        )
    }
}

/// Admits programs, and hands their connections to an engine.
pub(crate) struct Clients {
    access: Rc<Access>,
    engines: Rc<Engines>,
    names: Rc<Names>,
    reports: Rc<Reports>,
    /// The size of a WebSocket message, in bytes.
    message_max: usize,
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
        reports: Rc<Reports>,
        settings: &Settings,
    ) -> Self {
        Self {
            access,
            engines,
            names,
            reports,
            // A client may put several packets into one message.
            message_max: settings.broker().size_limit + MESSAGE_MAX,
            origins: settings.origins.clone(),
            connections: Quota::new(CLIENT_CONNECTIONS_MAX),
            refusals: RefCell::default(),
        }
    }

    /// Serves a connection to the MQTT port.
    pub(crate) async fn accept_mqtt(&self, stream: TcpStream) {
        if let Some((subject, _permit)) = self.admit(&stream).await {
            self.serve_mqtt(&subject, stream, BytesMut::new()).await;
        }
    }

    /// Serves an MQTT client that has already been identified. `read` has the bytes that were taken from the stream.
    pub(crate) async fn serve_mqtt(
        &self,
        subject: &Subject,
        stream: impl AsyncRead + AsyncWrite,
        read: BytesMut,
    ) {
        let mut parts = FramedParts::new::<Bytes>(stream, BytesCodec::new());
        parts.read_buf = read;
        let socket = Framed::from_parts(parts);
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
            chosen = Some(self.route(request).map_err(|refusal| self.forbid(refusal, &subject, request))?);
            if let Some(protocol) = mqtt_protocol(request.headers()) {
                response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(protocol));
            }
            Ok(response)
        };
        let config = WebSocketConfig::default()
            .read_buffer_size(WEBSOCKET_BUFFER)
            .write_buffer_size(WEBSOCKET_BUFFER)
            .max_frame_size(Some(self.message_max))
            .max_message_size(Some(self.message_max));
        let handshake = tokio_tungstenite::accept_hdr_async_with_config(stream, check, Some(config));
        let Ok(Ok(socket)) = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await else { return };
        let socket = socket
            .with(|message: Bytes| ready(Ok::<_, tungstenite::Error>(Message::Binary(message))))
            .inspect_err(|error| {
                if matches!(error, tungstenite::Error::Capacity(_)) {
                    self.refuse(Refusal::TooLarge, &client_of(&subject), error.to_string());
                }
            })
            .try_filter(|message| ready(message.is_binary() || message.is_text()));
        let Engines { topics, channels } = &*self.engines;
        match chosen {
            Some(Route::Topics) => topics.serve(Identity::Program(subject.owner()), &subject, socket).await,
            Some(Route::Channels { name }) => channels.serve(Identity::Program(name), &subject, socket).await,
            None => {}
        }
    }

    async fn admit(&self, stream: &TcpStream) -> Option<(Subject, Permit)> {
        keep_alive(stream).ok()?;
        let Ok(subject) = self.access.identify(stream).await else {
            let source = stream.peer_addr().map(|source| format!("from {}", source.ip()));
            self.refuse(Refusal::Unidentified, "a client", source.unwrap_or_default());
            return None;
        };
        self.acquire(&subject).map(|permit| (subject, permit))
    }

    /// Counts a connection towards the limit of its owner.
    pub(crate) fn acquire(&self, subject: &Subject) -> Option<Permit> {
        let permit = self.connections.acquire(subject.owner());
        if permit.is_none() {
            self.refuse(Refusal::Quota, &client_of(subject), String::new());
        }
        permit
    }

    fn route(&self, request: &Request) -> Result<Route, Refusal> {
        let is_from = |allowed: &[String]| {
            page_origin(request.headers()).is_none_or(|origin| is_allowed(origin.as_bytes(), allowed))
        };
        let path = request.uri().path().trim_matches('/');
        if matches!(path, "" | "mqtt") || mqtt_protocol(request.headers()).is_some() {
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

    fn forbid(&self, refusal: Refusal, subject: &Subject, request: &Request) -> ErrorResponse {
        let origin = page_origin(request.headers()).map(|origin| format!("origin {origin:?}"));
        self.refuse(refusal, &client_of(subject), sdk::abbreviate(&origin.unwrap_or_default(), NAME_MAX));
        let mut response = ErrorResponse::new(Some(format!("{refusal}\n")));
        *response.status_mut() = StatusCode::FORBIDDEN;
        response
    }

    /// Counts and logs a refusal. A stranger must not be able to choose `client`.
    pub(crate) fn refuse(&self, refusal: Refusal, client: &str, detail: String) {
        *self.refusals.borrow_mut().entry(refusal).or_default() += 1;
        let text = format!("refused {client}: {refusal}");
        self.reports.add(Report::new(text, detail, !refusal.is_anonymous()));
    }
}

/// Makes the kernel notice a client that has vanished.
pub(crate) fn keep_alive(stream: &TcpStream) -> std::io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(CLIENT_KEEPALIVE).with_interval(CLIENT_KEEPALIVE);
    SockRef::from(stream).set_tcp_keepalive(&keepalive.with_retries(CLIENT_KEEPALIVE_RETRIES))
}

fn client_of(subject: &Subject) -> String {
    format!("a client of {}", subject.owner())
}

/// The subprotocol to answer with, if the client offers one for MQTT.
fn mqtt_protocol(headers: &HeaderMap) -> Option<&'static str> {
    let lists = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|list| list.to_str().ok());
    let offered: Vec<_> = lists.flat_map(|list| list.split(',')).map(str::trim).collect();
    MQTT_PROTOCOLS.into_iter().find(|protocol| offered.contains(protocol))
}

/// The origin of the web page that has sent a request, if a page has. Libraries such as paho name the server itself as
/// their origin. So does a page after DNS rebinding, but it cannot hide its browser's `User-Agent`.
fn page_origin(headers: &HeaderMap) -> Option<&HeaderValue> {
    let host = |name| Some(Uri::try_from(headers.get(name)?.as_bytes()).ok()?.host()?.to_ascii_lowercase());
    let is_browser = headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"));
    let is_library = !is_browser && host(ORIGIN).is_some_and(|origin| Some(origin) == host(HOST));
    headers.get(ORIGIN).filter(|_| !is_library)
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
    fn only_a_library_that_names_the_hub_itself_as_its_origin_is_no_page() {
        let is_page = |origin: &'static str, agent: Option<&'static str>| {
            let fields = [(HOST, Some("nas:8083")), (ORIGIN, Some(origin)), (USER_AGENT, agent)];
            let fields =
                fields.into_iter().filter_map(|(name, value)| Some((name, HeaderValue::from_static(value?))));
            page_origin(&fields.collect()).is_some()
        };
        assert!(!is_page("https://nas:8083", None) && !is_page("http://nas", Some("libwebsockets")));
        assert!(
            is_page("http://nas:8083", Some("Mozilla/5.0")),
            "DNS rebinding gives a page the hub's origin"
        );
        assert!(is_page("http://evil.example", None) && is_page("null", None));
    }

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
