//! The changes of state that a node reports to its caller.

use ipnet::IpNet;
use nat::Remote;
use std::net::IpAddr;
use wire::{Name, NodeId};

/// A state change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A peer is connected, through this path.
    Connected(NodeId, Name, Remote),
    /// The primary path of a peer has changed.
    Moved(NodeId, Name, Remote),
    /// The peer no longer answers.
    Lost(NodeId, Name),
    /// The peer announced that it is shutting down.
    Closed(NodeId, Name),
    /// A node was enrolled with an invite of ours.
    Enrolled(NodeId, Name),
    /// A node is no longer a member.
    Revoked(NodeId, Name),
    /// The addresses of all suspended devices and removed guests, after a change of these.
    Blocked(Vec<IpNet>),
    /// The lease of an ephemeral member has ended.
    Vanished(NodeId, Name),
    /// The network secret of this epoch is in use.
    Epoch(u32),
    /// This node was revoked.
    SelfRevoked,
    /// This node is a member again, because its revocation was lifted or has become void.
    SelfReinstated,
    /// A peer refuses sessions with us.
    RefusedBy(Name, wire::handshake::HandshakeRefusal),
    /// A node was given another address.
    Reissued(NodeId, Name, IpAddr),
    /// Packets for a subnet now go to this router.
    Routed(IpNet, NodeId, Name),
    /// Packets for the internet now go to this exit, although the owner's choice is the same.
    ExitChanged(NodeId, Name),
    /// A service name that we publish under belongs to another node, so our instances are ignored.
    NameLost(Name, NodeId, Name),
    /// Such a name now belongs to us.
    NameWon(Name),
    /// This name has a new certificate; see `CertificatesQueries::certificate`.
    Certified(Name),
}
