//! The kinds of NATs and firewalls that the network namespaces of `netns-tests` provide, with their
//! behaviour.

use std::time::Duration;
use wire::{Dependence, NatProfile, Ports};

/// Lifetime of a flow with traffic in only one direction, as in Linux.
pub const UNREPLIED_LIFETIME: Duration = Duration::from_secs(30);
/// Lifetime of a flow with traffic in both directions, as in Linux.
pub const REPLIED_LIFETIME: Duration = Duration::from_secs(120);
/// Number of ports that a carrier assigns to one customer of [`Kind::SymBlock512`].
const BLOCK: u16 = 512;
/// Lowest port of that block. The value is arbitrary.
const BLOCK_FIRST: u16 = 10240;

/// The kind of NAT or firewall between a home and the internet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// No NAT or firewall: machines have public addresses.
    Open,
    /// No translation. Only sockets that were contacted first can send datagrams in.
    Firewall,
    /// Endpoint-independent filtering: any socket can send datagrams to a mapping.
    FullCone,
    /// Like [`Kind::FullCone`], but the outer port differs from the inner one.
    FullConeX,
    /// Address-dependent filtering: only addresses that were contacted first can send datagrams in.
    AddrRestricted,
    /// Like [`Kind::AddrRestricted`], but the outer port differs from the inner one.
    AddrRestrictedX,
    /// Address- and port-dependent filtering: only sockets that were contacted first can send
    /// datagrams in.
    PortRestricted,
    /// Like [`Kind::PortRestricted`], but the outer port differs from the inner one.
    PortRestrictedX,
    /// A different random port for each remote socket.
    SymRandom,
    /// The next port in sequence for each remote socket.
    SymSeq,
    /// A different random port for each remote socket, from a block of 512.
    SymBlock512,
    /// A different port for each remote address.
    SymAddr,
    /// A different random port for each remote socket, with endpoint-independent filtering.
    SymEif,
    /// Like [`Kind::PortRestricted`], but the router accepts unsolicited datagrams for itself
    /// instead of forwarding them. Later flows to such a sender get a different port.
    LinuxOpenInput,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 14] = [
        Self::Open,
        Self::Firewall,
        Self::FullCone,
        Self::FullConeX,
        Self::AddrRestricted,
        Self::AddrRestrictedX,
        Self::PortRestricted,
        Self::PortRestrictedX,
        Self::SymRandom,
        Self::SymSeq,
        Self::SymBlock512,
        Self::SymAddr,
        Self::SymEif,
        Self::LinuxOpenInput,
    ];

    /// The profile that a node behind it would detect.
    #[must_use]
    pub fn profile(self) -> NatProfile {
        use Dependence::{AddressAndPortDependent, AddressDependent, EndpointIndependent};
        let nat = |mapping, filtering, ports| NatProfile {
            translates: true,
            mapping,
            filtering,
            ports,
        };
        let cone = |filtering, ports| nat(EndpointIndependent, filtering, ports);
        let symmetric = |ports| nat(AddressAndPortDependent, AddressAndPortDependent, ports);
        match self {
            Self::Open => NatProfile {
                translates: false,
                ..cone(EndpointIndependent, Ports::Preserved)
            },
            Self::Firewall => NatProfile {
                translates: false,
                ..cone(AddressAndPortDependent, Ports::Preserved)
            },
            Self::FullCone => cone(EndpointIndependent, Ports::Preserved),
            Self::FullConeX => cone(EndpointIndependent, Ports::Fixed),
            Self::AddrRestricted => cone(AddressDependent, Ports::Preserved),
            Self::AddrRestrictedX => cone(AddressDependent, Ports::Fixed),
            Self::PortRestricted | Self::LinuxOpenInput => {
                cone(AddressAndPortDependent, Ports::Preserved)
            }
            Self::PortRestrictedX => cone(AddressAndPortDependent, Ports::Fixed),
            Self::SymRandom => symmetric(Ports::Random),
            Self::SymSeq => symmetric(Ports::Sequential { step: 1 }),
            Self::SymBlock512 => symmetric(Ports::Block {
                first: BLOCK_FIRST,
                last: BLOCK_FIRST + (BLOCK - 1),
            }),
            Self::SymAddr => nat(AddressDependent, AddressDependent, Ports::Fixed),
            Self::SymEif => nat(AddressAndPortDependent, EndpointIndependent, Ports::Random),
        }
    }
}

/// The behaviour of one NAT. Scenarios can change the defaults of its [`Kind`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Behaviour {
    /// Mapping, filtering and ports.
    pub profile: NatProfile,
    /// Whether the router accepts unsolicited datagrams for itself, which then occupy the port of
    /// their flow.
    pub accepts_unsolicited: bool,
    /// Whether later flows of a socket get the port to which such a datagram has displaced one of
    /// them. Linux does that, because it reuses the latest mapping.
    pub reuses_displaced: bool,
    /// Whether machines behind it can reach each other through its outer address.
    pub hairpins: bool,
    /// Lifetime of a flow with traffic in only one direction.
    pub unreplied_lifetime: Duration,
    /// Lifetime of a flow with traffic in both directions.
    pub replied_lifetime: Duration,
}

impl From<Kind> for Behaviour {
    fn from(kind: Kind) -> Self {
        Self {
            profile: kind.profile(),
            accepts_unsolicited: kind == Kind::LinuxOpenInput,
            reuses_displaced: false,
            hairpins: false,
            unreplied_lifetime: UNREPLIED_LIFETIME,
            replied_lifetime: REPLIED_LIFETIME,
        }
    }
}

impl Behaviour {
    /// Sets the lifetime of all flows, whether or not they had replies.
    #[must_use]
    pub fn with_lifetime(self, lifetime: Duration) -> Self {
        Self {
            unreplied_lifetime: lifetime,
            replied_lifetime: lifetime,
            ..self
        }
    }
}
