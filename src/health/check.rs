//! A single health check: a TCP connection, optionally with an HTTP request.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use node::{HealthCheck, HttpPath};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::time::timeout;

use crate::net::{Connection, Network};
use crate::proxy::{DialError, UpstreamDialer, header};

use super::CheckTarget;
use super::limits::{CHECK_TIMEOUT, HEAD_LENGTH_MAX, REST_LENGTH_MAX, REST_TIMEOUT};

/// HTTP status codes of a healthy service. A redirection also shows that the service is alive.
const GOOD_STATUS: std::ops::RangeInclusive<u16> = 200..=399;

/// Why a check failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CheckFailure {
    /// The connection failed or broke.
    #[error("{0}")]
    Connection(#[from] io::Error),
    /// No socket was found.
    #[error("nothing listens at its port")]
    NotListening,
    /// The target cannot be reached.
    #[error("{0}")]
    Target(#[from] DialError),
    /// The check did not finish within [`CHECK_TIMEOUT`].
    #[error("no answer within {} s", CHECK_TIMEOUT.as_secs())]
    Timeout,
    /// The response is not HTTP.
    #[error("the response is not HTTP")]
    NoHttp,
    /// The response has an error status.
    #[error("the response has status {0}")]
    Status(u16),
}

impl CheckFailure {
    /// The reason for people, who would not recognise a missing server in "Connection refused".
    pub(super) fn explain(&self) -> String {
        if let Self::Connection(error) | Self::Target(DialError::Io(error)) = self
            && error.kind() == ErrorKind::ConnectionRefused
        {
            return Self::NotListening.to_string();
        }
        self.to_string()
    }
}

/// Runs one check. With `needs_header`, it starts with a PROXY header.
pub(super) async fn check(
    health: &HealthCheck,
    at: &CheckTarget,
    needs_header: bool,
    dialer: &UpstreamDialer,
) -> Result<(), CheckFailure> {
    let path = match health {
        HealthCheck::None => return Ok(()),
        // `Listeners::adapt` replaces this check if there is a socket.
        HealthCheck::Listening => return Err(CheckFailure::NotListening),
        HealthCheck::Tcp => None,
        HealthCheck::Http(path) => Some(path),
    };

    let checked = async {
        let (mut stream, host) = match at {
            CheckTarget::Own(addresses) => (connect(dialer.network(), addresses).await?, None),
            CheckTarget::Target(target) => {
                (dialer.connect(target).await?, Some(target.to_string()))
            }
        };
        if needs_header {
            stream.write_all(&header::without_client()).await?;
        }
        match path {
            None => Ok(None),
            Some(path) => status(stream, host, path).await.map(Some),
        }
    };

    match timeout(CHECK_TIMEOUT, checked)
        .await
        .map_err(|_| CheckFailure::Timeout)??
    {
        None => Ok(()),
        Some((code, stream)) => {
            let _cut_off = timeout(
                REST_TIMEOUT,
                copy(&mut stream.take(REST_LENGTH_MAX), &mut sink()),
            )
            .await;
            if GOOD_STATUS.contains(&code) {
                Ok(())
            } else {
                Err(CheckFailure::Status(code))
            }
        }
    }
}

/// Connects to the first address that accepts the connection.
async fn connect(network: &Network, addresses: &[SocketAddr]) -> io::Result<Connection> {
    let mut outcome = Err(ErrorKind::AddrNotAvailable.into());
    for address in addresses {
        outcome = network.connect(*address).await;
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

/// Requests `path` and reads the response up to its status code. Without a `host`, the `Host`
/// header contains the address.
async fn status(
    mut stream: Connection,
    host: Option<String>,
    path: &HttpPath,
) -> Result<(u16, Connection), CheckFailure> {
    let host = match host {
        Some(host) => host,
        None => stream.peer_addr()?.to_string(),
    };

    let version = env!("CARGO_PKG_VERSION");
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: hopmesh/{version}\r\nAccept: \
         */*\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await?;

    let mut head = Vec::with_capacity(HEAD_LENGTH_MAX);
    while head.len() < HEAD_LENGTH_MAX {
        let left = (HEAD_LENGTH_MAX - head.len()) as u64;
        if (&mut stream).take(left).read_buf(&mut head).await? == 0 {
            break;
        }

        // We need no headers, so the parser gets no space for them. It still returns the status
        // code.
        let mut response = httparse::Response::new(&mut []);
        let parsed = response.parse(&head);
        match (response.code, parsed) {
            (Some(code), _) => return Ok((code, stream)),
            (None, Ok(_)) => {}
            (None, Err(_)) => break,
        }
    }
    Err(CheckFailure::NoHttp)
}
