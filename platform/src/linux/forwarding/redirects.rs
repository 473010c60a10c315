//! Rules that redirect port 53 to our DNS server, and published ports to our proxies.

use std::collections::BTreeSet;

use wire::service::Protocol;

use super::ForwardingPlan;
use super::ruleset::family;
use crate::host::{PortRedirect, ServiceRedirect};
use crate::linux::nftables::{chain, container_interfaces};

/// The chains for the redirects of a plan.
pub(super) fn chains(plan: &ForwardingPlan) -> Vec<String> {
    let mut chains = vec![];
    if !plan.port_redirects.is_empty() {
        chains.push(redirect_dns(plan));
    }
    if !plan.service_redirects.is_empty() {
        chains.push(redirect_services(&plan.service_redirects));
    }
    chains
}

/// Redirects DNS queries to the port of our server. Many machines run another DNS server that
/// occupies port 53 at every address. The port is rewritten between the sockets and all other
/// rules, so that firewalls and connection tracking see port 53.
fn redirect_dns(plan: &ForwardingPlan) -> String {
    let redirects = &plan.port_redirects;
    let mut queries = vec![skip_other_ports(
        "dport",
        redirects.iter().map(|it| it.asked.port()),
    )];
    let mut replies = vec![skip_other_ports(
        "sport",
        redirects.iter().map(|it| it.port),
    )];

    for PortRedirect { asked, port } in redirects {
        let own = asked.ip();
        let ip = family(own);
        let asked = asked.port();

        // Only this machine may query a loopback address. Other addresses also serve the permitted
        // clients in the mesh, and containers.
        let clients = plan
            .dns_clients
            .iter()
            .filter(|it| family(it.addr()) == ip && !own.is_loopback());
        let from_mesh =
            clients.map(|client| format!("iifname \"{}\" {ip} saddr {client}", plan.interface));
        let containers = if own.is_loopback() {
            None
        } else {
            container_interfaces(&plan.bridges)
        };
        let from_containers = containers.map(|containers| format!("iifname {containers}"));
        for from in from_mesh
            .chain(from_containers)
            .chain(["iifname \"lo\"".to_owned()])
        {
            let query =
                |l4| format!("{from} {ip} daddr {own} {l4} dport {asked} {l4} dport set {port}");
            queries.extend(["udp", "tcp"].map(query));
        }

        let reply = |l4| format!("{ip} saddr {own} {l4} sport {port} {l4} sport set {asked}");
        replies.extend(["udp", "tcp"].map(reply));
    }

    chain("asked", "filter hook input priority security + 10", queries)
        + &chain("answered", "filter hook output priority raw", replies)
}

/// Redirects published ports to our proxies, in the same way as [`redirect_dns`] and after it.
/// Packets that are sent to a proxy's own port are dropped, because the access policy and firewalls
/// know only the published one.
fn redirect_services(redirects: &[ServiceRedirect]) -> String {
    let ports = redirects
        .iter()
        .flat_map(|it| [it.published.port(), it.port]);
    let mut requests = vec![skip_other_ports("dport", ports)];
    let mut replies = vec![skip_other_ports(
        "sport",
        redirects.iter().map(|it| it.port),
    )];

    for ServiceRedirect {
        protocol,
        published,
        port,
    } in redirects
    {
        let own = published.ip();
        let ip = family(own);
        let published = published.port();
        let l4 = match protocol {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
        };

        // `accept` ends the chain, or the next rule would drop the redirected packet.
        requests.push(format!(
            "{ip} daddr {own} {l4} dport {published} {l4} dport set {port} accept"
        ));
        requests.push(format!("{ip} daddr {own} {l4} dport {port} drop"));
        replies.push(format!(
            "{ip} saddr {own} {l4} sport {port} {l4} sport set {published} accept"
        ));
    }

    chain(
        "requests",
        "filter hook input priority security + 11",
        requests,
    ) + &chain("replies", "filter hook output priority raw", replies)
}

/// Every packet of the machine passes the chains that redirect, so the first rule ends them for all
/// other ports. It uses a set, because the kernel limits the number of expressions in a rule.
fn skip_other_ports(field: &str, ports: impl Iterator<Item = u16>) -> String {
    let ports: BTreeSet<u16> = ports.collect();
    let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
    format!("th {field} != {{ {} }} accept", ports.join(", "))
}
