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
    pub(super) carries: Carried,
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
pub(super) enum Carried {
    /// To or from our UDP port.
    Udp(u16),
    Ping,
    /// With any port.
    Tcp,
}

/// Whether a match applies to a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MatchResult {
    Yes,
    No,
    Unknown,
}

impl Family {
    pub(super) fn word(self) -> &'static str {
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

/// Evaluates the nftables match `asked` for `packet`.
pub(super) fn answer(asked: &Value, packet: &Packet<'_>) -> MatchResult {
    let left = &asked["left"];
    let right = &asked["right"];
    let is = match text_of(asked, "op") {
        "==" | "in" => one_of(left, right, packet),
        "!=" => match one_of(left, right, packet) {
            MatchResult::Yes => MatchResult::No,
            MatchResult::No => MatchResult::Yes,
            MatchResult::Unknown => MatchResult::Unknown,
        },
        _ => MatchResult::Unknown,
    };
    // If the packet does not have the header, the match fails, even with `!=`.
    if is_foreign(left, packet) { MatchResult::No } else { is }
}

/// Whether the packet lacks the header that the match refers to.
fn is_foreign(left: &Value, packet: &Packet<'_>) -> bool {
    let carries = packet.carries;
    let family = packet.family;
    match text_of(&left["payload"], "protocol") {
        "sctp" | "dccp" => true,
        "tcp" => carries != Carried::Tcp,
        "udp" => !matches!(carries, Carried::Udp(_)),
        "th" => carries == Carried::Ping,
        "icmp" => carries != Carried::Ping || family == Family::V6,
        "icmpv6" => carries != Carried::Ping || family == Family::V4,
        "ip" => family == Family::V6,
        "ip6" => family == Family::V4,
        _ => false,
    }
}

fn one_of(left: &Value, right: &Value, packet: &Packet<'_>) -> MatchResult {
    let all = match (right, right.get("set")) {
        (Value::Array(all), _) | (_, Some(Value::Array(all))) => all.as_slice(),
        _ => std::slice::from_ref(right),
    };
    let answers: Vec<MatchResult> = all.iter().map(|value| equals(left, value, packet)).collect();
    if answers.contains(&MatchResult::Yes) {
        MatchResult::Yes
    } else if answers.contains(&MatchResult::Unknown) {
        MatchResult::Unknown
    } else {
        MatchResult::No
    }
}

fn equals(left: &Value, value: &Value, packet: &Packet<'_>) -> MatchResult {
    let payload = &left["payload"];
    let field = (text_of(payload, "protocol"), text_of(payload, "field"));
    let meta = text_of(&left["meta"], "key");
    if text_of(&left["ct"], "key") == "state" {
        return known(
            value.as_str().map(|state| if packet.is_new { state == "new" } else { state == "established" }),
        );
    }
    match (meta, packet.direction) {
        ("l4proto", _) => return protocol(value, packet),
        ("nfproto", _) => {
            return known(value.as_str().map(|word| (word == "ipv4") == (packet.family == Family::V4)));
        }
        ("iifname" | "iif", Direction::Input | Direction::Forward) => {
            return value
                .as_str()
                .map_or(MatchResult::Unknown, |name| interface(name, packet.arrives, packet));
        }
        ("oifname" | "oif", Direction::Output | Direction::Forward) => {
            return value
                .as_str()
                .map_or(MatchResult::Unknown, |name| interface(name, packet.leaves, packet));
        }
        _ => {}
    }
    match (field, packet.direction) {
        (("ip", "protocol") | ("ip6", "nexthdr"), _) => protocol(value, packet),
        (("udp" | "th", "dport"), Direction::Input) | (("udp" | "th", "sport"), Direction::Output) => {
            match packet.carries {
                Carried::Udp(port) => port_in(value, port.into()),
                Carried::Ping | Carried::Tcp => MatchResult::Unknown,
            }
        }
        _ => MatchResult::Unknown,
    }
}

fn known(answer: Option<bool>) -> MatchResult {
    match answer {
        Some(true) => MatchResult::Yes,
        Some(false) => MatchResult::No,
        None => MatchResult::Unknown,
    }
}

fn protocol(value: &Value, packet: &Packet<'_>) -> MatchResult {
    let (names, number): (&[&str], u64) = match (packet.carries, packet.family) {
        (Carried::Udp(_), _) => (&["udp"], 17),
        (Carried::Tcp, _) => (&["tcp"], 6),
        (Carried::Ping, Family::V4) => (&["icmp"], 1),
        (Carried::Ping, Family::V6) => (&["icmpv6", "ipv6-icmp"], 58),
    };
    known(
        value
            .as_str()
            .map(|name| names.contains(&name))
            .or_else(|| value.as_u64().map(|asked| asked == number)),
    )
}

fn port_in(value: &Value, port: u64) -> MatchResult {
    if let Some([low, high]) = value.get("range").and_then(Value::as_array).map(Vec::as_slice) {
        return known(low.as_u64().zip(high.as_u64()).map(|(low, high)| (low..=high).contains(&port)));
    }
    known(value.as_u64().map(|number| number == port))
}

/// Whether `name` is the packet's inbound or outbound interface `own`.
fn interface(name: &str, own: Option<&str>, packet: &Packet<'_>) -> MatchResult {
    let fits = |own: &str| match name.strip_suffix('*') {
        Some(beginning) => own.starts_with(beginning),
        None => own == name,
    };
    if name == "lo" || name == packet.not_interface {
        return MatchResult::No;
    }
    match own {
        Some(own) if fits(own) => MatchResult::Yes,
        // Underlay packets may use other interfaces than that of the default route.
        Some(_) if matches!(packet.carries, Carried::Udp(_)) => MatchResult::Unknown,
        Some(_) => MatchResult::No,
        None => MatchResult::Unknown,
    }
}

pub(super) fn text_of<'a>(json: &'a Value, key: &str) -> &'a str {
    json[key].as_str().unwrap_or_default()
}
