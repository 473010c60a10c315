//! The service behind a share. It is always on this machine: a member cannot give away the service
//! of another.

mod server;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use api::ChangeKind;
use sdk::Node;
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::limits::{CHECK_INTERVAL, PUBLISH_TIMEOUT, TARGET_TIMEOUT, TARGET_TTL};
use crate::link::Protocol;
use crate::shares::{Share, Shared};
pub(crate) use server::choose_user;

/// The result of the last lookup of a published service, with its time.
pub(crate) type TargetCache = Mutex<Option<(Instant, Option<Service>)>>;

/// The current address of a target.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Service {
    pub(crate) address: SocketAddr,
    /// Whether the node's proxy listens at this address. The proxy cannot answer loopback
    /// addresses, and hides the source from its target anyway.
    is_proxied: bool,
}

impl Shared {
    pub(crate) async fn connect(&self, node: &Node, source: Ipv4Addr) -> Result<TcpStream> {
        let service = self.service(node).await?;
        match (self.connect_to(service, source).await, self.share.port) {
            // Development servers that listen on `localhost` often get only the IPv6 address.
            (Err(_), Some(port)) => {
                let service = Service::local(Ipv6Addr::LOCALHOST.into(), port);
                self.connect_to(service, source).await
            }
            (result, _) => result,
        }
    }

    /// Checks the server after connecting, because it may change until then.
    async fn connect_to(&self, service: Service, source: Ipv4Addr) -> Result<TcpStream> {
        let stream = service.connect(source).await?;
        let is_accepted = self.share.accepts_server(service.address);
        ensure!(is_accepted, "another user listens on its port");
        Ok(stream)
    }

    pub(crate) async fn service(&self, node: &Node) -> Result<Service> {
        let Share {
            name,
            port,
            protocol,
            ..
        } = &self.share;
        if let Some(port) = port {
            return Ok(Service::local(Ipv4Addr::LOCALHOST.into(), *port));
        }
        let mut cache = self.target.lock().await;
        if cache.is_none_or(|(time, _)| time.elapsed() >= TARGET_TTL) {
            let found = resolve(node, name)
                .await
                .ok()
                .filter(|(_, found)| found == protocol);
            *cache = Some((Instant::now(), found.map(|(address, _)| address)));
        }
        cache
            .and_then(|(_, address)| address)
            .context("the service is not published now")
    }
}

/// Waits for a service that this node may have published only a moment ago, and returns its
/// protocol.
pub(crate) async fn await_published(node: &Node, name: &str) -> Result<Protocol> {
    retry(async || Ok(resolve(node, name).await?.1)).await
}

async fn retry<T>(mut look_up: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + PUBLISH_TIMEOUT;
    loop {
        let is_last = Instant::now() >= deadline;
        match look_up().await {
            Err(_) if !is_last => sleep(CHECK_INTERVAL).await,
            result => return result,
        }
    }
}

/// This node's instance of a service, preferably a healthy one.
async fn resolve(node: &Node, name: &str) -> Result<(Service, Protocol)> {
    let instances = timeout(TARGET_TIMEOUT, instances(node, name))
        .await
        .context("the node does not answer")??;
    let own = instances.iter().filter(|instance| instance.id == node.id);
    let own = match (
        own.max_by_key(|instance| instance.is_healthy),
        instances.first(),
    ) {
        (Some(own), _) => own,
        (None, Some(other)) => bail!(
            "{name} runs on {}: run `hopmesh share {name}` there",
            other.node
        ),
        (None, None) if name.parse::<u16>().is_ok() => {
            bail!(
                "a share needs a name: to share port {name}, run `hopmesh share app --port {name}`"
            )
        }
        (None, None) => bail!(
            "this machine does not publish {name}: name its local port with `hopmesh share {name} \
             --port PORT`"
        ),
    };
    let ip: IpAddr = own
        .addresses
        .first()
        .context("this node has no address yet")?
        .parse()?;
    let protocol = if own.protocol() == api::Protocol::Udp {
        Protocol::Udp
    } else {
        Protocol::Tcp
    };
    Ok((
        Service {
            address: (ip, u16::try_from(own.port)?).into(),
            is_proxied: own.to.is_some(),
        },
        protocol,
    ))
}

/// Only `List` shows whether an instance is proxied, and only `Watch` finds unhealthy instances in
/// other shards.
async fn instances(node: &Node, name: &str) -> Result<Vec<api::Instance>> {
    let listed = node
        .client()?
        .services()
        .list(api::ListServicesRequest {})
        .await?
        .into_inner();
    if let Some(service) = listed
        .services
        .into_iter()
        .find(|service| service.name == name)
    {
        return Ok(service.instances);
    }
    let request = api::WatchRequest {
        name: Some(name.into()),
    };
    let mut stream = node.client()?.services().watch(request).await?.into_inner();
    let mut instances = vec![];
    while let Some(change) = stream
        .message()
        .await?
        .filter(|change| change.change() != ChangeKind::Present)
    {
        instances.extend(change.instance);
    }
    Ok(instances)
}

impl Service {
    fn local(ip: IpAddr, port: u16) -> Self {
        Self {
            address: (ip, port).into(),
            is_proxied: false,
        }
    }

    /// A socket for one UDP flow. Only this machine can send to it.
    pub(crate) async fn bind(self, source: Ipv4Addr) -> Result<UdpSocket> {
        let socket = UdpSocket::bind(self.source(source)).await?;
        if self.is_proxied {
            socket.connect(self.address).await?;
        }
        Ok(socket)
    }

    async fn connect(self, source: Ipv4Addr) -> Result<TcpStream> {
        let socket = if self.address.is_ipv4() {
            TcpSocket::new_v4()
        } else {
            TcpSocket::new_v6()
        }?;
        socket.set_nodelay(true)?;
        socket.bind(self.source(source))?;
        Ok(timeout(TARGET_TIMEOUT, socket.connect(self.address)).await??)
    }

    /// The local address for a visitor's traffic. IPv6 has only one loopback address.
    fn source(self, visitor: Ipv4Addr) -> SocketAddr {
        match self.address.ip() {
            own if self.is_proxied => (own, 0).into(),
            IpAddr::V4(_) => (visitor, 0).into(),
            IpAddr::V6(_) => (Ipv6Addr::LOCALHOST, 0).into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_service_may_appear_a_moment_after_it_was_published() {
        let mut answers = [None, Some(Protocol::Udp)].into_iter();
        let found =
            retry(async || answers.next().flatten().context("the service is unknown")).await;
        assert_eq!(found.unwrap(), Protocol::Udp);
    }
}
