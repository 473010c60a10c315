//! The transport and address by which a node is reached.

use std::fmt;
use std::net::SocketAddr;
use wire::{Candidate, SocketId};

/// The far end of a path and its transport.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Remote {
    /// Directly over UDP.
    Udp {
        /// Our socket.
        socket: SocketId,
        /// The peer's address.
        address: SocketAddr,
    },
    /// Over the TCP connection with this number, which carries datagrams.
    Stream(u32),
    /// Through hops, over the circuit with this local label.
    Circuit(u64),
}

impl Remote {
    /// UDP from the main socket.
    #[must_use]
    pub fn udp(address: SocketAddr) -> Self {
        Self::Udp {
            socket: SocketId::MAIN,
            address,
        }
    }

    /// The UDP address; `None` for other transports.
    #[must_use]
    pub fn address(&self) -> Option<SocketAddr> {
        match self {
            Self::Udp { address, .. } => Some(*address),
            Self::Stream(_) | Self::Circuit(_) => None,
        }
    }

    /// The label of a circuit; `None` for other transports.
    #[must_use]
    pub fn label(&self) -> Option<u64> {
        if let Self::Circuit(label) = self {
            Some(*label)
        } else {
            None
        }
    }

    /// The UDP address as a candidate that others may dial.
    #[must_use]
    pub fn candidate(&self) -> Option<Candidate> {
        self.address().and_then(Candidate::new)
    }

    /// Preference: of two working paths, the one with the higher rank is used.
    pub(crate) fn rank(&self) -> u8 {
        match self {
            Self::Circuit(_) => 0,
            Self::Udp { .. } if self.is_backup() => 1,
            Self::Stream(_) => 2,
            Self::Udp { .. } => 3,
        }
    }

    /// Whether the path leaves through an uplink that the system does not prefer.
    #[must_use]
    pub fn is_backup(&self) -> bool {
        matches!(self, Self::Udp { socket, .. } if socket.is_backup())
    }

    /// Whether the path uses no hops.
    #[must_use]
    pub fn is_direct(&self) -> bool {
        matches!(self, Self::Udp { .. } | Self::Stream(_))
    }
}

impl From<SocketAddr> for Remote {
    fn from(address: SocketAddr) -> Self {
        Self::udp(address)
    }
}

impl fmt::Display for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Udp { address, .. } => address.fmt(f),
            Self::Stream(number) => write!(f, "stream {number}"),
            Self::Circuit(label) => write!(f, "circuit {label:016x}"),
        }
    }
}
