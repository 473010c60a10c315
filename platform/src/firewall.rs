//! Finds the traffic of a node that this machine's firewall drops. Only Linux's rules are read.

use std::collections::BTreeMap;

use ipnet::IpNet;

pub use crate::network::firewall::{Findings, Watch, has_legacy_rules, inspect};

/// The TCP port at which a node answers speed tests. A firewall that closes only this port is no
/// problem.
pub const SPEEDTEST_PORT: u16 = 41818;

/// The traffic of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Needs {
    /// Name of the mesh interface.
    pub interface: String,
    /// The prefixes of the mesh in which the machine has an address.
    pub ranges: Vec<IpNet>,
    /// The node's UDP port.
    pub port: u16,
    /// The TCP port on which it accepts streams.
    pub stream_port: Option<u16>,
    /// The prefixes that it forwards packets to, each with its real subnet. Those of an exit have
    /// the length 0.
    pub routes: BTreeMap<IpNet, IpNet>,
    /// Those of these prefixes whose hosts may open connections to members.
    pub two_way: Vec<IpNet>,
    /// The names of the bridges whose containers send DNS queries to the node.
    pub bridges: Vec<String>,
}

/// The machines that depend on reaching this one. A laptop that only opens connections works behind
/// a closed firewall.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Audience {
    /// Whether other machines must be able to send to the node's ports first.
    pub is_dialled: bool,
    /// Whether members are meant to connect to programs on this machine.
    pub is_server: bool,
    /// Whether that holds even while no TCP server listens on a closed port.
    pub expects_clients: bool,
}
