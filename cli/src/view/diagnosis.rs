//! The JSON output of `netcheck` and `why`.

use api::{Dependence, PortAllocation, PortMappingState, Reachability};
use serde::Serialize;

use super::{Path, thousandths};

/// The output of `netcheck`.
#[derive(Debug, Serialize)]
pub(crate) struct Netcheck<'a> {
    nat: Option<Nat<'a>>,
    observed: Vec<Observed<'a>>,
    reflexive: &'a [String],
    candidates: &'a [String],
    port_mapping: PortMapping<'a>,
    udp: &'static str,
    tcp: &'static str,
    ipv6: Ipv6,
    anchors: Vec<Anchor<'a>>,
    is_anchor: bool,
    lan: Option<Lan>,
    dht: Option<Dht>,
    keepalive_s: Option<f64>,
    problems: &'a [String],
}

/// The NAT in front of a node.
#[derive(Debug, Serialize)]
struct Nat<'a> {
    words: &'a str,
    translates: bool,
    mapping: &'static str,
    filtering: &'static str,
    ports: &'static str,
    port_step: Option<i32>,
    port_first: Option<u32>,
    port_last: Option<u32>,
}

#[derive(Debug, Serialize)]
struct Observed<'a> {
    address: &'a str,
    by: &'a str,
}

#[derive(Debug, Serialize)]
struct PortMapping<'a> {
    state: &'static str,
    words: &'a str,
    external: Option<&'a str>,
    protocol: Option<&'a str>,
}

#[derive(Debug, Serialize)]
struct Ipv6 {
    has_address: bool,
    reach: &'static str,
}

#[derive(Debug, Serialize)]
struct Anchor<'a> {
    name: &'a str,
    id: &'a str,
    path: Path<'a>,
}

#[derive(Debug, Serialize)]
struct Lan {
    beacons: u64,
}

#[derive(Debug, Serialize)]
struct Dht {
    enabled: bool,
    nodes: u32,
    bootstrapped: bool,
    last_published_s: Option<f64>,
}

/// The output of `why`.
#[derive(Debug, Serialize)]
pub(crate) struct Why<'a> {
    node: &'a str,
    id: &'a str,
    path: Path<'a>,
    ours: Option<Nat<'a>>,
    theirs: Option<Nat<'a>>,
    attempts: Vec<AttemptJson<'a>>,
    next_try_s: Option<f64>,
    reason: &'a str,
    advice: &'a [String],
    /// The decisions of the access policy: to the node, and from it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) access: Vec<serde_json::Value>,
}

#[derive(Debug, Serialize)]
struct AttemptJson<'a> {
    strategy: &'a str,
    probes: u32,
    took_s: f64,
    result: &'a str,
    ago_s: f64,
}

impl<'a> From<&'a api::NetcheckReply> for Netcheck<'a> {
    fn from(reply: &'a api::NetcheckReply) -> Self {
        let seen = |seen: &'a api::Observation| Observed { address: &seen.address, by: &seen.observer };
        let anchor = |anchor: &'a api::Anchor| Anchor {
            name: &anchor.name,
            id: &anchor.id,
            path: Path::from(anchor.path.as_ref()),
        };
        let ipv6 = reply.ipv6.unwrap_or_default();
        Self {
            nat: reply.nat.as_ref().map(Nat::from),
            observed: reply.observed.iter().map(seen).collect(),
            reflexive: &reply.reflexive,
            candidates: &reply.candidates,
            port_mapping: PortMapping::from(reply.port_mapping.as_ref()),
            udp: reach_word(reply.udp()),
            tcp: reach_word(reply.tcp()),
            ipv6: Ipv6 { has_address: ipv6.has_address, reach: reach_word(ipv6.reachability()) },
            anchors: reply.anchors.iter().map(anchor).collect(),
            is_anchor: reply.is_anchor,
            lan: reply.lan.map(|lan| Lan { beacons: lan.beacons }),
            dht: reply.dht.map(|dht| Dht {
                enabled: dht.enabled,
                nodes: dht.nodes,
                bootstrapped: dht.bootstrapped,
                last_published_s: dht.last_published_s.map(thousandths),
            }),
            keepalive_s: reply.keepalive_s.map(thousandths),
            problems: &reply.problems,
        }
    }
}

impl<'a> From<&'a api::WhyReply> for Why<'a> {
    fn from(reply: &'a api::WhyReply) -> Self {
        let attempt = |attempt: &'a api::Attempt| AttemptJson {
            strategy: &attempt.strategy,
            probes: attempt.probes,
            took_s: thousandths(attempt.duration_s),
            result: &attempt.result,
            ago_s: thousandths(attempt.age_s),
        };
        Self {
            node: &reply.node,
            id: &reply.id,
            path: Path::from(reply.path.as_ref()),
            ours: reply.local_nat.as_ref().map(Nat::from),
            theirs: reply.remote_nat.as_ref().map(Nat::from),
            attempts: reply.attempts.iter().map(attempt).collect(),
            next_try_s: reply.next_attempt_s.map(thousandths),
            reason: &reply.reason,
            access: vec![],
            advice: &reply.advice,
        }
    }
}

impl<'a> From<&'a api::NatProfile> for Nat<'a> {
    fn from(nat: &'a api::NatProfile) -> Self {
        Self {
            words: &nat.summary,
            translates: nat.translates,
            mapping: dependence_word(nat.mapping()),
            filtering: dependence_word(nat.filtering()),
            ports: ports_word(nat.ports()),
            port_step: nat.port_step,
            port_first: nat.port_first,
            port_last: nat.port_last,
        }
    }
}

impl<'a> From<Option<&'a api::PortMapping>> for PortMapping<'a> {
    fn from(mapping: Option<&'a api::PortMapping>) -> Self {
        let state = match mapping.map_or(PortMappingState::Unspecified, api::PortMapping::state) {
            PortMappingState::Unspecified => "unknown",
            PortMappingState::Off => "off",
            PortMappingState::Requesting => "asking",
            PortMappingState::Mapped => "mapped",
            PortMappingState::Failed => "failed",
        };
        Self {
            state,
            words: mapping.map_or("", |mapping| &mapping.summary),
            external: mapping.and_then(|mapping| mapping.external.as_deref()),
            protocol: mapping.and_then(|mapping| mapping.protocol.as_deref()),
        }
    }
}

/// The terms of RFC 4787 for NAT behaviour, in JSON and text.
pub(crate) fn dependence_word(dependence: Dependence) -> &'static str {
    match dependence {
        Dependence::Unspecified => "unknown",
        Dependence::EndpointIndependent => "endpoint-independent",
        Dependence::AddressDependent => "address-dependent",
        Dependence::AddressAndPortDependent => "address-and-port-dependent",
    }
}

/// The name of a port allocation behaviour, in JSON and text.
pub(crate) fn ports_word(ports: PortAllocation) -> &'static str {
    match ports {
        PortAllocation::Unspecified => "unknown",
        PortAllocation::Preserved => "preserved",
        PortAllocation::Fixed => "fixed",
        PortAllocation::Sequential => "sequential",
        PortAllocation::Block => "block",
        PortAllocation::Random => "random",
    }
}

/// The name of a connectivity result, in JSON and text.
pub(crate) fn reach_word(reach: Reachability) -> &'static str {
    match reach {
        Reachability::Unspecified => "unknown",
        Reachability::Works => "works",
        Reachability::Blocked => "blocked",
    }
}
