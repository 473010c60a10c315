//! Which records about members and invites a node holds.

use ledger::Standing;
use registry::Registry;
use wire::record::{Content, Key};
use wire::{Admission, Candidate, Chain, Endpoint, Kind, NodeId};

use super::{Members, has_lease_ended};
use crate::limits::PENDING_JOINS_MAX;
use crate::members::invites::is_remembered;

impl Members {
    /// The members that have a record of endpoints.
    pub fn endpoint_owners<'a>(&'a self, registry: &'a Registry) -> impl Iterator<Item = NodeId> {
        let records = registry.of_kind(Kind::Endpoints);
        let owners = records.map(|record| record.body().owner);
        owners.filter(|node| self.credentials(node).is_some())
    }

    /// The DNS names and URLs that a node has published, the preferred one first.
    #[must_use]
    pub fn endpoints_of(&self, node: NodeId, registry: &Registry) -> Vec<Endpoint> {
        let record = registry.get(&Key::only(Kind::Endpoints, node));
        match record.and_then(|record| record.content(&self.id()).ok()) {
            Some(Content::Endpoints { endpoints, .. }) => endpoints,
            _ => vec![],
        }
    }

    /// The addresses in a node's member record.
    #[must_use]
    pub(crate) fn recorded_candidates(&self, node: &NodeId, registry: &Registry) -> Vec<Candidate> {
        let record = registry.get(&Key::only(Kind::Member, *node));
        match record.map(|record| record.content(&self.id())) {
            Some(Ok(Content::Member { candidates, .. })) => candidates,
            _ => vec![],
        }
    }

    /// Whether we hold a record. A lease ends by our own clock. Other records are forgotten by the
    /// network time, or peers would offer them to us again and again.
    pub fn keeps(&self, content: &Content, system_s: u64, network_s: u64) -> bool {
        if let Content::InviteNote { note, .. } = content {
            let invite = self.ledger.verdict().invites.get(&note.invite);
            return invite.is_some_and(|invite| is_remembered(invite, network_s));
        }
        let Content::Member { chain, .. } = content else {
            return true;
        };
        let claims = chain.claims();
        claims.roles.admission != Admission::Unlisted
            && !has_lease_ended(claims, system_s)
            && self.keeps_member_record(self.best(chain))
    }

    /// Whether we hold the member record of a node with this credential. No limit applies to the
    /// number of nodes that a former admin or the holder of an invite can invent.
    pub fn keeps_member_record(&self, chain: &Chain) -> bool {
        let node = chain.claims().node;
        match self.ledger.standing(&node, Some(chain)) {
            _ if node == self.own_id() => true,
            Standing::Member | Standing::Suspended | Standing::Leased => true,
            // An admin may still approve one that its invite has no use for.
            Standing::Pending(invite) => self.rank(chain, invite) < PENDING_JOINS_MAX,
            Standing::Undecided => !chain.is_provisional(),
            Standing::Refused => false,
        }
    }
}
