//! The protections that outlast a node, until its machine leaves the network.

use std::net::IpAddr;

use ipnet::IpNet;
use minicbor::{Decode, Encode};

/// Keeps packets for the mesh from the default route, and closed ports closed, while the node is
/// stopped. It never blocks an attached network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Fence {
    /// Name of the network.
    #[n(0)]
    pub network: String,
    /// The network's own prefixes.
    #[cbor(n(1), with = "prefixes")]
    pub ranges: Vec<IpNet>,
    /// The approved subnets.
    #[cbor(n(2), with = "prefixes")]
    pub subnets: Vec<IpNet>,
    /// The machine's name servers within these prefixes.
    #[n(3)]
    pub name_servers: Vec<IpAddr>,
    /// The ports that are closed, also while the node runs.
    #[n(4)]
    pub closed_ports: Vec<ClosedPort>,
    /// The prefixes of the machine's containers, to which those ports may lead.
    #[cbor(n(5), with = "prefixes")]
    pub containers: Vec<IpNet>,
}

/// The TCP port of a server that believes our proxy about its callers. No other machine may reach
/// it, and no local user but `users`.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ClosedPort {
    #[n(0)]
    pub port: u16,
    /// User IDs; never empty.
    #[n(1)]
    pub users: Vec<u32>,
    /// Whether the port at the mesh addresses leads to our proxy, and so stays open there.
    #[n(2)]
    pub has_proxy: bool,
    /// The addresses at which the port belongs to another user's server, and so stays open.
    #[n(3)]
    pub other_servers: Vec<IpAddr>,
}

/// The changes that stay on the machine when a node has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// The [`Fence`] and the routing table, because the node is about to start again.
    Restart,
    /// The [`Fence`]. If the machine refuses that, the routing table stays instead.
    Stop,
    /// None, except for a fence that is in place: see [`super::Host::open_fence`].
    Release,
}

/// Stores prefixes as text.
mod prefixes {
    use ipnet::IpNet;
    use minicbor::decode::{Decoder, Error as DecodeError};
    use minicbor::encode::{Encoder, Error as EncodeError, Write};

    pub(super) fn encode<C, W: Write>(
        prefixes: &[IpNet],
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), EncodeError<W::Error>> {
        let texts = Vec::from_iter(prefixes.iter().map(IpNet::to_string));
        encoder.encode(texts)?.ok()
    }

    pub(super) fn decode<C>(
        decoder: &mut Decoder<'_>,
        _: &mut C,
    ) -> Result<Vec<IpNet>, DecodeError> {
        let texts: Vec<&str> = decoder.decode()?;
        let parse = |text: &str| text.parse().map_err(DecodeError::message);
        texts.into_iter().map(parse).collect()
    }
}
