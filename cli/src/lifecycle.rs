//! `up`, `join`, `down` and `leave`: start and stop the node of this machine.

use std::fs;
use std::io::{self, IsTerminal, Read, Write};

use clap::Args;
use serde_json::json;
use wire::Invite;
use zeroize::Zeroizing;

use super::client::{ANSWER_TIMEOUT, Daemon};
use super::configuration;
use super::context::Context;
use super::failure::Failure;
use super::recovery::ask_line;
use super::text::{self, Table};
use super::{handover, log, qr, shares, value};
use hopmesh::driver::{self, Launch, LaunchParams, Progress, Ready};
use platform::process;

/// Maximum size of an invite on standard input, in bytes. Invites are shorter.
const INVITE_LENGTH_MAX: u64 = 4096;

/// Start this machine's node, and create a network if this machine is in none
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh up\n  hopmesh --network lab up --node-name desk\n\n\
    If the systemd service is installed, it runs the node now and after each boot. Otherwise, or with \
    --foreground, --state-dir or --config, the node runs in the foreground until `hopmesh down`, SIGINT or SIGTERM. \
    For a new network, the command also prints an invite for the next machine.")]
pub(super) struct Up {
    /// Name of this machine in a new network (default: the host name)
    #[arg(long, value_name = "N", value_parser = value::label, allow_hyphen_values = true)]
    node_name: Option<String>,
    /// Run the node in the foreground, even if the systemd service is installed
    #[arg(long)]
    foreground: bool,
    /// Create a network that anyone can join with a public link, to use its published services
    #[arg(long)]
    open: bool,
}

/// Join a network with an invite, and start this machine's node
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh join\n  hopmesh join < invite.txt\n\n\
    Prompts for the invite, because it is secret: as an argument, it would stay in your shell history, and other users of \
    this machine could briefly see it. Then starts the node like `hopmesh up`, which is enough from then on.")]
pub(super) struct Join {
    /// Invite from `hopmesh invite` (default: prompt for it, or read it from standard input, as with -)
    #[arg(value_name = "INVITE")]
    invite: Option<String>,
    /// Name of this machine in the network (default: the host name)
    #[arg(long, value_name = "N", value_parser = value::label, allow_hyphen_values = true)]
    node_name: Option<String>,
    /// Run the node in the foreground, even if the systemd service is installed
    #[arg(long)]
    foreground: bool,
}

/// Stop this machine's node; the machine remains a member
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh down")]
pub(super) struct Down {}

/// Stop this machine's node and leave the network
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh leave")]
pub(super) struct Leave {
    /// Leave even if something is lost for good, such as the network's last admin
    #[arg(long)]
    force: bool,
}

impl Up {
    pub(super) fn run(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        let launch = if self.open { Launch::Open } else { Launch::Up };
        go_up(context, err, self.node_name, self.foreground, launch)
    }
}

impl Join {
    pub(super) fn run(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        let invite = match self.invite {
            Some(invite) if invite != "-" => out_of_arguments(invite)?.into(),
            given => read_invite(given.is_some(), err)?,
        };
        let launch = Launch::Join { invite: invite.trim().to_owned() };
        go_up(context, err, self.node_name, self.foreground, launch)
    }
}

impl Down {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let service = handover::enabled(context);
        // If the service is enabled but not running, it still has to be disabled.
        let daemon = if service.is_some() { Daemon::find(context)? } else { Some(Daemon::reach(context)?) };
        let was_up = daemon.is_some();
        if let Some(mut daemon) = daemon {
            let request = api::DownRequest {};
            daemon.ask(ANSWER_TIMEOUT, async |client| client.daemon().down(request).await)?;
        }
        let stays = service.map(|systemd| handover::disable(context, &systemd)).transpose()?;
        if !was_up && process::effective_uid() == 0 {
            // The daemon may have been killed before it could undo its changes.
            driver::restore_host(&context.paths.state_dir, false)?;
        }
        let down = stays.unwrap_or("the node is down");
        match &shares::open(context)[..] {
            [] => done(context, down),
            open => done(
                context,
                &format!("{down}; its shares ({}) are paused until it is up", shares::names(open)),
            ),
        }
    }
}

impl Leave {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        match Daemon::find(context)? {
            Some(mut daemon) => {
                let request = api::LeaveRequest { force: self.force };
                daemon.ask(ANSWER_TIMEOUT, async |client| client.daemon().leave(request).await)?;
            }
            None => driver::leave_offline(&context.paths.state_dir, self.force)?,
        }
        shares::stop_all(context);
        if let Some(systemd) = handover::enabled(context) {
            // Ignore the result: without a membership the unit does nothing, even if it remains enabled.
            let _word = handover::disable(context, &systemd)?;
        }
        // The service's user can empty its directory, but only root can remove it. A directory that is not empty is kept.
        let _not_empty = fs::remove_dir(&context.paths.state_dir);
        done(context, "this machine is no longer a member")
    }
}

fn done(context: &mut Context<'_>, what: &str) -> Result<(), Failure> {
    if context.json() {
        return context.print_json(&json!({ "ok": true }));
    }
    context.print_line(format!("network {}: {what}", context.network()))
}

fn go_up(
    context: &mut Context<'_>,
    err: &mut dyn Write,
    node_name: Option<String>,
    foreground: bool,
    launch: Launch,
) -> Result<(), Failure> {
    if !foreground && let Some(systemd) = handover::find(context) {
        return handover::run(context, err, &systemd, node_name, launch);
    }
    let params = params(context, node_name, launch)?;
    let json = context.json();
    let mut on_progress = |step: &Progress| show(step, json, err);
    Ok(driver::run(params, &mut on_progress, |ready| {
        // The node keeps running even if its output is closed.
        let _lost = announce(context, ready);
    })?)
}

/// The parameters of the node. Also starts logging at the configured level.
pub(super) fn params(
    context: &Context<'_>,
    node_name: Option<String>,
    launch: Launch,
) -> Result<LaunchParams, Failure> {
    let settings = configuration::read(context).map_err(Failure::Failed)?.settings;
    log::start(settings.log.level)?;
    Ok(LaunchParams {
        network: context.global.network.clone(),
        state_dir: context.global.state_dir.clone(),
        node_name: node_name.or_else(|| settings.node.name.clone()),
        settings,
        launch,
        source: configuration::source(context),
    })
}

/// Prints one line per step. With `--json` there is no progress output.
pub(super) fn show(step: &Progress, json: bool, err: &mut dyn Write) {
    if !json {
        // The node starts even if its output is closed.
        let _lost = writeln!(err, "{}", text::clean(&step.to_string()));
    }
}

/// Removes an invite from the arguments of this process, which may run for months. All users of this machine can see
/// them.
fn out_of_arguments(invite: String) -> Result<String, Failure> {
    // Any other text is not a secret, and is rejected soon anyway.
    if invite.trim().parse::<Invite>().is_ok() {
        process::move_argument_to_stdin(&invite).map_err(|error| {
            Failure::Failed(format!("cannot hide the invite ({error}): run `hopmesh join` and paste it"))
        })?;
    }
    Ok(invite)
}

/// Prompts for an invite on a terminal. Otherwise reads all of standard input.
fn read_invite(is_announced: bool, err: &mut dyn Write) -> Result<Zeroizing<String>, Failure> {
    let text = if io::stdin().is_terminal() {
        ask_line("Invite", err)?
    } else {
        let mut text = Zeroizing::new(String::new());
        let read = io::stdin().lock().take(INVITE_LENGTH_MAX).read_to_string(&mut text);
        read.map_err(|error| Failure::Failed(format!("cannot read an invite from standard input: {error}")))?;
        text
    };
    match text.trim() {
        "" if is_announced => {
            Err(Failure::Failed("standard input is empty: it must contain an invite".to_owned()))
        }
        "" => Err(Failure::Usage(
            "no invite: run `hopmesh invite` on an admin's machine, and paste its output here".to_owned(),
        )),
        _ => Ok(text),
    }
}

/// Prints that the node is running, with its details.
pub(super) fn announce(context: &mut Context<'_>, ready: &Ready) -> Result<(), Failure> {
    if context.json() {
        return context.print_json(&json!({
            "network": {
                "name": ready.network_name,
                "id": ready.network_id,
                "ipv4_range": ready.ipv4_range,
                "ipv6_prefix": ready.ipv6_prefix,
            },
            "node": {
                "name": ready.node_name,
                "id": ready.node_id,
                "addresses": ready.addresses,
                "roles": ready.roles,
            },
            "interface": { "name": ready.interface, "mtu": ready.mtu },
            "listen": ready.listen,
            "invite": ready.invite,
        }));
    }
    context.print_lines(summary(ready))?;
    if let Some(invite) = &ready.invite {
        context.print_line("")?;
        let is_link = invite.parse().is_ok_and(|invite: Invite| invite.id == wire::open::LINK_ID);
        context.print_line(if is_link {
            "The node is up. Anyone can run `hopmesh join` with this link, and use the published services. It does not expire:"
        } else {
            "The node is up. To add another machine, run `hopmesh join` there and paste this invite. It is secret and works only once:"
        })?;
        context.print_line("")?;
        context.print_line(invite)?;
        context.print_line("")?;
        context.print_lines(qr::lines(invite))?;
    }
    Ok(())
}

fn summary(ready: &Ready) -> Vec<String> {
    let addresses: Vec<_> = ready.addresses.iter().map(ToString::to_string).collect();
    let listen: Vec<_> = ready.listen.iter().map(ToString::to_string).collect();
    let mut table = Table::new();
    let mut row = |what: &str, value: String| table.row([what.to_owned(), value]);
    row("network", format!("{}  id {}", ready.network_name, ready.network_id));
    row("node", format!("{}  {}  id {}", ready.node_name, ready.roles.join(" "), ready.node_id));
    row("addresses", addresses.join("  "));
    row("interface", format!("{}  MTU {}", ready.interface, ready.mtu));
    row("listening", listen.join("  "));
    table.lines()
}
