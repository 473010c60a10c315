//! Mesh addresses, which are derived from ids; candidates, the underlay addresses of nodes; and
//! classes of addresses.

mod class;

pub use class::{
    BlockSize, NOT_INTERNET, PRIVATE, is_internet, is_lan_range, is_local, is_private,
    is_private_range,
};

use crate::secret::sha256;
use crate::{GuestKey, NetworkId, NodeId};
use ipnet::{IpNet, Ipv6Net};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// The network's /48 prefix in the unique local address range (RFC 4193): `fd` and 40 bits of the
/// network id.
#[must_use]
pub fn ipv6_prefix(network: &NetworkId) -> Ipv6Net {
    let mut octets = [0; 16];
    octets[0] = 0xfd;
    octets[1..6].copy_from_slice(&network.0[..5]);
    Ipv6Net::new(octets.into(), 48).expect("48 is a valid length")
}

/// A node's IPv6 mesh address: the network's prefix and 80 bits of a hash of the network id and the
/// node id.
#[must_use]
pub fn ipv6_address(network: &NetworkId, node: &NodeId) -> Ipv6Addr {
    mesh_address(network, &[b"hopmesh ipv6 address", &network.0, &node.0])
}

/// A guest's IPv6 mesh address: the network's prefix and 80 bits of a hash that covers the host's
/// IPv6 address and the guest's WireGuard key.
///
/// No member can therefore give its guest the address of another node or guest. If a host's keys
/// are replaced, it keeps its IPv6 address, and so do its guests.
#[must_use]
pub fn guest_ipv6_address(network: &NetworkId, host: Ipv6Addr, key: &GuestKey) -> Ipv6Addr {
    mesh_address(
        network,
        &[
            b"hopmesh guest ipv6 address",
            &network.0,
            &host.octets(),
            &key.0,
        ],
    )
}

fn mesh_address(network: &NetworkId, hashed: &[&[u8]]) -> Ipv6Addr {
    let mut octets = ipv6_prefix(network).addr().octets();
    octets[6..].copy_from_slice(&sha256::<10>(hashed));
    octets.into()
}

/// An underlay IP address and UDP port where a node may be reached (a candidate in RFC 8445).
///
/// An IPv4-mapped IPv6 address is converted to IPv4.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Debug, derive_more::Display,
)]
#[debug("{_0}")]
pub struct Candidate(SocketAddr);

impl Candidate {
    /// Creates a candidate. Returns `None` if no node can be reached there: unspecified, multicast
    /// and broadcast addresses, port 0, and link-local IPv6 addresses, which need an interface.
    #[must_use]
    pub fn new(address: SocketAddr) -> Option<Self> {
        let ip = address.ip().to_canonical();
        let is_dialable = match ip {
            IpAddr::V4(ip) => !(ip.is_unspecified() || ip.is_multicast() || ip.is_broadcast()),
            IpAddr::V6(ip) => {
                !(ip.is_unspecified() || ip.is_multicast() || ip.is_unicast_link_local())
            }
        };
        (is_dialable && address.port() != 0).then(|| Self(SocketAddr::new(ip, address.port())))
    }

    /// Parses 4 or 16 bytes of IP address, followed by 2 bytes of port. BEP 5 and BEP 32 use the
    /// same form.
    pub(crate) fn from_compact(bytes: &[u8]) -> Option<Self> {
        let (ip, port) = bytes.split_last_chunk()?;
        Self::new(SocketAddr::new(parse_ip(ip)?, u16::from_be_bytes(*port)))
    }

    /// The address to send to.
    #[must_use]
    pub fn socket_address(&self) -> SocketAddr {
        self.0
    }

    /// Whether this is an IPv4 address that is routed on the internet.
    #[must_use]
    pub fn is_public_ipv4(&self) -> bool {
        self.0.is_ipv4() && is_internet(self.0.ip())
    }
}

impl<C> minicbor::Encode<C> for Candidate {
    fn encode<W: minicbor::encode::Write>(
        &self,
        e: &mut minicbor::Encoder<W>,
        _: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        e.bytes(&ip_with_suffix(self.0.ip(), &self.0.port().to_be_bytes()))?
            .ok()
    }
}

impl<'b, C> minicbor::Decode<'b, C> for Candidate {
    fn decode(d: &mut minicbor::Decoder<'b>, _: &mut C) -> Result<Self, minicbor::decode::Error> {
        Self::from_compact(d.bytes()?)
            .ok_or_else(|| minicbor::decode::Error::message("no address to dial"))
    }
}

/// Encodes a prefix as the bytes of its address, followed by its length.
/// The encoding of a prefix: the bytes of its address, and then its length.
#[must_use]
pub fn prefix_bytes(prefix: &IpNet) -> Vec<u8> {
    ip_with_suffix(prefix.addr(), &[prefix.prefix_len()])
}

/// Parses the output of [`prefix_bytes`].
#[must_use]
pub fn parse_prefix(bytes: &[u8]) -> Option<IpNet> {
    let (length, ip) = bytes.split_last()?;
    IpNet::new(parse_ip(ip)?, *length).ok()
}

fn ip_with_suffix(ip: IpAddr, suffix: &[u8]) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => [&ip.octets(), suffix].concat(),
        IpAddr::V6(ip) => [&ip.octets(), suffix].concat(),
    }
}

fn parse_ip(octets: &[u8]) -> Option<IpAddr> {
    let ipv4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    ipv4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from))
        .ok()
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
            assert_eq!(
                cbor::decode::<Candidate>(&cbor::encode(&candidate)),
                Ok(candidate)
            );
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
        assert!(
            cbor::decode::<Candidate>(&mapped_bytes).is_err(),
            "a mapped address is not canonical"
        );
    }
}
