//! The text of `status`: problems first, then this node, then its peers, all on one screen.
//! `--wide` adds the internals and omits nothing.

use std::cmp::Reverse;
use std::time::Duration;

use api::{Named, Peer, PeerState, StatusReply};
use cmdline::{Context, hint};
use serde::Serialize;

use super::add_ons::{AddOns, Summary};
use super::observe::peer_table;
use super::shares::{self, Share};
use super::text::{self, Line, Screen, Table, short_id};

/// Maximum number of lines: a screen of 24 lines without the prompt.
const SCREEN_LINES: usize = 23;
/// Maximum number of lines for problems, so that some peers remain visible.
const PROBLEM_LINES_MAX: usize = 12;
/// Lines in addition to problems and summary: two empty lines, the table headings, one peer, and
/// the number of further peers.
const RESERVED_LINES: usize = 5;
/// Maximum number of services or machines in a row of the summary, so that they fit on one line.
const NAMES_MAX: usize = 2;

/// The facts that only add-ons know.
#[derive(Default, Serialize)]
pub(super) struct Extras {
    shares: Vec<Share>,
    add_ons: Vec<Summary>,
}

/// The output of `status --json`.
#[derive(Serialize)]
pub(super) struct StatusJson<'a> {
    #[serde(flatten)]
    pub(super) status: &'a StatusReply,
    #[serde(flatten)]
    pub(super) extras: &'a Extras,
}

impl Extras {
    pub(super) fn ask(context: &Context<'_>) -> Self {
        let add_ons = AddOns::ask(context).summaries();
        // An agent that hangs would delay the output a second time.
        let is_share_down = add_ons
            .iter()
            .any(|add_on| add_on.name == shares::SHARE && !add_on.is_up);
        Self {
            shares: if is_share_down {
                vec![]
            } else {
                shares::open(context)
            },
            add_ons,
        }
    }
}

/// The output of `status`. `program` is the command for the same network, for hints at omitted
/// details.
pub(super) fn status_lines(
    reply: &StatusReply,
    extras: &Extras,
    program: &str,
    screen: Screen,
) -> Vec<Line> {
    let mut table = summary(reply, extras, program);
    if screen.is_wide {
        add_internals(&mut table, reply);
    }
    let summary = table.render(screen);
    let room = SCREEN_LINES
        .saturating_sub(summary.len() + RESERVED_LINES)
        .min(PROBLEM_LINES_MAX);
    let mut problems = reply.problems.clone();
    problems.extend(extras.add_ons.iter().flat_map(Summary::named_problems));
    let mut lines = problem_lines(&problems, room, program, screen);
    if !lines.is_empty() {
        lines.push(Line::default());
    }
    lines.extend(summary);
    if !reply.peers.is_empty() {
        lines.push(Line::default());
        let room = SCREEN_LINES.saturating_sub(lines.len());
        lines.extend(peer_lines(&reply.peers, room, program, screen));
    }
    lines
}

/// Formats as many complete problems as fit. Part of a problem might lack the solution.
fn problem_lines(
    problems: &[String],
    lines_max: usize,
    program: &str,
    screen: Screen,
) -> Vec<Line> {
    let mut lines = Vec::new();
    for (index, problem) in problems.iter().enumerate() {
        let problem = text::problem(&hint::adapt(problem, program), screen);
        let is_last = index + 1 == problems.len();
        // Reserve a line for the number of further problems.
        let room = lines_max.saturating_sub(usize::from(!is_last));
        if !screen.is_wide && index > 0 && lines.len() + problem.len() > room {
            let more = problems.len() - index;
            lines.extend(text::problem(
                &format!("and {more} more: `{program} status --wide` shows all"),
                screen,
            ));
            break;
        }
        lines.extend(problem);
    }
    lines
}

/// The facts that matter to the machine's owner. A feature that is not in use has no row.
fn summary(reply: &StatusReply, Extras { shares, add_ons }: &Extras, program: &str) -> Table<2> {
    let mut table = Table::new();
    let mut row = |what: &str, value: String| table.row([what.to_owned(), value]);

    if let Some(network) = &reply.network {
        row(
            "network",
            format!("{}  {}", network.name, network.ipv4_range),
        );
        network
            .admission
            .iter()
            .for_each(|state| row("admission", super::network::describe(state)));
        if network.is_broadcast_on {
            row(
                "broadcast",
                super::broadcast::describe(network.takes_part_in_broadcast).to_owned(),
            );
        }
    }

    if let Some(node) = &reply.node {
        let roles = if reply.is_revoked {
            "revoked".to_owned()
        } else {
            node.roles.join(" ")
        };
        row("machine", format!("{}  {roles}", node.name));
        row("addresses", node.addresses.join("  "));
    }

    cmdline::ready::proxy_rows(reply)
        .into_iter()
        .for_each(|(what, value)| row(what, value));
    if let Some(dns) = &reply.dns {
        row("names", dns.host_resolver.clone());
    }
    if let Some(prefix) = &reply.nat64_prefix {
        row("IPv4", format!("through NAT64 ({prefix})"));
    }

    if let Some(exit) = &reply.exit {
        let besides = if reply.allow_lan { ", LAN allowed" } else { "" };
        let state = super::exit::describe_state(exit);
        let traffic = if reply.is_userspace {
            "the proxy's traffic"
        } else if exit.only.is_empty() {
            "all traffic"
        } else {
            "traffic"
        };
        let split = super::exit::describe_split(&exit.only, &exit.except);
        let verb = if exit.is_in_use {
            "goes through"
        } else {
            "is sent to"
        };
        row(
            "exit",
            format!("{traffic}{split} {verb} {} ({state}){besides}", exit.node),
        );
    } else if reply.is_exit {
        row("exit", "this machine is an exit".to_owned());
    }

    if let Some(api::NewerVersion { version, machines }) = &reply.newer_version {
        let machines = text::abridged(machines.iter().cloned(), NAMES_MAX);
        row(
            "version",
            format!("{}; the newer {version} runs on {machines}", reply.version),
        );
    }
    if reply.is_root_key_only_here {
        row(
            "root key",
            format!("only on this machine: `{program} recovery create` prints a copy"),
        );
    }

    if !reply.proxied_services.is_empty() {
        row(
            "proxied",
            text::abridged(reply.proxied_services.iter().map(proxied), NAMES_MAX),
        );
    }
    if !shares.is_empty() {
        row(
            "shared",
            format!("{}: open to anyone with a link", shares::names(shares)),
        );
    }

    if let Some(outside) = &reply.outside {
        row("outside", hint::adapt(&outside.text(), program));
    }
    row("peers", peer_counts(reply));
    if !reply.guests.is_empty() {
        row("guests", guest_counts(&reply.guests));
    }
    if !reply.wires.is_empty() {
        row("wires", vwire_counts(&reply.wires));
    }

    add_ons
        .iter()
        .for_each(|add_on| row(add_on.name, add_on.summary.clone()));
    table
}

/// The facts that matter only in the search for a fault.
fn add_internals(table: &mut Table<2>, reply: &StatusReply) {
    let mut row = |what: &str, value: String| table.row([what.to_owned(), value]);
    row(
        "up",
        format!(
            "{}  version {}",
            text::duration(Duration::from_secs(reply.uptime_s)),
            reply.version
        ),
    );

    if let Some((network, node)) = reply.network.as_ref().zip(reply.node.as_ref()) {
        row(
            "ids",
            format!(
                "network {}  machine {}  epoch {}",
                short_id(&network.id),
                short_id(&node.id),
                network.epoch
            ),
        );
        row("prefix", network.ipv6_prefix.clone());
    }

    if let Some(interface) = &reply.interface {
        row(
            "interface",
            format!("{}  MTU {}", interface.name, interface.mtu),
        );
    }
    row("listening", reply.listen.join("  "));
    if let Some(held) = &reply.registry {
        row("records", records(held));
    }

    for service in &reply.proxied_services {
        let counts = counts(&[
            (service.connections.into(), "connections"),
            (service.refused, "refused"),
            (service.unreachable, "unreachable"),
        ]);
        row(
            "proxy",
            format!("{}{}", proxied(service), text::optional("; ", &counts)),
        );
    }

    let mut drops: Vec<_> = reply
        .drops
        .iter()
        .map(|(reason, count)| (*count, reason.as_str()))
        .collect();
    drops.sort_by_key(|&(count, _)| Reverse(count));
    if let Some(drops) = counts(&drops) {
        row("drops", drops);
    }
}

/// Example: `printer to 192.168.1.9:631`.
fn proxied(service: &api::ProxiedService) -> String {
    format!(
        "{}{} to {}",
        service.name,
        text::optional(" ", &service.version),
        text::target(&service.to)
    )
}

/// Joins the counts that are not zero, if there are any: `5 connections, 7 refused`.
fn counts(counts: &[(u64, &str)]) -> Option<String> {
    let phrases = counts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| format!("{count} {what}"));
    phrases.reduce(|all, phrase| format!("{all}, {phrase}"))
}

fn records(held: &api::RegistryStats) -> String {
    let part = match (held.shards, held.is_complete) {
        (1, true) => "all services".to_owned(),
        (1, false) => "services not complete yet".to_owned(),
        (shards, true) => format!("1/{shards} of all services"),
        (shards, false) => format!("1/{shards} of all services, not complete yet"),
    };
    format!("{}  {part}", held.records)
}

fn peer_counts(reply: &StatusReply) -> String {
    use PeerState::{Connected, Connecting, Idle, Offline, Revoked};
    let shown = |state| reply.peers.iter().filter(|it| it.state() == state).count() as u64;
    let omitted = |state| {
        if state == Idle {
            reply.omitted_members
        } else {
            0
        }
    };
    let count = |state| shown(state) + u64::from(omitted(state));
    let states =
        [Connected, Connecting, Idle, Offline, Revoked].map(|state| (count(state), state.name()));
    let suspended = [(reply.suspended_machines.len() as u64, "suspended")];
    counts(&[&states[..], &suspended[..]].concat()).unwrap_or("none".to_owned())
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
    let parts = counts
        .iter()
        .map(|((word, service), count)| format!("{count} {word} {service}"));
    parts.collect::<Vec<_>>().join(", ")
}

/// Example: `2 on this machine, 1 connected; 3 on others`.
fn guest_counts(guests: &[api::Guest]) -> String {
    let own = guests.iter().filter(|guest| guest.is_local).count();
    let connected = guests
        .iter()
        .filter(|guest| guest.last_handshake_s.is_some())
        .count();
    match (own, guests.len() - own) {
        (0, others) => format!("{others} on other machines"),
        (own, 0) => format!("{own} on this machine, {connected} connected"),
        (own, others) => {
            format!("{own} on this machine, {connected} connected; {others} on others")
        }
    }
}

/// The most important peers, in at most `room` lines.
fn peer_lines(peers: &[Peer], room: usize, program: &str, screen: Screen) -> Vec<Line> {
    let mut shown: Vec<&Peer> = peers.iter().collect();
    shown.sort_by_key(|peer| peer.state);
    if screen.is_wide {
        return peer_table(shown, screen);
    }
    shown.truncate(room.max(1));
    // A peer with a very long name takes two lines, so only the table knows how many fit.
    loop {
        let mut lines = peer_table(shown.iter().copied(), screen);
        if shown.len() < peers.len() {
            lines.push(format!("and {} more: `{program} peers`", peers.len() - shown.len()).into());
        }
        if lines.len() <= room || shown.len() == 1 {
            return lines;
        }
        shown.pop();
    }
}
