//! Mesh addresses, which are derived from ids; candidates, the underlay addresses of nodes; and classes of addresses.

mod class;

pub use class::{
    BlockSize, NOT_INTERNET, PRIVATE, is_internet, is_lan_range, is_local, is_private, is_private_range,
};

use crate::{GuestKey, NetworkId, NodeId};
use ipnet::Ipv6Net;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// The network's /48 prefix in the unique local address range (RFC 4193): `fd` and 40 bits of the network id.
#[must_use]
pub fn ipv6_prefix(network: &NetworkId) -> Ipv6Net {
    let mut octets = [0; 16];
    octets[0] = 0xfd;
    octets[1..6].copy_from_slice(&network.0[..5]);
    Ipv6Net::new(octets.into(), 48).expect("48 is a valid length")
}

/// A node's IPv6 mesh address: the network's prefix and 80 bits of a hash of the network id and the node id.
#[must_use]
pub fn ipv6_address(network: &NetworkId, node: &NodeId) -> Ipv6Addr {
    mesh_address(network, &[b"hopmesh ipv6 address", &network.0, &node.0])
}

/// A guest's IPv6 mesh address: the network's prefix and 80 bits of a hash that covers the host's IPv6 address and the
/// guest's WireGuard key.
///
/// No member can therefore give its guest the address of another node or guest. If a host's keys are replaced, it keeps
/// its IPv6 address, and so do its guests.
#[must_use]
pub fn guest_ipv6_address(network: &NetworkId, host: Ipv6Addr, key: &GuestKey) -> Ipv6Addr {
    mesh_address(network, &[b"hopmesh guest ipv6 address", &network.0, &host.octets(), &key.0])
}

fn mesh_address(network: &NetworkId, hashed: &[&[u8]]) -> Ipv6Addr {
    let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
    hashed.iter().for_each(|part| hash.update(part));
    let mut octets = ipv6_prefix(network).addr().octets();
    octets[6..].copy_from_slice(&hash.finish().as_ref()[..10]);
    octets.into()
}

/// An underlay IP address and UDP port where a node may be reached (a candidate in RFC 8445).
///
/// An IPv4-mapped IPv6 address is converted to IPv4.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Candidate(SocketAddr);

impl Candidate {
    /// Creates a candidate. Returns `None` if no node can be reached there: unspecified, multicast and broadcast
    /// addresses, port 0, and link-local IPv6 addresses, which need an interface.
    #[must_use]
    pub fn new(address: SocketAddr) -> Option<Self> {
        let ip = address.ip().to_canonical();
        let dialled = match ip {
            IpAddr::V4(ip) => !(ip.is_unspecified() || ip.is_multicast() || ip.is_broadcast()),
            IpAddr::V6(ip) => !(ip.is_unspecified() || ip.is_multicast() || ip.is_unicast_link_local()),
        };
        (dialled && address.port() != 0).then(|| Self(SocketAddr::new(ip, address.port())))
    }

    /// The address to send to.
    #[must_use]
    pub fn socket_address(&self) -> SocketAddr {
        self.0
    }
}

impl fmt::Display for Candidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Candidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<C> minicbor::Encode<C> for Candidate {
    fn encode<W: minicbor::encode::Write>(
        &self,
        e: &mut minicbor::Encoder<W>,
        _: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        let mut bytes = [0; 18];
        let length = match self.0.ip() {
            IpAddr::V4(ip) => {
                bytes[..4].copy_from_slice(&ip.octets());
                4
            }
            IpAddr::V6(ip) => {
                bytes[..16].copy_from_slice(&ip.octets());
                16
            }
        };
        bytes[length..length + 2].copy_from_slice(&self.0.port().to_be_bytes());
        e.bytes(&bytes[..length + 2])?.ok()
    }
}

impl<'b, C> minicbor::Decode<'b, C> for Candidate {
    fn decode(d: &mut minicbor::Decoder<'b>, _: &mut C) -> Result<Self, minicbor::decode::Error> {
        let address = match d.bytes()? {
            [a, b, c, d, p, q] => {
                SocketAddr::new(Ipv4Addr::new(*a, *b, *c, *d).into(), u16::from_be_bytes([*p, *q]))
            }
            bytes => {
                let bytes: [u8; 18] = bytes
                    .try_into()
                    .map_err(|_| minicbor::decode::Error::message("wrong length of address"))?;
                let (ip, port) = bytes.split_at(16);
                let ip: [u8; 16] = ip.try_into().expect("the slice has 16 bytes");
                SocketAddr::new(Ipv6Addr::from(ip).into(), u16::from_be_bytes([port[0], port[1]]))
            }
        };
        Self::new(address).ok_or_else(|| minicbor::decode::Error::message("no address to dial"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cbor;

    #[test]
    fn mesh_addresses_lie_in_the_networks_prefix_and_differ() {
        let network = NetworkId([7; 16]);
        let a = ipv6_address(&network, &NodeId([1; 32]));
        let b = ipv6_address(&network, &NodeId([2; 32]));
        assert_ne!(a, b);
        assert!(ipv6_prefix(&network).contains(&a));
        assert_ne!(a, ipv6_address(&NetworkId([8; 16]), &NodeId([1; 32])));
        assert_eq!(ipv6_prefix(&network).to_string(), "fd07:707:707::/48");
    }

    #[test]
    fn only_dialable_addresses_are_candidates() {
        for good in ["192.0.2.1:1", "[2001:db8::1]:65535", "127.0.0.1:9"] {
            let candidate = Candidate::new(good.parse().unwrap()).unwrap();
            assert_eq!(cbor::decode::<Candidate>(&cbor::encode(&candidate)), Ok(candidate));
        }
        for bad in [
            "0.0.0.0:1",
            "192.0.2.1:0",
            "224.0.0.1:5",
            "255.255.255.255:5",
            "[::]:5",
            "[ff02::1]:5",
            "[fe80::1]:5",
        ] {
            assert_eq!(Candidate::new(bad.parse().unwrap()), None, "{bad}");
        }
        let mapped = Candidate::new("[::ffff:192.0.2.1]:7".parse().unwrap()).unwrap();
        assert_eq!(mapped.to_string(), "192.0.2.1:7");
        let mapped_bytes = cbor::encode(&minicbor::bytes::ByteVec::from(
            [&[0; 10][..], &[0xff, 0xff, 192, 0, 2, 1], &[0, 7]].concat(),
        ));
        assert!(cbor::decode::<Candidate>(&mapped_bytes).is_err(), "a mapped address is not canonical");
    }
}
