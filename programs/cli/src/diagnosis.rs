//! `netcheck` and `why`: explain the connectivity between nodes. Users run them when there is a
//! problem, so problems and solutions come first, followed by the details.

use std::collections::BTreeMap;

use api::{
    Named, NatProfile, NetcheckReply, PathChoice, PathKind, PortAllocation, ShapingState, WhyReply,
};
use clap::Subcommand;
use cmdline::{Context, Failure};
use serde::Serialize;

use super::client::{self, Daemon};
use super::observe::{is_usable, path};
use super::text::{self, Line, Screen, Table};
use super::{access, doctor, value};

/// Maximum number of addresses, names or anchors per line. The JSON output contains all of them.
const SHOWN_MAX: usize = 4;
/// Maximum number of attempts that `why` shows, latest first.
const ATTEMPTS_SHOWN_MAX: usize = 10;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Show whether machines outside can reach this network, and this machine's NAT and addresses
    #[command(after_help = "Example:\n  \
            hopmesh netcheck\n  \
            hopmesh netcheck --json | jq .nat\n\n\
            The information comes from other machines of the network. The command contacts no other \
            servers.")]
    Netcheck,
    /// Explain the path to a machine, and how to make it direct
    #[command(
        after_help = "Example:\n  hopmesh why laptop\n  hopmesh why 10.7.0.2 --json | jq .advice"
    )]
    Why {
        /// Name, mesh address or ID prefix of a machine
        #[arg(value_name = "MACHINE", value_parser = value::node)]
        node: String,
    },
}

impl Command {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self {
            Self::Netcheck => {
                let request = api::NetcheckRequest {};
                let mut reply = client::call(context, async |client| {
                    client.diagnosis().netcheck(request).await
                })?;
                doctor::apply_legacy_rules(&mut reply.outside, context);
                context.print(
                    &reply,
                    netcheck_lines(&reply, &context.program(), context.screen),
                )
            }
            Self::Why { node } => {
                let request = api::WhyRequest { node: node.clone() };
                let daemon = Daemon::reach(context)?;
                let reply = daemon.call(async |client| client.diagnosis().why(request).await)?;
                let decisions = access::both_directions(&daemon, &node);

                let mut lines = why_lines(&reply, context.screen);
                if !decisions.is_empty() {
                    lines.extend(["", "Access policy:"].map(Line::from));
                }
                lines.extend(
                    decisions
                        .iter()
                        .flat_map(access::decision_lines)
                        .map(Line::from),
                );

                context.print(
                    &WhyWithAccess {
                        why: &reply,
                        access: &decisions,
                    },
                    lines,
                )
            }
        }
    }
}

/// The output of `why --json`.
#[derive(Serialize)]
struct WhyWithAccess<'a> {
    #[serde(flatten)]
    why: &'a WhyReply,
    /// The decisions of the access policy: to the node, and from it.
    access: &'a [api::AllowedReply],
}

fn netcheck_lines(reply: &NetcheckReply, program: &str, screen: Screen) -> Vec<Line> {
    let mut lines = text::outside(
        reply.outside.as_ref(),
        api::OutsideAccess::text,
        program,
        screen,
    );
    for problem in &reply.problems {
        lines.extend(text::problem(problem, screen));
    }
    if !lines.is_empty() {
        lines.push(Line::default());
    }

    let mut table = Table::new();
    let mut row = |what: &str, value: String| table.row([what.to_owned(), value]);
    row("NAT", nat(reply.nat.as_ref()));
    if let Some(detail) = reply.nat.as_ref().and_then(nat_detail) {
        row("", detail);
    }

    row("UDP", reply.udp().name().to_owned());
    row("TCP", reply.tcp().name().to_owned());
    row("IPv6", ipv6(reply));
    if let Some(prefix) = &reply.nat64_prefix {
        row("IPv4", format!("through NAT64 ({prefix})"));
    }

    row("seen as", or(seen(reply), "not known yet"));
    row(
        "candidates",
        or(listed(reply.candidates.clone(), "  "), "none"),
    );
    let mapping = reply
        .port_mapping
        .as_ref()
        .map(|mapping| mapping.summary.clone());
    row("port mapping", or(mapping.unwrap_or_default(), "not known"));

    row("anchors", anchors(reply));
    if !reply.lighthouses.is_empty() {
        row("lighthouses", listed(reply.lighthouses.clone(), ", "));
    }
    if let Some(access) = &reply.web_access {
        row("web access", web_access(access));
    }
    row("LAN", lan(reply.lan));
    row("DHT", dht(reply.dht.as_ref()));
    let keepalive = reply.keepalive_s.and_then(text::seconds);
    row(
        "keepalive",
        keepalive.map_or("not known yet".to_owned(), |s| format!("every {s}")),
    );

    lines.extend(table.render(screen));
    lines
}

/// Describes the NAT in words.
fn nat(nat: Option<&NatProfile>) -> String {
    or(
        nat.map_or(String::new(), |nat| nat.summary.clone()),
        "not known yet",
    )
}

/// The measured properties of the NAT, if there are any.
fn nat_detail(nat: &NatProfile) -> Option<String> {
    let is_known = (nat.mapping(), nat.filtering(), nat.ports()) != <_>::default();
    let ports = match nat.ports() {
        PortAllocation::Sequential => format!(" by {}", nat.port_step()),
        PortAllocation::Block => format!(" {} to {}", nat.port_first(), nat.port_last()),
        PortAllocation::Unspecified
        | PortAllocation::Preserved
        | PortAllocation::Fixed
        | PortAllocation::Random => String::new(),
    };
    let [mapping, filtering, allocation] = [
        nat.mapping().name(),
        nat.filtering().name(),
        nat.ports().name(),
    ];
    is_known.then(|| format!("mapping {mapping}, filtering {filtering}, ports {allocation}{ports}"))
}

fn web_access(access: &api::WebAccess) -> String {
    if access.members.is_empty() {
        return "none: no member accepts TLS on port 443, so machines in networks that allow only \
            the web cannot connect; set `stream.url` on a member that is reachable from outside"
            .to_owned();
    }
    format!(
        "TLS on port 443 at {}",
        listed(access.members.clone(), ", ")
    )
}

fn ipv6(reply: &NetcheckReply) -> String {
    let ipv6 = reply.ipv6.unwrap_or_default();
    if !ipv6.has_address {
        return "no global address".to_owned();
    }
    format!(
        "global address, connectivity {}",
        ipv6.reachability().name()
    )
}

/// Lists each address once, with the nodes that observed it: `203.0.113.5:41641 by b, c`.
fn seen(reply: &NetcheckReply) -> String {
    let mut by: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for observed in &reply.observed {
        by.entry(&observed.address)
            .or_default()
            .push(observed.observer.clone());
    }
    let lines = by
        .into_iter()
        .map(|(address, by)| format!("{address} by {}", listed(by, ", ")));
    listed(lines.collect(), "; ")
}

fn anchors(reply: &NetcheckReply) -> String {
    let anchor = |anchor: &api::Anchor| {
        let rtt = anchor
            .path
            .as_ref()
            .and_then(|path| path.rtt_ms)
            .map(text::milliseconds);
        rtt.map_or(anchor.name.clone(), |rtt| format!("{} {rtt}", anchor.name))
    };
    let known = or(
        listed(reply.anchors.iter().map(anchor).collect(), ", "),
        "none known",
    );
    if reply.is_anchor {
        format!("this machine is one; others: {known}")
    } else {
        known
    }
}

fn lan(lan: Option<api::Lan>) -> String {
    match lan.map(|lan| lan.beacons) {
        None => "off".to_owned(),
        Some(0) => "on, no beacon from another member yet".to_owned(),
        Some(1) => "on, 1 beacon received".to_owned(),
        Some(beacons) => format!("on, {beacons} beacons received"),
    }
}

fn dht(dht: Option<&api::Dht>) -> String {
    let Some(dht) = dht else {
        return "not known".to_owned();
    };
    if !dht.enabled {
        return "off".to_owned();
    }
    if !dht.bootstrapped {
        return "does not answer yet".to_owned();
    }
    let published = dht.last_published_s.and_then(text::seconds);
    let published = published.map_or("not published yet".to_owned(), |ago| {
        format!("published {ago} ago")
    });
    format!("{} nodes known, {published}", dht.nodes)
}

fn why_lines(reply: &WhyReply, screen: Screen) -> Vec<Line> {
    let mut lines = vec![headline(reply).into(), Line::default()];
    let mut table = Table::new();
    let mut row = |what: &str, value: String| table.row([what.to_owned(), value]);

    // The usual direct path needs no explanation.
    let is_chosen = reply
        .shaping
        .is_some_and(|shaping| shaping.choice() != PathChoice::Usual);
    if is_chosen
        || reply
            .path
            .as_ref()
            .is_none_or(|path| path.kind() != PathKind::Direct)
    {
        row("reason", reply.reason.clone());
    }
    for (at, advice) in reply.advice.iter().enumerate() {
        row(if at == 0 { "to do" } else { "or" }, advice.clone());
    }

    for role in &reply.roles {
        row("role", role.clone());
    }
    if let Some(shaping) = &reply.shaping {
        row("shaping", describe_shaping(shaping, &reply.node));
    }
    row("NAT here", nat(reply.local_nat.as_ref()));
    row("NAT there", nat(reply.remote_nat.as_ref()));
    if let Some(wait) = reply.next_attempt_s.and_then(text::seconds) {
        row("next try", format!("in {wait}"));
    }
    lines.extend(table.render(screen));

    if !reply.attempts.is_empty() {
        lines.push(Line::default());
        lines.extend(attempts(reply, screen));
    }
    lines
}

/// Example: `on: sending 42.3 Mbit/s, one-way loss 1 %, queue 8.1 ms, 1203 repairs so far`.
fn describe_shaping(shaping: &api::Shaping, node: &str) -> String {
    let state = match shaping.state() {
        ShapingState::On => "on".to_owned(),
        ShapingState::Asleep => "not needed on this path".to_owned(),
        ShapingState::Off => "off on this machine (`shaping.enabled`)".to_owned(),
        ShapingState::Refused => format!("{node} has switched it off, or needs an upgrade"),
        ShapingState::Narrow => "not possible, because the path's MTU is below 1280".to_owned(),
        ShapingState::Unspecified => "not known".to_owned(),
    };

    let figures = [
        shaping
            .rate_bytes_per_s
            .map(|rate| format!("sending {}", text::mbit(rate as f64 * 8e-6))),
        shaping.loss_ppm.map(|ppm| {
            format!(
                "one-way loss {}",
                text::per_mille(ppm.saturating_add(500) / 1000)
            )
        }),
        shaping
            .queue_ms
            .map(|queue| format!("queue {}", text::milliseconds(queue))),
        (shaping.repairs > 0).then(|| format!("{} repairs so far", shaping.repairs)),
        (shaping.copies > 0).then(|| format!("{} packets sent twice", shaping.copies)),
    ];
    let figures = figures.into_iter().flatten().collect::<Vec<_>>().join(", ");

    let is_on = shaping.state() == ShapingState::On;
    if figures.is_empty() || !is_on {
        state
    } else {
        format!("{state}: {figures}")
    }
}

/// Example: `b: via c (RTT 12.4 ms, loss 0 %)`.
fn headline(reply: &WhyReply) -> String {
    let node = &reply.node;
    let Some(found) = reply.path.as_ref().filter(|path| is_usable(path)) else {
        return format!("{node}: no path");
    };
    let figures = [
        found
            .rtt_ms
            .map(|rtt| format!("RTT {}", text::milliseconds(rtt))),
        found
            .loss_per_mille
            .map(|loss| format!("loss {}", text::per_mille(loss))),
        found.mtu.map(|mtu| format!("MTU {mtu}")),
    ];
    let figures = figures.into_iter().flatten().collect::<Vec<_>>().join(", ");
    let figures = if figures.is_empty() {
        figures
    } else {
        format!(" ({figures})")
    };
    format!("{node}: {}{figures}", path(Some(found)))
}

fn attempts(reply: &WhyReply, screen: Screen) -> Vec<Line> {
    let mut table =
        Table::with_headings(["STRATEGY", "DATAGRAMS", "DURATION", "RESULT", "STARTED"]);
    for attempt in reply.attempts.iter().take(ATTEMPTS_SHOWN_MAX) {
        table.row([
            attempt.strategy.clone(),
            attempt.probes.to_string(),
            took(attempt.duration_s),
            attempt.result.clone(),
            text::seconds(attempt.age_s).map_or(String::new(), |ago| format!("{ago} ago")),
        ]);
    }
    let mut lines = table.render(screen);
    if let Some(more @ 1..) = reply.attempts.len().checked_sub(ATTEMPTS_SHOWN_MAX) {
        lines.push(format!("and {more} earlier attempts: see --json").into());
    }
    lines
}

/// Formats a short duration. Some attempts take only milliseconds.
fn took(s: f64) -> String {
    if (0.0..1.0).contains(&s) {
        text::milliseconds(s * 1000.0)
    } else {
        text::seconds(s).unwrap_or_default()
    }
}

/// Joins the first items and adds the number of the others.
fn listed(mut items: Vec<String>, between: &str) -> String {
    let more = items.len().saturating_sub(SHOWN_MAX);
    items.truncate(SHOWN_MAX);
    let shown = items.join(between);
    if more == 0 {
        shown
    } else {
        format!("{shown}{between}and {more} more")
    }
}

fn or(text: String, instead: &str) -> String {
    if text.is_empty() {
        instead.to_owned()
    } else {
        text
    }
}
