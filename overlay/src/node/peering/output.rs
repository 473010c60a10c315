//! Requests from peering to the Node.

use crate::drops::DropReason;
use crate::node::Output;
use nat::Remote;
use wire::handshake::HandshakeRefusal;
use wire::record::LinkState;
use wire::{Chain, NodeId};

/// One action. Actions must be carried out in order, before the next input.
pub(crate) enum PeeringOutput {
    /// Pass this action to the environment of the Node.
    External(Output),
    /// Count a dropped datagram, message or packet.
    Dropped(DropReason),
    /// The workers' tables have changed.
    TablesChanged,
    /// Peers were added or removed, so the workers' routes have changed.
    RoutesChanged,
    /// Give the workers new tables before the next action.
    PublishTables,
    /// Let a worker try this packet again. It had outdated tables, or the peer's exit budget was used up.
    Retry {
        /// The peer that receives the packet.
        node: NodeId,
        /// The packet.
        packet: Vec<u8>,
    },
    /// A node has become a peer.
    Added(NodeId),
    /// A node is no longer a peer.
    Removed(NodeId),
    /// There is a new session with a peer.
    Established {
        /// The peer.
        node: NodeId,
        /// Its path, unless the session replaces another one on the same path.
        path: Option<Remote>,
        /// Whether the peer was not connected before.
        is_new: bool,
    },
    /// The workers can use the new session with this peer, so further messages may follow.
    Ready(NodeId),
    /// The primary path of a peer has changed.
    Moved(NodeId, Remote),
    /// A peer does not answer on its path.
    Suspect(NodeId),
    /// A peer no longer answers.
    Lost(NodeId),
    /// The session with a peer was closed.
    Disconnected(NodeId),
    /// A peer refuses sessions with us.
    RefusedBy(NodeId, HandshakeRefusal),
    /// A handshake has shown this credential.
    Credential(Box<Chain>),
    /// Another machine is running with our keys.
    Duplicate,
    /// The addresses that we advertise have changed.
    AddressesChanged,
    /// Publish our links.
    LinkState(LinkState),
    /// IPv6 was switched on or off on another node.
    Ipv6Changed,
}
