//! The stack as a [`Host`]: the node's desired state becomes its addresses, its MTU and its routes.

use std::io::{self, ErrorKind};
use std::net::IpAddr;

use anyhow::Result;
use ipnet::IpNet;
use platform::host::{
    Ending, Host, HostError, HostState, HostStatus, Journal, KillSwitch, Routing, async_trait,
    everything,
};
use wire::record::AdvertisedRoute;

use super::Stack;
use super::ports::Binding;

/// The way to an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Route {
    /// Through the machine's own network.
    Outside,
    /// There is none. The address belongs to the mesh, or the chosen exit is not available.
    Blocked,
    /// Through the stack.
    Mesh,
}

/// The applied state.
#[derive(Default)]
pub(super) struct Settings {
    pub(super) addresses: Vec<IpAddr>,
    /// In bytes.
    pub(super) mtu: u16,
    /// A smaller MTU that a router has reported, in bytes. UDP over IPv6 uses it for all
    /// destinations.
    pub(super) reported_mtu: Option<u16>,
    /// The prefixes of our addresses.
    networks: Vec<IpNet>,
    routing: Option<Routing>,
    kill_switch: Option<KillSwitch>,
}

impl Settings {
    /// The longest prefix decides. Of equal ones, the greater [`Route`] wins. The kill switch comes
    /// after the routes, as a firewall does: they leave out the default gateway, whose address a
    /// DHCP server chooses.
    pub(super) fn route(&self, destination: IpAddr) -> Route {
        let is_within =
            |prefixes: &[IpNet]| prefixes.iter().any(|prefix| prefix.contains(&destination));
        if destination.is_loopback() || destination.is_unspecified() {
            return Route::Outside;
        }

        let mut table = vec![(&self.networks, Route::Mesh)];
        if let Some(Routing { table: routes, .. }) = &self.routing {
            table.extend([(&routes.mesh, Route::Mesh), (&routes.through, Route::Mesh)]);
            table.extend([
                (&routes.blocked, Route::Blocked),
                (&routes.beside, Route::Outside),
            ]);
        }

        let matches = table.into_iter().flat_map(|(prefixes, route)| {
            let matching = prefixes
                .iter()
                .filter(|prefix| prefix.contains(&destination));
            matching.map(move |prefix| (prefix.prefix_len(), route))
        });

        let is_confined = self
            .routing
            .as_ref()
            .is_some_and(|routing| is_within(&routing.confined));
        let is_cut_off = self
            .kill_switch
            .as_ref()
            .is_some_and(|it| it.blocks(destination));
        let fallback = if is_confined {
            Route::Blocked
        } else {
            Route::Outside
        };

        match matches.max().map_or(fallback, |(_, route)| route) {
            Route::Outside if is_cut_off => Route::Blocked,
            route @ (Route::Outside | Route::Blocked | Route::Mesh) => route,
        }
    }

    /// The socket that receives packets for this address and port, if the node accepts the address
    /// at all.
    pub(super) fn binding(&self, ip: IpAddr, port: u16) -> Option<Binding> {
        if self.addresses.contains(&ip) {
            return Some(Binding::Port(port));
        }
        let mut served = self.routing.iter().flat_map(|routing| &routing.served);
        served
            .any(|route| route.prefix.contains(&ip))
            .then_some(Binding::Forwarded)
    }

    /// Our address for packets to `destination`.
    pub(super) fn source(&self, destination: IpAddr) -> io::Result<IpAddr> {
        let own = self
            .addresses
            .iter()
            .find(|own| own.is_ipv4() == destination.is_ipv4());
        let missing =
            || format!("this node has no mesh address from which it can reach {destination}");
        own.copied()
            .ok_or_else(|| io::Error::new(ErrorKind::NetworkUnreachable, missing()))
    }
}

impl Stack {
    /// Makes a stack without a node receive the traffic for every address. Returns its routes.
    /// `mtu` is in bytes.
    pub(crate) fn serve_everything(&self, mtu: u16) -> Vec<AdvertisedRoute> {
        let route = |prefix| AdvertisedRoute {
            prefix,
            behind: None,
            is_masqueraded: true,
        };
        let served: Vec<_> = everything().into_iter().map(route).collect();
        let routing = Some(Routing {
            served: served.clone(),
            ..Routing::default()
        });
        self.lock().settings = Settings {
            mtu,
            routing,
            ..Settings::default()
        };
        served
    }
}

#[async_trait]
impl Host for Stack {
    async fn apply(&mut self, desired: &HostState, _: &dyn Journal) -> Result<(), HostError> {
        let mut state = self.lock();
        let settings = &mut state.settings;
        if let Some(interface) = &desired.interface {
            settings.mtu = u16::try_from(interface.mtu).unwrap_or(u16::MAX);
            settings.networks = interface.addresses.clone().unwrap_or_default();
            settings.addresses = settings.networks.iter().map(IpNet::addr).collect();
            settings.reported_mtu = None;
        }
        settings.kill_switch = desired.kill_switch.clone().or(settings.kill_switch.take());
        settings.routing = desired.routing.clone().or(settings.routing.take());
        drop(state);
        self.0.routes_changed.notify_waiters();
        Ok(())
    }

    async fn changed(&mut self) {
        std::future::pending().await
    }

    async fn repair(&mut self, _: &dyn Journal) {}

    fn status(&self) -> HostStatus {
        HostStatus {
            mtu: self.lock().settings.mtu.into(),
            can_forward_ipv6: true,
            ..HostStatus::default()
        }
    }

    async fn undo(&mut self, _: Ending, _: &dyn Journal) {}

    async fn recover(&mut self, _: Ending, _: &dyn Journal) -> Vec<Result<&'static str>> {
        vec![]
    }

    async fn close_kill_switch(&mut self, plan: &KillSwitch) -> Result<()> {
        self.lock()
            .settings
            .kill_switch
            .get_or_insert_with(|| plan.clone());
        Ok(())
    }

    async fn open_kill_switch(&mut self, _: &str) -> Result<()> {
        self.lock().settings.kill_switch = None;
        Ok(())
    }
}
