//! Connects to a gRPC server on a unix socket.

use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};

use crate::Peer;
use crate::limits::HANDSHAKE_TIMEOUT;
use crate::tls::Stream;

/// One connection. It never reconnects, because descriptors and tokens belong to a connection.
#[derive(Debug, Clone)]
pub struct Dialled {
    /// The channel for generated clients.
    pub channel: Channel,
    /// The server, with the connection's descriptors.
    pub peer: Peer,
}

/// Connects to a manager in plaintext.
///
/// # Errors
/// If no server accepts the connection.
pub async fn dial(path: &Path) -> io::Result<Dialled> {
    let stream = UnixStream::connect(path).await?;
    let mut peer = Peer::identify(&stream, None)?;
    open_channel(Box::new(peer.pass_descriptors(stream)), peer).await
}

/// Connects to the socket file of an endpoint that `owner` has registered, with TLS if `owner` has used TLS.
///
/// # Errors
/// If no server accepts the connection, or the server runs as another user than `owner`. Otherwise a user
/// could make us call other servers with our privileges.
pub async fn dial_descriptor(socket_file: impl AsFd, owner: &Peer) -> Result<Dialled> {
    let stream = UnixStream::connect(format!("/proc/self/fd/{}", socket_file.as_fd().as_raw_fd())).await?;
    let mut peer = Peer::identify(&stream, owner.tls_authority())?;
    ensure!(peer.uid == owner.uid, "the endpoint's socket belongs to another user");
    peer.spiffe_id.clone_from(&owner.spiffe_id);
    let stream = peer.pass_descriptors(stream);
    let Some(authority) = owner.tls_authority() else {
        return Ok(open_channel(Box::new(stream), peer).await?);
    };
    let handshake = authority.tls()?.connector.connect("localhost".try_into()?, stream);
    let stream = timeout(HANDSHAKE_TIMEOUT, handshake).await.context("the endpoint does not answer")??;
    let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    peer.certificate = Some(leaf.context("the endpoint has no certificate")?.clone());
    ensure!(!peer.is_impostor(), "the endpoint has the certificate of another user");
    Ok(open_channel(Box::new(stream), peer).await?)
}

async fn open_channel(stream: Box<dyn Stream>, peer: Peer) -> io::Result<Dialled> {
    let mut once = Some(TokioIo::new(stream));
    let connector = tower::service_fn(move |_| {
        std::future::ready(once.take().ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)))
    });
    let channel = Endpoint::from_static("http://localhost").connect_with_connector(connector).await;
    Ok(Dialled { channel: channel.map_err(io::Error::other)?, peer })
}
