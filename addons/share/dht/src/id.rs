//! Positions in the DHT, and how they are tied to addresses (BEP 42).

use std::net::{Ipv4Addr, SocketAddrV4};

use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY};

/// A node ID, an infohash or the target of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id(pub [u8; 20]);

impl Id {
    /// The SHA-1 hash of the concatenated parts.
    #[must_use]
    pub fn of(parts: &[&[u8]]) -> Self {
        let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
        parts.iter().for_each(|part| context.update(part));
        Self(context.finish().as_ref().try_into().expect("SHA-1 has 20 bytes"))
    }

    /// Another ID with the same first half, and therefore with the same closest nodes.
    pub(crate) fn sibling(self, label: &str, number: u64) -> Self {
        let mut sibling = Self::of(&[&self.0, label.as_bytes(), &number.to_be_bytes()]);
        sibling.0[..10].copy_from_slice(&self.0[..10]);
        sibling
    }

    /// The first 64 bits, which are enough to order nodes.
    pub(crate) fn prefix(self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = self.0;
        u64::from_be_bytes([a, b, c, d, e, f, g, h])
    }

    /// This ID with the first 21 bits that BEP 42 demands of a node at `ip`.
    pub(crate) fn bound_to(mut self, ip: Ipv4Addr) -> Self {
        let masked = (ip.to_bits() & 0x030f_3fff) | (u32::from(self.0[19] & 7) << 29);
        // CRC-32C of four bytes.
        let crc = !(0..32).fold(!masked.swap_bytes(), |crc, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78));
        let [a, b, c, _] = crc.to_be_bytes();
        [self.0[0], self.0[1], self.0[2]] = [a, b, (c & 0xf8) | (self.0[2] & 7)];
        self
    }
}

/// Orders nodes for one target. A node whose ID violates BEP 42 comes after all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    unbound: bool,
    distance: u64,
}

impl Rank {
    pub(crate) fn new(id: Id, node: SocketAddrV4, target: Id) -> Self {
        let unbound = is_public(node) && id.bound_to(*node.ip()) != id;
        Self { unbound, distance: id.prefix() ^ target.prefix() }
    }
}

/// Whether `address` can be a host on the internet.
#[must_use]
pub fn is_public(address: SocketAddrV4) -> bool {
    address.port() != 0 && wire::address::is_internet((*address.ip()).into())
}

/// Whether `node` may make us send to `address`. A node on the internet must not direct us into a local network.
pub(crate) fn may_refer(node: SocketAddrV4, address: SocketAddrV4) -> bool {
    is_public(address) || (is_unicast(address) && !is_public(node))
}

fn is_unicast(address: SocketAddrV4) -> bool {
    address.port() != 0 && (1..224).contains(&address.ip().octets()[0])
}

/// The unit of IP diversity: a /24 on the internet, and a single socket in a local network.
pub(crate) fn subnet(address: SocketAddrV4) -> (u32, u16) {
    let bits = address.ip().to_bits();
    if is_public(address) { (bits & !0xff, 0) } else { (bits, address.port()) }
}
