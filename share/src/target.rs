//! The service behind a share. It is always on this machine: a member cannot give away the service of another.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Instant;

use anyhow::{Context, Result, bail};
use api::ChangeKind;
use program::Node;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::limits::{TARGET_TIMEOUT, TARGET_TTL};
use crate::link::Protocol;
use crate::store::Share;

pub(crate) enum Target {
    /// A port on loopback.
    Local(u16),
    Published {
        name: String,
        protocol: Protocol,
        cache: Mutex<Option<(Instant, Option<SocketAddr>)>>,
    },
}

impl Target {
    pub(crate) fn new(share: &Share) -> Self {
        let published = || Self::Published {
            name: share.name.clone(),
            protocol: share.protocol,
            cache: Mutex::default(),
        };
        share.port.map_or_else(published, Self::Local)
    }

    pub(crate) async fn connect(&self, node: &Node, source: Ipv4Addr) -> Result<TcpStream> {
        let address = self.address(node).await?;
        match (connect(source, address).await, self) {
            // Development servers that listen on `localhost` often get only the IPv6 address.
            (Err(_), Self::Local(port)) => connect(source, (Ipv6Addr::LOCALHOST, *port).into()).await,
            (result, _) => result,
        }
    }

    pub(crate) async fn address(&self, node: &Node) -> Result<SocketAddr> {
        let (name, protocol, mut cache) = match self {
            Self::Local(port) => return Ok((Ipv4Addr::LOCALHOST, *port).into()),
            Self::Published { name, protocol, cache } => (name, protocol, cache.lock().await),
        };
        if cache.is_none_or(|(time, _)| time.elapsed() >= TARGET_TTL) {
            let found = resolve(node, name).await.ok().filter(|(_, found)| found == protocol);
            *cache = Some((Instant::now(), found.map(|(address, _)| address)));
        }
        cache.and_then(|(_, address)| address).context("the service is not published now")
    }
}

/// This node's instance of a service, preferably a healthy one.
pub(crate) async fn resolve(node: &Node, name: &str) -> Result<(SocketAddr, Protocol)> {
    let instances =
        timeout(TARGET_TIMEOUT, instances(node, name)).await.context("the node does not answer")??;
    let own = instances.iter().filter(|instance| instance.node_id == node.id);
    let own = match (own.max_by_key(|instance| instance.is_healthy), instances.first()) {
        (Some(own), _) => own,
        (None, Some(other)) => bail!("{name} runs on {}: run `hopmesh share {name}` there", other.node),
        (None, None) => bail!(
            "this machine does not publish {name}: name its local port, as in `hopmesh share {name} --port 8080`"
        ),
    };
    let ip: IpAddr = own.addresses.first().context("this node has no address yet")?.parse()?;
    let protocol = if own.protocol() == api::Protocol::Udp { Protocol::Udp } else { Protocol::Tcp };
    Ok(((ip, u16::try_from(own.port)?).into(), protocol))
}

/// Unlike `Resolve` and `List`, `Watch` includes unhealthy instances and other shards.
async fn instances(node: &Node, name: &str) -> Result<Vec<api::Instance>> {
    let request = api::WatchRequest { name: Some(name.into()) };
    let (mut stream, mut instances) = (node.client()?.services().watch(request).await?.into_inner(), vec![]);
    while let Some(change) = stream.message().await?.filter(|change| change.kind() != ChangeKind::Present) {
        instances.extend(change.instance);
    }
    Ok(instances)
}

/// The local address for a visitor's traffic to `service`. IPv6 has only one loopback address.
pub(crate) fn local_address(source: Ipv4Addr, service: SocketAddr) -> SocketAddr {
    if service.is_ipv4() { (source, 0).into() } else { (Ipv6Addr::LOCALHOST, 0).into() }
}

async fn connect(source: Ipv4Addr, service: SocketAddr) -> Result<TcpStream> {
    let socket = if service.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_nodelay(true)?;
    socket.bind(local_address(source, service))?;
    Ok(timeout(TARGET_TIMEOUT, socket.connect(service)).await??)
}
