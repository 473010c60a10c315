//! `exit`: routes internet traffic through another node.

use clap::{Args, Subcommand};
use serde_json::json;

use super::client::{ANSWER_TIMEOUT, Daemon};
use super::context::Context;
use super::failure::Failure;
use super::hopmeshd;
use super::text::Table;
use super::value;

/// Stands for no exit. A node with this name can be selected by its address or ID.
const NONE: &str = "none";

/// Route all internet traffic through another machine, with a kill switch
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hopmesh exit offer\n  hopmesh exit use home-server\n  hopmesh exit use none\n\n\
    Run the first command on the machine that becomes the exit. While an exit is in use, the kill switch blocks all \
    other traffic, even if the exit fails or the node is not running, until you select another exit or none."
)]
pub(super) struct Exit {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Make this machine an exit for other members, now and after restarts
    Offer(Offer),
    /// Stop being an exit
    Withdraw(Withdraw),
    /// Route all traffic of this machine through an exit, or through none
    Use(Use),
    /// List all exits, and the one that this machine uses
    List(List),
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh exit offer")]
struct Offer {}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh exit withdraw")]
struct Withdraw {}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh exit use home-server --allow-lan\n  hopmesh exit use none")]
struct Use {
    /// Name, mesh address or ID prefix of a node, or `none`
    #[arg(value_name = "NODE|none", value_parser = value::node)]
    node: String,
    /// Keep local networks reachable, such as printers and the router, but not their name servers
    #[arg(long)]
    allow_lan: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh exit list")]
struct List {}

impl Exit {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self.action {
            Action::Offer(Offer {}) => offer(context, false),
            Action::Withdraw(Withdraw {}) => offer(context, true),
            Action::Use(Use { node, allow_lan }) if node == NONE => {
                if allow_lan {
                    return Err(Failure::Usage(
                        "--allow-lan has no effect without an exit: leave it out".to_owned(),
                    ));
                }
                use_none(context)
            }
            Action::Use(Use { node, allow_lan }) => use_node(context, node, allow_lan),
            Action::List(List {}) => list(context),
        }
    }
}

fn offer(context: &mut Context<'_>, withdraw: bool) -> Result<(), Failure> {
    let request = api::OfferExitRequest { withdraw };
    let api::OfferExitReply {} =
        Daemon::reach(context)?.ask(ANSWER_TIMEOUT, async |client| client.exits().offer(request).await)?;
    if context.json() {
        return context.print_json(&json!({ "ok": true, "is_exit": !withdraw }));
    }
    if withdraw {
        return context.print_line("this machine is no longer an exit");
    }
    let command = context.command_line("exit use NODE");
    context
        .print_line(format!("this machine is now an exit: to use it, run `{command}` on another machine, with the name of this one"))
}

fn use_node(context: &mut Context<'_>, node: String, allow_lan: bool) -> Result<(), Failure> {
    let request = api::SelectExitRequest { node: Some(node), allow_lan };
    let reply =
        Daemon::reach(context)?.ask(ANSWER_TIMEOUT, async |client| client.exits().select(request).await)?;
    if context.json() {
        return context.print_json(&reply);
    }
    let besides = if reply.allow_lan { "; local networks remain reachable" } else { "" };
    context.print_line(format!("all traffic of this machine now goes through {}{besides}", reply.node))
}

/// Works without a running daemon, so that users can always turn off the kill switch.
fn use_none(context: &mut Context<'_>) -> Result<(), Failure> {
    match Daemon::find(context)? {
        Some(mut daemon) => {
            let request = api::SelectExitRequest::default();
            daemon.ask(ANSWER_TIMEOUT, async |client| client.exits().select(request).await)?;
        }
        None if context.paths.state_dir.exists() => hopmeshd::run(context, &["open-exit"])?,
        // Without state, no exit was selected.
        None => {}
    }
    if context.json() {
        return context.print_json(&json!({ "node": null }));
    }
    context.print_line("this machine uses no exit")
}

fn list(context: &mut Context<'_>) -> Result<(), Failure> {
    let reply = Daemon::reach(context)?
        .ask(ANSWER_TIMEOUT, async |client| client.exits().list(api::ListExitsRequest {}).await)?;
    if context.json() {
        return context.print_json(&reply);
    }
    if reply.is_exit {
        context.print_line("this machine is an exit")?;
    }
    if reply.exits.is_empty() {
        let command = context.command_line("exit offer");
        return if reply.is_exit {
            context.print_line("there are no other exits")
        } else {
            context.print_line(format!("no exits yet: run `{command}` on the machine that should become one"))
        };
    }
    context.print_lines(lines(&reply))
}

fn lines(reply: &api::ListExitsReply) -> Vec<String> {
    let mut table = Table::with_headings(["EXIT", "FAMILIES", "STATE", "HERE"]);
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
        table.row([exit.node.as_str(), families, state_words(exit.state()), here].map(str::to_owned));
    }
    table.lines()
}

/// The state in words, also used by `status`.
pub(super) fn state_words(state: api::ExitState) -> &'static str {
    match state {
        api::ExitState::Reachable => "reachable",
        api::ExitState::Unreachable => "does not answer",
        api::ExitState::NotAnExit => "no longer an exit",
        api::ExitState::Removed => "no longer a member",
        api::ExitState::Unspecified => "-",
    }
}
