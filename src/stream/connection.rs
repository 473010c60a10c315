//! One stream, from the TCP connection to its end. Each has its own task.
//!
//! Reading and writing are concurrent, so that neither a full event queue nor a slow receiver
//! blocks the other direction.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Bytes, Error, Message};

use super::admission::AdmissionError;
use super::dial::{Dial, DialError};
use super::limits::{DATAGRAM_LENGTH_MAX, READ_SIZE, SEND_QUEUE_MAX, WRITE_SIZE};
use super::outbound::Registered;
use super::upgrade::{self, Answered, UpgradeError};
use super::{CloseReason, Shared, StreamEvent, tls};
use platform::clock;
use platform::sync::lock;
use wire::limiter::Permit;

/// A TCP connection, with or without TLS.
pub(super) type Connection = Box<dyn ByteStream>;

/// The operations of a [`Connection`].
pub(super) trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> ByteStream for T {}

type Source = SplitStream<WebSocketStream<Connection>>;
type Sink = SplitSink<WebSocketStream<Connection>, Message>;

/// A TCP connection that the server has admitted.
pub(super) struct Accepted {
    pub(super) stream: TcpStream,
    pub(super) remote: SocketAddr,
    pub(super) permit: Permit,
    /// Whether `remote` may be a reverse proxy. The permit is then only valid until the request has
    /// arrived.
    pub(super) is_proxy: bool,
}

/// Handles a connection that another node has dialled.
pub(super) async fn accept(shared: Arc<Shared>, tls: Arc<tls::Acceptor>, accepted: Accepted) {
    let remote = accepted.remote;
    prepare(&accepted.stream);
    let answered = tokio::select! {
        answered = timeout(shared.timing.handshake, answer(&shared, &tls, accepted)) => answered,
        () = shared.events.closed() => return,
    };

    let (connection, rest, permit) = match answered {
        Ok(Ok(answered)) => answered,
        Ok(Err(UpgradeError::Refused)) => {
            return tracing::debug!(%remote, "a TCP connection did not request a stream");
        }
        Ok(Err(UpgradeError::Io(error))) => {
            return tracing::debug!(%remote, %error, "a TCP connection failed before the stream was open");
        }
        Err(_late) => {
            return tracing::debug!(%remote, "a TCP connection did not request a stream in time");
        }
    };

    let registered = shared.outbound.register();
    let opened = StreamEvent::Opened {
        number: registered.number,
        remote: remote.into(),
        dialled: false,
    };
    shared.emit(opened).await;

    let websocket = websocket(connection, rest, Role::Server).await;
    carry(&shared, permit, registered, websocket).await;
}

/// Returns the upgraded connection, the bytes that followed the request, and the permit of the real
/// client.
async fn answer(
    shared: &Shared,
    tls: &tls::Acceptor,
    accepted: Accepted,
) -> Result<(Connection, Vec<u8>, Permit), UpgradeError> {
    let Accepted {
        stream,
        remote,
        mut permit,
        mut is_proxy,
    } = accepted;
    let refused = |refusal: AdmissionError| io::Error::other(format!("over a limit: {refusal:?}"));

    // A reverse proxy ends TLS. Whatever passes it on cannot have written the headers.
    if is_proxy && tls::is_offered(&stream).await? {
        permit = lock(&shared.limiter)
            .accept(remote.ip(), clock::now())
            .map_err(refused)?;
        is_proxy = false;
    }

    let mut connection = tls.accept(stream).await?;
    let Answered {
        rest,
        forwarded_for,
    } = upgrade::answer(&mut connection).await?;

    if is_proxy {
        permit = lock(&shared.limiter)
            .accept_forwarded(remote, forwarded_for, clock::now())
            .map_err(refused)?;
    }
    Ok((connection, rest, permit))
}

/// Dials a connection and handles it.
pub(super) async fn dial(shared: Arc<Shared>, permit: Permit, registered: Registered, dial: Dial) {
    let number = registered.number;
    let stop = registered.stop();
    let opened = tokio::select! {
        opened = dial.open() => opened,
        () = stop.notified() => return,
        () = shared.events.closed() => return,
    };

    match opened {
        Ok((connection, rest)) => {
            *lock(&shared.dial_error) = None;
            shared
                .emit(StreamEvent::Opened {
                    number,
                    remote: dial.to,
                    dialled: true,
                })
                .await;
            let websocket = websocket(connection, rest, Role::Client).await;
            carry(&shared, permit, registered, websocket).await;
        }
        Err(reason) => {
            drop((registered, permit));
            tracing::debug!(to = %dial.to, %reason, "cannot open a stream");
            DialError::note(&mut lock(&shared.dial_error), dial.to, reason);
            shared.emit(StreamEvent::Closed { number, reason }).await;
        }
    }
}

/// Sends small messages without delay, and keeps little data in the kernel's queue. Streams work
/// without these options too.
pub(super) fn prepare(stream: &TcpStream) {
    let _slower = stream.set_nodelay(true);
    let _more_delay = platform::stream::limit_send_queue(stream, SEND_QUEUE_MAX);
}

pub(super) async fn websocket(
    stream: Connection,
    rest: Vec<u8>,
    role: Role,
) -> WebSocketStream<Connection> {
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_SIZE)
        .write_buffer_size(WRITE_SIZE)
        // Never reached: a message is added only after the previous ones were written.
        .max_write_buffer_size(WRITE_SIZE + 2 * DATAGRAM_LENGTH_MAX)
        .max_message_size(Some(DATAGRAM_LENGTH_MAX))
        .max_frame_size(Some(DATAGRAM_LENGTH_MAX));
    WebSocketStream::from_partially_read(stream, rest, role, Some(config)).await
}

/// Carries datagrams in both directions until the stream ends.
async fn carry(
    shared: &Shared,
    permit: Permit,
    mut registered: Registered,
    websocket: WebSocketStream<Connection>,
) {
    let number = registered.number;
    let stop = registered.stop();
    let (mut sink, mut source) = websocket.split();
    let reason = tokio::select! {
        reason = read(shared, number, &mut source) => reason,
        reason = write(shared, &mut registered, &mut sink) => reason,
        () = stop.notified() => return,
        () = shared.events.closed() => return,
    };
    drop((registered, permit));
    tracing::debug!(number, %reason, "a stream was closed");
    shared.emit(StreamEvent::Closed { number, reason }).await;
}

/// Passes received datagrams to the control thread. If that is busy, TCP slows the sender down.
async fn read(shared: &Shared, number: u32, source: &mut Source) -> CloseReason {
    loop {
        match timeout(shared.timing.idle, source.next()).await {
            // Copy the datagram: it is part of a buffer that is much larger than most datagrams.
            Ok(Some(Ok(Message::Binary(bytes)))) => {
                shared
                    .emit(StreamEvent::Datagram {
                        number,
                        bytes: bytes.to_vec(),
                    })
                    .await;
            }
            // The library answers pings. Any message shows that the connection is alive.
            Ok(Some(Ok(Message::Ping(_) | Message::Pong(_)))) => {}
            Ok(Some(Ok(Message::Text(_) | Message::Frame(_)))) => return CloseReason::NoDatagrams,
            Ok(Some(Ok(Message::Close(_))) | None) => return CloseReason::Ended,
            Ok(Some(Err(error))) => return reason_of(&error),
            Err(_silence) => return CloseReason::Idle,
        }
    }
}

/// Sends queued datagrams and pings.
async fn write(shared: &Shared, registered: &mut Registered, sink: &mut Sink) -> CloseReason {
    let timing = shared.timing;
    let mut pings = interval_at(Instant::now() + timing.ping, timing.ping);
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        let mut next = tokio::select! {
            bytes = registered.next() => Some(Message::Binary(bytes.into())),
            _ = pings.tick() => Some(Message::Ping(Bytes::new())),
        };

        // Write everything that is queued, in as few segments as possible.
        while let Some(message) = next {
            match timeout(timing.write, sink.feed(message)).await {
                Ok(Ok(())) => {
                    next = registered
                        .try_next()
                        .map(|bytes| Message::Binary(bytes.into()))
                }
                Ok(Err(error)) => return reason_of(&error),
                Err(_stuck) => return CloseReason::Stuck,
            }
        }

        match timeout(timing.write, sink.flush()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return reason_of(&error),
            Err(_stuck) => return CloseReason::Stuck,
        }
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the variants depend on features that other crates enable"
)]
fn reason_of(error: &Error) -> CloseReason {
    match error {
        Error::Io(error) if is_end(error) => CloseReason::Ended,
        Error::Io(error) => CloseReason::Os(error.kind()),
        // There is no closing handshake: a node that closes a stream just closes the connection.
        Error::ConnectionClosed
        | Error::AlreadyClosed
        | Error::Protocol(ProtocolError::ResetWithoutClosingHandshake) => CloseReason::Ended,
        _ => CloseReason::NoDatagrams,
    }
}

pub(super) fn is_end(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe)
}
