//! Rules for the DNS queries of this machine, if resolv.conf lists our server before others.

use super::ForwardingPlan;
use super::ruleset::family;
use crate::host::{PortRedirect, ResolverPlan};
use crate::linux::nftables::chain;

/// The local ports that have just sent a query to our DNS server. If the set is full, musl's copies
/// pass.
const ASKERS: &str = "\tset askers { type inet_service; size 65535; flags dynamic,timeout; \
    timeout 1s; gc-interval 10s; }\n";
/// Offset of a DNS query's name from the UDP header, in bytes (RFC 1035 section 4.1).
const NAME_OFFSET: usize = 20;
/// The most bytes before the zone in a name that the rules recognise. This covers every short name,
/// and keeps all offsets below 256, the limit of older kernels.
const PREFIX_LENGTH_MAX: usize = 76;
/// The most bytes that nft compares in one expression.
const MATCH_LENGTH_MAX: usize = 16;

/// The set and the chain for the resolver of a plan.
pub(super) fn chains(plan: &ForwardingPlan) -> Vec<String> {
    let Some(resolver) = &plan.resolver else {
        return vec![];
    };
    let refusals = plan.port_redirects.iter().filter_map(redirect_refusal);
    let rules = refusals.chain(confine_names(resolver));
    vec![
        ASKERS.to_owned(),
        chain("names", "filter hook output priority raw", rules),
    ]
}

/// Restores the asked port in the ICMP error that a query causes after the node has been killed.
/// Otherwise, the client's socket would miss the error, and glibc would wait 5 s before it tries
/// the next server. The error quotes the port at byte 30. Its unused bytes 4 and 5 take the
/// difference, which keeps the checksum valid (RFC 792).
fn redirect_refusal(&PortRedirect { asked, port }: &PortRedirect) -> Option<String> {
    let own = Some(asked.ip()).filter(|own| own.is_ipv4() && own.is_loopback())?;
    let asked = asked.port();
    let difference = port.checked_sub(asked)?;
    Some(format!(
        "icmp type destination-unreachable ip saddr {own} @th,240,16 {port} @th,240,16 set \
         {asked} @th,32,16 set {difference}"
    ))
}

/// Drops musl's copies of a query for a name in our zone. musl sends each query from one socket to
/// all servers, ours first, and takes the first response, so their NXDOMAIN would overtake our
/// answer. Other programs use a socket for each server, and are not affected.
///
/// Dropping the copies of all queries would need far fewer rules, but would leave musl without DNS
/// after the node has been killed.
fn confine_names(resolver: &ResolverPlan) -> Vec<String> {
    let Some(name) = resolver.zones.first() else {
        return vec![];
    };
    let mut rules = vec![
        "th dport != 53 accept".to_owned(),
        "meta l4proto != udp accept".to_owned(),
    ];
    for server in &resolver.servers {
        rules.push(format!(
            "{} daddr {server} update @askers {{ udp sport }} accept",
            family(*server)
        ));
    }
    rules.push("udp sport != @askers accept".to_owned());
    rules.extend(
        zone_matches(name.as_str())
            .iter()
            .map(|name| format!("{name} drop")),
    );
    rules
}

/// Conditions of which one holds if a DNS query over UDP is for a name in a zone. nft can only
/// compare bytes at a fixed offset, so each position of the zone in a name has its own.
pub(super) fn zone_matches(name: &str) -> Vec<String> {
    let mut zone = vec![];
    for label in name.split('.').chain([""]) {
        zone.push(format!("{:02x}", label.len()));
        zone.extend(label.bytes().map(|byte| format!("{byte:02x}")));
    }
    let mut conditions = vec![];
    for start in NAME_OFFSET..=NAME_OFFSET + PREFIX_LENGTH_MAX {
        let parts = (start..)
            .step_by(MATCH_LENGTH_MAX)
            .zip(zone.chunks(MATCH_LENGTH_MAX));
        let matches: Vec<String> = parts
            .map(|(at, bytes)| format!("@th,{},{} 0x{}", at * 8, bytes.len() * 8, bytes.concat()))
            .collect();
        conditions.push(matches.join(" "));
    }
    conditions
}
