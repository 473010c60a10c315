//! Session handshakes.
//!
//! * `initiator` sends initiations, and consumes responses and cookie replies.
//! * `responder` consumes initiations and sends responses.
//!
//! A message must never change the state before it has been verified completely.

pub(super) mod initiator;
pub(super) mod responder;

use crate::peers::Peers;
use wire::handshake::HandshakeRefusal;
use wire::{NodeId, Revisions};

/// Notes that we have no revision in common with a peer.
fn note_incompatible(node: NodeId, theirs: Revisions, peers: &mut Peers) {
    if let Some(peer) = peers.get_mut(&node) {
        peer.refusal = Some(HandshakeRefusal::Revision);
        peer.revisions = Some(theirs);
    }
}
