//! Checks whether this machine's firewall drops our packets.
//!
//! Evaluates the nftables rules, which include those of current iptables versions, for our datagrams and for pings
//! within the mesh, in the base chains of the hooks `input` and `output`. If this machine forwards traffic as a subnet
//! router or an exit, also evaluates the hook `forward` for TCP. A rule may match on a property that we do not know.
//! Its result is then unknown, and only packets that are certainly dropped are reported.

mod packet;
mod ruleset;

use packet::{Carried, Direction, Family, Packet};
use ruleset::{HookResult, Ruleset};

use super::default_interface;
use crate::linux::{inspect, subprocess};
use crate::outcome::Outcome;

/// Facts about the firewall.
#[derive(Debug)]
struct Facts {
    network: String,
    port: u16,
    interface: String,
    underlay: Option<String>,
    /// Tables of iptables-legacy, whose rules are not evaluated.
    legacy: Vec<String>,
}

/// Checks the rules for the node of `network`, which uses the UDP `port` and the mesh `interface`.
#[must_use]
pub fn check_firewall(network: &str, port: u16, interface: &str) -> Outcome {
    let ruleset = subprocess::run("nft", &["--json", "list", "ruleset"]);
    let ruleset = match ruleset.and_then(|text| Ruleset::parse(&text)) {
        Ok(ruleset) => ruleset,
        Err(why) => return Outcome::skipped(format!("cannot read the rules: {why}")),
    };
    let facts = Facts {
        network: network.to_owned(),
        port,
        interface: interface.to_owned(),
        underlay: default_interface(),
        legacy: inspect::legacy_firewall_tables().unwrap_or_default(),
    };
    judge(&facts, &ruleset)
}

fn judge(facts: &Facts, ruleset: &Ruleset) -> Outcome {
    let Facts { network, port, interface, underlay, legacy } = facts;
    let mut found = Vec::new();
    for family in [Family::V4, Family::V6] {
        for direction in [Direction::Input, Direction::Output] {
            let udp = |is_new| Packet {
                family,
                direction,
                arrives: underlay.as_deref(),
                leaves: underlay.as_deref(),
                not_interface: interface,
                carries: Carried::Udp(*port),
                is_new,
            };
            let mesh = |is_new| Packet {
                arrives: Some(interface),
                leaves: Some(interface),
                carries: Carried::Ping,
                not_interface: "",
                ..udp(is_new)
            };
            found.extend(judge_udp(&udp, ruleset, *port));
            found.extend(judge_mesh(&mesh, ruleset, interface));
        }
        if ruleset.forwards(network)
            && let Some(underlay) = underlay
        {
            found.extend(judge_forwarding(family, ruleset, interface, underlay));
        }
    }
    if !legacy.is_empty() {
        found.push(Outcome::skipped(format!(
            "the tables of iptables-legacy ({}) are not checked: see `iptables-legacy -L -v -n`",
            legacy.join(", ")
        )));
    }
    Outcome::worst(found, || Outcome::ok("no nftables rule is known to drop our packets"))
}

fn judge_udp<'a>(packet: &dyn Fn(bool) -> Packet<'a>, ruleset: &Ruleset, port: u16) -> Option<Outcome> {
    let first = packet(true);
    let later = packet(false);
    // IPv4 still works without IPv6, so a problem with IPv6 is only a warning.
    let severity = if first.family == Family::V4 { Outcome::failed } else { Outcome::warning };
    match (first.direction, ruleset.evaluate(&first), ruleset.evaluate(&later)) {
        (Direction::Input, _, HookResult::Dropped(rule)) => Some(severity(
            format!("{rule} drops packets to UDP port {port} ({})", first.family.word()),
            format!("remove it, or add this rule before it: `udp dport {port} accept`"),
        )),
        (Direction::Input, HookResult::Dropped(rule), _) => Some(Outcome::warning(
            format!(
                "{rule} drops packets that others send first to UDP port {port} ({})",
                first.family.word()
            ),
            format!(
                "add this rule before it: `udp dport {port} accept`; until then, others reach this machine only after it has sent to them"
            ),
        )),
        (Direction::Output, HookResult::Dropped(rule), _)
        | (Direction::Output, _, HookResult::Dropped(rule)) => Some(severity(
            format!("{rule} drops packets from UDP port {port} ({})", first.family.word()),
            format!("remove it, or add this rule before it: `udp sport {port} accept`"),
        )),
        (Direction::Forward, _, _)
        | (_, HookResult::Passed | HookResult::Unknown, HookResult::Passed | HookResult::Unknown) => None,
    }
}

fn judge_mesh<'a>(
    packet: &dyn Fn(bool) -> Packet<'a>,
    ruleset: &Ruleset,
    interface: &str,
) -> Option<Outcome> {
    let first = packet(true);
    let later = packet(false);
    let word = first.family.word();
    let accept = |key| format!("remove it, or add this rule before it: `{key} \"{interface}\" accept`");
    match (first.direction, ruleset.evaluate(&first), ruleset.evaluate(&later)) {
        (Direction::Input, _, HookResult::Dropped(rule)) => Some(Outcome::failed(
            format!("{rule} drops pings that arrive on {interface} ({word}), and the replies to our own"),
            accept("iifname"),
        )),
        (Direction::Input, HookResult::Dropped(rule), _) => Some(Outcome::warning(
            format!(
                "{rule} drops pings from other nodes on {interface} ({word}), and possibly all connections that they open"
            ),
            accept("iifname"),
        )),
        (Direction::Output, HookResult::Dropped(rule), _)
        | (Direction::Output, _, HookResult::Dropped(rule)) => Some(Outcome::failed(
            format!("{rule} drops pings that leave through {interface} ({word})"),
            accept("oifname"),
        )),
        (Direction::Forward, _, _)
        | (_, HookResult::Passed | HookResult::Unknown, HookResult::Passed | HookResult::Unknown) => None,
    }
}

/// Evaluates packets that members send through this machine to other networks, and the replies.
fn judge_forwarding(family: Family, ruleset: &Ruleset, mesh: &str, underlay: &str) -> Option<Outcome> {
    let there = Packet {
        family,
        direction: Direction::Forward,
        arrives: Some(mesh),
        leaves: Some(underlay),
        not_interface: "",
        carries: Carried::Tcp,
        is_new: true,
    };
    let back = Packet { arrives: Some(underlay), leaves: Some(mesh), is_new: false, ..there };
    let dropped =
        [(there, mesh, underlay), (back, underlay, mesh)].into_iter().find_map(|(packet, from, to)| {
            match ruleset.evaluate(&packet) {
                HookResult::Dropped(rule) => Some((rule, from, to)),
                HookResult::Passed | HookResult::Unknown => None,
            }
        });
    let (rule, from, to) = dropped?;
    Some(Outcome::failed(
        format!(
            "{rule} drops packets forwarded from {from} to {to} ({}), so members cannot reach anything behind this machine",
            family.word()
        ),
        format!(
            "accept packets from and to {mesh} before it: with Docker, `iptables -I DOCKER-USER -i {mesh} -j ACCEPT` and the same with `-o`; with ufw, \
            `ufw route allow in on {mesh}`; otherwise, `iifname \"{mesh}\" accept` and `oifname \"{mesh}\" accept`"
        ),
    ))
}

#[cfg(test)]
mod tests;
