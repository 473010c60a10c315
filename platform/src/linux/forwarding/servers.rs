//! Rules that keep the port of a published server for its user, because Linux gives a free port to
//! any user.

use std::net::IpAddr;

use wire::service::Protocol;

use super::ForwardingPlan;
use super::ruleset::family;
use crate::host::ServerPort;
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

/// Drops the answers of other users' servers, and the connections with which other users could send
/// a PROXY header.
fn check_senders(plan: &ForwardingPlan) -> String {
    let mut rules = vec!["tcp flags & syn == 0 accept".to_owned()];
    for own in &plan.own {
        for server in &plan.servers {
            let answer = match server.protocol {
                Protocol::Tcp => format!("tcp sport {} {ACCEPTS}", server.port),
                Protocol::Udp => format!("udp sport {}", server.port),
            };
            let of_others = of_others(server);
            rules.push(format!(
                "{} saddr {own} {answer} {of_others} drop",
                family(*own)
            ));
        }
    }

    // At a mesh address, a client reaches our proxy, which writes the header itself.
    let to_proxy = |own: &IpAddr| format!("{} daddr {own} accept", family(*own));
    rules.extend(plan.own.iter().map(to_proxy));
    for server in plan.servers.iter().filter(|server| server.believes_header) {
        let (port, of_others) = (server.port, of_others(server));
        rules.push(format!(
            "oifname \"lo\" tcp dport {port} {OPENS} {of_others} drop"
        ));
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

fn of_others(server: &ServerPort) -> String {
    let users: Vec<String> = server.users.iter().map(u32::to_string).collect();
    format!("meta skuid != {{ {} }}", users.join(", "))
}
