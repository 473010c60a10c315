//! `status`, `peers` and `whois`: show the state of the node and its peers.

use std::cmp::Reverse;
use std::io::{self, IsTerminal};
use std::net::IpAddr;
use std::time::Duration;

use api::{Named, PathKind, Peer, PeerState, StatusReply};
use clap::Subcommand;
use cmdline::{Context, Failure};
use serde_json::json;

use super::client::{self, Daemon};
use super::live::{Screen, watch_status};
use super::shares::{self, Share};
use super::text::{self, Table};
use super::value;

/// Maximum number of lines in the output of `status`: a screen of 24 lines without the prompt.
const SCREEN_LINES: usize = 23;
/// Width of that screen, in columns.
const SCREEN_COLUMNS: usize = 80;
/// Maximum number of lines for problems, so that some peers remain visible.
const PROBLEM_LINES_MAX: usize = 8;
/// Lines in addition to problems and summary: two empty lines, the table headings, one peer, and the number of further
/// peers.
const RESERVED_LINES: usize = 5;
/// Minimum number of characters shown of a path, even on a narrow screen.
const PATH_SHOWN_MIN: usize = 12;
/// Maximum number of proxied services that `status` shows, so that they fit on one line.
const STATUS_PROXIED_MAX: usize = 2;
/// Maximum number of drop reasons that `status` shows, most frequent first.
const STATUS_DROPS_MAX: usize = 4;
/// Interval of `status --watch`, in milliseconds. People cannot read faster.
const WATCH_INTERVAL_MS: u64 = 1000;
/// Number of characters shown of a node ID: enough to distinguish the nodes in any list that a person would read.
const ID_SHOWN: usize = 10;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Show the state of this node on one screen, problems first
    #[command(
        after_help = "Example:\n  hopmesh status\n  hopmesh status --json | jq .peers\n  hopmesh status --watch\n\n\
        With --watch, the command runs until you interrupt it, even while the daemon is not running."
    )]
    Status {
        /// Print the status again after each change
        #[arg(long)]
        watch: bool,
        /// Milliseconds between updates
        #[arg(long, value_name = "MS", requires = "watch", default_value_t = WATCH_INTERVAL_MS, value_parser = clap::value_parser!(u64).range(100..=3_600_000))]
        interval_ms: u64,
    },
    /// List the other nodes of the network and the paths to them
    #[command(after_help = "Example:\n  hopmesh peers\n  hopmesh peers --all")]
    Peers {
        /// Include machines that left the network or were revoked
        #[arg(long)]
        all: bool,
    },
    /// Show the machine behind a mesh address
    #[command(after_help = "Example:\n  hopmesh whois 10.7.0.2\n  hopmesh whois 10.7.0.2:51724 --json\n\n\
        A server can identify its clients in this way: no other machine can use the address.")]
    Whois {
        /// Mesh address. A port after it is ignored: 10.7.0.2:51724, [fd00::2]:51724
        #[arg(value_name = "ADDRESS", value_parser = value::address)]
        address: IpAddr,
    },
}

impl Command {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self {
            Self::Status { watch: true, interval_ms } => {
                let screen = if io::stdout().is_terminal() { Screen::Terminal } else { Screen::Pipe };
                watch_status(context, Duration::from_millis(interval_ms), screen)
            }
            Self::Status { watch: false, .. } => {
                let status = &Daemon::reach(context)?.status()?;
                let shares = &shares::open(context);
                let lines = status_lines(status, shares, &context.program());
                context.print(&shares::StatusWithShares { status, shares }, lines)
            }
            Self::Peers { all } => peers(all, context),
            Self::Whois { address } => {
                let request = api::WhoIsRequest { address: address.to_string() };
                let reply = client::call(context, async |client| client.identity().who_is(request).await)?;
                context.print(&reply, whois_lines(&reply))
            }
        }
    }
}

fn peers(former_members: bool, context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::StatusRequest { former_members };
    let StatusReply { peers, guests, .. } =
        client::call(context, async |client| client.diagnosis().status(request).await)?;
    let mut lines = if peers.is_empty() { vec![] } else { peer_table(&peers) };
    if !guests.is_empty() {
        lines.push(String::new());
        lines.extend(super::guest::table(&guests));
    } else if peers.is_empty() {
        let invite = context.command_line("invite");
        lines.push(format!("no peers yet: `{invite}` prints an invite for the next machine"));
    }
    context.print(&json!({ "peers": peers, "guests": guests }), lines)
}

fn whois_lines(reply: &api::WhoIsReply) -> Vec<String> {
    let mut table = Table::new();
    let mut row = |what: &str, value: String| table.row([what.to_owned(), value]);
    if let Some(guest) = &reply.guest {
        row("guest", guest.clone());
        row("host", reply.host.clone());
        row("host id", reply.host_id.clone());
    } else {
        row("node", format!("{}{}", reply.node, if reply.is_self { " (this machine)" } else { "" }));
        row("id", reply.id.clone());
        row("roles", reply.roles.join(" "));
    }
    if !reply.tags.is_empty() {
        row("tags", reply.tags.join(" "));
    }
    if !reply.services.is_empty() {
        row("services", reply.services.join(" "));
    }
    table.lines()
}

/// The output of `status`. `program` is the command for the same network, for hints at omitted details.
pub(super) fn status_lines(reply: &StatusReply, shares: &[Share], program: &str) -> Vec<String> {
    let summary = summary(reply, shares);
    let room = SCREEN_LINES.saturating_sub(summary.len() + RESERVED_LINES).min(PROBLEM_LINES_MAX);
    let mut lines = problem_lines(&reply.problems, room, program);
    if !lines.is_empty() {
        lines.push(String::new());
    }
    lines.extend(summary);
    if !reply.peers.is_empty() {
        lines.push(String::new());
        let room = SCREEN_LINES.saturating_sub(lines.len());
        lines.extend(peers_on_status(&reply.peers, room, program));
    }
    lines
}

/// Formats as many complete problems as fit. Part of a problem might lack the solution.
fn problem_lines(problems: &[String], lines_max: usize, program: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for (index, problem) in problems.iter().enumerate() {
        let text = text::wrap(&text::clean(problem), SCREEN_COLUMNS - 2);
        let is_last = index + 1 == problems.len();
        // Reserve a line for the number of further problems.
        let room = lines_max.saturating_sub(usize::from(!is_last));
        if index > 0 && lines.len() + text.len() > room {
            let more = problems.len() - index;
            lines.push(format!("! and {more} more: `{program} status --json` shows all"));
            break;
        }
        let marks = std::iter::once("! ").chain(std::iter::repeat("  "));
        lines.extend(marks.zip(text).map(|(mark, line)| format!("{mark}{line}")));
    }
    lines
}

fn summary(reply: &StatusReply, shares: &[Share]) -> Vec<String> {
    let mut table = Table::new();
    let mut row = |what: &str, value: String| table.row([what.to_owned(), value]);
    if let Some(network) = &reply.network {
        let id = short(&network.id);
        let api::Network { name, ipv4_range, ipv6_prefix, epoch, .. } = network;
        row("network", format!("{name}  {ipv4_range}  {ipv6_prefix}  id {id}  epoch {epoch}"));
        network.admission.iter().for_each(|state| row("admission", super::network::describe(state)));
    }
    if let Some(node) = &reply.node {
        row("node", format!("{}  {}  id {}", node.name, node.roles.join(" "), short(&node.id)));
        row("addresses", node.addresses.join("  "));
    }
    if let Some(interface) = &reply.interface {
        row("interface", format!("{}  MTU {}", interface.name, interface.mtu));
    }
    row("listening", reply.listen.join("  "));
    if let Some(dns) = &reply.dns {
        row("names", dns.host_resolver.clone());
    }
    if let Some(exit) = &reply.exit {
        let besides = if reply.allow_lan { ", LAN allowed" } else { "" };
        let state = super::exit::describe_state(exit.state());
        row("exit", format!("all traffic goes through {} ({state}){besides}", exit.node));
    } else if reply.is_exit {
        row("exit", "this machine is an exit".to_owned());
    }
    if reply.is_root_key_only_here {
        row("root key", "only on this machine: `hopmesh recovery create` prints a copy".to_owned());
    }
    if let Some(held) = reply.registry.as_ref().filter(|held| held.shards > 1 || !held.is_complete) {
        row("records", records(held));
    }
    row("up", format!("{}  version {}", text::duration(Duration::from_secs(reply.uptime_s)), reply.version));
    if !reply.proxied_services.is_empty() {
        row("proxied", proxied_summary(&reply.proxied_services));
    }
    if !shares.is_empty() {
        row("shared", format!("{}: open to anyone with a link", shares::names(shares)));
    }
    row("peers", peer_counts(&reply.peers));
    if !reply.guests.is_empty() {
        row("guests", guest_counts(&reply.guests));
    }
    if !reply.wires.is_empty() {
        row("wires", vwire_counts(&reply.wires));
    }
    if !reply.drops.is_empty() {
        row("drops", drops(reply));
    }
    table.lines()
}

/// Example: `printer to 192.168.1.9:631, 2 more; 5 connections, 7 refused`.
fn proxied_summary(proxied_services: &[api::ProxiedService]) -> String {
    let one = |proxied: &api::ProxiedService| {
        format!("{}{} to {}", proxied.name, text::optional(" ", &proxied.version), proxied.to)
    };
    let services = text::abridged(proxied_services.iter().map(one), STATUS_PROXIED_MAX);
    let sum = |count: fn(&api::ProxiedService) -> u64| proxied_services.iter().map(count).sum::<u64>();
    let counts = counts(&[
        (sum(|proxied| proxied.connections.into()), "connections"),
        (sum(|proxied| proxied.refused), "refused"),
        (sum(|proxied| proxied.unreachable), "unreachable"),
    ]);
    format!("{services}{}", text::optional("; ", &counts))
}

/// Joins the counts that are not zero, if there are any: `5 connections, 7 refused`.
fn counts(counts: &[(u64, &str)]) -> Option<String> {
    let phrases =
        counts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}"));
    phrases.reduce(|all, phrase| format!("{all}, {phrase}"))
}

fn records(held: &api::RegistryStats) -> String {
    let part = match (held.shards, held.is_complete) {
        (1, _) => "services not complete yet".to_owned(),
        (shards, true) => format!("1/{shards} of all services"),
        (shards, false) => format!("1/{shards} of all services, not complete yet"),
    };
    format!("{}  {part}", held.records)
}

fn peer_counts(peers: &[Peer]) -> String {
    use PeerState::{Connected, Connecting, Idle, Offline, Revoked};
    let count = |state| peers.iter().filter(|peer| peer.state() == state).count() as u64;
    let states = [Connected, Connecting, Idle, Offline, Revoked].map(|state| (count(state), state.name()));
    counts(&states).unwrap_or("none yet".to_owned())
}

/// The number of wires for each service, such as `2 to office, 5 serving internet`.
fn vwire_counts(groups: &[api::WireGroup]) -> String {
    let mut counts = std::collections::BTreeMap::new();
    for group in groups {
        let kind = match group.role.as_str() {
            "guest" => ("to", "mesh"),
            "endpoint" => ("serving", group.service.as_str()),
            _ => ("to", group.service.as_str()),
        };
        *counts.entry(kind).or_insert(0) += group.count;
    }
    let parts = counts.iter().map(|((word, service), count)| format!("{count} {word} {service}"));
    parts.collect::<Vec<_>>().join(", ")
}

/// Example: `2 on this machine, 1 connected; 3 on others`.
fn guest_counts(guests: &[api::Guest]) -> String {
    let own = guests.iter().filter(|guest| guest.is_local).count();
    let connected = guests.iter().filter(|guest| guest.last_handshake_s.is_some()).count();
    match (own, guests.len() - own) {
        (0, others) => format!("{others} on other machines"),
        (own, 0) => format!("{own} on this machine, {connected} connected"),
        (own, others) => format!("{own} on this machine, {connected} connected; {others} on others"),
    }
}

fn drops(reply: &StatusReply) -> String {
    let mut drops: Vec<_> = reply.drops.iter().collect();
    drops.sort_by_key(|&(reason, count)| (Reverse(count), reason));
    let mut phrases: Vec<_> =
        drops.iter().take(STATUS_DROPS_MAX).map(|(reason, count)| format!("{count} {reason}")).collect();
    if drops.len() > STATUS_DROPS_MAX {
        phrases.push("others".to_owned());
    }
    phrases.join(", ")
}

/// The most important peers, in at most `room` lines.
fn peers_on_status(peers: &[Peer], room: usize, program: &str) -> Vec<String> {
    let mut shown: Vec<&Peer> = peers.iter().collect();
    shown.sort_by_key(|peer| peer.state);
    // One line is needed for the headings, and another for the number of omitted peers.
    let all = peers.len() < room;
    if !all {
        shown.truncate(room.saturating_sub(2).max(1));
    }
    let mut lines = narrow_peer_table(&shown, usize::MAX);
    let width = |line: &String| line.chars().count();
    let excess = lines.iter().map(width).max().unwrap_or(0).saturating_sub(SCREEN_COLUMNS);
    if excess > 0 {
        let longest = shown.iter().map(|peer| width(&path(peer.path.as_ref()))).max().unwrap_or(0);
        lines = narrow_peer_table(&shown, longest.saturating_sub(excess).max(PATH_SHOWN_MIN));
    }
    if !all {
        lines.push(format!("and {} more: `{program} peers`", peers.len() - shown.len()));
    }
    lines
}

/// A table with one row per peer and the columns that fit on the screen. Longer paths are shortened to
/// `path_length_max` characters.
fn narrow_peer_table(peers: &[&Peer], path_length_max: usize) -> Vec<String> {
    let mut table = Table::with_headings(["NAME", "ADDRESS", "STATE", "PATH", "RTT", "LOSS"]);
    for peer in peers {
        let address = peer.addresses.first().cloned().unwrap_or_default();
        let (path, rtt, loss) = path_cells(peer.path.as_ref());
        let path = text::shorten(&path, path_length_max);
        table.row([peer.name.clone(), address, peer.state().name().to_owned(), path, rtt, loss]);
    }
    table.lines()
}

/// A table with one row per peer and all columns.
fn peer_table(peers: &[Peer]) -> Vec<String> {
    let headings = [
        "NAME",
        "ID",
        "STATE",
        "PATH",
        "RTT",
        "LOSS",
        "MTU",
        "RECEIVED",
        "SENT",
        "LAST HANDSHAKE",
        "KEYS",
        "ADDRESSES",
    ];
    let mut table = Table::with_headings(headings);
    for peer in peers {
        let (path, rtt, loss) = path_cells(peer.path.as_ref());
        table.row([
            peer.name.clone(),
            short(&peer.id).to_owned(),
            peer.state().name().to_owned(),
            path,
            rtt,
            loss,
            text::cell(peer.path.as_ref().and_then(|path| path.mtu)),
            text::bytes(peer.rx_bytes),
            text::bytes(peer.tx_bytes),
            text::ago(peer.last_handshake_s),
            peer.post_quantum.map_or("-", |is| if is { "post-quantum" } else { "X25519" }).to_owned(),
            peer.addresses.join(" "),
        ]);
    }
    table.lines()
}

/// Examples: `direct 203.0.113.5:41641`, `via b, c`, `stream (TCP) 203.0.113.5:443`.
pub(super) fn path(path: Option<&api::Path>) -> String {
    let Some(path) = path else { return "none".to_owned() };
    let remote = text::optional(" ", &path.remote);
    match path.kind() {
        PathKind::Direct => format!("direct{remote}"),
        PathKind::Stream => format!("stream (TCP){remote}"),
        PathKind::Via => {
            let hops = if path.hops.is_empty() { "hops".to_owned() } else { path.hops.join(", ") };
            format!("via {hops}{}", if path.pending { " (being set up)" } else { "" })
        }
        PathKind::None | PathKind::Unspecified => "none".to_owned(),
    }
}

/// Whether a path reaches its peer.
pub(super) fn is_usable(path: &api::Path) -> bool {
    !matches!(path.kind(), PathKind::None | PathKind::Unspecified)
}

/// Path, round-trip time and loss, as table cells.
fn path_cells(api_path: Option<&api::Path>) -> (String, String, String) {
    let rtt = api_path.and_then(|path| path.rtt_ms).map_or("-".to_owned(), text::milliseconds);
    let loss = api_path.and_then(|path| path.loss_per_mille).map_or("-".to_owned(), text::per_mille);
    (path(api_path), rtt, loss)
}

/// The first characters of an ID. An ID is text from the daemon and may contain any characters.
fn short(id: &str) -> &str {
    id.char_indices().nth(ID_SHOWN).map_or(id, |(end, _)| &id[..end])
}
