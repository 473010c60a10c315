//! Chooses a network's IPv4 range and allocates the nodes' addresses in it.
//!
//! This module does no I/O: the caller passes the host's routes and a seed. A machine may join
//! several networks, and their founders do not coordinate. The seed makes it unlikely that two
//! networks choose the same range.

use crate::Taken;
use ipnet::{IpNet, Ipv4Net};
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use wire::SplitMix64;

/// Shortest prefix that counts as an obstacle. Shorter routes are catch-alls: `0.0.0.0/0`, or the
/// two halves of it that a VPN installs. They overlap everything, and any range of ours is more
/// specific.
const ROUTE_LENGTH_MIN: u8 = 8;

/// Second octets of 10.0.0.0/8 that other software or home routers often use: cloud networks (0, 1,
/// 128, 132), OpenVPN (8), WireGuard tutorials (6, 7, 9, 66), offices (10, 20, 50, 100), Kubernetes
/// and related software (32, 42, 43, 85, 88, 96, 152, 217, 233, 244), Docker Swarm (255).
const POPULAR_10: [u8; 27] = [
    0, 1, 2, 5, 6, 7, 8, 9, 10, 20, 32, 42, 43, 50, 66, 85, 88, 96, 100, 128, 132, 152, 200, 217,
    233, 244, 255,
];
/// Second octets of 172.16.0.0/12 in common use: offices (16), Docker (17–21), the AWS default
/// (31).
const POPULAR_172: [u8; 7] = [16, 17, 18, 19, 20, 21, 31];
/// Third octets of 192.168.0.0/16 in common use: home routers, phone hotspots (42, 43), virtual
/// machines (56, 122), Windows connection sharing (137).
const POPULAR_192: [u8; 22] = [
    0, 1, 2, 3, 4, 8, 10, 11, 15, 20, 30, 31, 42, 43, 49, 50, 56, 86, 88, 100, 122, 137,
];

/// Every candidate range overlaps a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "every private IPv4 range overlaps a route of this machine: set `ipv4_range` in the \
     configuration to an unused range"
)]
pub struct RangeError;

/// Why no address, or not the requested one, can be allocated. The variants contain the requested
/// address and the network's range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The requested address is outside the network's range.
    #[error("{0} is not in this network's range {1}: choose an address inside it")]
    OutsideRange(Ipv4Addr, Ipv4Net),
    /// The requested address is the network or broadcast address of the range.
    #[error("{0} is the network or broadcast address of {1}: choose one between them")]
    Reserved(Ipv4Addr, Ipv4Net),
    /// The requested address is already allocated.
    #[error("{0} is taken: choose another address in {1}")]
    Taken(Ipv4Addr, Ipv4Net),
    /// The range has no free address.
    #[error("{0} has no free address: revoke a node that is no longer needed")]
    Full(Ipv4Net),
}

/// Chooses an IPv4 range for a new network that overlaps none of this machine's `routes`.
///
/// Candidates are 10.x.0.0/16, then 172.16–31.0.0/16, then 192.168.x.0/24, each group in an order
/// that depends on `seed`. Ranges that other software or home routers often use come last.
/// 100.64.0.0/10 is never used: it belongs to carrier-grade NAT (RFC 6598) and other overlays use
/// it. Catch-all routes (shorter than /8) and IPv6 routes are ignored.
///
/// # Errors
/// [`RangeError`] if every candidate overlaps a route.
pub fn choose_ipv4_range(routes: &[IpNet], seed: u64) -> Result<Ipv4Net, RangeError> {
    candidates(seed)
        .into_iter()
        .find(|range| !overlaps(routes, *range))
        .ok_or(RangeError)
}

/// Like [`choose_ipv4_range`], for an open network: a /12 in 10.0.0.0/8 with as few popular ranges
/// as possible, or an ordinary range if none is free.
///
/// # Errors
/// [`RangeError`] if every candidate overlaps a route.
pub fn choose_large_ipv4_range(routes: &[IpNet], seed: u64) -> Result<Ipv4Net, RangeError> {
    let popular = |range: &Ipv4Net| {
        POPULAR_10
            .iter()
            .filter(|x| range.contains(&Ipv4Addr::new(10, **x, 0, 0)))
            .count()
    };
    let all = shuffled(&mut SplitMix64::new(seed), 0..=15, |x| {
        (Ipv4Addr::new(10, x << 4, 0, 0), 12)
    });
    let best = all
        .into_iter()
        .filter(|range| !overlaps(routes, *range))
        .min_by_key(popular);
    best.map_or_else(|| choose_ipv4_range(routes, seed), Ok)
}

/// Whether a range overlaps any of these routes, except catch-alls.
fn overlaps(routes: &[IpNet], range: Ipv4Net) -> bool {
    routes.iter().any(|route| match route {
        IpNet::V4(route) if route.prefix_len() >= ROUTE_LENGTH_MIN => {
            route.contains(&range) || range.contains(route)
        }
        IpNet::V4(_) | IpNet::V6(_) => false,
    })
}

/// All candidate ranges in order of preference.
fn candidates(seed: u64) -> Vec<Ipv4Net> {
    let mut random = SplitMix64::new(seed);
    let tens = shuffled(&mut random, 0..=255, |x| (Ipv4Addr::new(10, x, 0, 0), 16));
    let middle = shuffled(&mut random, 16..=31, |x| (Ipv4Addr::new(172, x, 0, 0), 16));
    let small = shuffled(&mut random, 0..=255, |x| {
        (Ipv4Addr::new(192, 168, x, 0), 24)
    });
    let (popular, rare): (Vec<_>, Vec<_>) = [tens, middle, small]
        .concat()
        .into_iter()
        .partition(|range| is_popular(*range));
    [rare, popular].concat()
}

fn is_popular(range: Ipv4Net) -> bool {
    match range.addr().octets() {
        [10, x, ..] => POPULAR_10.contains(&x),
        [172, x, ..] => POPULAR_172.contains(&x),
        [_, _, x, _] => POPULAR_192.contains(&x),
    }
}

/// One range per octet, in random order.
fn shuffled(
    random: &mut SplitMix64,
    octets: RangeInclusive<u8>,
    range: impl Fn(u8) -> (Ipv4Addr, u8),
) -> Vec<Ipv4Net> {
    let mut keyed: Vec<_> = octets.map(|octet| (random.draw(), range(octet))).collect();
    keyed.sort_unstable();
    let net =
        |(_, (address, length))| Ipv4Net::new(address, length).expect("the lengths are at most 24");
    keyed.into_iter().map(net).collect()
}

/// Allocates a node's address in the network's range: the requested one, or else the lowest free
/// one.
///
/// Addresses in guest blocks are taken. The network and broadcast addresses are reserved, except in
/// a /31 or /32, which have none (RFC 3021).
///
/// # Errors
/// [`AddressError`], whose text names the range and a solution.
pub fn allocate_ipv4(
    range: Ipv4Net,
    taken: &Taken,
    requested: Option<Ipv4Addr>,
) -> Result<Ipv4Addr, AddressError> {
    let range = range.trunc();
    let Some(address) = requested else {
        return range
            .hosts()
            .find(|address| !taken.holds(address))
            .ok_or(AddressError::Full(range));
    };
    if !range.contains(&address) {
        return Err(AddressError::OutsideRange(address, range));
    }
    if !is_host(range, address) {
        return Err(AddressError::Reserved(address, range));
    }
    if taken.holds(&address) {
        return Err(AddressError::Taken(address, range));
    }
    Ok(address)
}

/// Allocates a free address at a place in the range that depends on `seed`, so that an address that
/// has become free is rarely the next one to be used. The search begins in the third quarter: other
/// nodes get the lowest addresses, and guests the highest.
///
/// # Errors
/// [`AddressError::Full`].
pub fn allocate_scattered_ipv4(
    range: Ipv4Net,
    taken: &Taken,
    seed: u32,
) -> Result<Ipv4Addr, AddressError> {
    let range = range.trunc();
    let quarter = range.hostmask().to_bits() / 4 + 1;
    let start = range.network().to_bits() | (2 * quarter + seed % quarter);
    let above = (start..range.broadcast().to_bits()).map(Ipv4Addr::from_bits);
    above
        .chain(range.hosts())
        .find(|address| !taken.holds(address))
        .ok_or(AddressError::Full(range))
}

/// Whether a node can use this address of the range: not the first or last one, except in a /31 or
/// /32 (RFC 3021).
#[must_use]
pub fn is_host(range: Ipv4Net, address: Ipv4Addr) -> bool {
    let is_edge = address == range.network() || address == range.broadcast();
    range.contains(&address) && !(is_edge && range.prefix_len() < 31)
}

#[cfg(test)]
mod tests;
