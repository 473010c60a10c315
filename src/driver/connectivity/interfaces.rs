//! Follows the machine's interfaces: which of them may be used, and their addresses.

use std::net::IpAddr;
use std::sync::Arc;

use node::{Node, ShapingParams, SocketId};
use platform::clock;
use platform::udp::Udp;
use problem::Problem;
use wire::Candidate;

use super::Connectivity;
use crate::reach::uplinks::{Uplinks, Use};

impl Connectivity {
    /// Asks the system now and then which interfaces are metered, unless the owner has listed them.
    pub(in crate::driver) fn poll_metered(&mut self) {
        if self.uplink_settings.metered.is_none() {
            self.metered.ask_if_due(&self.underlay, clock::now());
        }
    }

    /// Decides again which interfaces may be used. Call it before [`Self::refresh_addresses`].
    pub(in crate::driver) async fn refresh_uplinks(&mut self, node: &mut Node) {
        let all = match self.underlay.uplinks().await {
            Ok(all) => all,
            Err(error) => return tracing::warn!("{error}; using the previous list of interfaces"),
        };

        let settings = &self.uplink_settings;
        if settings.metered.is_none() {
            self.metered.ask(&self.underlay);
        }
        let metered = settings.metered.as_deref().unwrap_or(self.metered.names());
        let outward = platform::mark::addresses_to_internet();
        let uplinks = Arc::new(Uplinks::new(&all, &outward, &settings.exclude, metered));
        let before = std::mem::replace(&mut self.uplinks, uplinks.clone());

        match (before.is_metered(), uplinks.is_metered()) {
            (false, true) => tracing::info!("this machine is on a metered link"),
            (true, false) => tracing::info!("this machine is no longer on a metered link"),
            _ => {}
        }
        node.handle_metered(uplinks.is_metered(), clock::now());

        if uplinks.has_moved_since(&before) {
            self.leave_former_uplink(node);
        }
        if let Some(streams) = &self.streams {
            streams.set_uplinks(uplinks);
        }
    }

    fn leave_former_uplink(&mut self, node: &mut Node) {
        // A TCP connection keeps its source address, so it cannot follow the routes.
        for number in std::mem::take(&mut self.stream_remotes).into_keys() {
            self.close_stream(number);
            node.peering_mut()
                .handle_stream_closed(number, clock::now());
        }
        node.peering_mut()
            .handle_uplink_change(|remote| self.allows(remote), clock::now());
    }

    /// Opens sockets on the uplinks that the owner combines, and tells the Node how to shape.
    fn refresh_combined(&mut self, udp: &Udp, node: &mut Node) {
        let mut names = self.shaping.combine.clone();
        names.retain(|name| self.shaping.enabled && !self.uplinks.is_excluded(name));
        let uplinks = udp.keep_uplinks(&names);
        let is_missing =
            |(number, _): &(u8, &String)| !uplinks.contains(&SocketId::uplink(*number, false));
        self.missing_uplinks = (0..)
            .zip(&names)
            .filter(is_missing)
            .map(|(_, name)| name.clone())
            .collect();
        node.peering_mut().handle_shaping(ShapingParams {
            is_enabled: self.shaping.enabled,
            uplinks,
        });
    }

    /// One problem for each uplink that cannot be combined, and one if the only route is excluded.
    pub(in crate::driver) fn uplink_problems(&self) -> impl Iterator<Item = Problem> {
        let missing = self
            .missing_uplinks
            .iter()
            .map(|name| Problem::UplinkMissing {
                interface: name.clone(),
            });
        let excluded = self
            .uplinks
            .excluded_route()
            .map(|name| Problem::UplinkExcluded {
                interface: name.to_owned(),
            });
        missing.chain(excluded)
    }

    /// Updates the Node's list of addresses at which this machine can be dialled, and its uplinks.
    pub(in crate::driver) async fn refresh_addresses(&mut self, udp: &Udp, node: &mut Node) {
        self.refresh_combined(udp, node);
        let mut local = match self.underlay.local_addresses(&self.interface).await {
            Ok(local) => local,
            Err(error) => return tracing::warn!("{error}; using the previous list of addresses"),
        };

        // The list omits addresses that nobody can dial, such as a container's 169.254.0.2.
        let is_omitted = |source: &IpAddr| local.iter().all(|address| address.ip != *source);
        self.has_link = local.iter().any(|address| address.has_carrier)
            || platform::mark::addresses_to_internet()
                .iter()
                .any(is_omitted);

        local.retain(|address| self.uplinks.may_advertise(address.ip));
        self.local = local.iter().map(|address| address.ip).collect();
        // An address that the owner advertises is meant to be used.
        let is_backup = |ip: &IpAddr| {
            let is_advertised = self
                .advertised
                .iter()
                .any(|it| it.socket_address().ip() == *ip);
            self.uplinks.use_of(*ip) == Use::Backup && !is_advertised
        };
        let (backups, others): (Vec<IpAddr>, Vec<IpAddr>) = local
            .iter()
            .filter(|address| !address.is_answered_from)
            .map(|address| address.ip)
            .filter(|ip| self.uplinks.use_of(*ip) != Use::Local)
            .partition(is_backup);
        udp.answer_from(&others, &backups);

        let mut candidates = self.advertised.clone();
        // Alternate between IPv4 and IPv6, so that a machine with many addresses of one family
        // still advertises some of the other.
        let (v4, v6): (Vec<IpAddr>, Vec<IpAddr>) = local
            .into_iter()
            .map(|address| address.ip)
            .partition(IpAddr::is_ipv4);
        for i in 0..v4.len().max(v6.len()) {
            let both = v4.get(i).into_iter().chain(v6.get(i));
            candidates.extend(both.filter_map(|ip| Candidate::new((*ip, udp.port()).into())));
        }

        let sources = platform::mark::addresses_to_internet().into_iter();
        let sources = sources.filter(|ip| self.uplinks.may_advertise(*ip));
        let sources = sources.filter_map(|ip| Candidate::new((ip, udp.port()).into()));
        node.peering_mut().handle_sources(sources.collect());
        node.peering_mut()
            .handle_candidates(candidates, clock::now());
    }
}
