//! `netcheck` and `why`: explain the connectivity between nodes. Users run them when there is a problem, so problems
//! and solutions come first, followed by the details.

use std::collections::BTreeMap;
use std::time::Duration;

use api::{Named, NatProfile, NetcheckReply, PathKind, PortAllocation, WhyReply};
use clap::Args;
use serde::Serialize;

use super::access;
use super::client::{ANSWER_TIMEOUT, Daemon};
use super::context::Context;
use super::failure::Failure;
use super::observe::path;
use super::text::{self, Table};
use super::value;

/// Maximum number of addresses, names or anchors per line. The JSON output contains all of them.
const SHOWN_MAX: usize = 4;
/// Maximum number of attempts that `why` shows, latest first.
const ATTEMPTS_SHOWN_MAX: usize = 10;

/// Show this machine's connectivity: NAT, addresses, anchors
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh netcheck\n  hopmesh netcheck --json | jq .nat\n\n\
    The information comes from other nodes of the network. The command contacts no other servers.")]
pub(super) struct Netcheck {}

/// Explain the path to a node, and how to make it direct
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh why laptop\n  hopmesh why 10.7.0.2 --json | jq .advice")]
pub(super) struct Why {
    /// Name, mesh address or ID prefix of a node
    #[arg(value_name = "NODE", value_parser = value::node)]
    node: String,
}

/// The output of `why --json`.
#[derive(Serialize)]
struct WhyWithAccess<'a> {
    #[serde(flatten)]
    why: &'a WhyReply,
    /// The decisions of the access policy: to the node, and from it.
    access: &'a [api::AllowedReply],
}

impl Netcheck {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = api::NetcheckRequest {};
        let reply = Daemon::reach(context)?
            .ask(ANSWER_TIMEOUT, async |client| client.diagnosis().netcheck(request).await)?;
        if context.json() {
            return context.print_json(&reply);
        }
        context.print_lines(netcheck_lines(&reply))
    }
}

impl Why {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = api::WhyRequest { node: self.node.clone() };
        let mut daemon = Daemon::reach(context)?;
        let reply = daemon.ask(ANSWER_TIMEOUT, async |client| client.diagnosis().why(request).await)?;
        let decisions = access::both_directions(&mut daemon, &self.node);
        if context.json() {
            return context.print_json(&WhyWithAccess { why: &reply, access: &decisions });
        }
        context.print_lines(why_lines(&reply))?;
        if !decisions.is_empty() {
            context.print_lines(["", "Access policy:"])?;
        }
        context.print_lines(decisions.iter().flat_map(access::decision_lines))
    }
}

fn netcheck_lines(reply: &NetcheckReply) -> Vec<String> {
    let mut lines: Vec<String> = reply.problems.iter().map(|problem| format!("! {problem}")).collect();
    if lines.is_empty() {
        lines.push("No problems found.".to_owned());
    }
    lines.push(String::new());
    let mut table = Table::new();
    let mut row = |what: &str, value: String| table.row([what.to_owned(), value]);
    row("NAT", nat(reply.nat.as_ref()));
    if let Some(detail) = reply.nat.as_ref().and_then(nat_detail) {
        row("", detail);
    }
    row("UDP", reply.udp().name().to_owned());
    row("TCP", reply.tcp().name().to_owned());
    row("IPv6", ipv6(reply));
    row("seen as", or(seen(reply), "not known yet"));
    row("candidates", or(listed(reply.candidates.clone(), "  "), "none"));
    let mapping = reply.port_mapping.as_ref().map(|mapping| mapping.summary.clone());
    row("port mapping", or(mapping.unwrap_or_default(), "not known"));
    row("anchors", anchors(reply));
    row(
        "LAN",
        reply.lan.map_or("not listening".to_owned(), |lan| format!("{} beacons received", lan.beacons)),
    );
    row("DHT", dht(reply.dht.as_ref()));
    row("keepalive", seconds(reply.keepalive_s).map_or("not known yet".to_owned(), |s| format!("every {s}")));
    lines.extend(table.lines());
    lines
}

/// Describes the NAT in words.
fn nat(nat: Option<&NatProfile>) -> String {
    or(nat.map_or(String::new(), |nat| nat.summary.clone()), "not known yet")
}

/// The measured properties of the NAT, if there are any.
fn nat_detail(nat: &NatProfile) -> Option<String> {
    let known = (nat.mapping(), nat.filtering(), nat.ports()) != <_>::default();
    let ports = match nat.ports() {
        PortAllocation::Sequential => format!(" by {}", nat.port_step()),
        PortAllocation::Block => format!(" {} to {}", nat.port_first(), nat.port_last()),
        PortAllocation::Unspecified
        | PortAllocation::Preserved
        | PortAllocation::Fixed
        | PortAllocation::Random => String::new(),
    };
    known.then(|| {
        format!(
            "mapping {}, filtering {}, ports {}{ports}",
            nat.mapping().name(),
            nat.filtering().name(),
            nat.ports().name()
        )
    })
}

fn ipv6(reply: &NetcheckReply) -> String {
    let ipv6 = reply.ipv6.unwrap_or_default();
    if !ipv6.has_address {
        return "no global address".to_owned();
    }
    format!("global address, connectivity {}", ipv6.reachability().name())
}

/// Lists each address once, with the nodes that observed it: `203.0.113.5:41641 by b, c`.
fn seen(reply: &NetcheckReply) -> String {
    let mut by: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for observed in &reply.observed {
        by.entry(&observed.address).or_default().push(observed.observer.clone());
    }
    let lines = by.into_iter().map(|(address, by)| format!("{address} by {}", listed(by, ", ")));
    listed(lines.collect(), "; ")
}

fn anchors(reply: &NetcheckReply) -> String {
    let anchor = |anchor: &api::Anchor| {
        let rtt = anchor.path.as_ref().and_then(|path| path.rtt_ms).map(text::milliseconds);
        rtt.map_or(anchor.name.clone(), |rtt| format!("{} {rtt}", anchor.name))
    };
    let known = listed(reply.anchors.iter().map(anchor).collect(), ", ");
    if reply.is_anchor {
        return format!("this node is one; others: {}", or(known, "none known"));
    }
    or(known, "none known")
}

fn dht(dht: Option<&api::Dht>) -> String {
    let Some(dht) = dht else { return "not known".to_owned() };
    if !dht.enabled {
        return "off".to_owned();
    }
    if !dht.bootstrapped {
        return "does not answer yet".to_owned();
    }
    let published = seconds(dht.last_published_s);
    let published = published.map_or("not published yet".to_owned(), |ago| format!("published {ago} ago"));
    format!("{} nodes known, {published}", dht.nodes)
}

fn why_lines(reply: &WhyReply) -> Vec<String> {
    let mut lines = vec![headline(reply), String::new()];
    let mut table = Table::new();
    let mut row = |what: &str, value: String| table.row([what.to_owned(), value]);
    if kind(reply) != PathKind::Direct {
        row("reason", reply.reason.clone());
    }
    for (at, advice) in reply.advice.iter().enumerate() {
        row(if at == 0 { "to do" } else { "or" }, advice.clone());
    }
    row("NAT here", nat(reply.local_nat.as_ref()));
    row(
        "NAT there",
        or(reply.remote_nat.as_ref().map_or(String::new(), |there| nat(Some(there))), "not known yet"),
    );
    if let Some(wait) = seconds(reply.next_attempt_s) {
        row("next try", format!("in {wait}"));
    }
    lines.extend(table.lines());
    if !reply.attempts.is_empty() {
        lines.push(String::new());
        lines.extend(attempts(reply));
    }
    lines
}

/// Example: `b: via c (RTT 12.4 ms, loss 0 %)`.
fn headline(reply: &WhyReply) -> String {
    let node = &reply.node;
    let way = path(reply.path.as_ref());
    if matches!(kind(reply), PathKind::None | PathKind::Unspecified) {
        return format!("{node}: no path");
    }
    let rtt = reply.path.as_ref().and_then(|path| path.rtt_ms).map(text::milliseconds);
    let loss = reply.path.as_ref().and_then(|path| path.loss_per_mille).map(text::per_mille);
    let mtu = reply.path.as_ref().and_then(|path| path.mtu);
    let figures = [
        rtt.map(|rtt| format!("RTT {rtt}")),
        loss.map(|loss| format!("loss {loss}")),
        mtu.map(|mtu| format!("MTU {mtu}")),
    ];
    let figures = figures.into_iter().flatten().collect::<Vec<_>>().join(", ");
    let figures = if figures.is_empty() { figures } else { format!(" ({figures})") };
    format!("{node}: {way}{figures}")
}

fn kind(reply: &WhyReply) -> PathKind {
    reply.path.as_ref().map_or(PathKind::None, api::Path::kind)
}

fn attempts(reply: &WhyReply) -> Vec<String> {
    let mut table = Table::with_headings(["STRATEGY", "DATAGRAMS", "DURATION", "RESULT", "STARTED"]);
    for attempt in reply.attempts.iter().take(ATTEMPTS_SHOWN_MAX) {
        table.row([
            attempt.strategy.clone(),
            attempt.probes.to_string(),
            took(attempt.duration_s),
            attempt.result.clone(),
            seconds(Some(attempt.age_s)).map_or(String::new(), |ago| format!("{ago} ago")),
        ]);
    }
    let mut lines = table.lines();
    if let Some(more @ 1..) = reply.attempts.len().checked_sub(ATTEMPTS_SHOWN_MAX) {
        lines.push(format!("and {more} earlier attempts: see --json"));
    }
    lines
}

/// Formats a short duration. Some attempts take only milliseconds.
fn took(s: f64) -> String {
    if (0.0..1.0).contains(&s) {
        text::milliseconds(s * 1000.0)
    } else {
        seconds(Some(s)).unwrap_or_default()
    }
}

/// Formats a number of seconds from the daemon. Returns `None` if it is not a valid duration.
fn seconds(s: Option<f64>) -> Option<String> {
    s.and_then(|s| Duration::try_from_secs_f64(s).ok()).map(text::duration)
}

/// Joins the first items and adds the number of the others.
fn listed(mut items: Vec<String>, between: &str) -> String {
    let more = items.len().saturating_sub(SHOWN_MAX);
    items.truncate(SHOWN_MAX);
    let shown = items.join(between);
    if more == 0 { shown } else { format!("{shown}{between}and {more} more") }
}

fn or(text: String, instead: &str) -> String {
    if text.is_empty() { instead.to_owned() } else { text }
}
