//! Brings the DNS queries of containers to our server.
//!
//! Engines give a container the host's name servers without those on loopback, so it never learns
//! ours. We redirect only the queries that its own server cannot answer, so that a resolver in a
//! container keeps working:
//!
//! * those over UDP for a name in our zone;
//! * while an exit is in use, all queries to a server on the local network, which the kill switch
//!   blocks.
//!
//! Short names are left out on a bridge whose queries the machine's firewall drops. Every failed
//! lookup ends with one, and would wait for a timeout.

use ipnet::IpNet;

use super::ForwardingPlan;
use super::host_dns::zone_matches;
use super::ruleset::family;
use crate::host::SHORT_NAMES_LABEL;
use crate::linux::nftables::{chain, container_interfaces};
use crate::underlay::Bridge;

/// The addresses that an exit does not forward to, and that name servers have.
const LOCAL_NETWORKS: [&str; 2] = [
    "ip daddr { 10.0.0.0/8, 100.64.0.0/10, 169.254.0.0/16, 172.16.0.0/12, 192.168.0.0/16 }",
    "ip6 daddr { fc00::/7, fe80::/10 }",
];

/// The chains, if the machine has containers and our server runs. They follow the destination NAT
/// of engines, which takes precedence.
pub(super) fn chains(plan: &ForwardingPlan) -> Option<String> {
    let dns = plan.container_dns.as_ref()?;
    let interfaces = container_interfaces(&plan.bridges)?;
    let containers = Bridge::all_containers(&plan.bridges);
    let mut rules = vec![
        format!("iifname != {interfaces} accept"),
        "meta l4proto != { tcp, udp } accept".to_owned(),
        "th dport != 53 accept".to_owned(),
    ];
    // A server on a bridge, such as that of podman or libvirt, knows the names of containers and
    // asks us for the rest.
    rules.extend(containers.iter().map(accept_destination));
    let short_names = format!("{SHORT_NAMES_LABEL}.{}", dns.zone.as_str());
    for (zone, verdict) in [
        (&*short_names, "goto container_short"),
        (dns.zone.as_str(), "goto container_own"),
    ] {
        rules.extend(
            zone_matches(zone)
                .iter()
                .map(|name| format!("meta l4proto udp {name} {verdict}")),
        );
    }
    rules.push("goto container_other".to_owned());

    let mut own = vec![];
    for server in &dns.servers {
        let ip = family(*server);
        let sources = containers
            .iter()
            .filter(|prefix| family(prefix.addr()) == ip);
        own.extend(sources.map(|source| format!("{ip} saddr {source} dnat {ip} to {server}")));
    }
    let mut other = vec![];
    if dns.uses_exit {
        other.push("fib daddr type local accept".to_owned());
        other.extend(plan.confined.iter().map(accept_destination));
        other.extend(LOCAL_NETWORKS.map(|networks| format!("{networks} goto container_own")));
    }
    let closed = dns.closed_bridges.iter();
    let mut short: Vec<String> = closed
        .map(|bridge| format!("iifname \"{bridge}\" goto container_other"))
        .collect();
    short.push("goto container_own".to_owned());

    let queries = chain(
        "container_queries",
        "nat hook prerouting priority dstnat + 10",
        rules,
    );
    Some(
        [
            regular_chain("container_own", &own),
            regular_chain("container_other", &other),
            regular_chain("container_short", &short),
            queries,
        ]
        .concat(),
    )
}

fn accept_destination(prefix: &IpNet) -> String {
    format!("{} daddr {prefix} accept", family(prefix.addr()))
}

/// A chain without a hook.
fn regular_chain(name: &str, rules: &[String]) -> String {
    let rules: String = rules.iter().map(|rule| format!("\t\t{rule}\n")).collect();
    format!("\tchain {name} {{\n{rules}\t}}\n")
}
