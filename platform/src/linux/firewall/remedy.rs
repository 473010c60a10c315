//! The commands that make a firewall accept a packet, in the language of the program that manages
//! it.

use super::packet::{Direction, Packet};
use super::ruleset::Table;
use super::walk::Denial;

/// Activates the permanent configuration of firewalld.
const FIREWALLD_RELOAD: &str = "firewall-cmd --reload";
/// The chain that Docker reserves for the rules of users.
const DOCKER_CHAIN: &str = "DOCKER-USER";

/// How to remove a [`Denial`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Remedy {
    /// The program or the rule that drops the packet.
    pub(super) culprit: String,
    pub(super) command: String,
    /// A command that must follow this one and all others.
    pub(super) finish: Option<&'static str>,
    /// Whether the change outlasts a reboot.
    pub(super) is_permanent: bool,
}

pub(super) fn remedy(denial: &Denial<'_>, packet: &Packet<'_>) -> Remedy {
    ufw(denial, packet)
        .or_else(|| firewalld(denial, packet))
        .unwrap_or_else(|| plain(denial, packet))
}

/// The rules of ufw help only if the packet reaches them, which other programs' rules may prevent.
fn ufw(denial: &Denial<'_>, packet: &Packet<'_>) -> Option<Remedy> {
    let is_of_user =
        |chain: &str| chain.starts_with("ufw-user-") || chain.starts_with("ufw6-user-");
    if !denial.trail.iter().any(|chain| is_of_user(chain)) {
        return None;
    }

    let route = if packet.direction == Direction::Forward {
        "route "
    } else {
        ""
    };
    // ufw replaces a rule for the same traffic, and appends all others.
    let place = if is_of_user(&denial.chain.name) && !denial.is_specific {
        "prepend "
    } else {
        ""
    };

    let mesh = packet.mesh;
    let protocol = packet.protocol_name();
    let traffic = match (mesh_side(packet), packet.port) {
        (Some(side), None) => format!("{side} on {mesh}"),
        (Some(side), Some(port)) => format!("{side} on {mesh} to any port {port} proto {protocol}"),
        (None, port) if packet.direction == Direction::Input => format!("{}/{protocol}", port?),
        (None, port) => format!("out from any port {} proto {protocol}", port?),
    };

    let command = format!("ufw {route}{place}allow {traffic}");
    Some(Remedy {
        culprit: "ufw".to_owned(),
        command,
        finish: None,
        is_permanent: true,
    })
}

/// Opens a port in the zone that the packet has entered, or makes the mesh interface trusted, which
/// also permits forwarding.
fn firewalld(denial: &Denial<'_>, packet: &Packet<'_>) -> Option<Remedy> {
    let is_firewalld = denial.base.table == Table::Nftables("inet firewalld".to_owned())
        || denial
            .trail
            .iter()
            .any(|chain| matches!(*chain, "INPUT_direct" | "FORWARD_direct"));
    if !is_firewalld || packet.direction == Direction::Output {
        return None;
    }

    // A port in a zone is open on all of its interfaces, which is too much for traffic of the mesh.
    let change = match packet.port {
        Some(port) if packet.range.is_none() => {
            let chains = denial
                .trail
                .iter()
                .map(|chain| chain.trim_start_matches("filter_"));
            let mut zones = chains.filter_map(|chain| chain.strip_prefix("IN_"));
            let zone = zones.find(|zone| {
                !zone.starts_with("policy_") && !zone.starts_with("allow-host-ipv6")
            })?;
            format!("--zone={zone} --add-port={port}/{}", packet.protocol_name())
        }
        Some(_) | None => format!("--zone=trusted --change-interface={}", packet.mesh),
    };

    Some(Remedy {
        culprit: "firewalld".to_owned(),
        command: format!("firewall-cmd --permanent {change}"),
        finish: Some(FIREWALLD_RELOAD),
        is_permanent: true,
    })
}

/// Inserts a rule before all others.
fn plain(denial: &Denial<'_>, packet: &Packet<'_>) -> Remedy {
    let Denial {
        base, chain, rule, ..
    } = denial;
    let side = mesh_side(packet).map(|side| &side[..1]);
    let mesh = packet.mesh;
    let protocol = packet.protocol_name();
    let field = packet.port_field();

    let (place, command) = match &base.table {
        Table::Nftables(table) => {
            let interface = side
                .map(|side| format!("{side}ifname {mesh} "))
                .unwrap_or_default();
            let port = packet
                .port
                .map(|port| format!("{protocol} {field} {port} "))
                .unwrap_or_default();
            (
                format!("table {table}"),
                format!(
                    "nft insert rule {table} {} {interface}{port}accept",
                    base.name
                ),
            )
        }
        Table::Iptables(program) => {
            // Docker moves its own rules to the top of FORWARD whenever it starts.
            let name = if denial.trail.contains(&DOCKER_CHAIN) {
                DOCKER_CHAIN
            } else {
                &base.name
            };
            let interface = side
                .map(|side| format!("-{side} {mesh} "))
                .unwrap_or_default();
            let port = packet
                .port
                .map(|port| format!("-p {protocol} --{field} {port} "))
                .unwrap_or_default();
            (
                program.clone(),
                format!("{program} -I {name} {interface}{port}-j ACCEPT"),
            )
        }
    };

    let rule = rule.map_or("the policy".to_owned(), |number| format!("rule {number}"));
    Remedy {
        culprit: format!("{rule} of chain {} in {place}", chain.name),
        command,
        finish: None,
        is_permanent: false,
    }
}

/// Whether the packet comes `in` or goes `out` through the mesh interface, if it does either.
fn mesh_side(packet: &Packet<'_>) -> Option<&'static str> {
    packet.range.map(|_| {
        if packet.arrives == Some(packet.mesh) {
            "in"
        } else {
            "out"
        }
    })
}
