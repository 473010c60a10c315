//! The mesh interface: its addresses and MTU, the routes into it, and forwarding.

use std::collections::BTreeSet;

use anyhow::{Result, anyhow};
use ipnet::IpNet;
use problem::Problem;

use crate::host::{Interface, Journal, ResolverPlan, Routing};
use crate::linux::forwarding::{self, Forwarding, ForwardingPlan};
use crate::linux::mark::MARK;
use crate::linux::netlink::Netlink;

/// The mesh interface and its settings.
pub(super) struct Link {
    pub(super) netlink: Netlink,
    name: String,
    /// The addresses that it should have. `None` until it is up.
    addresses: Option<Vec<IpNet>>,
    /// The MTU that it has, in bytes.
    pub(super) mtu: u32,
    pub(super) is_ipv4_only: bool,
    /// Why the interface lacks an address.
    pub(super) problem: Option<Problem>,
    pub(super) forwarding: Forwarding,
}

impl Link {
    /// Labels the interface for the other nodes on this machine.
    pub(super) async fn label(interface: &Interface) -> Result<Self> {
        let netlink = Netlink::open()?;
        netlink
            .label(&interface.name, interface.is_public_member)
            .await?;
        Ok(Self {
            netlink,
            name: interface.name.clone(),
            addresses: None,
            mtu: interface.mtu,
            is_ipv4_only: false,
            problem: None,
            forwarding: Forwarding::default(),
        })
    }

    /// Sets the MTU and the addresses. Returns whether the addresses have changed. Fails only if
    /// the interface cannot be brought up: later failures must not stop the node.
    pub(super) async fn update(&mut self, interface: &Interface) -> Result<bool> {
        let Some(addresses) = &interface.addresses else {
            return Ok(false);
        };

        let is_readdressed = self.addresses != interface.addresses;
        if self.addresses.replace(addresses.clone()).is_none() {
            self.mtu = interface.mtu;
            self.is_ipv4_only = !self
                .netlink
                .configure(&self.name, addresses, self.mtu)
                .await?;
            return Ok(true);
        }

        if interface.mtu != self.mtu {
            self.set_mtu(interface.mtu).await;
        }
        if is_readdressed
            && let Err(error) = self.netlink.replace_addresses(&self.name, addresses).await
        {
            let problem = Problem::AddressesNotAssigned {
                reason: error.to_string(),
            };
            tracing::error!("{problem}");
            self.problem = Some(problem);
        }
        Ok(is_readdressed)
    }

    async fn set_mtu(&mut self, mtu: u32) {
        match self.netlink.set_mtu(&self.name, mtu).await {
            Ok(()) => {
                tracing::info!(before = self.mtu, mtu, "changed the MTU of the interface");
                self.mtu = mtu;
            }
            Err(error) => tracing::warn!("{error}; the MTU remains unchanged"),
        }
    }

    pub(super) async fn apply_routing(
        &mut self,
        routing: &Routing,
        resolver: Option<ResolverPlan>,
        journal: &dyn Journal,
    ) -> Result<()> {
        // Try every step even if another one fails. Traffic must not leave unencrypted, even
        // without a disk or nftables.
        let noted = self
            .forwarding
            .note_table(routing.table_number, journal)
            .and(forwarding::save_fence(&routing.fence, journal));
        self.apply_forwarding(routing, resolver, journal).await;
        let routed = self.hold_routes(routing).await;
        noted.and(routed.map(drop))
    }

    pub(super) async fn apply_forwarding(
        &mut self,
        routing: &Routing,
        resolver: Option<ResolverPlan>,
        journal: &dyn Journal,
    ) {
        // A kill switch leaves unmarked packets no route to the gateway, which may be a peer.
        let needs_marks =
            forwarding::is_strict() || (routing.has_exit && forwarding::checks_sources());
        let marked_port = if needs_marks {
            routing.underlay_port
        } else {
            None
        };

        let plan = ForwardingPlan {
            network: routing.network.clone(),
            interface: self.name.clone(),
            own: self.addresses.iter().flatten().map(IpNet::addr).collect(),
            port_redirects: routing.port_redirects.clone(),
            dns_clients: routing.dns_clients.clone(),
            service_redirects: routing.service_redirects.clone(),
            servers: routing.servers.clone(),
            resolver,
            bridges: routing.bridges.clone(),
            container_dns: routing.container_dns.clone(),
            marked_port,
            allows_lan: routing.allows_lan,
            served: routing.served.clone(),
            has_refused_routes: false,
            fence: routing.fence.clone(),
            translations: BTreeSet::new(),
            unaccepted: routing.unaccepted.clone(),
            confined: routing.confined.clone(),
            essential: routing.essential.clone(),
            nearby: routing.nearby.clone(),
            beside: routing.table.beside.clone(),
        };
        self.forwarding.apply(plan, journal).await;
    }

    /// Restores the MTU, brings the interface up and restores missing addresses. Returns whether
    /// this was necessary.
    pub(super) async fn hold_addresses(&mut self) -> Result<bool> {
        let Some(addresses) = &self.addresses else {
            return Ok(false);
        };
        // The MTU comes first, because an interface below 1280 bytes gets no IPv6 address.
        let is_resized = self.netlink.mtu(&self.name).await? != self.mtu;
        if is_resized {
            self.netlink.set_mtu(&self.name, self.mtu).await?;
        }
        let held = self.netlink.hold_interface(&self.name, addresses).await?;
        self.is_ipv4_only = !held.ipv6;
        Ok(held.is_restored || is_resized)
    }

    /// Restores missing routes in our table, and the rule that selects the table. Returns whether
    /// anything was missing.
    pub(super) async fn hold_routes(&self, routing: &Routing) -> Result<bool> {
        let number = routing.table_number;
        let fill = || self.netlink.fill_table(number, &self.name, &routing.table);
        let error = match self.netlink.divert(number, MARK).await {
            Ok(is_diverted) => return Ok(fill().await? || is_diverted),
            Err(error) => error,
        };
        // A kernel without rules would put all routes into the main table.
        if self.netlink.is_selected(number).await {
            fill().await?;
        }
        self.netlink
            .route_in_main(&self.name, &routing.table.mesh)
            .await?;
        Err(anyhow!(
            "{error}; members are reachable, but subnets and exits need a kernel with policy \
             routing (`ip rule`)"
        ))
    }
}
