//! Protocol revisions: which one to use with each peer.

use super::{Context, Peering};
use crate::peer::Peer;
use wire::handshake::{HandshakeRefusal, InitiationPayload};
use wire::{Chain, NodeId, Revision, Revisions};

impl Peering {
    /// The protocol revisions that this node speaks.
    pub(in crate::node) fn revisions(&self) -> Revisions {
        self.handshakes.revisions
    }

    /// The revision of the session with a peer; the first one if there is no session.
    pub(super) fn revision_with(&self, node: &NodeId) -> Revision {
        self.peers.get(node).and_then(Peer::revision).unwrap_or(Revision::FIRST)
    }

    /// The revision for a session that a peer has requested, or the reason to refuse it.
    pub(super) fn agree(
        &mut self,
        asked: &InitiationPayload,
        shown: &Chain,
        context: &Context<'_>,
    ) -> Result<Revision, HandshakeRefusal> {
        if let Some(refusal) = context.membership.refusal(shown, context.unix_s, context.system_s) {
            return Err(refusal);
        }
        if let Some(revision) = self.handshakes.revisions.common(asked.revisions) {
            return Ok(revision);
        }
        let node = shown.claims().node;
        if let Some(peer) = self.peers.get_mut(&node) {
            // Otherwise a replayed initiation would report an outdated revision of the peer.
            peer.highest_timestamp = asked.timestamp;
        }
        self.note_apart(node, asked.revisions);
        Err(HandshakeRefusal::Revision)
    }

    /// Notes that we have no revision in common with a peer.
    pub(super) fn note_apart(&mut self, node: NodeId, theirs: Revisions) {
        if let Some(peer) = self.peers.get_mut(&node) {
            (peer.refusal, peer.revisions) = (Some(HandshakeRefusal::Revision), Some(theirs));
        }
    }
}
