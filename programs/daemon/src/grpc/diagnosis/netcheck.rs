//! `netcheck`, `why` and `mesh` as messages of the control protocol.

use std::collections::BTreeMap;
use std::time::Duration;

use hopmesh::engine::ConnectivityView;
use node::{MeshNode, MeshView, Netcheck, PortMappingView, Why, WhyAttempt, describe_nat};
use problem::{Outside, Problem};
use wire::{Dependence, HostPort, NatProfile, NodeId, Ports};

use super::status::path;
use crate::grpc::convert::{milliseconds, notice, notices, texts};

/// The NAT, the addresses and the reachability of this node. `bootstrap` has the configured DHT
/// nodes.
pub(super) fn netcheck(
    view: &Netcheck,
    connectivity: &ConnectivityView,
    bootstrap: &[HostPort],
    outside: &Outside,
) -> api::NetcheckReply {
    let problems = problems(view, connectivity);
    api::NetcheckReply {
        outside: Some(outside.into()),
        nat: Some(own_nat(&view.profile, view.public_ipv4.is_some())),
        observed: view
            .observed
            .iter()
            .map(|seen| api::Observation {
                address: seen.address.to_string(),
                observer: seen.by.clone(),
            })
            .collect(),
        reflexive: texts(&view.reflexive),
        candidates: texts(&view.candidates),
        port_mapping: Some(port_mapping(&connectivity.port_mapping)),
        udp: reach(view.udp).into(),
        tcp: reach(view.tcp).into(),
        ipv6: Some(api::Ipv6 {
            has_address: view.ipv6.has_address,
            reachability: reach(view.ipv6.reach).into(),
        }),
        anchors: view
            .anchors
            .iter()
            .map(|view| anchor(view, connectivity))
            .collect(),
        is_anchor: view.is_anchor,
        lighthouses: view.lighthouses.iter().map(ToString::to_string).collect(),
        nat64_prefix: connectivity.nat64.map(|prefix| prefix.to_string()),
        lan: view.beacons.map(|beacons| api::Lan { beacons }),
        dht: connectivity.dht.map(|dht| api::Dht {
            enabled: dht.is_enabled,
            nodes: dht.nodes,
            bootstrapped: dht.is_bootstrapped,
            is_silent: dht.is_silent,
            last_published_s: dht.last_published.map(|ago| ago.as_secs_f64()),
            bootstrap: texts(bootstrap),
        }),
        keepalive_s: view.keepalive.map(|interval| interval.as_secs_f64()),
        problems: texts(&problems),
        problem_details: problems.iter().map(api::Problem::from).collect(),
        web_access: Some(api::WebAccess {
            members: texts(&view.web_members),
        }),
    }
}

/// The problems, the most severe first.
fn problems(view: &Netcheck, connectivity: &ConnectivityView) -> Vec<Problem> {
    let mut problems = vec![];
    if view.udp == node::Reach::Blocked {
        problems.push(Problem::UdpBlocked);
    } else if view.candidates.is_empty() {
        problems.push(Problem::NoAddress);
    }

    // A NAT that accepts packets from any source is no obstacle, however it maps ports.
    let profile = &view.profile;
    let is_mapped = matches!(connectivity.port_mapping, PortMappingView::Mapped { .. });
    let accepts_any_source =
        is_mapped || view.is_anchor || profile.filtering == Dependence::EndpointIndependent;
    let is_hard = matches!(
        profile.mapping,
        Dependence::AddressDependent | Dependence::AddressAndPortDependent
    );
    if is_hard && !accepts_any_source && view.has_relayed_peer {
        problems.push(Problem::HardNat);
    }

    if connectivity.dht.is_some_and(|dht| dht.is_silent) {
        problems.push(Problem::DhtSilent);
    }
    problems
}

/// Without an observer for IPv4, the profile is that of IPv6, and says nothing about a NAT.
fn own_nat(profile: &NatProfile, has_public_ipv4: bool) -> api::NatProfile {
    let mut nat = nat(profile);
    if !profile.translates && profile.mapping != Dependence::Unknown && !has_public_ipv4 {
        nat.summary += "; no machine outside has seen its IPv4 address";
    }
    nat
}

/// Explains the current path to a peer.
pub(super) fn why(
    view: &Why,
    roles: &[problem::RoleReason],
    connectivity: &ConnectivityView,
) -> api::WhyReply {
    api::WhyReply {
        node: view.name.to_string(),
        id: view.node.to_string(),
        path: Some(path(
            &view.path,
            view.round_trip,
            view.loss_per_mille,
            view.mtu,
            connectivity,
        )),
        local_nat: Some(nat(&view.ours)),
        remote_nat: view.theirs.as_ref().map(nat),
        attempts: view.attempts.iter().map(attempt).collect(),
        next_attempt_s: view.next_try.as_ref().map(Duration::as_secs_f64),
        reason: view.reason.to_string(),
        reason_detail: Some(notice(&view.reason)),
        advice: texts(&view.advice),
        advice_details: notices(&view.advice),
        roles: texts(roles),
        role_details: notices(roles),
        shaping: super::status::shaping(&view.shaping, &view.path),
    }
}

/// The nodes of the mesh and the connections between them.
pub(super) fn mesh(view: &MeshView) -> api::MeshReply {
    let names: BTreeMap<_, _> = view
        .nodes
        .iter()
        .map(|node| (node.node, node.name.to_string()))
        .collect();

    let link = |(other, round_trip): (&NodeId, &Duration)| api::MeshLink {
        node: names.get(other).cloned().unwrap_or_default(),
        id: other.to_string(),
        rtt_ms: milliseconds(*round_trip),
    };
    let node = |node: &MeshNode| {
        let mut links: Vec<_> = node.links.iter().map(link).collect();
        links.sort_by(|a, b| (&a.node, &a.id).cmp(&(&b.node, &b.id)));
        api::MeshNode {
            name: node.name.to_string(),
            id: node.node.to_string(),
            is_hop: node.is_hop,
            is_anchor: node.is_anchor,
            nat: Some(nat(&node.profile)),
            links,
        }
    };

    api::MeshReply {
        nodes: view.nodes.iter().map(node).collect(),
        nodes_omitted: u32::try_from(view.left_out).unwrap_or(u32::MAX),
    }
}

fn attempt(view: &WhyAttempt) -> api::Attempt {
    api::Attempt {
        strategy: view.strategy.clone(),
        probes: view.probes,
        duration_s: view.took.as_secs_f64(),
        result: view.result.clone(),
        age_s: view.ago.as_secs_f64(),
    }
}

fn anchor(view: &node::AnchorView, connectivity: &ConnectivityView) -> api::Anchor {
    let direct = node::PathView::Direct {
        remote: view.remote,
    };
    api::Anchor {
        name: view.name.to_string(),
        id: view.node.to_string(),
        path: Some(path(&direct, view.round_trip, None, None, connectivity)),
    }
}

fn nat(profile: &NatProfile) -> api::NatProfile {
    let (ports, step, block) = match profile.ports {
        Ports::Unknown => (api::PortAllocation::Unspecified, None, None),
        Ports::Preserved => (api::PortAllocation::Preserved, None, None),
        Ports::Fixed => (api::PortAllocation::Fixed, None, None),
        Ports::Sequential { step } => (api::PortAllocation::Sequential, Some(step.into()), None),
        Ports::Block { first, last } => (api::PortAllocation::Block, None, Some((first, last))),
        Ports::Random => (api::PortAllocation::Random, None, None),
    };
    api::NatProfile {
        summary: describe_nat(profile).to_owned(),
        translates: profile.translates,
        mapping: dependence(profile.mapping).into(),
        filtering: dependence(profile.filtering).into(),
        ports: ports.into(),
        port_step: step,
        port_first: block.map(|(first, _)| first.into()),
        port_last: block.map(|(_, last)| last.into()),
    }
}

fn dependence(dependence: Dependence) -> api::Dependence {
    match dependence {
        Dependence::Unknown => api::Dependence::Unspecified,
        Dependence::EndpointIndependent => api::Dependence::EndpointIndependent,
        Dependence::AddressDependent => api::Dependence::AddressDependent,
        Dependence::AddressAndPortDependent => api::Dependence::AddressAndPortDependent,
    }
}

fn reach(reach: node::Reach) -> api::Reachability {
    match reach {
        node::Reach::Unknown => api::Reachability::Unspecified,
        node::Reach::Works => api::Reachability::Works,
        node::Reach::Blocked => api::Reachability::Blocked,
    }
}

fn port_mapping(view: &PortMappingView) -> api::PortMapping {
    use api::PortMappingState::{Failed, Mapped, Off, Requesting, Unspecified};
    let (state, summary) = match view {
        PortMappingView::Unknown => (Unspecified, "not known".to_owned()),
        PortMappingView::Off => (Off, "off in the configuration".to_owned()),
        PortMappingView::Asking => (Requesting, "asking the router".to_owned()),
        PortMappingView::Mapped { protocol, external } => {
            (Mapped, format!("{external} via {protocol}"))
        }
        PortMappingView::Failed { why, .. } => (Failed, format!("none: {why}")),
    };
    let mut mapping = api::PortMapping {
        state: state.into(),
        summary,
        external: None,
        protocol: None,
    };
    if let PortMappingView::Mapped { protocol, external } = view {
        mapping.external = Some(external.to_string());
        mapping.protocol = Some((*protocol).to_owned());
    }
    mapping
}

#[cfg(test)]
mod tests;
