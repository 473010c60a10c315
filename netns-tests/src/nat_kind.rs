//! The kinds of routers, each defined by a file of nftables rules in `rules/`.
//!
//! In these files, `$W` is the router's WAN address, `$L` the prefix of its LAN, `$SEQUENCE` the
//! port list of a sequential NAT, `$SCATTERED` that of a NAT that hashes, and `300s` the lifetime
//! of idle mappings.

use std::net::Ipv4Addr;

/// How a router treats IPv4, named after its treatment of UDP: (mapping / filtering) in the terms
/// of RFC 4787, and ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NatKind {
    /// Only routes. Machines behind it have public addresses.
    Open,
    /// Like `Open`, but admits only replies (– / address-and-port-dependent).
    Firewall,
    /// (endpoint-independent / endpoint-independent), ports preserved.
    FullCone,
    /// Like `FullCone`, with translated ports.
    FullConeX,
    /// Like `FullCone`, with hairpinning: machines behind it can reach each other through their
    /// mappings.
    FullConeHairpin,
    /// (endpoint-independent / address-dependent), ports preserved.
    AddrRestricted,
    /// Like `AddrRestricted`, with translated ports.
    AddrRestrictedX,
    /// (endpoint-independent / address-and-port-dependent), ports preserved.
    PortRestricted,
    /// Like `PortRestricted`, with translated ports.
    PortRestrictedX,
    /// Like `PortRestricted`, with hairpinning.
    PortRestrictedHairpin,
    /// A Linux host with masquerading and an open INPUT chain. It behaves like `PortRestricted`
    /// until an unsolicited packet arrives. That packet then occupies the port, so that traffic to
    /// its sender leaves from another port.
    LinuxOpenInput,
    /// (address-and-port-dependent / address-and-port-dependent), each mapping uses the port after
    /// the previous one.
    SymSeq,
    /// (address-and-port-dependent / address-and-port-dependent), random ports.
    SymRandom,
    /// Like `SymRandom`, but with a block of 512 ports, as carrier-grade NATs assign to one
    /// customer.
    SymBlock512,
    /// Like `SymBlock512`, with 2048 ports.
    SymBlock2048,
    /// (address-dependent / address-dependent), ports translated.
    SymAddr,
    /// (address-and-port-dependent / endpoint-independent), random ports.
    SymEif,
    /// Like `PortRestricted`, but only UDP to port 53 and TCP to ports 80 and 443 can leave.
    UdpBlocked,
}

impl NatKind {
    /// All kinds.
    pub const ALL: [Self; 18] = [
        Self::Open,
        Self::Firewall,
        Self::FullCone,
        Self::FullConeX,
        Self::FullConeHairpin,
        Self::AddrRestricted,
        Self::AddrRestrictedX,
        Self::PortRestricted,
        Self::PortRestrictedX,
        Self::PortRestrictedHairpin,
        Self::LinuxOpenInput,
        Self::SymSeq,
        Self::SymRandom,
        Self::SymBlock512,
        Self::SymBlock2048,
        Self::SymAddr,
        Self::SymEif,
        Self::UdpBlocked,
    ];

    /// The name of its rules file, which is also used in tables.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.file().0
    }

    /// Whether it translates addresses.
    #[must_use]
    pub fn translates(self) -> bool {
        !matches!(self, Self::Open | Self::Firewall)
    }

    /// The rules for a router with this WAN address and LAN, whose idle mappings live for
    /// `lifetime_s` seconds.
    pub(crate) fn rules(self, wan: Ipv4Addr, lan: &str, lifetime_s: u32) -> String {
        let sequence = (0..SEQUENCE).map(|n| SEQUENCE_FIRST + n);
        let scattered = (0..SCATTERED).map(|n| SCATTERED_FIRST + 2 * n);
        self.file()
            .1
            .replace("$W", &wan.to_string())
            .replace("$L", lan)
            .replace("$SEQUENCE", &port_map(sequence))
            .replace("$SCATTERED", &port_map(scattered))
            .replace("timeout 300s", &format!("timeout {lifetime_s}s"))
    }

    fn file(self) -> (&'static str, &'static str) {
        macro_rules! file {
            ($name:literal) => {
                ($name, include_str!(concat!("../rules/", $name, ".nft")))
            };
        }
        match self {
            Self::Open => ("open", ""),
            Self::Firewall => file!("firewall"),
            Self::FullCone => file!("full_cone"),
            Self::FullConeX => file!("full_cone_x"),
            Self::FullConeHairpin => file!("full_cone_hairpin"),
            Self::AddrRestricted => file!("addr_restricted"),
            Self::AddrRestrictedX => file!("addr_restricted_x"),
            Self::PortRestricted => file!("port_restricted"),
            Self::PortRestrictedX => file!("port_restricted_x"),
            Self::PortRestrictedHairpin => file!("port_restricted_hairpin"),
            Self::LinuxOpenInput => file!("linux_open_input"),
            Self::SymSeq => file!("sym_seq"),
            Self::SymRandom => file!("sym_random"),
            Self::SymBlock512 => file!("sym_block512"),
            Self::SymBlock2048 => file!("sym_block2048"),
            Self::SymAddr => file!("sym_addr"),
            Self::SymEif => file!("sym_eif"),
            Self::UdpBlocked => file!("udp_blocked"),
        }
    }
}

/// The elements of a map from 0, 1, 2 and so on to ports. NAT cannot take the result of `numgen` or
/// `jhash` directly: nft 1.0 passes it in the wrong byte order, and nft 1.1 refuses it.
fn port_map(ports: impl Iterator<Item = u32>) -> String {
    let elements: Vec<String> = ports
        .enumerate()
        .map(|(key, port)| format!("{key} : {port}"))
        .collect();
    elements.join(", ")
}

/// Number of ports of a sequential NAT, starting at [`SEQUENCE_FIRST`].
const SEQUENCE: u32 = 4096;
const SEQUENCE_FIRST: u32 = 20_000;
/// Number of ports of a NAT that hashes: every second one, starting at [`SCATTERED_FIRST`].
const SCATTERED: u32 = 30_000;
const SCATTERED_FIRST: u32 = 2_000;

/// The IPv6 rules of a home router.
pub(crate) const IPV6_FIREWALL: &str = include_str!("../rules/ipv6_firewall.nft");
