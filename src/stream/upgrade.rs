//! The HTTP upgrade from TCP to WebSocket (RFC 6455 section 4).
//!
//! tungstenite parses and validates the heads. This module reads them, so that an unauthenticated
//! client can occupy only the memory for one small request, and gets an HTTP error as soon as it
//! sends anything else. The functions that decide ([`judge`], [`is_our_answer`]) are separate from
//! those that do I/O.

use std::io;
use std::net::IpAddr;

use node::StreamAddress;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_tungstenite::tungstenite::Error;
use tokio_tungstenite::tungstenite::error::ProtocolError::{WrongHttpMethod, WrongHttpVersion};
use tokio_tungstenite::tungstenite::handshake::client::{Response, generate_key};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::handshake::machine::TryParse;
use tokio_tungstenite::tungstenite::handshake::server::{Request, create_response};
use tokio_tungstenite::tungstenite::http::header::{
    CONNECTION, HeaderMap, HeaderName, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY,
    SEC_WEBSOCKET_PROTOCOL, UPGRADE,
};
use wire::endpoint::STREAM_PATH;

use super::limits::{HEAD_LENGTH_MAX, HEADERS_MAX};

/// The subprotocol, which distinguishes Hopmesh from other WebSockets.
const PROTOCOL: &str = "hopmesh";

/// The reason why an upgrade has failed.
#[derive(Debug)]
pub(super) enum UpgradeError {
    /// The other end does not want a Hopmesh stream. A client has received an HTTP error.
    Refused,
    /// The connection failed.
    Io(io::Error),
}

impl From<io::Error> for UpgradeError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// A request that was accepted.
#[derive(Debug)]
pub(super) struct Answered {
    /// The bytes that followed it.
    pub(super) rest: Vec<u8>,
    /// The client that a reverse proxy has named. Any other sender can claim this too.
    pub(super) forwarded_for: Option<IpAddr>,
}

/// The response to a request.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// Accept the upgrade, with this proof.
    Switch(String),
    /// 426: the path is our usual one, but the request is not a valid upgrade.
    UpgradeRequired,
    /// 404: there is nothing at this path.
    NotFound,
}

/// Reads a request and answers it.
pub(super) async fn answer<S>(stream: &mut S) -> Result<Answered, UpgradeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let head = read_head(stream, b"GET /").await?;
    let verdict = head
        .as_ref()
        .map_or(Verdict::NotFound, |(head, _)| judge(head));
    stream.write_all(response(&verdict).as_bytes()).await?;
    stream.flush().await?;
    match (verdict, head) {
        (Verdict::Switch(_), Some((head, rest))) => Ok(Answered {
            rest,
            forwarded_for: forwarded_for(&head),
        }),
        (Verdict::Switch(_) | Verdict::UpgradeRequired | Verdict::NotFound, _) => {
            stream.shutdown().await?;
            Err(UpgradeError::Refused)
        }
    }
}

/// Requests an upgrade. Returns the bytes that followed the response.
pub(super) async fn ask<S>(stream: &mut S, to: &StreamAddress) -> Result<Vec<u8>, UpgradeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let key = generate_key();
    stream.write_all(request(to, &key).as_bytes()).await?;
    stream.flush().await?;
    match read_head(stream, b"HTTP/1.1 101").await? {
        Some((head, rest)) if is_our_answer(&head, &key) => Ok(rest),
        Some(_) | None => Err(UpgradeError::Refused),
    }
}

/// Reads up to the empty line that ends a head. Returns the head and the bytes that followed it, or
/// `None` if the head does not start with `beginning` or is too long.
pub(super) async fn read_head<S>(
    stream: &mut S,
    beginning: &[u8],
) -> io::Result<Option<(Vec<u8>, Vec<u8>)>>
where
    S: AsyncRead + Unpin,
{
    let mut head = Vec::with_capacity(HEAD_LENGTH_MAX);
    loop {
        let searched = head.len();
        let left = HEAD_LENGTH_MAX - searched;
        if left == 0 {
            return Ok(None);
        }

        let left = u64::try_from(left).expect("the remaining length fits 64 bits");
        if (&mut *stream).take(left).read_buf(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        let begun = head.len().min(beginning.len());
        if head[..begun] != beginning[..begun] {
            return Ok(None);
        }

        // The empty line may have begun in the last three bytes of the previous read.
        let again = searched.saturating_sub(3);
        if let Some(at) = head[again..]
            .windows(4)
            .position(|bytes| bytes == b"\r\n\r\n")
        {
            let rest = head.split_off(again + at + 4);
            return Ok(Some((head, rest)));
        }
    }
}

fn request(to: &StreamAddress, key: &str) -> String {
    let (host, path) = match to {
        StreamAddress::Ip(_) => (to.server().to_string(), STREAM_PATH),
        StreamAddress::Url(url) => (url.authority(), url.path()),
    };
    format!(
        "GET {path} HTTP/1.1\r\nHost: {host}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {key}\r\nSec-WebSocket-Protocol: \
         {PROTOCOL}\r\n\r\n"
    )
}

fn response(verdict: &Verdict) -> String {
    match verdict {
        Verdict::Switch(proof) => format!(
            "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Accept: {proof}\r\nSec-WebSocket-Protocol: {PROTOCOL}\r\n\r\n"
        ),
        Verdict::UpgradeRequired => "HTTP/1.1 426 Upgrade Required\r\nUpgrade: websocket\r\n\
             Connection: Upgrade, close\r\nSec-WebSocket-Version: 13\r\nContent-Length: 0\r\n\r\n"
            .to_owned(),
        Verdict::NotFound => {
            "HTTP/1.1 404 Not Found\r\nConnection: close\r\nContent-Length: 0\r\n\r\n".to_owned()
        }
    }
}

/// Decides how to answer a complete request head. An upgrade may have any path, because a reverse
/// proxy can change it.
fn judge(head: &[u8]) -> Verdict {
    let is_usual_path = head.split(|byte| *byte == b' ').nth(1) == Some(STREAM_PATH.as_bytes());
    let refusal = if is_usual_path {
        Verdict::UpgradeRequired
    } else {
        Verdict::NotFound
    };
    let request = match Request::try_parse(head) {
        Ok(Some((_, request))) if request.headers().len() <= HEADERS_MAX => request,
        Err(Error::Protocol(WrongHttpMethod | WrongHttpVersion)) => return refusal,
        Ok(_) | Err(_) => return Verdict::NotFound,
    };
    let headers = request.headers();
    let is_upgrade =
        create_response(&request).is_ok() && lists(headers, SEC_WEBSOCKET_PROTOCOL, PROTOCOL);
    match only(headers, SEC_WEBSOCKET_KEY) {
        Some(key) if is_upgrade => Verdict::Switch(derive_accept_key(key.as_bytes())),
        Some(_) | None => refusal,
    }
}

/// The last address in `X-Forwarded-For`. The nearest proxy has added it; the client may have made
/// up the others.
fn forwarded_for(head: &[u8]) -> Option<IpAddr> {
    let (_, request) = Request::try_parse(head).ok()??;
    let line = request
        .headers()
        .get_all("x-forwarded-for")
        .iter()
        .next_back()?;
    line.to_str().ok()?.rsplit(',').next()?.trim().parse().ok()
}

/// Whether a response accepts the upgrade that was requested with this key.
fn is_our_answer(head: &[u8], key: &str) -> bool {
    let Ok(Some((_, response))) = Response::try_parse(head) else {
        return false;
    };
    let headers = response.headers();
    response.status() == 101
        && lists(headers, UPGRADE, "websocket")
        && lists(headers, CONNECTION, "upgrade")
        && only(headers, SEC_WEBSOCKET_ACCEPT) == Some(&derive_accept_key(key.as_bytes()))
        && only(headers, SEC_WEBSOCKET_PROTOCOL) == Some(PROTOCOL)
}

/// The value of a header, if it occurs exactly once.
fn only(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    let mut values = headers.get_all(name).iter();
    let first = values.next()?;
    if values.next().is_some() {
        return None;
    }
    first.to_str().ok()
}

/// Whether a header's comma-separated list, which may span several lines, contains `word`.
fn lists(headers: &HeaderMap, name: HeaderName, word: &str) -> bool {
    let lines = headers
        .get_all(name)
        .iter()
        .filter_map(|value| value.to_str().ok());
    lines
        .flat_map(|line| line.split(','))
        .any(|one| one.trim().eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests;
