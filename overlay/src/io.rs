//! Peering's requests to the operating system.

use crate::stream_address::StreamAddress;
use dht::session::Request as DhtRequest;
use nat::{Remote, SocketId};
use std::time::Duration;
use wire::NodeId;
use wire::icmp::Unreachable;

/// One action on a socket, a stream or the interface.
pub enum Io {
    /// Send a datagram.
    Transmit {
        /// Destination.
        remote: Remote,
        /// UDP payload.
        bytes: Vec<u8>,
        /// IP time to live, if it has to be short.
        ttl: Option<u8>,
    },
    /// Send an unfragmented UDP datagram, to measure the path MTU. If the host knows that it is too
    /// long, call [`crate::PeeringCommands::handle_refused`].
    TransmitWhole {
        /// Destination.
        remote: Remote,
        /// UDP payload.
        bytes: Vec<u8>,
        /// The peer whose path is measured.
        node: NodeId,
        /// The token of the probe.
        token: u64,
    },
    /// Set the MTU of the interface, in bytes.
    InterfaceMtu(u16),
    /// Open a TCP stream to this address, then call
    /// [`crate::PeeringCommands::handle_stream_opened`].
    Dial(StreamAddress),
    /// Close a stream that another node opened.
    CloseStream(u32),
    /// Open UDP sockets on any free ports, with consecutive ids.
    OpenSockets {
        /// Id of the first socket.
        first: SocketId,
        /// Number of sockets.
        count: u16,
    },
    /// Close these sockets. Ignore ids that were never opened.
    CloseSockets {
        /// Id of the first socket.
        first: SocketId,
        /// Number of sockets.
        count: u16,
    },
    /// Send this datagram to the multicast group on the host's local networks.
    Beacon(Vec<u8>),
    /// Send a request to the DHT, and pass its results to [`crate::PeeringCommands::handle_dht`].
    Dht(DhtRequest),
    /// Run these packets through the fast path again, because there is a session now.
    Release(Vec<Vec<u8>>),
    /// Tell the local sender that this packet cannot be delivered.
    Unreachable {
        packet: Vec<u8>,
        reason: Unreachable,
    },
    /// An overlay ping has finished.
    PingDone {
        /// From [`crate::PeeringCommands::ping`].
        ticket: u64,
        /// Round trip and remote address of the path; `None` if no answer arrived in time.
        outcome: Option<(Duration, Remote)>,
    },
}
