//! `exit`: routes internet traffic through another node.

use clap::{Args, Subcommand, ValueEnum};
use cmdline::{Context, Failure};
use serde_json::json;

use super::client::{self, Daemon};
use super::text::{self, Line, Table, Tone};
use super::{hopmeshd, value};

/// Stands for no exit. A node with this name can be selected by its address or ID.
const NONE: &str = "none";
/// The same for the fastest exit.
const AUTO: &str = "auto";
/// Destinations of a split tunnel that a sentence names.
const DESTINATIONS_MAX: usize = 4;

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
    /// Stop being an exit; or take the approval from a machine (admins only)
    #[command(after_help = "Example:\n  \
        hopmesh exit remove\n  \
        hopmesh exit remove home-server\n\n\
        The first undoes `exit offer`, and the second `exit approve`. To stop using an exit, run \
        `hopmesh exit use none`.")]
    Remove {
        /// Name, mesh address or ID prefix of an approved exit
        #[arg(value_name = "MACHINE", value_parser = value::node)]
        node: Option<String>,
    },
    /// Route this machine's internet traffic through an exit, or through none
    #[command(after_help = "Example:\n  \
        hopmesh exit use home-server --allow-lan\n  \
        hopmesh exit use home-server office\n  \
        hopmesh exit use auto --except example.org,203.0.113.0/24\n  \
        hopmesh exit use none")]
    Use(Use),
    /// List all exits, and the one that this machine uses
    #[command(after_help = "Example:\n  hopmesh exit list")]
    List,
    /// Set whether exits need an admin's approval (admins only)
    #[command(after_help = "Example:\n  hopmesh exit approval required")]
    Approval {
        /// Whether members can use only approved exits
        setting: Approval,
    },
    /// Approve a machine as an exit (admins only)
    #[command(after_help = "Example:\n  hopmesh exit approve home-server")]
    Approve(Target),
}

#[derive(Debug, Args)]
pub(super) struct Use {
    /// Names, mesh addresses or ID prefixes of exits, of which the first that works is used; `auto`
    /// for the fastest; or `none`
    #[arg(value_name = "MACHINE|auto|none", value_parser = value::node, required = true)]
    nodes: Vec<String>,
    /// Keep local networks reachable, such as printers and the router, but not their name
    /// servers
    #[arg(long)]
    allow_lan: bool,
    /// Send only these prefixes and domains through the exit
    #[arg(long, value_name = "LIST", value_delimiter = ',', conflicts_with_all = ["except", "allow_lan"])]
    only: Vec<String>,
    /// Let these prefixes and domains bypass the exit
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    except: Vec<String>,
    /// Continue even if that cuts connections from outside the mesh, such as a login over SSH
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Args)]
pub(super) struct Target {
    /// Name, mesh address or ID prefix of a machine
    #[arg(value_name = "MACHINE", value_parser = value::node)]
    node: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Approval {
    Required,
    Off,
}

impl Exit {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self {
            Self::Offer => offer(context, false),
            Self::Remove { node: None } => offer(context, true),
            Self::Use(arguments) => arguments.run(context),
            Self::List => list(context),
            Self::Approval { setting } => set_approval(context, setting == Approval::Required),
            Self::Approve(Target { node }) => approve(context, node, false),
            Self::Remove { node: Some(node) } => approve(context, node, true),
        }
    }
}

impl Use {
    fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let word = self
            .nodes
            .iter()
            .find(|node| *node == NONE || *node == AUTO);
        let word = word.map(String::as_str);
        if let (Some(word), 2..) = (word, self.nodes.len()) {
            return Err(Failure::Usage(format!(
                "`{word}` stands alone: leave out the other exits"
            )));
        }

        if word == Some(NONE) {
            let options = [
                ("--allow-lan", self.allow_lan),
                ("--only", !self.only.is_empty()),
                ("--except", !self.except.is_empty()),
            ];
            return match options.iter().find(|(_, is_given)| *is_given) {
                Some((option, _)) => Err(Failure::Usage(format!(
                    "{option} has no effect without an exit: leave it out"
                ))),
                None => use_none(context),
            };
        }

        let fastest = word == Some(AUTO);
        let mut nodes = if fastest { vec![] } else { self.nodes }.into_iter();
        let request = api::SelectExitRequest {
            node: nodes.next(),
            fallbacks: nodes.collect(),
            fastest,
            allow_lan: self.allow_lan,
            force: self.force,
            only: self.only,
            except: self.except,
        };
        use_node(context, request)
    }
}

fn offer(context: &mut Context<'_>, withdraw: bool) -> Result<(), Failure> {
    let reply = client::call(context, async |client| {
        client
            .exits()
            .offer(api::OfferExitRequest { withdraw })
            .await
    })?;
    let line = if withdraw {
        "This machine is no longer an exit.".to_owned()
    } else if reply.needs_approval {
        let command = context.command_line(&format!("exit approve {}", reply.node));
        format!("This machine offers itself as an exit; an admin must approve it with `{command}`.")
    } else {
        let command = context.command_line("exit use MACHINE");
        format!(
            "This machine is now an exit: to use it, run `{command}` on another machine, with the \
             name of this one."
        )
    };
    context.print(&json!({ "ok": true, "is_exit": !withdraw }), [line])
}

fn use_node(context: &mut Context<'_>, request: api::SelectExitRequest) -> Result<(), Failure> {
    let reply = client::call(context, async |client| client.exits().select(request).await)?;
    let destinations = describe_split(&reply.only, &reply.except);
    let mut result = if !reply.problem.is_empty() {
        "The selected exit is now".to_owned()
    } else if reply.is_userspace {
        format!("Only the connections of the proxy, forward and nc{destinations} are now sent to")
    } else if reply.only.is_empty() {
        format!("All traffic of this machine{destinations} is now sent to")
    } else {
        format!("Traffic{destinations} is now sent to")
    };

    result += &format!(" {}", reply.node);
    if !reply.standbys.is_empty() {
        result += &format!("; on standby: {}", reply.standbys.join(", "));
    }
    if reply.allow_lan {
        result += "; local networks remain reachable";
    }
    result += ".";
    let problems = text::problems([&reply.problem], context);
    context.print(&reply, [Line::from(result)].into_iter().chain(problems))
}

/// The words after "traffic" that limit it, such as ` to example.org`; also used by `status`.
pub(super) fn describe_split(only: &[String], except: &[String]) -> String {
    let list = |entries: &[String]| text::abridged(entries.iter().cloned(), DESTINATIONS_MAX);
    match (only, except) {
        ([], []) => String::new(),
        ([], _) => format!(", except to {},", list(except)),
        (_, _) => format!(" to {}", list(only)),
    }
}

fn set_approval(context: &mut Context<'_>, is_required: bool) -> Result<(), Failure> {
    let request = api::RequireExitApprovalRequest { is_required };
    let reply = client::call(context, async |client| {
        client.exits().require_approval(request).await
    })?;
    let line = match (is_required, &reply.unapproved[..]) {
        (false, _) => "Exits need no approval.".to_owned(),
        (true, []) => "Exits now need an admin's approval.".to_owned(),
        (true, unapproved) => format!(
            "Exits now need an admin's approval; nobody can use {} until you run `{}`.",
            unapproved.join(", "),
            context.command_line("exit approve MACHINE")
        ),
    };
    context.print(&reply, text::with_warnings(line, &reply.warnings))
}

fn approve(context: &mut Context<'_>, node: String, reject: bool) -> Result<(), Failure> {
    let request = api::ApproveExitRequest { node, reject };
    let reply = client::call(context, async |client| {
        client.exits().approve(request).await
    })?;
    let state = if reject { "is no longer" } else { "is" };
    let mut line = format!("{} {state} approved as an exit", reply.node);
    if !reply.requires_approval {
        let command = context.command_line("exit approval required");
        line += &format!("; that affects only `exit use auto`, until you run `{command}`");
    }
    line += ".";
    context.print(&reply, text::with_warnings(line, &reply.warnings))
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
    context.print(&json!({ "node": null }), ["This machine uses no exit."])
}

fn list(context: &mut Context<'_>) -> Result<(), Failure> {
    let reply = client::call(context, async |client| {
        client.exits().list(api::ListExitsRequest {}).await
    })?;
    let mut lines = Vec::from_iter(
        reply
            .is_exit
            .then(|| Line::from("This machine is an exit.")),
    );
    if !reply.exits.is_empty() {
        lines.extend(table(&reply).render(context.screen));
        for exit in &reply.exits {
            let lists = [("only", &exit.only), ("except", &exit.except)];
            let lists = lists.into_iter().filter(|(_, entries)| !entries.is_empty());
            lines.extend(
                lists.map(|(word, entries)| format!("{word}: {}", entries.join(", ")).into()),
            );
        }
        lines.extend(text::problems(
            reply.exits.iter().map(|exit| &exit.problem),
            context,
        ));
    } else if reply.is_exit {
        lines.push("There are no other exits.".into());
    } else {
        let command = context.command_line("exit offer");
        lines.push(
            format!("No exits yet: run `{command}` on the machine that should become one.").into(),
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
        let role = if exit.is_in_use { "used" } else { "selected" };
        let here = &match (exit.is_selected, reply.allow_lan) {
            (false, _) if exit.is_standby => "standby".to_owned(),
            (false, _) => "-".to_owned(),
            (true, false) => role.to_owned(),
            (true, true) => format!("{role}, LAN allowed"),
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
    let problem = exit.problem_detail.as_ref();
    match exit.state() {
        _ if problem.is_some_and(|it| it.code == "exit-denied") => "denied by the policy",
        api::ExitState::Reachable | api::ExitState::Idle if !exit.problem.is_empty() => {
            "cannot forward"
        }
        api::ExitState::Reachable => "reachable",
        api::ExitState::Idle => "idle",
        api::ExitState::Unreachable => "does not answer",
        api::ExitState::NotAnExit => "no longer an exit",
        api::ExitState::NotApproved => "not approved",
        api::ExitState::Removed => "no longer a member",
        api::ExitState::Unspecified => "-",
    }
}
