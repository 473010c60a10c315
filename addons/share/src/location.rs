//! The addresses at which an owner is reachable. A link has those from its creation, and a record
//! in the DHT has the current ones.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use sdk::is_internet;

use crate::limits::{ADDRESSES_MAX, PORT};
use crate::link::derive;
use crate::message::take;

/// The addresses at which an owner is reachable. They never include mesh addresses or addresses in
/// the owner's LAN.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Location {
    /// The agent's local port, to which visitors in the same LAN broadcast.
    pub(crate) port: u16,
    /// Addresses without a NAT.
    pub(crate) direct: Vec<SocketAddr>,
    /// Addresses at the owner's NAT, which need punching.
    pub(crate) reflexive: Vec<SocketAddr>,
    pub(crate) gateways: Vec<SocketAddr>,
    /// Nodes of the owner's DHT.
    pub(crate) nodes: Vec<SocketAddr>,
}

/// The content of a share's record in the DHT.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Record {
    Located(Location),
    Stopped,
}

impl Location {
    /// Removes the addresses that lead to other programs on this machine or in its LAN.
    pub(crate) fn restrict(&mut self) {
        self.port = PORT;
        for addresses in [
            &mut self.direct,
            &mut self.reflexive,
            &mut self.gateways,
            &mut self.nodes,
        ] {
            addresses.retain(|address| is_internet(address.ip()));
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = self.port.to_be_bytes().to_vec();
        for (role, addresses) in
            (0..).zip([&self.direct, &self.reflexive, &self.gateways, &self.nodes])
        {
            for address in addresses.iter().take(ADDRESSES_MAX) {
                bytes.push(2 * role + u8::from(address.is_ipv6()));
                match address.ip() {
                    IpAddr::V4(ip) => bytes.extend(ip.octets()),
                    IpAddr::V6(ip) => bytes.extend(ip.octets()),
                }
                bytes.extend(address.port().to_be_bytes());
            }
        }
        bytes
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let rest = &mut bytes;
        let port = u16::from_be_bytes(take(rest)?);
        let mut roles = <[Vec<_>; 4]>::default();
        while let Some([tag]) = take(rest) {
            let ip = if tag & 1 == 0 {
                IpAddr::from(take::<4>(rest)?)
            } else {
                take::<16>(rest)?.into()
            };
            let address = SocketAddr::new(ip, u16::from_be_bytes(take(rest)?));
            if let Some(role) = roles
                .get_mut(usize::from(tag / 2))
                .filter(|role| role.len() < ADDRESSES_MAX)
            {
                role.push(address);
            }
        }
        let [direct, reflexive, gateways, nodes] = roles;
        Some(Self {
            port,
            direct,
            reflexive,
            gateways,
            nodes,
        })
    }
}

impl Record {
    /// The BEP 44 salt for the share with this secret.
    pub(crate) fn salt(secret: &[u8; 16]) -> [u8; 16] {
        derive(secret, b"salt")
    }

    /// Encrypts the record for the holders of the link.
    pub(crate) fn seal(&self, secret: &[u8; 16]) -> Vec<u8> {
        let mut bytes = match self {
            Self::Located(location) => location.encode(),
            Self::Stopped => vec![],
        };
        let nonce = sdk::random();
        cipher(secret)
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::empty(),
                &mut bytes,
            )
            .expect("a record is far below the cipher's maximum");
        [&nonce[..], &bytes].concat()
    }

    pub(crate) fn open(secret: &[u8; 16], mut sealed: Vec<u8>) -> Option<Self> {
        let (nonce, bytes) = sealed.split_first_chunk_mut()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let bytes = cipher(secret)
            .open_in_place(nonce, Aad::empty(), bytes)
            .ok()?;
        if bytes.is_empty() {
            Some(Self::Stopped)
        } else {
            Location::decode(bytes).map(Self::Located)
        }
    }
}

fn cipher(secret: &[u8; 16]) -> LessSafeKey {
    let key = UnboundKey::new(&CHACHA20_POLY1305, &derive::<32>(secret, b"location"));
    LessSafeKey::new(key.expect("the key has 32 bytes"))
}

/// The source addresses of this machine's default routes, if they are public. IPv4 is first.
pub(crate) fn public_ips() -> Vec<IpAddr> {
    // Connecting a UDP socket selects a route, and sends nothing.
    let source = |(local, remote)| {
        let socket = UdpSocket::bind(local).ok()?;
        socket
            .connect(remote)
            .and_then(|()| socket.local_addr())
            .ok()
            .map(|address| address.ip())
    };
    let routes = [
        ("0.0.0.0:0", "203.0.113.1:9"),
        ("[::]:0", "[2001:db8:ffff::1]:9"),
    ];
    routes
        .into_iter()
        .filter_map(source)
        .filter(|&ip| is_internet(ip) && !is_in_mesh(ip))
        .collect()
}

/// Whether `ip` is this machine's address in a Hopmesh network. With an exit, that address is the
/// source of all traffic, so a gateway or DHT node on the exit reports it.
pub(crate) fn is_in_mesh(ip: IpAddr) -> bool {
    let has_ip = |entry: &InterfaceAddress| {
        let v4 = entry
            .address
            .as_ref()
            .and_then(|it| it.as_sockaddr_in())
            .map(|it| IpAddr::V4(it.ip()));
        let v6 = entry
            .address
            .as_ref()
            .and_then(|it| it.as_sockaddr_in6())
            .map(|it| IpAddr::V6(it.ip()));
        v4.or(v6) == Some(ip)
    };
    // The node sets this interface alias. The interface name is only a default.
    let is_mesh = |name: &str| {
        let alias = std::fs::read_to_string(format!("/sys/class/net/{name}/ifalias"));
        name.starts_with("hm-") || alias.is_ok_and(|alias| alias.starts_with("hopmesh"))
    };
    getifaddrs().is_ok_and(|all| {
        all.filter(has_ip)
            .any(|entry| is_mesh(&entry.interface_name))
    })
}

/// Whether `gateway` may make us send to `address`. A host on the internet must not direct us into
/// a local network.
pub(crate) fn may_refer(gateway: SocketAddr, address: SocketAddr) -> bool {
    is_internet(address.ip()) || !is_internet(gateway.ip())
}
