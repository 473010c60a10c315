//! Rules that keep the port of a published server for its user, because Linux gives a free port to
//! any user, and that close the ports of servers which believe our proxy about their callers.

use std::collections::BTreeSet;
use std::net::IpAddr;

use wire::service::Protocol;

use super::ForwardingPlan;
use super::ruleset::family;
use super::translation::{Translation, servers_behind};
use crate::host::ClosedPort;
use crate::linux::nftables::chain;

/// The segments that open a connection, and those that accept one. Later segments may come from a
/// worker of the server that has another user.
const OPENS: &str = "tcp flags & (syn | ack) == syn";
const ACCEPTS: &str = "tcp flags & (syn | ack) == syn | ack";
/// Engines translate at the priority -100, which `nft` cannot name in every hook.
const BEFORE_DESTINATION_NAT: i32 = -110;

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
    let mut open = vec![];
    let mut arriving = vec![];
    let mut local = vec![];
    for closed in ports {
        let proxied = own.iter().filter(|_| closed.has_proxy);
        for address in proxied.chain(&closed.other_servers) {
            open.push(format!("{} accept", to(*address, closed.port)));
        }

        let refuse = format!("{} reject with tcp reset", of_others(&closed.users));
        let mut numbers = BTreeSet::from([closed.port]);
        for server in servers_behind(translations, closed.port) {
            let direct = to(server.ip(), server.port());
            // The containers on the same bridge are usually parts of the application.
            arriving.push(format!("{direct} fib daddr . iif oif missing drop"));
            local.push(format!("{direct} {refuse}"));
            let to_server = translations.iter().filter(|it| it.server == server);
            numbers.extend(to_server.map(|it| it.port));
        }
        for port in numbers {
            let published = format!("tcp dport {port} fib daddr type local");
            arriving.push(format!("{published} iifname != \"lo\" drop"));
            local.push(format!("{published} {refuse}"));
        }
    }

    let closing = |name, hook, rules: Vec<String>| {
        let kind = format!("filter hook {hook} priority mangle");
        chain(name, &kind, open.iter().cloned().chain(rules))
    };
    let mut chains = vec![
        closing("closed", "prerouting", arriving),
        closing("closed_here", "output", local),
    ];
    chains.extend(keep_for_proxies(ports, own));
    chains
}

/// Keeps an engine from sending the clients of our proxies straight to a container. Only the first
/// translation of a connection counts, so ours comes first and changes nothing.
fn keep_for_proxies(ports: &[ClosedPort], own: &[IpAddr]) -> Vec<String> {
    let mut rules = vec![];
    for closed in ports.iter().filter(|closed| closed.has_proxy) {
        for &own in own {
            rules.push(format!(
                "{} dnat {} to {own}",
                to(own, closed.port),
                family(own)
            ));
        }
    }
    if rules.is_empty() {
        return vec![];
    }
    let at_hook = |hook| {
        let kind = format!("nat hook {hook} priority {BEFORE_DESTINATION_NAT}");
        chain(&format!("proxied_{hook}"), &kind, rules.clone())
    };
    ["prerouting", "output"].map(at_hook).into()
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

fn to(address: IpAddr, port: u16) -> String {
    format!("{} daddr {address} tcp dport {port}", family(address))
}

fn of_others(users: &[u32]) -> String {
    let users: Vec<String> = users.iter().map(u32::to_string).collect();
    format!("meta skuid != {{ {} }}", users.join(", "))
}
