//! The classes of IP addresses. No other code decides whether an address is public or private.
//!
//! Some addresses are in neither class, such as multicast and reserved ones. No class decides
//! whether a record or a datagram is valid, so nodes of different versions need not agree on them.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Private networks (RFC 1918) and unique local addresses (RFC 4193).
const SITES: [IpNet; 4] = [
    v4([10, 0, 0, 0], 8),
    v4([172, 16, 0, 0], 12),
    v4([192, 168, 0, 0], 16),
    v6(0xfc00, 7),
];
/// The inside of a carrier-grade NAT (RFC 6598).
const SHARED: IpNet = v4([100, 64, 0, 0], 10);
/// IPv4 link-local addresses (RFC 3927).
const LINK_LOCAL: IpNet = v4([169, 254, 0, 0], 16);

/// The address space that any network may use for itself (RFC 1918, RFC 6598, RFC 4193).
pub const PRIVATE: [IpNet; 5] = [SITES[0], SHARED, SITES[1], SITES[2], SITES[3]];

/// All ranges that are not routed on the internet (RFC 6890). The ranges for documentation are
/// missing, because test networks use them as their internet.
pub const NOT_INTERNET: [IpNet; 13] = [
    v4([0, 0, 0, 0], 8),
    SITES[0],
    SHARED,
    v4([127, 0, 0, 0], 8),
    LINK_LOCAL,
    SITES[1],
    // Protocol assignments.
    v4([192, 0, 0, 0], 24),
    SITES[2],
    // Benchmarks (RFC 2544).
    v4([198, 18, 0, 0], 15),
    // Multicast, reserved addresses and broadcast.
    v4([224, 0, 0, 0], 3),
    // Everything except 2000::/3, the only range for global unicast (RFC 4291 section 2.4).
    v6(0, 3),
    v6(0x4000, 2),
    v6(0x8000, 1),
];

/// Whether an address is public: it is routed on the internet. An IPv4-mapped IPv6 address is not.
#[must_use]
pub fn is_internet(address: IpAddr) -> bool {
    // An exit calls this for every packet, so it does not search `NOT_INTERNET`. A test compares
    // the two.
    match address {
        IpAddr::V4(ip) => !matches!(
            ip.octets(),
            [0 | 10 | 127 | 224.., ..]
                | [100, 64..128, ..]
                | [169, 254, ..]
                | [172, 16..32, ..]
                | [192, 0, 0, _]
                | [192, 168, ..]
                | [198, 18 | 19, ..]
        ),
        IpAddr::V6(ip) => ip.octets()[0] >> 5 == 1,
    }
}

/// Whether an address belongs to a host that is on our side of any NAT to the internet: in a
/// private range ([`is_private_range`]), on the same IPv4 link (RFC 3927), or on this machine.
#[must_use]
pub fn is_private(address: IpAddr) -> bool {
    address.is_loopback() || LINK_LOCAL.contains(&address) || is_private_range(&address.into())
}

/// Whether an address is on this machine or can be on its LAN. Unlike [`is_private`], this excludes
/// the inside of a carrier-grade NAT, because a home router translates addresses on the way there.
#[must_use]
pub fn is_local(address: IpAddr) -> bool {
    address.is_loopback() || is_lan_range(&address.into())
}

/// Whether a range lies in [`PRIVATE`].
#[must_use]
pub fn is_private_range(range: &IpNet) -> bool {
    PRIVATE.iter().any(|private| private.contains(range))
}

/// Whether a range can be a LAN (RFC 1918, RFC 3927, RFC 4193). The inside of a carrier-grade NAT
/// cannot: the carrier's other customers are there.
#[must_use]
pub fn is_lan_range(range: &IpNet) -> bool {
    LINK_LOCAL.contains(range) || SITES.iter().any(|site| site.contains(range))
}

/// The prefix lengths at which addresses count as one, for a limit or a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockSize {
    ipv4: u8,
    ipv6: u8,
}

impl BlockSize {
    /// One host or one home behind a NAT: an IPv4 address, or the /64 from which an IPv6 host picks
    /// its addresses.
    pub const HOST: Self = Self::new(32, 64);
    /// One subscriber of a provider: an IPv4 address or an IPv6 /56 (RFC 6177).
    pub const SUBSCRIBER: Self = Self::new(32, 56);
    /// All addresses of one victim or one attacker, roughly: an IPv4 /24 or an IPv6 /56.
    pub const SITE: Self = Self::new(24, 56);
    /// Hosts that are probably on the same network segment: an IPv4 /24 or an IPv6 /64.
    pub const SEGMENT: Self = Self::new(24, 64);

    /// Creates a size from the two prefix lengths, in bits.
    ///
    /// # Panics
    /// If a length is 0 or longer than an address.
    #[must_use]
    pub const fn new(ipv4: u8, ipv6: u8) -> Self {
        assert!(matches!((ipv4, ipv6), (1..=32, 1..=128)));
        Self { ipv4, ipv6 }
    }

    /// The first address of the block that contains `address`. An IPv4-mapped IPv6 address counts
    /// as IPv4.
    #[must_use]
    pub fn block_of(self, address: IpAddr) -> IpAddr {
        match address.to_canonical() {
            IpAddr::V4(ip) => {
                Ipv4Addr::from_bits(ip.to_bits() & u32::MAX << (32 - self.ipv4)).into()
            }
            IpAddr::V6(ip) => {
                Ipv6Addr::from_bits(ip.to_bits() & u128::MAX << (128 - self.ipv6)).into()
            }
        }
    }
}

const fn v4([a, b, c, d]: [u8; 4], length: u8) -> IpNet {
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(a, b, c, d), length))
}

const fn v6(first: u16, length: u8) -> IpNet {
    IpNet::V6(Ipv6Net::new_assert(
        Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, 0),
        length,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn local_and_special_addresses_are_not_the_internet() {
        for far in [
            "1.1.1.1",
            "100.63.0.1",
            "100.128.0.1",
            "172.32.0.1",
            "198.20.0.1",
            "223.255.255.1",
        ] {
            assert!(is_internet(far.parse().unwrap()), "{far}");
        }
        for near in [
            "0.1.2.3",
            "10.1.2.3",
            "100.64.0.1",
            "100.127.0.1",
            "127.0.0.1",
            "169.254.169.254",
            "172.16.0.1",
            "192.0.0.9",
            "192.168.0.1",
            "198.18.0.1",
            "198.19.0.1",
            "224.0.0.251",
            "240.0.0.1",
            "255.255.255.255",
        ] {
            assert!(!is_internet(near.parse().unwrap()), "{near}");
        }
        assert!(
            is_internet("2606:4700::1".parse().unwrap()) && is_internet("3fff::1".parse().unwrap())
        );
        for near in [
            "::1",
            "::",
            "fe80::1",
            "fd00::1",
            "ff02::fb",
            "64:ff9b::1",
            "::ffff:1.1.1.1",
        ] {
            assert!(!is_internet(near.parse().unwrap()), "{near}");
        }
    }

    #[test]
    fn the_list_of_ranges_agrees_with_the_check() {
        let ipv4 =
            (0..=u16::MAX).flat_map(|high| [0, 0xff, 0x100].map(|low| u32::from(high) << 16 | low));
        let ipv6 = (0..=u8::MAX).map(|high| Ipv6Addr::from_bits(u128::from(high) << 120));
        for address in ipv4
            .map(|bits| IpAddr::V4(bits.into()))
            .chain(ipv6.map(IpAddr::V6))
        {
            let is_listed = NOT_INTERNET.iter().any(|range| range.contains(&address));
            assert_eq!(is_internet(address), !is_listed, "{address}");
        }
    }

    #[test]
    fn private_addresses_include_the_inside_of_a_carrier_grade_nat() {
        for private in [
            "10.0.0.1",
            "100.64.0.1",
            "100.127.255.255",
            "127.0.0.1",
            "169.254.1.1",
            "fd00::1",
            "::1",
        ] {
            assert!(is_private(ip(private)), "{private}");
        }
        for other in [
            "100.63.0.1",
            "100.128.0.1",
            "172.32.0.1",
            "198.18.0.1",
            "224.0.0.1",
            "2001:db8::1",
        ] {
            assert!(!is_private(ip(other)), "{other}");
        }
    }

    #[test]
    fn a_carriers_range_is_private_but_not_a_lan() {
        for (range, private, lan) in [
            ("192.168.1.0/24", true, true),
            ("fd00::/8", true, true),
            ("100.64.0.0/16", true, false),
            ("169.254.0.0/16", false, true),
            ("10.0.0.0/7", false, false),
        ] {
            let parsed = range.parse().unwrap();
            assert_eq!(
                (is_private_range(&parsed), is_lan_range(&parsed)),
                (private, lan),
                "{range}"
            );
        }
    }

    #[test]
    fn a_block_keeps_the_prefix_of_its_family() {
        for (size, address, block) in [
            (BlockSize::HOST, "::ffff:192.0.2.9", "192.0.2.9"),
            (BlockSize::HOST, "2001:db8:1:1ff:5::1", "2001:db8:1:1ff::"),
            (
                BlockSize::SUBSCRIBER,
                "2001:db8:1:1ff:5::1",
                "2001:db8:1:100::",
            ),
            (BlockSize::SITE, "192.0.2.9", "192.0.2.0"),
        ] {
            assert_eq!(size.block_of(ip(address)), ip(block));
        }
    }
}
