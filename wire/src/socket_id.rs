//! The number by which the sans-IO code and the sockets' owner refer to a UDP socket. It is never sent.

/// One of our UDP socket pairs; the socket of the matching address family is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SocketId(pub u16);

impl SocketId {
    /// The sockets on the node's own port. They carry all traffic, unless a hole punch succeeded from another socket.
    pub const MAIN: Self = Self(0);
    /// The sockets on a separate port, used to test whether peers can be dialled.
    pub const TEST: Self = Self(1);
}
