//! Endpoints: publishes the DNS names and URLs of this node, and reads those of other members.

use crate::commands::{PeeringCommands, PeeringQueries};
use crate::limits::discovery::MEMBER_NAMES_MAX;
use directory::Directory;
use membership::Members;
use nat::Source;
use problem::Problem;
use std::net::SocketAddr;
use std::time::Instant;
use wire::endpoint::ENDPOINTS_MAX;
use wire::record::{Content, Key};
use wire::{Candidate, Endpoint, HostPort, Kind, NodeId, StreamUrl};

impl PeeringCommands<'_> {
    /// Sets the DNS names and URLs under which this node can be reached, the preferred one first.
    /// Only the first [`ENDPOINTS_MAX`] are published, and none of a public member.
    pub fn handle_endpoints(&mut self, mut endpoints: Vec<Endpoint>) {
        endpoints.truncate(ENDPOINTS_MAX);
        self.parts.own_endpoints = Some(endpoints);
        self.publish_endpoints();
    }

    /// Sets the addresses of a member's DNS names. They get no more datagrams than any address that
    /// it announces.
    pub fn handle_resolved(&mut self, node: NodeId, addresses: &[SocketAddr], now: Instant) {
        let is_usable = |candidate: &Candidate| {
            let address = candidate.socket_address();
            !address.ip().is_loopback()
                && !self.view.routing.is_inside(address, self.view.members())
        };
        let candidates: Vec<Candidate> = addresses
            .iter()
            .copied()
            .filter_map(Candidate::new)
            .filter(is_usable)
            .collect();

        let is_isolated = self.queries().is_isolated();
        let Some(peer) = self.transport.peers.get_mut(&node) else {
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
    pub fn publish_endpoints(&mut self) {
        let node = self.view.own();
        let Some(endpoints) = self.parts.own_endpoints.clone() else {
            return;
        };
        if self.view.membership.must_be_invited().is_ok()
            && self.queries().endpoints_of(node) != endpoints
        {
            self.transport.publish(
                Content::Endpoints { node, endpoints },
                Key::only(Kind::Endpoints, node),
            );
        }
    }
}

impl<'a> PeeringQueries<'a> {
    /// The endpoints of the other members, each member's preferred one first. They are unverified
    /// claims.
    pub fn endpoints(self) -> impl Iterator<Item = (NodeId, Endpoint)> + 'a {
        let others = self
            .view
            .members()
            .endpoint_owners(self.view.directory.registry())
            .filter(move |node| *node != self.view.own());
        others.flat_map(move |node| {
            self.endpoints_of(node)
                .into_iter()
                .map(move |endpoint| (node, endpoint))
        })
    }

    /// Whether this node has a DNS name or a URL.
    pub(crate) fn has_endpoints(self) -> bool {
        self.parts.own_endpoints.iter().any(|it| !it.is_empty())
    }

    /// The DNS names to resolve now: those of the members that we need and do not reach. An
    /// isolated node needs any.
    #[must_use]
    pub fn names_of_missing_peers(self) -> Vec<(NodeId, HostPort)> {
        if self.view.membership.is_revoked() {
            return vec![];
        }

        let is_isolated = self.is_isolated();
        let is_needed = |node: &NodeId| {
            self.transport
                .peers
                .get(node)
                .is_some_and(|peer| is_isolated || peer.is_missing())
        };

        let mut all = vec![];
        for node in self
            .view
            .members()
            .endpoint_owners(self.view.directory.registry())
            .filter(is_needed)
        {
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
    #[must_use]
    pub fn url_problem(self) -> Option<Problem> {
        let has_url = self
            .parts
            .own_endpoints
            .iter()
            .flatten()
            .any(|it| matches!(it, Endpoint::Url(_)));
        (has_url && self.view.membership.is_public()).then_some(Problem::StreamUrlNeedsInvite)
    }

    fn endpoints_of(self, node: NodeId) -> Vec<Endpoint> {
        let registry = self.view.directory.registry();
        self.view.members().endpoints_of(node, registry)
    }
}

/// The URLs of all members, including ours. They are unverified claims.
pub(crate) fn urls(directory: &Directory, members: &Members) -> Vec<(NodeId, StreamUrl)> {
    let mut urls = vec![];
    for node in members.endpoint_owners(directory.registry()) {
        for endpoint in members.endpoints_of(node, directory.registry()) {
            if let Endpoint::Url(url) = endpoint {
                urls.push((node, url));
            }
        }
    }
    urls
}

/// The members that claim this URL.
pub(crate) fn owners_of(url: &StreamUrl, directory: &Directory, members: &Members) -> Vec<NodeId> {
    urls(directory, members)
        .into_iter()
        .filter(|(_, other)| other == url)
        .map(|(node, _)| node)
        .collect()
}
