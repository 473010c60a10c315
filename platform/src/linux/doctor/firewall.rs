//! Checks whether this machine's firewall drops our packets.
//!
//! Evaluates the nftables rules, which include those of current iptables versions, for our datagrams and for pings
//! within the mesh, in the base chains of the hooks `input` and `output`. If this machine forwards traffic as a subnet
//! router or an exit, also evaluates the hook `forward` for TCP. A rule may match on a property that we do not know.
//! Its result is then unknown, and only packets that are certainly dropped are reported.

mod packet;
mod ruleset;

use std::collections::BTreeSet;

use packet::{Direction, Family, Packet, PacketKind};
use ruleset::Ruleset;

use super::default_interface;
use crate::linux::subprocess;
use crate::outcome::Outcome;

/// Facts about the firewall.
#[derive(Debug)]
struct FirewallFacts {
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
    let facts = FirewallFacts {
        network: network.to_owned(),
        port,
        interface: interface.to_owned(),
        underlay: default_interface(),
        legacy: legacy_tables(),
    };
    judge(&facts, &ruleset)
}

/// The tables of legacy iptables, which `nft` does not show, as far as we have permission to see them.
fn legacy_tables() -> Vec<String> {
    let files = ["/proc/net/ip_tables_names", "/proc/net/ip6_tables_names"];
    let text = files.map(|file| std::fs::read_to_string(file).unwrap_or_default()).concat();
    let tables: BTreeSet<&str> = text.lines().collect();
    tables.into_iter().map(str::to_owned).collect()
}

fn judge(facts: &FirewallFacts, ruleset: &Ruleset) -> Outcome {
    let FirewallFacts { network, port, interface, underlay, legacy } = facts;
    let mut found = Vec::new();
    for family in [Family::V4, Family::V6] {
        for direction in [Direction::Input, Direction::Output] {
            let udp = Packet {
                family,
                direction,
                arrives: underlay.as_deref(),
                leaves: underlay.as_deref(),
                not_interface: interface,
                carries: PacketKind::Udp(*port),
                is_new: true,
            };
            let mesh = Some(interface.as_str());
            let ping =
                Packet { arrives: mesh, leaves: mesh, carries: PacketKind::Ping, not_interface: "", ..udp };
            found.extend(judge_udp(&udp, ruleset, *port));
            found.extend(judge_mesh(&ping, ruleset, interface));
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

/// Evaluates the `first` packet of a flow, and the later ones.
fn judge_udp(first: &Packet<'_>, ruleset: &Ruleset, port: u16) -> Option<Outcome> {
    let family = first.family.name();
    // IPv4 still works without IPv6, so a problem with IPv6 is only a warning.
    let severity = if first.family == Family::V4 { Outcome::failed } else { Outcome::warning };
    let accept = |key| format!("remove it, or add this rule before it: `udp {key} {port} accept`");
    let drops_later = ruleset.dropping_rule(&Packet { is_new: false, ..*first });
    if first.direction == Direction::Output {
        let rule = ruleset.dropping_rule(first).or(drops_later)?;
        return Some(severity(
            format!("{rule} drops packets from UDP port {port} ({family})"),
            accept("sport"),
        ));
    }
    if let Some(rule) = drops_later {
        return Some(severity(
            format!("{rule} drops packets to UDP port {port} ({family})"),
            accept("dport"),
        ));
    }
    let rule = ruleset.dropping_rule(first)?;
    Some(Outcome::warning(
        format!("{rule} drops packets that others send first to UDP port {port} ({family})"),
        format!(
            "add this rule before it: `udp dport {port} accept`; until then, others reach this machine only after it has sent to them"
        ),
    ))
}

fn judge_mesh(first: &Packet<'_>, ruleset: &Ruleset, interface: &str) -> Option<Outcome> {
    let place = format!("{interface} ({})", first.family.name());
    let accept = |key| format!("remove it, or add this rule before it: `{key} \"{interface}\" accept`");
    let drops_later = ruleset.dropping_rule(&Packet { is_new: false, ..*first });
    if first.direction == Direction::Output {
        let rule = ruleset.dropping_rule(first).or(drops_later)?;
        return Some(Outcome::failed(
            format!("{rule} drops pings that leave through {place}"),
            accept("oifname"),
        ));
    }
    if let Some(rule) = drops_later {
        let reason = format!("{rule} drops pings that arrive on {place}, and the replies to our own");
        return Some(Outcome::failed(reason, accept("iifname")));
    }
    let rule = ruleset.dropping_rule(first)?;
    let reason = format!(
        "{rule} drops pings from other nodes on {place}, and possibly all connections that they open"
    );
    Some(Outcome::warning(reason, accept("iifname")))
}

/// Evaluates packets that members send through this machine to other networks, and the replies.
fn judge_forwarding(family: Family, ruleset: &Ruleset, mesh: &str, underlay: &str) -> Option<Outcome> {
    let there = Packet {
        family,
        direction: Direction::Forward,
        arrives: Some(mesh),
        leaves: Some(underlay),
        not_interface: "",
        carries: PacketKind::Tcp,
        is_new: true,
    };
    let back = Packet { arrives: Some(underlay), leaves: Some(mesh), is_new: false, ..there };
    let (rule, from, to) = match ruleset.dropping_rule(&there) {
        Some(rule) => (rule, mesh, underlay),
        None => (ruleset.dropping_rule(&back)?, underlay, mesh),
    };
    Some(Outcome::failed(
        format!(
            "{rule} drops packets forwarded from {from} to {to} ({}), so members cannot reach anything behind this machine",
            family.name()
        ),
        format!(
            "accept packets from and to {mesh} before it: with Docker, `iptables -I DOCKER-USER -i {mesh} -j ACCEPT` and the same with `-o`; with ufw, \
            `ufw route allow in on {mesh}`; otherwise, `iifname \"{mesh}\" accept` and `oifname \"{mesh}\" accept`"
        ),
    ))
}

#[cfg(test)]
mod tests;
