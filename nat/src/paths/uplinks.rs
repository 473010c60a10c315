//! Finds the paths over which packets are spread when the owner of a machine combines its uplinks.
//!
//! That machine has a socket on each uplink, and needs one path from each to the peer. It offers
//! these paths to the peer, which then uses them in the other direction. Both sides probe them in
//! every round.

use super::choice::Other;
use super::{Announcement, Paths};
use crate::limits::{MISSED_ROUNDS_MAX, OFFER_LIFE, UPLINK_SEARCH_EVERY, UPLINKS_MAX};
use crate::{Remote, SocketId};
use std::net::SocketAddr;
use std::time::Instant;

impl Paths {
    /// The paths to spread packets over: those of a trial of a stream, or our uplinks, or else the
    /// peer's. Empty unless at least two work.
    #[must_use]
    pub fn combined(&self, now: Instant) -> Vec<Remote> {
        if let Some(paths) = self.paths_of_trial() {
            return paths.into();
        }
        let Some(primary) = self.combinable() else {
            return vec![];
        };
        let own: Vec<Remote> = self
            .choice
            .uplinks
            .iter()
            .filter_map(|socket| self.path_from(*socket, primary))
            .collect();
        let offered = || {
            self.offered(now)
                .filter(works)
                .map(|other| other.remote)
                .take(UPLINKS_MAX)
                .collect()
        };
        let paths = if own.len() >= 2 { own } else { offered() };
        if paths.len() >= 2 { paths } else { vec![] }
    }

    /// The peer offers this path, which leaves through one of its uplinks. It is used once it
    /// answers.
    pub fn handle_offer(&mut self, remote: Remote, now: Instant) {
        if self.choice.is_enabled && remote.address().is_some() {
            self.choice.other_or_insert(remote).offered = Some(now);
        }
    }

    /// Probes and offers a path from each uplink, or looks for one. Probes the paths that the peer
    /// offers.
    pub(super) fn probe_uplinks(&mut self, now: Instant) {
        let Some(primary) = self.combinable() else {
            return;
        };

        for other in self.offered(now).copied().collect::<Vec<_>>() {
            let may_probe = |address: SocketAddr| {
                other.is_verified() || self.unverified.take(address.ip(), 1, false, now)
            };
            if other.remote.address().is_some_and(may_probe) {
                self.probe_in_round(other.remote);
            }
        }

        for socket in self
            .choice
            .uplinks
            .clone()
            .into_iter()
            .filter(|socket| socket.is_uplink_to(primary.ip()))
        {
            if let Some(remote) = self.path_from(socket, primary) {
                self.announcements
                    .push_back((Announcement::Combine, remote));
                self.probe_in_round(remote);
                // The peer's other address may be on a metered link, so the usual one is tried
                // again.
                let usual = Remote::Udp {
                    socket,
                    address: primary,
                };
                if usual != remote {
                    self.queue.push_back(usual);
                }
                continue;
            }

            // The peer's other addresses may be on metered links, so they are only for an uplink
            // that reaches no other.
            let mut targets = vec![Remote::Udp {
                socket,
                address: primary,
            }];
            if self.choice.rounds.is_multiple_of(UPLINK_SEARCH_EVERY) {
                let others = self
                    .candidates
                    .targets()
                    .into_iter()
                    .map(|candidate| candidate.socket_address());
                let others = others.filter(|address| {
                    *address != primary && address.is_ipv4() == primary.is_ipv4()
                });
                targets.extend(others.map(|address| Remote::Udp { socket, address }));
                self.limit_unverified(&mut targets, 1, false, now);
            }

            let known = |remote: &Remote| matches!(remote, Remote::Udp { socket: own, .. } if *own == socket);
            for remote in self.alternatives().filter(known).collect::<Vec<_>>() {
                targets.retain(|target| *target != remote);
                self.probe_in_round(remote);
            }
            self.queue.extend(targets);
        }
    }

    /// The address of the primary path, if further uplinks could improve on it.
    fn combinable(&self) -> Option<SocketAddr> {
        let address = self.primary()?.address()?;
        (self.diversion().is_none() && self.needs_alternatives()).then_some(address)
    }

    /// The working path from an uplink, if possible to the address of the primary path.
    fn path_from(&self, uplink: SocketId, primary: SocketAddr) -> Option<Remote> {
        if !uplink.is_uplink_to(primary.ip()) {
            return None;
        }

        let is_from =
            |remote: &Remote| matches!(remote, Remote::Udp { socket, .. } if *socket == uplink);
        let working = self.choice.others.iter().filter(works);
        working
            .map(|other| other.remote)
            .filter(is_from)
            .min_by_key(|remote| remote.address() != Some(primary))
    }

    fn offered(&self, now: Instant) -> impl Iterator<Item = &Other> {
        self.choice
            .others
            .iter()
            .filter(move |other| other.offered.is_some_and(|at| now < at + OFFER_LIFE))
    }
}

fn works(other: &&Other) -> bool {
    other.quality.missed() < MISSED_ROUNDS_MAX.min(other.quality.count())
}
