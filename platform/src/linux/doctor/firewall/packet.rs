//! Describes a packet that we send, receive or forward, and evaluates whether an nftables match applies to it.

use serde_json::Value;

/// The known properties of a packet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Packet<'a> {
    pub(super) family: Family,
    pub(super) direction: Direction,
    /// The inbound interface, if the hook has one; `None` if it is unknown.
    pub(super) arrives: Option<&'a str>,
    /// The outbound interface.
    pub(super) leaves: Option<&'a str>,
    /// An interface that the packet certainly does not use; empty if there is none.
    pub(super) not_interface: &'a str,
    pub(super) carries: PacketKind,
    /// Whether connection tracking sees the first packet of a flow, instead of one of an established flow.
    pub(super) is_new: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PacketKind {
    /// To or from our UDP port.
    Udp(u16),
    Ping,
    /// With any port.
    Tcp,
}

impl Family {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        }
    }

    /// The name of this address family in nftables.
    pub(super) fn table(self) -> &'static str {
        match self {
            Self::V4 => "ip",
            Self::V6 => "ip6",
        }
    }
}

/// Whether the nftables match `condition` applies to `packet`. Here and below, `None` means that this is unknown.
pub(super) fn applies(condition: &Value, packet: &Packet<'_>) -> Option<bool> {
    let left = &condition["left"];
    // If the packet does not have the header, the match fails, even with `!=`.
    if is_foreign(left, packet) {
        return Some(false);
    }
    let is_listed = one_of(left, &condition["right"], packet)?;
    match text_of(condition, "op") {
        "==" | "in" => Some(is_listed),
        "!=" => Some(!is_listed),
        _ => None,
    }
}

/// Whether the packet lacks the header that the match refers to.
fn is_foreign(left: &Value, packet: &Packet<'_>) -> bool {
    let carries = packet.carries;
    let family = packet.family;
    match text_of(&left["payload"], "protocol") {
        "sctp" | "dccp" => true,
        "tcp" => carries != PacketKind::Tcp,
        "udp" => !matches!(carries, PacketKind::Udp(_)),
        "th" => carries == PacketKind::Ping,
        "icmp" => carries != PacketKind::Ping || family == Family::V6,
        "icmpv6" => carries != PacketKind::Ping || family == Family::V4,
        "ip" => family == Family::V6,
        "ip6" => family == Family::V4,
        _ => false,
    }
}

fn one_of(left: &Value, right: &Value, packet: &Packet<'_>) -> Option<bool> {
    let all = match (right, right.get("set")) {
        (Value::Array(all), _) | (_, Some(Value::Array(all))) => all.as_slice(),
        _ => std::slice::from_ref(right),
    };
    let results: Vec<Option<bool>> = all.iter().map(|value| equals(left, value, packet)).collect();
    if results.contains(&Some(true)) { Some(true) } else { (!results.contains(&None)).then_some(false) }
}

fn equals(left: &Value, value: &Value, packet: &Packet<'_>) -> Option<bool> {
    if text_of(&left["ct"], "key") == "state" {
        return Some(value.as_str()? == if packet.is_new { "new" } else { "established" });
    }
    let meta = text_of(&left["meta"], "key");
    let field = (text_of(&left["payload"], "protocol"), text_of(&left["payload"], "field"));
    match (meta, field, packet.direction) {
        ("l4proto", ..) | (_, ("ip", "protocol") | ("ip6", "nexthdr"), _) => protocol(value, packet),
        ("nfproto", ..) => Some((value.as_str()? == "ipv4") == (packet.family == Family::V4)),
        ("iifname" | "iif", _, Direction::Input | Direction::Forward) => {
            interface(value.as_str()?, packet.arrives, packet)
        }
        ("oifname" | "oif", _, Direction::Output | Direction::Forward) => {
            interface(value.as_str()?, packet.leaves, packet)
        }
        (_, ("udp" | "th", "dport"), Direction::Input) | (_, ("udp" | "th", "sport"), Direction::Output) => {
            let PacketKind::Udp(port) = packet.carries else { return None };
            port_in(value, port.into())
        }
        _ => None,
    }
}

fn protocol(value: &Value, packet: &Packet<'_>) -> Option<bool> {
    let (names, number): (&[&str], u64) = match (packet.carries, packet.family) {
        (PacketKind::Udp(_), _) => (&["udp"], 17),
        (PacketKind::Tcp, _) => (&["tcp"], 6),
        (PacketKind::Ping, Family::V4) => (&["icmp"], 1),
        (PacketKind::Ping, Family::V6) => (&["icmpv6", "ipv6-icmp"], 58),
    };
    value.as_str().map(|name| names.contains(&name)).or_else(|| Some(value.as_u64()? == number))
}

fn port_in(value: &Value, port: u64) -> Option<bool> {
    if let Some([low, high]) = value.get("range").and_then(Value::as_array).map(Vec::as_slice) {
        return Some((low.as_u64()?..=high.as_u64()?).contains(&port));
    }
    Some(value.as_u64()? == port)
}

/// Whether `name` is the packet's inbound or outbound interface `own`.
fn interface(name: &str, own: Option<&str>, packet: &Packet<'_>) -> Option<bool> {
    if name == "lo" || name == packet.not_interface {
        return Some(false);
    }
    let own = own?;
    let fits = name.strip_suffix('*').map_or(own == name, |beginning| own.starts_with(beginning));
    // Underlay packets may use other interfaces than that of the default route.
    (fits || !matches!(packet.carries, PacketKind::Udp(_))).then_some(fits)
}

pub(super) fn text_of<'a>(json: &'a Value, key: &str) -> &'a str {
    json[key].as_str().unwrap_or_default()
}
