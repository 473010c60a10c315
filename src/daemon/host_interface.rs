//! The addresses of the mesh interface and of this machine.

use std::net::IpAddr;

use anyhow::Result;
use ipnet::IpNet;
use wire::Candidate;
use wire::address::ipv6_prefix;
use wire::credential::Claims;

use super::driver::Driver;
use super::upkeep::Upkeep;
use crate::io::clock;
use crate::io::netlink::Netlink;

/// The mesh interface, and this node's settings on the machine.
pub(super) struct HostInterface {
    /// Name of the interface.
    pub(super) name: String,
    pub(super) mtu: u32,
    /// Whether the configuration sets the MTU.
    is_mtu_fixed: bool,
    /// The MTU that the Node wants for the interface, until it is applied.
    pub(super) wanted_mtu: Option<u32>,
    /// Whether an admin has assigned other mesh addresses that the interface does not have yet.
    pub(super) has_new_addresses: bool,
    /// Whether IPv6 is switched off on this machine.
    is_ipv4_only: bool,
    /// Why the interface lacks an address.
    pub(super) problem: Option<String>,
    /// Tracks settings of this machine that other programs have changed.
    pub(super) upkeep: Upkeep,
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

    /// Sets the interface's MTU to the value that suits the paths to the peers, unless the configuration sets one.
    pub(super) async fn apply_mtu(&mut self, netlink: &Netlink) {
        let Some(mtu) =
            self.host.wanted_mtu.take().filter(|mtu| !self.host.is_mtu_fixed && *mtu != self.host.mtu)
        else {
            return;
        };
        match netlink.set_mtu(&self.host.name, mtu).await {
            Ok(()) => {
                tracing::info!(before = self.host.mtu, mtu, "changed the MTU of the interface");
                self.host.mtu = mtu;
            }
            Err(error) => tracing::warn!("{error}; the MTU remains unchanged"),
        }
    }

    pub(super) async fn readdress_host(&mut self, netlink: &Netlink) {
        let addresses = interface_addresses(&self.own());
        if let Err(error) = netlink.replace_addresses(&self.host.name, &addresses, &[]).await {
            let problem = format!(
                "Cannot assign the new addresses to the interface: {error}. Restart the node to try again."
            );
            tracing::error!("{problem}");
            self.host.problem = Some(problem);
        }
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
        let mut candidates = self.reach.advertised.clone();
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
