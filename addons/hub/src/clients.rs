//! Accepts programs: MQTT over TCP, and MQTT or webmesh over WebSocket.

mod origin;
mod refusal;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::ready;
use std::rc::Rc;

use bytes::BytesMut;
use futures_util::{SinkExt, TryStreamExt};
use hub_engine::{Bytes, Identity, MESSAGE_MAX, Report};
use hyper::header::{HeaderValue, SEC_WEBSOCKET_PROTOCOL};
use hyper::{HeaderMap, StatusCode};
use sdk::{Permit, Quota};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::handshake::server::{ErrorResponse, Request, Response};
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{self, Message};
use tokio_util::codec::{BytesCodec, Framed, FramedParts};

pub(crate) use self::origin::parse_origin;
use self::origin::{is_allowed, page_origin};
pub(crate) use self::refusal::Refusal;
use crate::access::{Access, Subject};
use crate::limits::{
    CLIENT_CONNECTIONS_MAX, CLIENT_KEEPALIVE, CLIENT_KEEPALIVE_RETRIES, HANDSHAKE_TIMEOUT,
    NAME_MAX, WEBSOCKET_BUFFER,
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

    /// Serves an MQTT client that has already been identified. `read` has the bytes that were taken
    /// from the stream.
    pub(crate) async fn serve_mqtt(
        &self,
        subject: &Subject,
        stream: impl AsyncRead + AsyncWrite,
        read: BytesMut,
    ) {
        let mut parts = FramedParts::new::<Bytes>(stream, BytesCodec::new());
        parts.read_buf = read;
        let socket = Framed::from_parts(parts);
        self.engines
            .topics
            .serve(Identity::Program(subject.owner()), subject, socket)
            .await;
    }

    /// Lets other hubs recognise a device that has logged in.
    pub(crate) fn set_fingerprint(&self, device: &Subject, fingerprint: u32) {
        let topics = &self.engines.topics;
        topics.with(|broker, _| broker.set_fingerprint(&device.owner(), fingerprint));
    }

    /// Serves a connection to the WebSocket port.
    pub(crate) async fn accept_websocket(&self, stream: TcpStream) {
        let Some((subject, _permit)) = self.admit(&stream).await else {
            return;
        };
        // The webmesh package retries after a refused upgrade, but hangs if an open socket closes
        // before the first reply.
        if self.access.grants(&subject).await.is_err() {
            return;
        }
        let mut chosen = None;
        let check = |request: &Request, mut response: Response| {
            chosen = Some(
                self.route(request)
                    .map_err(|refusal| self.forbid(refusal, &subject, request))?,
            );
            if let Some(protocol) = mqtt_protocol(request.headers()) {
                response
                    .headers_mut()
                    .insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(protocol));
            }
            Ok(response)
        };
        let config = WebSocketConfig::default()
            .read_buffer_size(WEBSOCKET_BUFFER)
            .write_buffer_size(WEBSOCKET_BUFFER)
            .max_frame_size(Some(self.message_max))
            .max_message_size(Some(self.message_max));
        let handshake =
            tokio_tungstenite::accept_hdr_async_with_config(stream, check, Some(config));
        let Ok(Ok(socket)) = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await else {
            return;
        };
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
            Some(Route::Topics) => {
                topics
                    .serve(Identity::Program(subject.owner()), &subject, socket)
                    .await
            }
            Some(Route::Channels { name }) => {
                channels
                    .serve(Identity::Program(name), &subject, socket)
                    .await
            }
            None => {}
        }
    }

    async fn admit(&self, stream: &TcpStream) -> Option<(Subject, Permit)> {
        keep_alive(stream).ok()?;
        let Ok(subject) = self.access.identify(stream).await else {
            let source = stream
                .peer_addr()
                .map(|source| format!("from {}", source.ip()));
            self.refuse(
                Refusal::Unidentified,
                "a client",
                source.unwrap_or_default(),
            );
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
            page_origin(request.headers())
                .is_none_or(|origin| is_allowed(origin.as_bytes(), allowed))
        };
        let path = request.uri().path().trim_matches('/');
        if matches!(path, "" | "mqtt") || mqtt_protocol(request.headers()).is_some() {
            return is_from(&self.origins)
                .then_some(Route::Topics)
                .ok_or(Refusal::Origin);
        }
        let (name, origins) = self.names.authenticate(path).ok_or(Refusal::Token)?;
        if !is_from(&origins) && !is_from(&self.origins) {
            return Err(Refusal::Origin);
        }
        if self
            .engines
            .channels
            .with(|switch, _| switch.is_connected(&name))
        {
            return Err(Refusal::NameInUse);
        }
        Ok(Route::Channels { name })
    }

    fn forbid(&self, refusal: Refusal, subject: &Subject, request: &Request) -> ErrorResponse {
        let origin = page_origin(request.headers()).map(|origin| format!("origin {origin:?}"));
        self.refuse(
            refusal,
            &client_of(subject),
            sdk::abbreviate(&origin.unwrap_or_default(), NAME_MAX),
        );
        let mut response = ErrorResponse::new(Some(format!("{refusal}\n")));
        *response.status_mut() = StatusCode::FORBIDDEN;
        response
    }

    /// Counts and logs a refusal. A stranger must not be able to choose `client`.
    pub(crate) fn refuse(&self, refusal: Refusal, client: &str, detail: String) {
        *self.refusals.borrow_mut().entry(refusal).or_default() += 1;
        let text = format!("refused {client}: {refusal}");
        self.reports
            .add(Report::new(text, detail, !refusal.is_anonymous()));
    }
}

/// Makes the kernel notice a client that has vanished.
pub(crate) fn keep_alive(stream: &TcpStream) -> std::io::Result<()> {
    let keepalive = TcpKeepalive::new()
        .with_time(CLIENT_KEEPALIVE)
        .with_interval(CLIENT_KEEPALIVE);
    SockRef::from(stream).set_tcp_keepalive(&keepalive.with_retries(CLIENT_KEEPALIVE_RETRIES))
}

fn client_of(subject: &Subject) -> String {
    format!("a client of {}", subject.owner())
}

/// The subprotocol to answer with, if the client offers one for MQTT.
fn mqtt_protocol(headers: &HeaderMap) -> Option<&'static str> {
    let lists = headers
        .get_all(SEC_WEBSOCKET_PROTOCOL)
        .iter()
        .filter_map(|list| list.to_str().ok());
    let offered: Vec<_> = lists
        .flat_map(|list| list.split(','))
        .map(str::trim)
        .collect();
    MQTT_PROTOCOLS
        .into_iter()
        .find(|protocol| offered.contains(protocol))
}
