//! The behaviour of a node's NAT in the terms of RFC 4787, as nodes describe it to each other.

use minicbor::{Decode, Encode};

/// The parts of the remote address that a NAT mapping or filter depends on (RFC 4787, sections 4.1
/// and 5).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
#[cbor(index_only)]
pub enum Dependence {
    /// Not known yet.
    #[default]
    #[n(0)]
    Unknown,
    /// The same for all remote addresses.
    #[n(1)]
    EndpointIndependent,
    /// Different for each remote address.
    #[n(2)]
    AddressDependent,
    /// Different for each remote address and port.
    #[n(3)]
    AddressAndPortDependent,
}

/// How a NAT allocates external ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub enum Ports {
    /// Not known yet.
    #[default]
    #[n(0)]
    Unknown,
    /// The port of the internal socket, if it is free.
    #[n(1)]
    Preserved,
    /// A different port that remains the same for this socket.
    #[n(2)]
    Fixed,
    /// Consecutive ports.
    #[n(3)]
    Sequential {
        /// The difference between two allocations; often 1 or 2, negative if the NAT counts down.
        #[n(0)]
        step: i16,
    },
    /// Random ports in a limited range.
    #[n(4)]
    Block {
        /// The lowest port of the range.
        #[n(0)]
        first: u16,
        /// The highest port of the range.
        #[n(1)]
        last: u16,
    },
    /// Random ports.
    #[n(5)]
    Random,
}

/// The observed behaviour of the NAT or firewall in front of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub struct NatProfile {
    /// Whether the node's public address differs from its own addresses.
    #[n(0)]
    pub translates: bool,
    /// The mapping behaviour.
    #[n(1)]
    pub mapping: Dependence,
    /// The filtering behaviour for inbound packets.
    #[n(2)]
    pub filtering: Dependence,
    /// How external ports are allocated.
    #[n(3)]
    pub ports: Ports,
}

impl NatProfile {
    /// Whether the node is behind a NAT, or does not know yet.
    #[must_use]
    pub fn may_translate(&self) -> bool {
        self.translates || self.mapping == Dependence::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cbor;

    #[test]
    fn profiles_round_trip() {
        let ports = [
            Ports::Unknown,
            Ports::Preserved,
            Ports::Fixed,
            Ports::Sequential { step: -2 },
            Ports::Block {
                first: 1,
                last: u16::MAX,
            },
            Ports::Random,
        ];
        for ports in ports {
            let profile = NatProfile {
                translates: true,
                mapping: Dependence::AddressDependent,
                filtering: Dependence::AddressAndPortDependent,
                ports,
            };
            assert_eq!(cbor::decode(&cbor::encode(&profile)), Ok(profile));
        }
    }
}
