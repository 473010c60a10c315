//! The number by which the sans-IO code and the sockets' owner refer to a UDP socket. It is never
//! sent.

/// One of our UDP socket pairs; the socket of the matching address family is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SocketId(pub u16);

impl SocketId {
    /// The ids of the sockets on combined uplinks: for each of them one for IPv4, then one for
    /// IPv6.
    pub const UPLINKS: std::ops::Range<u16> = 0xfe00..0xff00;
    /// The ids of the sockets on the main port of single addresses.
    pub const ADDRESSES: std::ops::Range<u16> = 0xff00..0xff40;
    /// The same for addresses on a backup uplink: one whose route to the internet the system does
    /// not prefer.
    pub const BACKUPS: std::ops::Range<u16> = 0xff40..0xff80;

    /// The sockets on the node's own port. They carry all traffic, unless a hole punch succeeded
    /// from another socket.
    pub const MAIN: Self = Self(0);
    /// The sockets on a separate port, used to test whether peers can be dialled.
    pub const TEST: Self = Self(1);

    /// The socket on the uplink with this number, which must be below 128.
    #[must_use]
    pub fn uplink(number: u8, is_ipv6: bool) -> Self {
        Self(Self::UPLINKS.start + 2 * u16::from(number) + u16::from(is_ipv6))
    }

    /// Whether this socket is on an uplink that the owner combines with others.
    #[must_use]
    pub fn is_uplink(self) -> bool {
        Self::UPLINKS.contains(&self.0)
    }

    /// Whether this socket is on a backup uplink.
    #[must_use]
    pub fn is_backup(self) -> bool {
        Self::BACKUPS.contains(&self.0)
    }

    /// Whether it is on a combined uplink, and of the family of this address.
    #[must_use]
    pub fn is_uplink_to(self, address: std::net::IpAddr) -> bool {
        self.is_uplink() && self.0 % 2 == u16::from(address.is_ipv6())
    }
}
