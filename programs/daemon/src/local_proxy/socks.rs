//! SOCKS5 (RFC 1928): CONNECT and UDP ASSOCIATE, with names. The gate replaces authentication.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};

use fast_socks5::server::states::CommandRead;
use fast_socks5::server::{Socks5ServerProtocol, SocksServerError};
use fast_socks5::util::target_addr::TargetAddr;
use fast_socks5::{ReplyError, Socks5Command};
use hopmesh::engine::relay;
use tokio::io::{AsyncRead, AsyncWrite, copy, sink};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use super::gate::{Client, Gate};
use super::tcp::REQUEST_TIMEOUT;
use super::udp::{self, Target};

/// Answers one request, and carries its traffic.
pub(super) async fn serve(stream: TcpStream, client: Client, gate: Gate) -> anyhow::Result<()> {
    let own = stream.local_addr()?.ip();
    let (request, command, target) = timeout(REQUEST_TIMEOUT, read_request(stream)).await??;
    let (host, port) = target.into_string_and_port();

    match command {
        Socks5Command::TCPConnect => match client.connect(&host, port).await {
            Ok(target) => {
                let stream = request
                    .reply_success(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)))
                    .await?;
                relay(stream.into(), target).await?;
            }
            Err(error) => request.reply_error(&reply_to(&error)).await?,
        },
        Socks5Command::UDPAssociate if client.check().is_ok() => {
            let socket = UdpSocket::bind((own, 0)).await?;
            let mut stream = request.reply_success(socket.local_addr()?).await?;
            let mut nowhere = sink();
            // The association ends with the connection.
            tokio::select! {
                failed = udp::serve(socket, &gate, Target::InHeader) => failed?,
                _ = copy(&mut stream, &mut nowhere) => {}
            }
        }
        Socks5Command::UDPAssociate => {
            request
                .reply_error(&ReplyError::ConnectionNotAllowed)
                .await?
        }
        Socks5Command::TCPBind => {
            request
                .reply_error(&ReplyError::CommandNotSupported)
                .await?
        }
    }
    Ok(())
}

/// Returns the means to reply, the command and its target.
pub(super) async fn read_request<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
) -> Result<
    (
        Socks5ServerProtocol<S, CommandRead>,
        Socks5Command,
        TargetAddr,
    ),
    SocksServerError,
> {
    let greeted = Socks5ServerProtocol::accept_no_auth(stream).await?;
    greeted.read_command().await
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "SOCKS has no code for the other kinds"
)]
fn reply_to(error: &io::Error) -> ReplyError {
    match error.kind() {
        ErrorKind::PermissionDenied => ReplyError::ConnectionNotAllowed,
        ErrorKind::ConnectionRefused => ReplyError::ConnectionRefused,
        ErrorKind::NetworkUnreachable => ReplyError::NetworkUnreachable,
        ErrorKind::NotFound | ErrorKind::HostUnreachable | ErrorKind::TimedOut => {
            ReplyError::HostUnreachable
        }
        _ => ReplyError::GeneralFailure,
    }
}
