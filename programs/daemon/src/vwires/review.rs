//! Applies changes of time, paths, guests and the policy to the ends. It visits all ends only after
//! such a change.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use super::Mesh;
use hopmesh::engine::vwire_devices::{InternetAccess, slot_of};
use node::VwirePath;
use wire::NodeId;

use super::terms::Role;
use super::{End, Vwires};
use crate::grpc::GuestNetwork;

/// The state of the Node at the last review.
#[derive(Default)]
pub(super) struct Known {
    pub(super) is_outdated: bool,
    peers: BTreeMap<NodeId, Peer>,
    policy: Option<Arc<policy::Table>>,
    pub(super) guest_network: GuestNetwork,
}

#[derive(Default)]
struct Peer {
    ends: usize,
    /// `None` until the Node knows the peer, which can take a moment after a crash.
    path: Option<VwirePath>,
}

impl Known {
    pub(super) fn add_end(&mut self, peer: NodeId) {
        self.peers.entry(peer).or_default().ends += 1;
    }

    pub(super) fn remove_end(&mut self, peer: NodeId) {
        if self
            .peers
            .entry(peer)
            .and_modify(|peer| peer.ends -= 1)
            .or_default()
            .ends
            == 0
        {
            self.peers.remove(&peer);
        }
    }

    pub(super) fn path(&self, end: &End) -> Option<&VwirePath> {
        self.peers.get(&end.terms.end()?.peer)?.path.as_ref()
    }

    /// Whether the workers can send the packets of an end.
    pub(super) fn is_ready(&self, end: &End) -> bool {
        !end.addresses.is_empty() || self.path(end).is_some_and(|path| path.is_ready)
    }
}

impl Vwires {
    /// Notes that the workers have new tables.
    pub(crate) fn invalidate(&mut self) {
        self.known.is_outdated = true;
    }

    /// Whether [`Self::review_guests`] is due. It must precede [`Self::review`].
    pub(crate) fn needs_guest_network(&self) -> bool {
        self.known.is_outdated && !self.guests.is_empty()
    }

    /// The addresses of the guests with their internet access, if these may have changed. It must
    /// precede [`Self::review`].
    pub(crate) fn internet_access(&self) -> Option<Vec<(IpAddr, InternetAccess)>> {
        let guests = self.guests.values().filter_map(|port| self.at(*port));
        let addresses = guests.flat_map(|end| {
            end.addresses
                .iter()
                .map(|address| (*address, end.terms.internet()))
        });
        self.known.is_outdated.then(|| addresses.collect())
    }

    /// Must be called after the Node's outputs are drained. Closing an end produces further
    /// outputs.
    pub(crate) fn review(&mut self, node: &mut impl Mesh, now: Instant) {
        if std::mem::take(&mut self.known.is_outdated) && !self.known.peers.is_empty() {
            self.review_paths(node);
            self.review_policy(node);
        }
        if self.next_expiry.is_some_and(|at| at <= now) {
            for port in self.select(|end| end.expires <= now) {
                self.close(port, "its lease has expired", node);
            }
            self.next_expiry = self.ends.values().map(|end| end.expires).min();
        }
    }

    fn review_paths(&mut self, node: &mut impl Mesh) {
        let mut gone = BTreeSet::new();
        let mut changed = BTreeSet::new();
        let mut visible = BTreeSet::new();
        let shown = |path: &VwirePath| (path.name.clone(), path.mtu(false));

        for (id, peer) in &mut self.known.peers {
            match node.peering().vwire_path(id) {
                path if path == peer.path => {}
                None => _ = gone.insert(*id),
                Some(path) => {
                    changed.insert(*id);
                    if peer.path.as_ref().map(shown) != Some(shown(&path)) {
                        visible.insert(*id);
                    }
                    peer.path = Some(path);
                }
            }
        }

        self.ports_to(&changed)
            .into_iter()
            .for_each(|port| self.apply_readiness(port));
        self.ports_to(&visible)
            .into_iter()
            .for_each(|port| self.announce(port, None));
        for port in self.ports_to(&gone) {
            self.close(port, "one of its nodes has left the network", node);
        }
    }

    fn review_policy(&mut self, node: &mut impl Mesh) {
        let table =
            (!node.access().policy().document.allows_all()).then(|| node.access().policy_table());
        let before = std::mem::replace(&mut self.known.policy, table.clone());
        if table.is_none_or(|table| before.is_some_and(|before| Arc::ptr_eq(&before, &table))) {
            return;
        }
        let mut verdicts = BTreeMap::new();
        let denied = self.ends.values().filter_map(|End { port, terms, .. }| {
            let end = terms.end()?;
            let verdict = verdicts.entry((end.peer, end.address.is_endpoint(), &terms.service));
            Some((
                *port,
                verdict
                    .or_insert_with(|| node.access().check_vwire(&end, &terms.service))
                    .clone()?
                    .err()?,
            ))
        });
        for (port, why) in denied.collect::<Vec<_>>() {
            self.close(port, &why, node);
        }
    }

    pub(crate) fn review_guests(&mut self, network: GuestNetwork, node: &mut impl Mesh) {
        let is_new_network = network != self.known.guest_network;
        self.known.guest_network = network;
        let hosted = node.naming().hosted_guests();
        for (position, port) in self.guests.clone() {
            let Some((hosted, end)) = hosted.get(&position).zip(self.ends.get_mut(&slot_of(port)))
            else {
                self.close(port, "its guest was removed", node);
                continue;
            };
            let addresses = hosted
                .v4
                .map_or_else(Vec::new, |v4| vec![v4.into(), hosted.v6.into()]);
            if let Role::Guest(guest) = &mut end.terms.role
                && (is_new_network || addresses != end.addresses)
            {
                (guest.ipv4, end.addresses) = (hosted.v4.map(u32::from).or(guest.ipv4), addresses);
                self.apply_readiness(port);
                self.announce(port, None);
            }
        }
    }

    fn apply_readiness(&self, port: u32) {
        if let Some(
            end @ End {
                attached: Some(attached),
                ..
            },
        ) = self.at(port)
        {
            self.devices.set_ready(attached, self.known.is_ready(end));
        }
    }

    fn ports_to(&self, peers: &BTreeSet<NodeId>) -> Vec<u32> {
        if peers.is_empty() {
            return vec![];
        }
        self.select(|end| end.terms.end().is_some_and(|end| peers.contains(&end.peer)))
    }

    fn select(&self, is_wanted: impl Fn(&End) -> bool) -> Vec<u32> {
        self.ends
            .values()
            .filter(|end| is_wanted(end))
            .map(|end| end.port)
            .collect()
    }
}
