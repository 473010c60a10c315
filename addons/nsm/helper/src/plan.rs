//! The description of one device.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// A device and its configuration. The helper also brings up `lo`, and allows ping without root if no group may use it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The requesting user, or 0 for an operator. Any other user must own the namespace, as with a rootless
    /// container.
    pub uid: u32,
    /// Name of the interface, of at most 15 bytes. It must be free.
    pub name: String,
    /// A TAP device instead of a TUN device.
    pub is_ethernet: bool,
    /// The MTU in bytes.
    pub mtu: u16,
    /// The address of a TAP device; random if absent.
    pub mac: Option<[u8; 6]>,
    /// The bridge in the namespace that a TAP device joins.
    pub bridge: Option<String>,
    /// Addresses with the length of their subnets.
    pub addresses: Vec<IpNet>,
    /// Routes in the main table. Several devices may have the same one.
    pub routes: Vec<Route>,
    /// Permanent neighbours of a TAP device.
    pub neighbours: Vec<(IpAddr, [u8; 6])>,
    /// At most 64 routing rules.
    pub rules: Vec<Rule>,
}

/// A route through the device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Route {
    /// The destinations.
    pub prefix: IpNet,
    /// The next hop, which counts as on the link. A TUN device needs none.
    pub via: Option<IpAddr>,
}

/// A routing rule with its own table (ip-rule(8)).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// The sources; `0.0.0.0/0` or `::/0` for all of one family.
    pub from: IpNet,
    /// An IANA protocol number.
    pub protocol: Option<u8>,
    /// The first and the last port.
    pub source_ports: Option<(u16, u16)>,
    /// The first and the last port.
    pub destination_ports: Option<(u16, u16)>,
    /// The routes in the rule's table.
    pub routes: Vec<Route>,
}
