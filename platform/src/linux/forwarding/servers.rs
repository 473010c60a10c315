//! Rules that keep the port of a published server for its user, because Linux gives a free port to
//! any user, and that close the ports of servers which believe our proxy about their callers.

use std::collections::BTreeSet;
use std::net::IpAddr;

use wire::service::Protocol;

use super::ForwardingPlan;
use super::ruleset::family;
use super::translation::Translation;
use crate::host::ClosedPort;
use crate::linux::nftables::chain;

/// The segments that open a connection, and those that accept one. Later segments may come from a
/// worker of the server that has another user.
const OPENS: &str = "tcp flags & (syn | ack) == syn";
const ACCEPTS: &str = "tcp flags & (syn | ack) == syn | ack";

/// The chains for the servers of a plan.
pub(super) fn chains(plan: &ForwardingPlan) -> Vec<String> {
    if plan.servers.is_empty() {
        return vec![];
    }
    let mut chains = vec![check_senders(plan)];
    if plan.servers.iter().any(|server| server.is_taken) {
        chains.push(close_taken(plan));
    }
    chains
}

/// The chains that close these ports, also for open connections. `own` are the mesh addresses.
/// They precede destination NAT, with which container engines publish ports.
pub(super) fn close_ports(
    ports: &[ClosedPort],
    translations: &BTreeSet<Translation>,
    own: &[IpAddr],
) -> Vec<String> {
    if ports.is_empty() {
        return vec![];
    }
    let mut arriving = vec![];
    let mut local = vec![];
    for closed in ports {
        let to_port = format!("tcp dport {}", closed.port);
        let proxied = own.iter().filter(|_| closed.has_proxy);
        for open in proxied.chain(&closed.other_servers) {
            let accept = format!("{to_port} {} daddr {open} accept", family(*open));
            arriving.push(accept.clone());
            local.push(accept);
        }
        let of_others = of_others(&closed.users);
        arriving.push(format!(
            "{to_port} iifname != \"lo\" fib daddr type local drop"
        ));
        local.push(format!(
            "{to_port} fib daddr type local {of_others} reject with tcp reset"
        ));

        for Translation { server, .. } in translations.iter().filter(|it| it.port == closed.port) {
            let (ip, port) = (server.ip(), server.port());
            let direct = format!(
                "{} daddr {ip} tcp dport {port} fib daddr type != local",
                family(ip)
            );
            // The containers on the same bridge are usually parts of the application.
            arriving.push(format!("{direct} fib daddr . iif oif missing drop"));
            local.push(format!("{direct} {of_others} reject with tcp reset"));
        }
    }
    vec![
        chain("closed", "filter hook prerouting priority mangle", arriving),
        chain("closed_here", "filter hook output priority mangle", local),
    ]
}

/// Drops the answers of other users' servers.
fn check_senders(plan: &ForwardingPlan) -> String {
    let mut rules = vec!["tcp flags & syn == 0 accept".to_owned()];
    for own in &plan.own {
        for server in &plan.servers {
            let answer = match server.protocol {
                Protocol::Tcp => format!("tcp sport {} {ACCEPTS}", server.port),
                Protocol::Udp => format!("udp sport {}", server.port),
            };
            let of_others = of_others(&server.users);
            rules.push(format!(
                "{} saddr {own} {answer} {of_others} drop",
                family(*own)
            ));
        }
    }
    chain("users", "filter hook output priority filter", rules)
}

/// Keeps clients from the ports at which the node has found another user. Dropping the answers is
/// not enough: a datagram needs none, and a SYN cookie has no user.
fn close_taken(plan: &ForwardingPlan) -> String {
    let mut rules = vec![];
    for own in &plan.own {
        for server in plan.servers.iter().filter(|server| server.is_taken) {
            let request = match server.protocol {
                Protocol::Tcp => format!("tcp dport {} {OPENS}", server.port),
                Protocol::Udp => format!("udp dport {}", server.port),
            };
            rules.push(format!("{} daddr {own} {request} drop", family(*own)));
        }
    }
    chain("taken", "filter hook input priority filter", rules)
}

fn of_others(users: &[u32]) -> String {
    let users: Vec<String> = users.iter().map(u32::to_string).collect();
    format!("meta skuid != {{ {} }}", users.join(", "))
}
