//! The decisions of an open network that need no Node: its settings, an admin's places, and a
//! member's uplinks.
//!
//! A machine that joins with the public link is a *public* member. Its credential is a short lease,
//! which it renews with another enrolment. It is *unlisted* unless its credential says otherwise:
//! it has no records, so only its admin and the nodes that it connects to ever learn of it. Joining
//! and leaving therefore cost other members nothing.

mod places;
mod settings;
mod uplinks;

pub use places::{Applicant, Grant, Places, StoredPlaces};
pub(crate) use settings::{ADMISSION, LIMIT, first_policy, pools};
pub use settings::{AdminAllocation, Settings};
pub use uplinks::Uplinks;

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
    pub(crate) fn of_remote(remote: Remote) -> Self {
        remote
            .address()
            .map_or(Self(0), |address| Self::of(address.ip()))
    }

    /// The number under which a member relays for a joiner: its prefix and its port.
    pub(crate) fn joiner_number(remote: Remote) -> u64 {
        Self::of_remote(remote).0 << 16
            | u64::from(remote.address().map_or(0, |address| address.port()))
    }

    pub(crate) fn of_joiner_number(number: u64) -> Self {
        Self(number >> 16)
    }

    pub(crate) fn wide(self) -> u64 {
        self.0 >> 16
    }
}
