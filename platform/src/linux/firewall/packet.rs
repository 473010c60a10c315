//! Describes a packet that we send, receive or forward, and evaluates whether an nftables match
//! applies to it.

use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::Value;
use wire::service::Protocol;

use crate::linux::mark::MARK;

/// The known properties of a packet. It stands for all packets that have them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Packet<'a> {
    pub(super) family: Family,
    pub(super) direction: Direction,
    /// Name of the mesh interface.
    pub(super) mesh: &'a str,
    /// The prefix of the mesh, if the packet passes that interface.
    pub(super) range: Option<IpNet>,
    /// The inbound interface.
    pub(super) arrives: Option<&'a str>,
    /// The outbound interface.
    pub(super) leaves: Option<&'a str>,
    pub(super) source: Option<IpNet>,
    pub(super) destination: Option<IpNet>,
    pub(super) protocol: Protocol,
    /// The port on this machine.
    pub(super) port: Option<u16>,
    /// Whether connection tracking sees the first packet of a flow, instead of one of an
    /// established flow.
    pub(super) is_new: bool,
    /// Whether destination NAT applies to its flow.
    pub(super) is_translated: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Family {
    V4,
    V6,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Input,
    Output,
    Forward,
}

/// Whether a match applies to a packet, from the worst fit to the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fit {
    No,
    /// Only to exceptions, such as packets from one host or to one port.
    Rarely,
    Unknown,
    Yes,
}

impl<'a> Packet<'a> {
    /// The first packet of an incoming TCP connection.
    pub(super) fn new(family: Family, mesh: &'a str) -> Self {
        Self {
            family,
            direction: Direction::Input,
            mesh,
            range: None,
            arrives: None,
            leaves: None,
            source: None,
            destination: None,
            protocol: Protocol::Tcp,
            port: None,
            is_new: true,
            is_translated: false,
        }
    }

    pub(super) fn protocol_name(&self) -> &'static str {
        match self.protocol {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
        }
    }

    /// The field of the header that contains [`Self::port`].
    pub(super) fn port_field(&self) -> &'static str {
        if self.direction == Direction::Output {
            "sport"
        } else {
            "dport"
        }
    }

    /// Our port or the mesh interface, for use in a sentence.
    pub(super) fn target(&self) -> String {
        match (self.port, self.range) {
            (Some(port), None) => format!("{} port {port}", self.protocol_name().to_uppercase()),
            _ => self.mesh.to_owned(),
        }
    }
}

impl Family {
    pub(super) const ALL: [Self; 2] = [Self::V4, Self::V6];

    pub(super) fn of(prefix: IpNet) -> Self {
        if prefix.addr().is_ipv4() {
            Self::V4
        } else {
            Self::V6
        }
    }

    /// The name of this address family in nftables.
    pub(super) fn table(self) -> &'static str {
        match self {
            Self::V4 => "ip",
            Self::V6 => "ip6",
        }
    }

    /// An address that stands for the internet: that of a root DNS server. Nothing is sent to it.
    pub(super) fn internet_host(self) -> IpNet {
        match self {
            Self::V4 => IpAddr::from([198, 41, 0, 4]).into(),
            Self::V6 => IpAddr::from([0x2001, 0x503, 0xba3e, 0, 0, 0, 2, 0x30]).into(),
        }
    }
}

impl Direction {
    /// The name of the hook in nftables.
    pub(super) fn hook(self) -> &'static str {
        match self {
            Self::Input => "input",
            Self::Output => "output",
            Self::Forward => "forward",
        }
    }
}

impl From<bool> for Fit {
    fn from(applies: bool) -> Self {
        if applies { Self::Yes } else { Self::No }
    }
}

/// Whether the nftables match `condition` applies to `packet`.
pub(super) fn fit(condition: &Value, packet: &Packet<'_>) -> Fit {
    let left = &condition["left"];
    // If the packet does not have the header, the match fails, even with `!=`.
    if is_foreign(left, packet) {
        return Fit::No;
    }
    let fits = values(condition)
        .iter()
        .map(|value| equals(left, value, packet).unwrap_or(Fit::Unknown));
    match (text_of(condition, "op"), fits.max().unwrap_or(Fit::No)) {
        ("==" | "in", fit) => fit,
        ("!=", Fit::Yes) => Fit::No,
        ("!=", Fit::No) => Fit::Yes,
        _ => Fit::Unknown,
    }
}

/// Whether a match was written for this traffic: it names our port, the mesh interface, or
/// addresses of the mesh.
pub(super) fn is_specific(condition: &Value, packet: &Packet<'_>) -> bool {
    let names = |value: &Value| match (property(&condition["left"]), packet.range) {
        (field, None) => field == packet.port_field() && port(value, packet.port) == Some(Fit::Yes),
        ("iifname" | "iif" | "oifname" | "oif", _) => value
            .as_str()
            .is_some_and(|pattern| is_named(packet.mesh, pattern)),
        ("saddr" | "daddr", Some(range)) => {
            prefix(value).is_some_and(|prefix| range.contains(&prefix))
        }
        _ => false,
    };
    text_of(condition, "op") != "!=" && values(condition).iter().any(names)
}

/// Whether the packet lacks the header that the match refers to.
fn is_foreign(left: &Value, packet: &Packet<'_>) -> bool {
    match text_of(&left["payload"], "protocol") {
        "icmp" | "icmpv6" | "igmp" | "sctp" | "dccp" | "udplite" | "esp" | "ah" => true,
        protocol @ ("tcp" | "udp") => protocol != packet.protocol_name(),
        family @ ("ip" | "ip6") => family != packet.family.table(),
        _ => false,
    }
}

/// The values of which a match accepts any.
fn values(condition: &Value) -> &[Value] {
    let right = &condition["right"];
    match (right, right.get("set")) {
        (Value::Array(all), _) | (_, Some(Value::Array(all))) => all,
        _ => std::slice::from_ref(right),
    }
}

/// The name of the property that a match examines; empty if it is computed.
fn property(left: &Value) -> &str {
    if left["&"][0]["meta"]["key"] == "mark" {
        return "mark";
    }
    let names = [
        &left["meta"]["key"],
        &left["ct"]["key"],
        &left["payload"]["field"],
        &left["fib"]["result"],
    ];
    names
        .into_iter()
        .find_map(Value::as_str)
        .unwrap_or_default()
}

/// Here and below, `None` means that the property or the form of the value is unknown.
fn equals(left: &Value, value: &Value, packet: &Packet<'_>) -> Option<Fit> {
    let is = |name: &str| Some(Fit::from(value.as_str()? == name));
    match property(left) {
        "state" | "status" if value == "dnat" => Some(packet.is_translated.into()),
        "state" => is(if packet.is_new { "new" } else { "established" }),
        "l4proto" | "protocol" | "nexthdr" if left["meta"]["key"] != "protocol" => {
            let number = if packet.protocol == Protocol::Tcp {
                6
            } else {
                17
            };
            is(packet.protocol_name()).or_else(|| Some((value.as_u64()? == number).into()))
        }
        "protocol" => is(packet.family.table()),
        "nfproto" => is(if packet.family == Family::V4 {
            "ipv4"
        } else {
            "ipv6"
        }),
        "iifname" | "iif" => Some(interface(value.as_str()?, packet.arrives, packet)),
        "oifname" | "oif" if left["fib"].is_null() => {
            Some(interface(value.as_str()?, packet.leaves, packet))
        }
        "saddr" => address(value, packet.source),
        "daddr" => address(value, packet.destination),
        field @ ("sport" | "dport") if field == packet.port_field() => port(value, packet.port),
        "sport" | "dport" => port(value, None),
        "type" | "pkttype" if matches!(value.as_str()?, "broadcast" | "multicast" | "anycast") => {
            Some(Fit::No)
        }
        "type" if left["fib"]["flags"][0] == "daddr" && packet.direction == Direction::Input => {
            is("local")
        }
        // Other programs mark their own packets.
        "mark" if *value != MARK && *value != 0 => Some(Fit::Rarely),
        _ => None,
    }
}

fn interface(pattern: &str, own: Option<&str>, packet: &Packet<'_>) -> Fit {
    if pattern.starts_with('@') {
        return Fit::Unknown;
    }
    if own.is_some_and(|own| is_named(own, pattern)) {
        return Fit::Yes;
    }
    // Underlay packets may use other interfaces than that of the default route.
    let is_possible = packet.range.is_none() && pattern != "lo" && !is_named(packet.mesh, pattern);
    if is_possible { Fit::Rarely } else { Fit::No }
}

fn is_named(interface: &str, pattern: &str) -> bool {
    pattern
        .strip_suffix('*')
        .map_or(interface == pattern, |beginning| {
            interface.starts_with(beginning)
        })
}

fn address(value: &Value, own: Option<IpNet>) -> Option<Fit> {
    Some(match (prefix(value), own) {
        (Some(listed), _) if listed.prefix_len() == 0 => Fit::Yes,
        (_, None) => Fit::Rarely,
        (None, Some(_)) => return None,
        (Some(listed), Some(own)) if listed.contains(&own) => Fit::Yes,
        (Some(listed), Some(own)) if own.contains(&listed) => Fit::Rarely,
        (Some(_), Some(_)) => Fit::No,
    })
}

fn prefix(value: &Value) -> Option<IpNet> {
    if let Some(text) = value.as_str() {
        return text
            .parse()
            .ok()
            .or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
    }
    let address = text_of(&value["prefix"], "addr").parse().ok()?;
    IpNet::new(address, value["prefix"]["len"].as_u64()?.try_into().ok()?).ok()
}

fn port(value: &Value, own: Option<u16>) -> Option<Fit> {
    let Some(own) = own.map(u64::from) else {
        return Some(Fit::Rarely);
    };
    if let Some([low, high]) = value["range"].as_array().map(Vec::as_slice) {
        return Some((low.as_u64()?..=high.as_u64()?).contains(&own).into());
    }
    Some((value.as_u64()? == own).into())
}

pub(super) fn text_of<'a>(json: &'a Value, key: &str) -> &'a str {
    json[key].as_str().unwrap_or_default()
}
