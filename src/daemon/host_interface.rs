//! The addresses of the mesh interface and of this machine.

use std::net::IpAddr;
use std::time::Instant;

use anyhow::Result;
use ipnet::IpNet;
use wire::Candidate;
use wire::address::ipv6_prefix;
use wire::credential::Claims;

use super::driver::Driver;
use super::upkeep::{Part, Upkeep};
use crate::io::clock;
use crate::io::netlink::Netlink;

/// The mesh interface, and this node's settings on the machine.
pub(super) struct HostInterface {
    /// Name of the interface.
    name: String,
    mtu: u32,
    /// Whether the configuration sets the MTU.
    is_mtu_fixed: bool,
    /// The MTU that the Node wants for the interface, until it is applied.
    wanted_mtu: Option<u32>,
    /// Whether an admin has assigned other mesh addresses that the interface does not have yet.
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

    /// Whether the mesh addresses have changed since the last call.
    pub(super) fn take_address_change(&mut self) -> bool {
        std::mem::take(&mut self.has_new_addresses)
    }

    pub(super) async fn readdress(&mut self, own: &Claims, netlink: &Netlink) {
        let addresses = interface_addresses(own);
        if let Err(error) = netlink.replace_addresses(&self.name, &addresses, &[]).await {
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
    pub(super) async fn configure_host(&mut self, netlink: &Netlink) -> Result<()> {
        let applied = netlink
            .configure(&self.host.name, &interface_addresses(&self.own()), &[], self.host.mtu, true)
            .await?;
        self.note_ipv6(applied.ipv6);
        Ok(())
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

    /// Updates the Node's list of addresses at which this machine can be dialled.
    pub(super) async fn refresh_addresses(&mut self, netlink: &Netlink) {
        let local = match netlink.local_addresses(&self.host.name).await {
            Ok(local) => local,
            Err(error) => return tracing::warn!("{error}; using the previous list of addresses"),
        };
        let from_others = local.iter().filter(|address| !address.is_answered_from).map(|address| address.ip);
        self.shared.udp.answer_from(&from_others.collect::<Vec<_>>());
        let port = self.shared.udp.port();
        let mut candidates = self.reach.advertised().to_vec();
        // Alternate between IPv4 and IPv6, so that a machine with many addresses of one family still advertises some
        // of the other.
        let (v4, v6): (Vec<IpAddr>, Vec<IpAddr>) =
            local.into_iter().map(|address| address.ip).partition(IpAddr::is_ipv4);
        for i in 0..v4.len().max(v6.len()) {
            let both = v4.get(i).into_iter().chain(v6.get(i));
            candidates.extend(both.filter_map(|ip| Candidate::new((*ip, port).into())));
        }
        self.node.handle_candidates(candidates, clock::now());
        self.drain_outputs();
    }
}

/// Our mesh addresses, each with the prefix length of its network.
pub(super) fn interface_addresses(own: &Claims) -> Vec<IpNet> {
    let length = ipv6_prefix(&own.network).prefix_len();
    let v6 = IpNet::new(IpAddr::V6(own.ipv6()), length).expect("the network's own prefix length");
    vec![IpNet::V4(own.ipv4), v6]
}
