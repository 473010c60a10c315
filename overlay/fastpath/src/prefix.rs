//! The network that a joiner comes from. Limits on enrolments apply to each.

use minicbor::{Decode, Encode};
use nat::Remote;
use std::net::IpAddr;

/// The IPv4 /24 or IPv6 /48 of a joiner, in 48 bits. The first 32 of them identify its /16 or /32.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct Prefix(#[n(0)] u64);

impl Prefix {
    /// The prefix of an address.
    #[must_use]
    pub fn of(ip: IpAddr) -> Self {
        Self(match ip.to_canonical() {
            IpAddr::V4(ip) => u64::from(ip.to_bits() >> 8 << 8),
            IpAddr::V6(ip) => (ip.to_bits() >> 80) as u64,
        })
    }

    /// All streams share one prefix, because the Node does not know their addresses.
    pub fn of_remote(remote: Remote) -> Self {
        remote
            .address()
            .map_or(Self(0), |address| Self::of(address.ip()))
    }

    /// The number under which a member relays for a joiner: its prefix and its port.
    pub fn joiner_number(remote: Remote) -> u64 {
        Self::of_remote(remote).0 << 16
            | u64::from(remote.address().map_or(0, |address| address.port()))
    }

    /// The prefix in a [`Self::joiner_number`].
    pub fn of_joiner_number(number: u64) -> Self {
        Self(number >> 16)
    }

    /// The /16 or /32 that contains it.
    pub fn wide(self) -> u64 {
        self.0 >> 16
    }
}
