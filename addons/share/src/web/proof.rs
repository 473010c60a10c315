//! Checks that a member really has the domain that it announces. Error messages refer to the gateway as "it".

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, Result};
use share_https::Authorities;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

use crate::agent::Agent;
use crate::limits::WEB_TIMEOUT;

const SILENT: &str = "it does not show its certificate";

/// Makes the gateway prove its certificate on this connection.
pub(super) async fn demand<S: AsyncRead + AsyncWrite + Unpin>(host: &str, stream: S) -> Result<TlsStream<S>> {
    timeout(WEB_TIMEOUT, Authorities::of_system()?.verify_gateway(host, stream)).await.context(SILENT)?
}

/// Checks a gateway that cannot give this proof. The node must reach it directly at one of the `addresses` of `host`,
/// and the site there must have the certificate. The addresses in its offer are only claims.
pub(super) async fn check_old_gateway(
    agent: &Agent,
    id: &str,
    host: &str,
    port: u16,
    addresses: &[IpAddr],
) -> Result<()> {
    let status = agent.node.client()?.diagnosis().status(api::StatusRequest::default()).await?.into_inner();
    let remote = status.peers.into_iter().find(|peer| peer.id == id).and_then(|peer| peer.path?.remote);
    let ip = remote.and_then(|remote| remote.parse::<SocketAddr>().ok()).map(|remote| remote.ip());
    let ip = ip.filter(|ip| addresses.contains(ip)).context(
        "it is too old to prove its certificate, and the node does not reach it at the domain's address: update \
         hopmesh-share there",
    )?;
    let verify =
        async { Authorities::of_system()?.verify_site(host, TcpStream::connect((ip, port)).await?).await };
    timeout(WEB_TIMEOUT, verify).await.context(SILENT)?
}
