//! Endpoints: publishes the DNS names and URLs of this node, and reads those of other members.

use super::Node;
use crate::members::may_admit;
use crate::peer::Peer;
use std::time::Instant;
use wire::endpoint::ENDPOINTS_MAX;
use wire::record::{Content, Key};
use wire::{Endpoint, Kind, NodeId};

impl Node {
    /// Sets the DNS names and URLs under which this node can be reached, the preferred one first. Only the first
    /// [`ENDPOINTS_MAX`] are published, and none of a public member.
    pub fn handle_endpoints(&mut self, mut endpoints: Vec<Endpoint>, now: Instant) {
        endpoints.truncate(ENDPOINTS_MAX);
        self.own_endpoints = Some(endpoints);
        self.publish_endpoints(now);
    }

    /// The endpoints of the other members, each member's preferred one first. They are unverified claims.
    pub fn endpoints(&self) -> impl Iterator<Item = (NodeId, Endpoint)> + '_ {
        let others = self.endpoint_owners().filter(|node| *node != self.identity.node());
        others.flat_map(|node| self.endpoints_of(node).into_iter().map(move |endpoint| (node, endpoint)))
    }

    /// Publishes our endpoints if the record has others. A missing record counts as an empty one.
    pub(super) fn publish_endpoints(&mut self, now: Instant) {
        let node = self.identity.node();
        let Some(endpoints) = self.own_endpoints.clone() else { return };
        if self.must_be_invited().is_ok() && self.endpoints_of(node) != endpoints {
            self.publish_record(&Content::Endpoints { node, endpoints }, &key_of_endpoints(node), None, now);
        }
    }

    /// The endpoints for an invite or a link: ours, then those of members that answer or relay enrolments. One of them
    /// is a URL if there is any, because some networks allow nothing else.
    pub(super) fn invite_endpoints(&self) -> Vec<Endpoint> {
        let mut ranked = vec![];
        for node in self.endpoint_owners() {
            let Some(chain) = self.members().chain(&node).filter(|chain| may_admit(chain)) else { continue };
            let is_other = node != self.identity.node();
            let is_absent = !self.transport.peers.get(&node).is_some_and(Peer::is_connected);
            // Members take turns, so that one of them cannot fill the invite.
            for (turn, endpoint) in self.endpoints_of(node).into_iter().enumerate() {
                ranked.push(((is_other, is_absent, turn, chain.claims().precedence()), endpoint));
            }
        }
        ranked.sort();
        let first_url = ranked.iter().position(|(_, endpoint)| matches!(endpoint, Endpoint::Url(_)));
        if let Some(position) = first_url.filter(|position| *position >= ENDPOINTS_MAX) {
            ranked.swap(ENDPOINTS_MAX - 1, position);
        }
        ranked.into_iter().map(|(_, endpoint)| endpoint).take(ENDPOINTS_MAX).collect()
    }

    /// The members that have a record of endpoints.
    fn endpoint_owners(&self) -> impl Iterator<Item = NodeId> + '_ {
        let owners = self.directory.registry().of_kind(Kind::Endpoints).map(|record| record.body().owner);
        owners.filter(|node| self.members().credentials(node).is_some())
    }

    fn endpoints_of(&self, node: NodeId) -> Vec<Endpoint> {
        let record = self.directory.registry().get(&key_of_endpoints(node));
        match record.and_then(|record| record.content(&self.members().id()).ok()) {
            Some(Content::Endpoints { endpoints, .. }) => endpoints,
            _ => vec![],
        }
    }
}

fn key_of_endpoints(owner: NodeId) -> Key {
    Key { kind: Kind::Endpoints, owner, name: String::new() }
}
