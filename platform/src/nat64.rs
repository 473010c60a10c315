//! NAT64 (RFC 6052): reaches IPv4 addresses from a network that has only IPv6.
//!
//! The sockets of `udp` and `stream` translate at the last moment, and back at the first. All other
//! code sees the IPv4 address, so it **can never** pass a synthesised one on to other machines.
//! Like the routing table that it completes, the translation belongs to the machine, so all sockets
//! of the process share it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use ipnet::{IpNet, Ipv6Net};
use wire::address::{is_internet, is_private_range};

/// The name whose synthesised addresses reveal the prefix (RFC 7050).
pub const DISCOVERY_NAME: &str = "ipv4only.arpa.";
/// The real addresses of that name.
const DISCOVERY_ADDRESSES: [Ipv4Addr; 2] =
    [Ipv4Addr::new(192, 0, 0, 170), Ipv4Addr::new(192, 0, 0, 171)];
/// The lengths that a prefix can have (RFC 6052 section 2.2).
const PREFIX_LENGTHS: [u8; 6] = [96, 64, 56, 48, 40, 32];
/// The byte of an IPv6 address that the IPv4 address skips (RFC 6052 section 2.2).
const RESERVED_BYTE: usize = 8;
/// The well-known prefix. It must not represent private addresses (RFC 6052 section 3.1).
const WELL_KNOWN: Ipv6Net = Ipv6Net::new_assert(Ipv6Addr::new(0x64, 0xff9b, 0, 0, 0, 0, 0, 0), 96);
/// The range for a site's own translators (RFC 8215).
const LOCAL_USE: Ipv6Net = Ipv6Net::new_assert(Ipv6Addr::new(0x64, 0xff9b, 1, 0, 0, 0, 0, 0), 48);

static CURRENT: ArcSwapOption<Nat64> = ArcSwapOption::const_empty();

/// A translator, and the addresses that do not need it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Nat64 {
    prefix: Ipv6Net,
    direct: Vec<IpNet>,
}

impl Nat64 {
    /// Finds the prefix in the addresses of [`DISCOVERY_NAME`]. `None` if none of them is
    /// synthesised. `direct` are the networks that the machine has a route to, such as those of its
    /// containers.
    #[must_use]
    pub fn from_addresses(addresses: &[IpAddr], mut direct: Vec<IpNet>) -> Option<Self> {
        direct.retain(|network| network.addr().is_ipv4());
        // Servers rotate their answers, which must not look like a change.
        let prefix = addresses
            .iter()
            .filter_map(|address| prefix_of(*address))
            .min()?;
        Some(Self { prefix, direct })
    }

    fn translates(&self, ip: Ipv4Addr) -> bool {
        let ip = IpAddr::V4(ip);
        let is_in_reach =
            is_internet(ip) || (self.prefix != WELL_KNOWN && is_private_range(&ip.into()));
        is_in_reach && !self.direct.iter().any(|network| network.contains(&ip))
    }

    fn synthesise(&self, ip: Ipv4Addr) -> Option<Ipv6Addr> {
        self.translates(ip).then(|| embed(self.prefix, ip))
    }

    fn original(&self, ip: Ipv6Addr) -> Option<Ipv4Addr> {
        extract(self.prefix, ip).filter(|ip| self.translates(*ip))
    }
}

/// Sets the translator that all sockets use from now on. Returns whether it has changed.
pub fn set(nat64: Option<Nat64>) -> bool {
    let nat64 = nat64.map(Arc::new);
    CURRENT.swap(nat64.clone()) != nat64
}

/// The prefix in use, if any.
#[must_use]
pub fn prefix() -> Option<Ipv6Net> {
    CURRENT.load().as_ref().map(|nat64| nat64.prefix)
}

/// The address to which a socket must send to reach `remote`. Takes no lock.
#[must_use]
pub fn outbound(remote: SocketAddr) -> SocketAddr {
    let IpAddr::V4(ip) = remote.ip() else {
        return remote;
    };
    let synthesised = CURRENT
        .load()
        .as_ref()
        .and_then(|nat64| nat64.synthesise(ip));
    synthesised.map_or(remote, |ip| (ip, remote.port()).into())
}

/// The IPv4 address behind a synthesised one. Returns other addresses unchanged. Takes no lock.
#[must_use]
pub fn inbound(remote: SocketAddr) -> SocketAddr {
    let IpAddr::V6(ip) = remote.ip() else {
        return remote;
    };
    let original = CURRENT.load().as_ref().and_then(|nat64| nat64.original(ip));
    original.map_or(remote, |ip| (ip, remote.port()).into())
}

/// The IPv4 address that `ip` stands for, or else `ip` itself. `discovered` are the addresses of
/// [`DISCOVERY_NAME`]. Unlike [`inbound`], it also reveals addresses that a translator should
/// refuse, and applies to a machine with IPv4.
#[must_use]
pub fn unmask(discovered: &[IpAddr], ip: IpAddr) -> IpAddr {
    let IpAddr::V6(ipv6) = ip else { return ip };
    let prefixes = discovered.iter().filter_map(|address| prefix_of(*address));
    let mut prefixes = prefixes.chain([WELL_KNOWN]);
    // Translators ignore the bits after the IPv4 address (RFC 6052 section 2.2).
    let prefix = prefixes.find(|prefix| prefix.contains(&ipv6));
    prefix.map_or(ip, |prefix| embedded(prefix, ipv6).into())
}

/// The prefix of a synthesised address of [`DISCOVERY_NAME`], if a router can serve it.
fn prefix_of(address: IpAddr) -> Option<Ipv6Net> {
    let IpAddr::V6(ip) = address else { return None };
    let is_routed = is_internet(address)
        || ip.is_unique_local()
        || WELL_KNOWN.contains(&ip)
        || LOCAL_USE.contains(&ip);
    if !is_routed {
        return None;
    }

    let mut prefixes = PREFIX_LENGTHS
        .into_iter()
        .map(|length| Ipv6Net::new_assert(ip, length).trunc());
    let fits =
        |prefix: &Ipv6Net| extract(*prefix, ip).is_some_and(|ip| DISCOVERY_ADDRESSES.contains(&ip));
    prefixes.find(fits)
}

fn embed(prefix: Ipv6Net, ip: Ipv4Addr) -> Ipv6Addr {
    let mut bytes = prefix.addr().octets();
    for (position, byte) in positions(prefix).zip(ip.octets()) {
        bytes[position] = byte;
    }
    bytes.into()
}

/// The inverse of [`embed`].
fn extract(prefix: Ipv6Net, ip: Ipv6Addr) -> Option<Ipv4Addr> {
    let original = embedded(prefix, ip);
    (embed(prefix, original) == ip).then_some(original)
}

fn embedded(prefix: Ipv6Net, ip: Ipv6Addr) -> Ipv4Addr {
    let mut bytes = [0; 4];
    for (position, byte) in positions(prefix).zip(&mut bytes) {
        *byte = ip.octets()[position];
    }
    bytes.into()
}

/// The positions after the prefix that can hold a byte of the IPv4 address.
fn positions(prefix: Ipv6Net) -> impl Iterator<Item = usize> {
    (usize::from(prefix.prefix_len() / 8)..16).filter(|position| *position != RESERVED_BYTE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn discover(address: &str) -> Option<Nat64> {
        Nat64::from_addresses(
            &[address.parse().unwrap()],
            vec!["172.17.0.0/16".parse().unwrap()],
        )
    }

    #[test]
    fn discovers_and_uses_every_prefix_of_rfc_6052_section_2_4() {
        let ip = Ipv4Addr::new(192, 0, 2, 33);
        for (prefix, synthesised) in [
            ("2001:db8::/32", "2001:db8:c000:221::"),
            ("2001:db8:100::/40", "2001:db8:1c0:2:21::"),
            ("2001:db8:122::/48", "2001:db8:122:c000:2:2100::"),
            ("2001:db8:122:300::/56", "2001:db8:122:3c0:0:221::"),
            ("2001:db8:122:344::/64", "2001:db8:122:344:c0:2:2100:0"),
            ("2001:db8:122:344::/96", "2001:db8:122:344::192.0.2.33"),
            ("64:ff9b::/96", "64:ff9b::192.0.2.33"),
            // This prefix itself contains an address of the name.
            ("2001:db8:c000:aa::/96", "2001:db8:c000:aa::192.0.2.33"),
        ] {
            let prefix: Ipv6Net = prefix.parse().unwrap();
            let synthesised: Ipv6Addr = synthesised.parse().unwrap();
            for known in DISCOVERY_ADDRESSES {
                let nat64 = discover(&embed(prefix, known).to_string()).unwrap();
                assert_eq!(nat64.prefix, prefix);
                assert_eq!(nat64.synthesise(ip), Some(synthesised));
                assert_eq!(nat64.original(synthesised), Some(ip));
                assert_eq!(nat64.original("2001:db9::c000:221".parse().unwrap()), None);
            }
        }
    }

    #[test]
    fn other_answers_are_no_prefix() {
        for address in [
            "192.0.0.170",
            "::ffff:192.0.0.170",
            "fe80::c000:aa",
            "ff02::c000:aa",
            "2001:db8::1",
        ] {
            assert_eq!(discover(address), None, "{address}");
        }
    }

    #[test]
    fn only_a_sites_own_prefix_reaches_private_addresses_and_none_reaches_local_ones() {
        let well_known = discover("64:ff9b::c000:aa").unwrap();
        let own = discover("64:ff9b:1::c000:aa").unwrap();
        assert!(!well_known.translates(Ipv4Addr::new(10, 0, 0, 1)));
        assert!(own.translates(Ipv4Addr::new(10, 0, 0, 1)));
        for local in ["127.0.0.1", "169.254.0.1", "172.17.0.2", "224.0.0.1"] {
            let local = local.parse().unwrap();
            assert_eq!(own.synthesise(local), None);
            assert_eq!(
                own.original(embed(own.prefix, local)),
                None,
                "a sender must not pose as {local}"
            );
        }
    }
}
