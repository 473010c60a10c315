//! `exit`: routes internet traffic through another node.

use clap::Subcommand;
use cmdline::{Context, Failure};
use serde_json::json;

use super::client::{self, Daemon};
use super::text::{self, Line, Table, Tone};
use super::{hopmeshd, value};

/// Stands for no exit. A node with this name can be selected by its address or ID.
const NONE: &str = "none";

/// Route all internet traffic through another machine, with a kill switch
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  \
        hopmesh exit offer\n  \
        hopmesh exit use home-server\n  \
        hopmesh exit use none\n\n\
        Run the first command on the machine that becomes the exit. While an exit is in use, the \
        kill switch blocks all other traffic, even if the exit fails or the node is not running, \
        until you select another exit or none. In userspace, all this applies only to the \
        connections of the proxy, `forward` and `nc`.")]
pub(super) enum Exit {
    /// Make this machine an exit for other members, now and after restarts
    #[command(after_help = "Example:\n  hopmesh exit offer")]
    Offer,
    /// Stop being an exit
    #[command(after_help = "Example:\n  hopmesh exit withdraw")]
    Withdraw,
    /// Route all traffic of this machine through an exit, or through none
    #[command(
        after_help = "Example:\n  hopmesh exit use home-server --allow-lan\n  hopmesh exit use none"
    )]
    Use {
        /// Name, mesh address or ID prefix of a node, or `none`
        #[arg(value_name = "NODE|none", value_parser = value::node)]
        node: String,
        /// Keep local networks reachable, such as printers and the router, but not their name
        /// servers
        #[arg(long)]
        allow_lan: bool,
        /// Continue even if that cuts connections from outside the mesh, such as a login over SSH
        #[arg(long)]
        force: bool,
    },
    /// List all exits, and the one that this machine uses
    #[command(after_help = "Example:\n  hopmesh exit list")]
    List,
}

impl Exit {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self {
            Self::Offer => offer(context, false),
            Self::Withdraw => offer(context, true),
            Self::Use {
                node,
                allow_lan: true,
                ..
            } if node == NONE => Err(Failure::Usage(
                "--allow-lan has no effect without an exit: leave it out".to_owned(),
            )),
            Self::Use { node, .. } if node == NONE => use_none(context),
            Self::Use {
                node,
                allow_lan,
                force,
            } => use_node(
                context,
                api::SelectExitRequest {
                    node: Some(node),
                    allow_lan,
                    force,
                },
            ),
            Self::List => list(context),
        }
    }
}

fn offer(context: &mut Context<'_>, withdraw: bool) -> Result<(), Failure> {
    client::call(context, async |client| {
        client
            .exits()
            .offer(api::OfferExitRequest { withdraw })
            .await
    })?;
    let line = if withdraw {
        "this machine is no longer an exit".to_owned()
    } else {
        let command = context.command_line("exit use NODE");
        format!(
            "this machine is now an exit: to use it, run `{command}` on another machine, with the \
             name of this one"
        )
    };
    context.print(&json!({ "ok": true, "is_exit": !withdraw }), [line])
}

fn use_node(context: &mut Context<'_>, request: api::SelectExitRequest) -> Result<(), Failure> {
    let reply = client::call(context, async |client| client.exits().select(request).await)?;
    let besides = if reply.allow_lan {
        "; local networks remain reachable"
    } else {
        ""
    };
    let result = Line::from(if reply.is_userspace {
        format!(
            "only the connections of the proxy, forward and nc now go through {}{besides}",
            reply.node
        )
    } else {
        format!(
            "all traffic of this machine now goes through {}{besides}",
            reply.node
        )
    });
    let problems = text::problems([&reply.problem], context);
    context.print(&reply, [result].into_iter().chain(problems))
}

/// Works without a running daemon, so that users can always turn off the kill switch.
fn use_none(context: &mut Context<'_>) -> Result<(), Failure> {
    match Daemon::find(context)? {
        Some(daemon) => {
            let request = api::SelectExitRequest::default();
            daemon.call(async |client| client.exits().select(request).await)?;
        }
        None if context.paths.state_dir.exists() => hopmeshd::run(context, &["open-exit"])?,
        // Without state, no exit was selected.
        None => {}
    }
    context.print(&json!({ "node": null }), ["this machine uses no exit"])
}

fn list(context: &mut Context<'_>) -> Result<(), Failure> {
    let reply = client::call(context, async |client| {
        client.exits().list(api::ListExitsRequest {}).await
    })?;
    let mut lines = Vec::from_iter(reply.is_exit.then(|| Line::from("this machine is an exit")));
    if !reply.exits.is_empty() {
        lines.extend(table(&reply).render(context.screen));
        lines.extend(text::problems(
            reply.exits.iter().map(|exit| &exit.problem),
            context,
        ));
    } else if reply.is_exit {
        lines.push("there are no other exits".into());
    } else {
        let command = context.command_line("exit offer");
        lines.push(
            format!("no exits yet: run `{command}` on the machine that should become one").into(),
        );
    }
    context.print(&reply, lines)
}

fn table(reply: &api::ListExitsReply) -> Table<4> {
    let mut table = Table::with_headings(["EXIT", "STATE", "HERE", "FAMILIES"]);
    for exit in &reply.exits {
        let families = match (exit.ipv4, exit.ipv6) {
            (true, true) => "IPv4 IPv6",
            (true, false) => "IPv4",
            (false, true) => "IPv6",
            (false, false) => "-",
        };
        let here = match (exit.is_selected, reply.allow_lan) {
            (false, _) => "-",
            (true, false) => "used",
            (true, true) => "used, LAN allowed",
        };

        table.row([exit.node.as_str(), describe_state(exit), here, families].map(str::to_owned));
        let tone = match (exit.state(), exit.problem.is_empty()) {
            (api::ExitState::Reachable, true) => Tone::Good,
            (api::ExitState::Idle, true) => Tone::Plain,
            _ => Tone::Bad,
        };
        table.colour("STATE", tone);
    }
    table
}

/// The state in words, also used by `status`.
pub(super) fn describe_state(exit: &api::Exit) -> &'static str {
    match exit.state() {
        api::ExitState::Reachable | api::ExitState::Idle if !exit.problem.is_empty() => {
            "cannot forward"
        }
        api::ExitState::Reachable => "reachable",
        api::ExitState::Idle => "idle",
        api::ExitState::Unreachable => "does not answer",
        api::ExitState::NotAnExit => "no longer an exit",
        api::ExitState::Removed => "no longer a member",
        api::ExitState::Unspecified => "-",
    }
}
