//! The public functions of `peering::endpoints`.

use crate::commands::peering::{PeeringCommands, PeeringQueries};
use membership::may_admit;
use nat::Source;
use overlay::limits::MEMBER_NAMES_MAX;
use overlay::{Peer, owners, published_by};
use problem::Problem;
use std::net::SocketAddr;
use std::time::Instant;
use wire::endpoint::ENDPOINTS_MAX;
use wire::record::{Content, Key};
use wire::{Candidate, Endpoint, HostPort, Kind, NodeId};

impl PeeringCommands<'_> {
    /// Sets the DNS names and URLs under which this node can be reached, the preferred one first.
    /// Only the first [`ENDPOINTS_MAX`] are published, and none of a public member.
    pub fn handle_endpoints(&mut self, mut endpoints: Vec<Endpoint>, now: Instant) {
        endpoints.truncate(ENDPOINTS_MAX);
        self.node.peering.own_endpoints = Some(endpoints);
        self.publish_endpoints(now);
    }

    /// Sets the addresses of a member's DNS names. They get no more datagrams than any address that
    /// it announces.
    pub fn handle_resolved(&mut self, node: NodeId, addresses: &[SocketAddr], now: Instant) {
        let is_usable = |candidate: &Candidate| {
            let address = candidate.socket_address();
            !address.ip().is_loopback() && !self.node.naming.is_inside(address, self.node.members())
        };
        let candidates: Vec<Candidate> = addresses
            .iter()
            .copied()
            .filter_map(Candidate::new)
            .filter(is_usable)
            .collect();

        let is_isolated = self.node.peering().is_isolated();
        let Some(peer) = self.node.transport.peers.get_mut(&node) else {
            return;
        };

        peer.paths.candidates.replace(Source::Name, &candidates);
        if !candidates.is_empty() && !peer.is_connected() {
            if is_isolated {
                peer.mark_used(now);
            }
            // A new address often lies beside the old one, whose silence has used up the budget of
            // their network.
            peer.paths.handle_sign_of_life(now);
            peer.reset_backoff(now);
        }
    }

    /// Publishes our endpoints if the record has others. A missing record counts as an empty one.
    pub(crate) fn publish_endpoints(&mut self, now: Instant) {
        let node = self.node.identity.node();
        let Some(endpoints) = self.node.peering.own_endpoints.clone() else {
            return;
        };
        if self.node.must_be_invited().is_ok()
            && self.node.peering().endpoints_of(node) != endpoints
        {
            self.node.publish_record(
                &Content::Endpoints { node, endpoints },
                &Key::only(Kind::Endpoints, node),
                None,
                now,
            );
        }
    }
}

impl<'a> PeeringQueries<'a> {
    /// The endpoints of the other members, each member's preferred one first. They are unverified
    /// claims.
    pub fn endpoints(self) -> impl Iterator<Item = (NodeId, Endpoint)> + 'a {
        let others = self
            .endpoint_owners()
            .filter(move |node| *node != self.node.identity.node());
        others.flat_map(move |node| {
            self.endpoints_of(node)
                .into_iter()
                .map(move |endpoint| (node, endpoint))
        })
    }

    /// Whether this node has a DNS name or a URL.
    pub(crate) fn has_endpoints(self) -> bool {
        self.node
            .peering
            .own_endpoints
            .iter()
            .any(|it| !it.is_empty())
    }

    /// The DNS names to resolve now: those of the members that we need and do not reach. An
    /// isolated node needs any.
    #[must_use]
    pub fn names_of_missing_peers(self) -> Vec<(NodeId, HostPort)> {
        if self.node.membership.is_revoked() {
            return vec![];
        }

        let is_isolated = self.is_isolated();
        let is_needed = |node: &NodeId| {
            self.node
                .transport
                .peers
                .get(node)
                .is_some_and(|peer| is_isolated || peer.is_missing())
        };

        let mut all = vec![];
        for node in self.endpoint_owners().filter(is_needed) {
            let names = self
                .endpoints_of(node)
                .into_iter()
                .filter_map(|endpoint| match endpoint {
                    Endpoint::Name(name) => Some((node, name)),
                    Endpoint::Url(_) => None,
                });
            all.extend(names.take(MEMBER_NAMES_MAX));
        }
        all
    }

    /// Whether a member advertises this DNS name, alone or in a URL.
    #[must_use]
    pub fn advertises_host(self, node: NodeId, host: &str) -> bool {
        self.endpoints_of(node)
            .iter()
            .any(|endpoint| match endpoint {
                Endpoint::Name(name) => name.host == host,
                Endpoint::Url(url) => url.server().host == host,
            })
    }

    /// The problem if this node has a URL that it may not publish.
    pub(crate) fn url_problem(self) -> Option<Problem> {
        let has_url = self
            .node
            .peering
            .own_endpoints
            .iter()
            .flatten()
            .any(|it| matches!(it, Endpoint::Url(_)));
        (has_url && self.node.membership.is_public()).then_some(Problem::StreamUrlNeedsInvite)
    }

    /// The endpoints for an invite or a link: ours, then those of members that answer or relay
    /// enrolments. One of them is a URL if there is any, because some networks allow nothing else.
    pub(crate) fn invite_endpoints(self) -> Vec<Endpoint> {
        let mut ranked = vec![];
        for node in self.endpoint_owners() {
            let Some(claims) = self
                .node
                .members()
                .credentials(&node)
                .filter(|it| may_admit(it))
            else {
                continue;
            };

            let is_other = node != self.node.identity.node();
            let is_absent = !self
                .node
                .transport
                .peers
                .get(&node)
                .is_some_and(Peer::is_connected);
            // Members take turns, so that one of them cannot fill the invite.
            for (turn, endpoint) in self.endpoints_of(node).into_iter().enumerate() {
                ranked.push(((is_other, is_absent, turn, claims.precedence()), endpoint));
            }
        }

        ranked.sort();
        let first_url = ranked
            .iter()
            .position(|(_, endpoint)| matches!(endpoint, Endpoint::Url(_)));
        if let Some(position) = first_url.filter(|position| *position >= ENDPOINTS_MAX) {
            ranked.swap(ENDPOINTS_MAX - 1, position);
        }

        ranked
            .into_iter()
            .map(|(_, endpoint)| endpoint)
            .take(ENDPOINTS_MAX)
            .collect()
    }

    fn endpoint_owners(self) -> impl Iterator<Item = NodeId> + 'a {
        owners(&self.node.directory, self.node.members())
    }

    fn endpoints_of(self, node: NodeId) -> Vec<Endpoint> {
        published_by(node, &self.node.directory, self.node.members())
    }
}
