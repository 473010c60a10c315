//! `status`, `peers` and `whois`: show the state of the node and its peers.

use std::io::{self, IsTerminal};
use std::net::SocketAddr;
use std::time::Duration;

use api::{Named, PathKind, Peer, PeerState, StatusReply};
use clap::Subcommand;
use cmdline::ready::require_membership;
use cmdline::{Context, Failure};
use serde_json::json;

use super::client::{self, Daemon};
use super::live::{Output, watch_status};
use super::publish::Protocol;
use super::status::{Extras, StatusJson, status_lines};
use super::text::{self, Line, Screen, Table, Tone};
use super::{doctor, value};

/// Interval of `status --watch`, in milliseconds. People cannot read faster.
const WATCH_INTERVAL_MS: u64 = 1000;
/// Provisional members that are named below the table of peers.
const PROVISIONAL_SHOWN_MAX: usize = 3;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Show the state of this machine on one screen, problems first
    #[command(after_help = "Example:\n  \
            hopmesh status\n  \
            hopmesh status --wide\n  \
            hopmesh status --json | jq .peers\n  \
            hopmesh status --watch\n\n\
            With --watch, the command runs until you interrupt it, even while the daemon is not \
            running.")]
    Status {
        /// Print the status again after each change
        #[arg(long)]
        watch: bool,
        /// Milliseconds between updates
        #[arg(long, value_name = "MS", requires = "watch", default_value_t = WATCH_INTERVAL_MS, value_parser = clap::value_parser!(u64).range(100..=3_600_000))]
        interval_ms: u64,
        /// Print nothing, and fail unless the node runs and is still a member; for health checks
        #[arg(long, conflicts_with = "watch")]
        check: bool,
    },
    /// List the other machines of the network and the paths to them
    #[command(after_help = "Example:\n  hopmesh peers\n  hopmesh peers --all --wide")]
    Peers {
        /// Include machines that left the network or were revoked
        #[arg(long)]
        all: bool,
    },
    /// Show the machine behind a mesh address
    #[command(after_help = "Example:\n  \
            hopmesh whois 10.7.0.2\n  \
            hopmesh whois 127.0.0.1:51724 --json\n\n\
            A server can identify its clients in this way: no other machine can use the address. \
            If this machine proxies a connection, give the address and port that the server sees. \
            Add --server and --protocol if you do not trust the other users of this machine: \
            their connections can have the same source.")]
    Whois {
        /// Mesh address, or the source of a proxied connection: 10.7.0.2, [fd00::2]:51724,
        /// 127.0.0.1:51724
        #[arg(value_name = "ADDRESS", value_parser = value::address)]
        address: SocketAddr,
        /// The server's end of the proxied connection
        #[arg(long, value_name = "ADDRESS:PORT")]
        server: Option<SocketAddr>,
        /// Protocol of the proxied connection (default: either)
        #[arg(long, value_enum)]
        protocol: Option<Protocol>,
    },
}

impl Command {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self {
            Self::Status { check: true, .. } => {
                require_membership(context, &Daemon::reach(context)?.status()?)
            }
            Self::Status {
                watch: true,
                interval_ms,
                ..
            } => {
                let output = if io::stdout().is_terminal() {
                    Output::Terminal
                } else {
                    Output::Pipe
                };
                watch_status(context, Duration::from_millis(interval_ms), output)
            }
            Self::Status { watch: false, .. } => {
                let status = &mut Daemon::reach(context)?.status()?;
                doctor::add_legacy_problems(status);
                let extras = &Extras::ask(context);
                let lines = status_lines(status, extras, &context.program(), context.screen);
                context.print(&StatusJson { status, extras }, lines)
            }
            Self::Peers { all } => peers(all, context),
            Self::Whois {
                address,
                server,
                protocol,
            } => {
                let request = api::WhoIsRequest {
                    address: address.ip().to_string(),
                    port: address.port().into(),
                    server: server.map(|server| server.to_string()),
                    protocol: protocol
                        .map_or(api::Protocol::Unspecified, api::Protocol::from)
                        .into(),
                };
                let reply = client::call(context, async |client| {
                    client.identity().who_is(request).await
                })?;
                context.print(&reply, whois_table(&reply).render(context.screen))
            }
        }
    }
}

fn peers(former_members: bool, context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::StatusRequest { former_members };
    let StatusReply {
        peers,
        omitted_members,
        suspended_machines: suspended,
        guests,
        ..
    } = client::call(context, async |client| {
        client.diagnosis().status(request).await
    })?;

    let mut lines = if peers.is_empty() {
        vec![]
    } else {
        peer_table(&peers, context.screen)
    };

    let provisional: Vec<String> = peers
        .iter()
        .filter(|peer| peer.is_provisional)
        .map(|it| it.name.clone())
        .collect();
    if !provisional.is_empty() {
        let names = text::abridged(provisional.into_iter(), PROVISIONAL_SHOWN_MAX);
        lines.push(format!("Provisional until an admin is online: {names}.").into());
    }

    if !suspended.is_empty() {
        let names = text::abridged(suspended.iter().cloned(), PROVISIONAL_SHOWN_MAX);
        lines.push(format!("Machines of suspended or logged-out users: {names}.").into());
    }

    if omitted_members > 0 {
        let machines = context.command_line("machines");
        lines.push(format!("and {omitted_members} idle members: `{machines}` lists all").into());
    }

    if !guests.is_empty() {
        lines.push(Line::default());
        lines.extend(super::guest::table(&guests, context.screen));
    } else if peers.is_empty() && omitted_members == 0 && suspended.is_empty() {
        let invite = context.command_line("invite");
        lines.push(
            format!("No peers yet: `{invite}` prints an invite for the next machine.").into(),
        );
    }

    let listed = json!({
        "peers": peers,
        "omitted_members": omitted_members,
        "suspended_machines": suspended,
        "guests": guests,
    });
    context.print(&listed, lines)
}

fn whois_table(reply: &api::WhoIsReply) -> Table<2> {
    let mut table = Table::new();
    let mut row = |what: &str, value: String| table.row([what.to_owned(), value]);

    if let Some(guest) = &reply.guest {
        row("guest", guest.clone());
        row("host", reply.host.clone());
        row("host id", reply.host_id.clone());
    } else {
        row(
            "node",
            format!(
                "{}{}",
                reply.node,
                if reply.is_self { " (this machine)" } else { "" }
            ),
        );
        row("id", reply.id.clone());
        row("roles", reply.roles.join(" "));
    }

    if let Some(user) = &reply.user {
        row("user", user.clone());
    }
    if !reply.groups.is_empty() {
        row("groups", reply.groups.join(" "));
    }
    if !reply.tags.is_empty() {
        row("tags", reply.tags.join(" "));
    }
    if !reply.services.is_empty() {
        row("services", reply.services.join(" "));
    }
    table
}

/// A table with one row per peer.
pub(super) fn peer_table<'a>(
    peers: impl IntoIterator<Item = &'a Peer>,
    screen: Screen,
) -> Vec<Line> {
    let headings = [
        "NAME",
        "ADDRESS",
        "STATE",
        "PATH",
        "RTT",
        "LOSS",
        "MTU",
        "RECEIVED",
        "SENT",
        "LAST HANDSHAKE",
        "LAST SEEN",
        "KEYS",
        "ID",
        "OTHER ADDRESSES",
    ];
    let details = headings
        .into_iter()
        .skip_while(|heading| *heading != "LOSS");
    let mut table = Table::with_headings(headings)
        .abbreviating(&["PATH"])
        .wide_only(&Vec::from_iter(details));

    for peer in peers {
        let route = peer.path.as_ref();
        let last_seen = text::last_seen(Some(peer.is_online), peer.last_seen_s);
        // The column for the path is free while the peer is away.
        let is_away = !peer.is_online && peer.last_seen_s.is_some();
        table.row([
            peer.name.clone(),
            text::cell(peer.addresses.first()),
            peer.state().name().to_owned(),
            if is_away {
                format!("seen {last_seen}")
            } else {
                path(route)
            },
            text::cell(route.and_then(|path| path.rtt_ms).map(text::milliseconds)),
            text::cell(
                route
                    .and_then(|path| path.loss_per_mille)
                    .map(text::per_mille),
            ),
            text::cell(route.and_then(|path| path.mtu)),
            text::bytes(peer.rx_bytes),
            text::bytes(peer.tx_bytes),
            text::ago(peer.last_handshake_s),
            last_seen,
            peer.post_quantum
                .map_or("-", |is| if is { "post-quantum" } else { "X25519" })
                .to_owned(),
            text::short_id(&peer.id),
            peer.addresses.get(1..).unwrap_or_default().join(" "),
        ]);
        table.colour("STATE", tone(peer.state()));
    }

    table.render(screen)
}

fn tone(state: PeerState) -> Tone {
    match state {
        PeerState::Connected => Tone::Good,
        PeerState::Connecting => Tone::Warning,
        PeerState::Revoked => Tone::Bad,
        PeerState::Offline => Tone::Faint,
        PeerState::Idle | PeerState::Unspecified => Tone::Plain,
    }
}

/// Examples: `direct 203.0.113.5:41641`, `via b, c`, `stream (TCP) 203.0.113.5:443`.
pub(super) fn path(path: Option<&api::Path>) -> String {
    let Some(path) = path else {
        return "none".to_owned();
    };
    let remote = text::optional(" ", &path.remote);
    match path.kind() {
        PathKind::Direct => format!("direct{remote}"),
        PathKind::Stream => format!("stream (TCP){remote}"),
        PathKind::Via => {
            let hops = if path.hops.is_empty() {
                "hops".to_owned()
            } else {
                path.hops.join(", ")
            };
            format!(
                "via {hops}{}",
                if path.pending { " (being set up)" } else { "" }
            )
        }
        PathKind::None | PathKind::Unspecified => "none".to_owned(),
    }
}

/// Whether a path reaches its peer.
pub(super) fn is_usable(path: &api::Path) -> bool {
    !matches!(path.kind(), PathKind::None | PathKind::Unspecified)
}
