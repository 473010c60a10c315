//! `up`, `join`, `down` and `leave`: start and stop the node of this machine.

use std::ffi::OsString;
use std::fs;

use clap::Args;
use cmdline::arguments::{JoinArguments, LeaveArguments, StartOptions, UpArguments};
use platform::process;
use serde_json::json;

use super::client::{ANSWER_TIMEOUT, Daemon};
use super::context::Context;
use super::failure::Failure;
use super::handover::{self, Invitation};
use super::{hopmeshd, shares};

/// Start this machine's node, and create a network if this machine is in none
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh up\n  hopmesh --network lab up --node-name desk\n\n\
    If the systemd service is installed, it runs the node now and after each boot. Otherwise, or with \
    --foreground, --state-dir or --config, the node runs in the foreground until `hopmesh down`, SIGINT or SIGTERM. \
    For a new network, the command also prints an invite for the next machine.")]
pub(super) struct Up {
    #[command(flatten)]
    arguments: UpArguments,
}

/// Join a network with an invite, and start this machine's node
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh join\n  hopmesh join < invite.txt\n\n\
    Prompts for the invite, because it is secret: as an argument, it would stay in your shell history, and other users of \
    this machine could briefly see it. Then starts the node like `hopmesh up`, which is enough from then on.")]
pub(super) struct Join {
    #[command(flatten)]
    arguments: JoinArguments,
}

/// Stop this machine's node; the machine remains a member
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh down")]
pub(super) struct Down {}

/// Stop this machine's node and leave the network
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh leave")]
pub(super) struct Leave {
    #[command(flatten)]
    arguments: LeaveArguments,
}

impl Up {
    pub(super) fn run(&self, words: &[OsString], context: &mut Context<'_>) -> Result<(), Failure> {
        let invitation = if self.arguments.open { Invitation::Link } else { Invitation::FirstInvite };
        start(&self.arguments.start, invitation, words, context)
    }
}

impl Join {
    pub(super) fn run(&self, words: &[OsString], context: &mut Context<'_>) -> Result<(), Failure> {
        self.arguments.hide_invite()?;
        start(&self.arguments.start, Invitation::FirstInvite, words, context)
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
            hopmeshd::run(context, &["restore-host"])?;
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
        let force = self.arguments.force;
        match Daemon::find(context)? {
            Some(mut daemon) => {
                let request = api::LeaveRequest { force };
                daemon.ask(ANSWER_TIMEOUT, async |client| client.daemon().leave(request).await)?;
            }
            None if force => hopmeshd::run(context, &["leave", "--force"])?,
            None => hopmeshd::run(context, &["leave"])?,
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

/// Has the service run the node if possible. Otherwise, this process becomes the daemon.
fn start(
    options: &StartOptions,
    invitation: Invitation,
    words: &[OsString],
    context: &mut Context<'_>,
) -> Result<(), Failure> {
    if !options.foreground
        && let Some(systemd) = handover::find(context)
    {
        return handover::run(&systemd, invitation, words, context);
    }
    Err(hopmeshd::replace_process(words))
}
