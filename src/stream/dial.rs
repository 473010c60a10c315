//! Opens a stream: TCP, perhaps a tunnel through a proxy, perhaps TLS, then the upgrade.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures_util::future::select_ok;
use node::StreamAddress;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use wire::{Candidate, HostPort};

use super::connection::{Connection, is_end, prepare};
use super::limits::{CONNECT_DELAY, CONNECTS_MAX, PROXY_TIMEOUT, RESOLVE_PATIENCE, Timing};
use super::upgrade::{self, UpgradeError};
use super::{CloseReason, Proxy, tls};
use crate::discovery::seeds::{lookup, lookup_locally};
use crate::reach::uplinks::Uplinks;

/// An upgraded connection, and the bytes that followed the response.
type Opened = (Connection, Vec<u8>);

/// One request to open a stream.
pub(super) struct Dial {
    pub(super) to: StreamAddress,
    /// Addresses to try if the name in a URL cannot be resolved.
    pub(super) fallback: Vec<IpAddr>,
    /// The servers whose names the system would resolve through the mesh, which may depend on this
    /// stream.
    pub(super) resolved_locally: Vec<HostPort>,
    /// Whether a member has chosen `to`. Its URL must not lead to the servers on this machine's
    /// loopback interface.
    pub(super) is_from_member: bool,
    pub(super) proxy: Option<Proxy>,
    pub(super) uplinks: Arc<Uplinks>,
    pub(super) timing: Timing,
}

impl Dial {
    /// Tries the proxy, then a direct connection, because a laptop keeps its settings when it
    /// leaves the office. If both fail, returns the reason of the first.
    pub(super) async fn open(&self) -> Result<Opened, CloseReason> {
        let proxy = self
            .proxy
            .as_ref()
            .filter(|proxy| proxy.applies_to(&self.to.server()));
        match self.attempt(proxy).await {
            Err(reason) if proxy.is_some() => self.attempt(None).await.map_err(|_| reason),
            outcome => outcome,
        }
    }

    async fn attempt(&self, proxy: Option<&Proxy>) -> Result<Opened, CloseReason> {
        timeout(self.timing.dial, self.upgrade(proxy))
            .await
            .unwrap_or(Err(CloseReason::NoAnswer))
    }

    async fn upgrade(&self, proxy: Option<&Proxy>) -> Result<Opened, CloseReason> {
        let mut connection = self.connect_with_tls(proxy).await?;
        match upgrade::ask(&mut connection, &self.to).await {
            Ok(rest) => Ok((connection, rest)),
            Err(UpgradeError::Io(error)) if !is_end(&error) => Err(CloseReason::Os(error.kind())),
            // The server has refused our request, or closed the connection when it received it.
            Err(UpgradeError::Io(_) | UpgradeError::Refused) => Err(CloseReason::NoNode),
        }
    }

    /// Uses TLS for URLs and on port 443.
    async fn connect_with_tls(&self, proxy: Option<&Proxy>) -> Result<Connection, CloseReason> {
        let stream = self.connect(proxy).await?;
        if !self.to.is_web() {
            return Ok(Box::new(stream));
        }
        let server = self.to.server();
        let handshake = timeout(self.timing.handshake, tls::connect(stream, &server.host)).await;
        match (handshake, &self.to) {
            (Ok(Ok(connection)), _) => Ok(connection),
            (_, StreamAddress::Ip(_)) => Ok(Box::new(self.connect(proxy).await?)),
            (_, StreamAddress::Url(_)) => Err(CloseReason::NoTls),
        }
    }

    async fn connect(&self, proxy: Option<&Proxy>) -> Result<TcpStream, CloseReason> {
        let Some(proxy) = proxy else {
            return connect_any(self.addresses().await, &self.uplinks).await;
        };
        let to_proxy = || async {
            let connecting =
                async { connect_any(self.resolve(&proxy.url.server).await, &self.uplinks).await };
            timeout(PROXY_TIMEOUT, connecting).await.ok()?.ok()
        };
        proxy.tunnel(to_proxy, &self.to.server()).await
    }

    async fn addresses(&self) -> Vec<SocketAddr> {
        let server = match &self.to {
            StreamAddress::Ip(address) => return vec![*address],
            StreamAddress::Url(url) => url.server(),
        };
        let patience = if self.fallback.is_empty() {
            self.timing.dial
        } else {
            RESOLVE_PATIENCE
        };
        let mut addresses = timeout(patience, self.resolve(server))
            .await
            .unwrap_or_default();
        if addresses.is_empty() {
            addresses.extend(
                self.fallback
                    .iter()
                    .map(|ip| SocketAddr::new(*ip, server.port)),
            );
        }
        addresses.retain(|address| !self.is_from_member || is_remote(*address));
        addresses
    }

    async fn resolve(&self, server: &HostPort) -> Vec<SocketAddr> {
        let is_local = self.resolved_locally.contains(server);
        let found = if is_local {
            lookup_locally(server).await
        } else {
            lookup(server).await
        };
        found.unwrap_or_default()
    }
}

fn is_remote(address: SocketAddr) -> bool {
    Candidate::new(address).is_some_and(|candidate| !candidate.socket_address().ip().is_loopback())
}

/// Connects to the first address that answers. The attempts overlap and alternate between IPv6 and
/// IPv4, as in RFC 8305.
async fn connect_any(
    mut addresses: Vec<SocketAddr>,
    uplinks: &Uplinks,
) -> Result<TcpStream, CloseReason> {
    if addresses.is_empty() {
        return Err(CloseReason::NoAddress);
    }
    addresses.retain(|address| uplinks.allows(*address));

    let (v6, v4): (Vec<SocketAddr>, Vec<SocketAddr>) =
        addresses.into_iter().partition(SocketAddr::is_ipv6);
    let alternating = (0..CONNECTS_MAX).flat_map(|i| v6.get(i).into_iter().chain(v4.get(i)));
    let mut attempts = vec![];
    for (position, address) in (0..).zip(alternating.take(CONNECTS_MAX)) {
        attempts.push(Box::pin(connect_in_turn(position, *address)));
    }
    if attempts.is_empty() {
        return Err(CloseReason::Excluded);
    }
    let (stream, _slower) = select_ok(attempts)
        .await
        .map_err(|error| CloseReason::Os(error.kind()))?;
    prepare(&stream);
    Ok(stream)
}

async fn connect_in_turn(position: u32, address: SocketAddr) -> io::Result<TcpStream> {
    sleep(CONNECT_DELAY * position).await;
    platform::stream::connect(address).await
}

/// A stream that could not be opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot connect to {to}: {reason}")]
pub(crate) struct DialError {
    to: StreamAddress,
    reason: CloseReason,
}

impl DialError {
    /// Keeps the failure that tells a user most. Most bare addresses and ports are guesses, so
    /// their failures only count if they concern the proxy, and never replace that of a URL.
    pub(super) fn note(kept: &mut Option<Self>, to: StreamAddress, reason: CloseReason) {
        use CloseReason::{NoProxy, ProxyForbids, ProxyPassword};
        let is_url = |to: &StreamAddress| matches!(to, StreamAddress::Url(_));
        let concerns_proxy =
            to.is_web() && matches!(reason, NoProxy | ProxyForbids(_) | ProxyPassword(_));
        if is_url(&to) || (concerns_proxy && !kept.as_ref().is_some_and(|kept| is_url(&kept.to))) {
            *kept = Some(Self { to, reason });
        }
    }
}
