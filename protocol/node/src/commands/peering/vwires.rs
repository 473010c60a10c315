//! The public functions for virtual wires. Paths and permissions change only with an
//! [`crate::Output::Publish`].

use crate::commands::peering::{PeeringCommands, PeeringQueries};
use fastpath::{VwireEnd, VwirePath};
use policy::files;
use std::time::Instant;
use wire::NodeId;

impl PeeringCommands<'_> {
    /// Opens an end, whose packets leave through [`fastpath::Port::Vwire`] with this number, and keeps
    /// a session with its peer. Returns false if its address is in use with that peer.
    pub fn open_vwire(&mut self, end: &VwireEnd, port: u32, now: Instant) -> bool {
        self.node.tables.outdate();
        if self.node.peering.vwires.ends_with(&end.peer).is_none() {
            self.node.peering.connections.handle_change(now);
        }
        self.node.add_peer(end.peer, now);
        self.node.transport.peers.need_connection(&end.peer, now);
        self.node.peering.vwires.open(end, port)
    }

    /// Closes an end.
    pub fn close_vwire(&mut self, end: &VwireEnd) {
        self.node.tables.outdate();
        self.node.peering.vwires.close(end);
    }
}

impl PeeringQueries<'_> {
    /// The path of wires to a node. `None` unless both nodes are members.
    #[must_use]
    pub fn vwire_path(self, peer: &NodeId) -> Option<VwirePath> {
        if self.node.membership.is_revoked() {
            return None;
        }
        let claims = self.node.membership.members().credentials(peer)?;

        let name = claims.name.clone();
        if *peer == self.node.identity.node() {
            return Some(VwirePath {
                name,
                is_ready: true,
                mtu: None,
            });
        }

        let peer = self.node.transport.peers.get(peer);
        let is_ready = peer.is_some_and(|peer| self.node.transport.can_send(peer));
        let assumed = || self.node.peering.roster.assumed_mtu();
        let mtu = peer.map_or_else(assumed, |peer| peer.path_mtu.mtu());
        Some(VwirePath {
            name,
            is_ready,
            mtu: Some(mtu.length),
        })
    }

    /// Whether the access policy allows a wire. `None` while the policy, the peer's credential or
    /// an answer of a Rego document is missing. The error is a sentence for the user.
    #[must_use]
    pub fn check_vwire(self, end: &VwireEnd, service: &str) -> Option<Result<(), String>> {
        let own = self.node.identity.node();
        let (client, endpoint) = if end.address.is_endpoint() {
            (end.peer, own)
        } else {
            (own, end.peer)
        };
        let mut verdict = Some(Ok(()));
        for (node, action) in [(client, "wire"), (endpoint, "offer")] {
            match self.is_granted(node, action, service) {
                Some(true) => {}
                Some(false) => {
                    let name = self.node.name_of(&node);
                    return Some(Err(format!(
                        "the access policy does not grant {action}:{service} to {name}: add a \
                         rule with `hopmesh policy edit`"
                    )));
                }
                None => verdict = None,
            }
        }
        verdict
    }

    /// Whether any user of a node has a grant. The program that opens wires distinguishes the
    /// users.
    fn is_granted(self, node: NodeId, action: &str, service: &str) -> Option<bool> {
        let files = self.node.access().policy().files.as_ref()?;
        if self.node.access().policy().document.allows_all() {
            return Some(true);
        }
        self.node.membership.members().credentials(&node)?;
        let table = self.node.access.table()?;
        let Some(at) = table.position_of(node) else {
            return Some(false);
        };
        let is_granted = table
            .grants(at)
            .iter()
            .any(|grant| grant.allows(action, service, grant.uid));
        (is_granted || table.has_rego_grants(at) || !files::may_grant(files)).then_some(is_granted)
    }
}
