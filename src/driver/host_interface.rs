//! The addresses of the mesh interface and of this machine.

use std::net::IpAddr;
use std::time::Instant;

use anyhow::Result;
use ipnet::IpNet;
use overlay::HostAddresses;

use super::driver::Driver;
use super::state;
use super::upkeep::{Part, Upkeep};
use platform::clock;
use platform::netlink::Netlink;

/// The mesh interface, and this node's settings on the machine.
pub(super) struct HostInterface {
    /// Name of the interface.
    name: String,
    mtu: u32,
    /// Whether the configuration sets the MTU.
    is_mtu_fixed: bool,
    /// The MTU that the Node wants for the interface, until it is applied.
    wanted_mtu: Option<u32>,
    /// The addresses that were applied last.
    addresses: HostAddresses,
    /// Whether the Node may have other addresses by now.
    has_new_addresses: bool,
    /// Whether IPv6 is switched off on this machine.
    is_ipv4_only: bool,
    /// Why the interface lacks an address.
    problem: Option<String>,
    /// Tracks settings of this machine that other programs have changed.
    upkeep: Upkeep,
}

impl HostInterface {
    pub(super) fn new(name: &str, settings: &config::Settings) -> Self {
        Self {
            name: name.to_owned(),
            mtu: settings.interface.mtu.unwrap_or(overlay::MTU_ASSUMED).into(),
            is_mtu_fixed: settings.interface.mtu.is_some(),
            wanted_mtu: None,
            addresses: HostAddresses::default(),
            has_new_addresses: false,
            is_ipv4_only: false,
            problem: None,
            upkeep: Upkeep::default(),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn mtu(&self) -> u32 {
        self.mtu
    }

    /// Sets the MTU for the next [`Self::apply_mtu`].
    pub(super) fn request_mtu(&mut self, mtu: u32) {
        self.wanted_mtu = Some(mtu);
    }

    /// Sets the interface's MTU to the value that suits the paths to the peers, unless the configuration sets one.
    pub(super) async fn apply_mtu(&mut self, netlink: &Netlink) {
        let Some(mtu) = self.wanted_mtu.take().filter(|mtu| !self.is_mtu_fixed && *mtu != self.mtu) else {
            return;
        };
        match netlink.set_mtu(&self.name, mtu).await {
            Ok(()) => {
                tracing::info!(before = self.mtu, mtu, "changed the MTU of the interface");
                self.mtu = mtu;
            }
            Err(error) => tracing::warn!("{error}; the MTU remains unchanged"),
        }
    }

    pub(super) fn note_new_addresses(&mut self) {
        self.has_new_addresses = true;
    }

    pub(super) fn addresses(&self) -> &HostAddresses {
        &self.addresses
    }

    /// The mesh addresses that this machine uses, IPv4 first.
    pub(super) fn own_ips(&self) -> Vec<IpAddr> {
        self.addresses.own.iter().map(IpNet::addr).collect()
    }

    async fn readdress(&mut self, addresses: HostAddresses, netlink: &Netlink) {
        self.addresses = addresses;
        if let Err(error) = netlink.replace_addresses(&self.name, &self.addresses.own, &[]).await {
            let problem = format!(
                "Cannot assign the new addresses to the interface: {error}. Restart the node to try again."
            );
            tracing::error!("{problem}");
            self.problem = Some(problem);
        }
    }

    /// Whether to restore `part`. Restoring pauses while another program keeps changing it.
    pub(super) fn should_restore(&self, part: Part, now: Instant) -> bool {
        self.upkeep.is_kept(part, now)
    }

    pub(super) fn note_restored(&mut self, part: Part, now: Instant) {
        self.upkeep.note_put_back(part, now);
    }

    /// One sentence for each setting that another program keeps changing.
    pub(super) fn conflicts(&self, now: Instant) -> Vec<String> {
        self.upkeep.problems(now)
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.problem.clone()
    }
}

impl Driver {
    /// Gives the interface those of its addresses that do not belong to another network of this machine.
    pub(super) async fn configure_host(&mut self, netlink: &Netlink) -> Result<()> {
        netlink.label(&self.host.name, self.node.claims().roles.is_public()).await?;
        let saved = state::load_inherited(self.files.directory());
        let inherited = self.node.inherit_subnets(saved.clone());
        if saved.is_none() {
            state::save_inherited(self.files.directory(), &inherited);
        }
        self.refresh_prefixes().await;
        self.host.addresses = self.node.host_addresses();
        let applied =
            netlink.configure(&self.host.name, &self.host.addresses.own, &[], self.host.mtu, true).await?;
        self.note_ipv6(applied.ipv6);
        Ok(())
    }

    /// Follows a change of the mesh addresses, by an admin or because this machine's other networks have changed.
    pub(super) async fn apply_addresses(&mut self, netlink: &Netlink) {
        if !std::mem::take(&mut self.host.has_new_addresses) {
            return;
        }
        let addresses = self.node.host_addresses();
        if addresses == self.host.addresses {
            return;
        }
        let has_other_zones = addresses.ceded != self.host.addresses.ceded;
        self.host.readdress(addresses, netlink).await;
        if has_other_zones {
            self.dns.close(self.files.directory()).await;
            self.start_names(&self.reload.dns().clone()).await;
        } else {
            self.dns.set_addresses(self.host.addresses.clone());
            self.dns.readdress(&self.own(), self.files.directory()).await;
            self.permit_names();
        }
        self.routes.reapply();
        self.apply_routes(netlink).await;
        self.refresh_services();
    }

    /// Updates whether the machine has IPv6. If not, the Node tells its peers to use only its IPv4 mesh address.
    pub(super) fn note_ipv6(&mut self, has_ipv6: bool) {
        if self.host.is_ipv4_only != has_ipv6 {
            return;
        }
        self.host.is_ipv4_only = !has_ipv6;
        self.node.handle_ipv4_only(!has_ipv6, clock::now());
        let state = if has_ipv6 { "on" } else { "off" };
        tracing::info!("IPv6 is switched {state} on this machine");
    }
}
