//! Reads the machine's addresses and routes, and notices their changes by reading them again.

use std::cmp::Reverse;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use if_addrs::IfAddr;
use ipnet::IpNet;
use route_manager::RouteManager;
use tokio::sync::watch;

use crate::mark::addresses_to_internet;
use crate::underlay::NetworkChanges;

/// Interval between two readings. It delays roaming, but a reading takes some milliseconds on
/// Windows.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The interfaces that are up, except for loopback.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Snapshot {
    pub(super) addresses: Vec<Address>,
    /// The route that the system would choose comes before others for the same destination.
    pub(super) routes: Vec<Route>,
    /// The source addresses of packets to the internet.
    pub(super) outward: Vec<IpAddr>,
}

/// An address of an interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Address {
    /// The address, with the prefix length of its network.
    pub(super) own: IpNet,
    pub(super) index: u32,
    pub(super) interface: String,
    /// Whether the interface has no neighbours.
    pub(super) is_tunnel: bool,
}

/// A route that forwards packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) prefix: IpNet,
    pub(super) index: u32,
    /// A router in a local network. The gateway of a tunnel does not count.
    pub(super) gateway: Option<IpAddr>,
}

impl Snapshot {
    /// Reads the machine on another thread.
    pub(super) async fn read() -> io::Result<Self> {
        let outcome = tokio::task::spawn_blocking(Self::read_blocking).await?;
        outcome.map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("cannot list the addresses and routes: {error}"),
            )
        })
    }

    fn read_blocking() -> io::Result<Self> {
        let addresses: Vec<Address> = if_addrs::get_if_addrs()?
            .into_iter()
            .filter_map(address)
            .collect();
        let outward = addresses_to_internet();
        let of_interface = |index: u32| {
            addresses
                .iter()
                .filter(move |address| address.index == index)
        };

        let mut routes: Vec<Route> = RouteManager::new()?
            .list()?
            .iter()
            .filter_map(route)
            .collect();
        routes.retain(|route| of_interface(route.index).next().is_some());
        for route in &mut routes {
            route
                .gateway
                .take_if(|_| of_interface(route.index).any(|address| address.is_tunnel));
        }

        // Each system ranks interfaces in its own way. The source of packets to the internet
        // reveals the winner.
        let is_preferred =
            |index| of_interface(index).any(|address| outward.contains(&address.own.addr()));
        routes.sort_by_key(|route| Reverse((route.prefix.prefix_len(), is_preferred(route.index))));

        Ok(Self {
            addresses,
            routes,
            outward,
        })
    }
}

fn address(found: if_addrs::Interface) -> Option<Address> {
    let length = match &found.addr {
        IfAddr::V4(address) => address.prefixlen,
        IfAddr::V6(address) => address.prefixlen,
    };
    let own = IpNet::new(found.ip(), length).ok()?;
    let index = found.index?;
    if !found.is_oper_up() || found.is_loopback() {
        return None;
    }

    // Windows does not count Wintun as a tunnel, but gives it no hardware address.
    let is_tunnel =
        found.is_p2p || (cfg!(windows) && found.mac_addr.is_none_or(|address| address.is_zero()));
    Some(Address {
        own,
        index,
        interface: found.name,
        is_tunnel,
    })
}

fn route(found: &route_manager::Route) -> Option<Route> {
    #[cfg(target_os = "linux")]
    if found.table() != nix::libc::RT_TABLE_MAIN {
        return None;
    }
    Some(Route {
        prefix: IpNet::new(found.destination(), found.prefix())
            .ok()?
            .trunc(),
        index: found.if_index()?,
        gateway: found.gateway().filter(|gateway| !gateway.is_unspecified()),
    })
}

/// A subscription to changes of the snapshot.
pub(super) struct Changes(watch::Receiver<()>);

impl Changes {
    /// Must be called in a tokio runtime. The first reading counts as a change, because the
    /// caller's may be older.
    pub(super) fn start() -> Self {
        let (sender, receiver) = watch::channel(());
        tokio::spawn(async move {
            let mut last = None;
            while !sender.is_closed() {
                let now = Snapshot::read().await.ok();
                if now.is_some() && now != last {
                    last = now;
                    sender.send_replace(());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        Self(receiver)
    }
}

#[async_trait]
impl NetworkChanges for Changes {
    async fn next(&mut self) -> io::Result<()> {
        self.0.changed().await.map_err(io::Error::other)
    }
}
