//! Socket operations that several parts of the node share.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::task::JoinSet;

/// Delay after a socket error, for example when the process has run out of file descriptors.
pub(crate) const SOCKET_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Accepts clients forever. `accept` must be cancel-safe. `serve` gets each client, and may spawn a
/// task for it. Dropping the future aborts these tasks.
pub(crate) async fn accept_all<C, F>(accept: impl Fn() -> F, serve: impl Fn(C, &mut JoinSet<()>))
where
    F: Future<Output = io::Result<C>>,
{
    let mut tasks = JoinSet::new();
    loop {
        tokio::select! {
            accepted = accept() => match accepted {
                Ok(client) => serve(client, &mut tasks),
                Err(_) => tokio::time::sleep(SOCKET_RETRY_DELAY).await,
            },
            Some(_) = tasks.join_next() => {}
        }
    }
}

/// A UDP socket on a random port. The kernel drops datagrams from other sources than `remote`.
pub(crate) async fn connect_udp(remote: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((unspecified(remote), 0)).await?;
    socket.connect(remote).await?;
    Ok(socket)
}

/// The local address for a socket that sends to `remote`.
pub(crate) fn unspecified(remote: SocketAddr) -> IpAddr {
    if remote.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    }
}
