//! `rotate-key`: replaces the keys of a machine after the old ones may have been stolen.

use std::io::Write;
use std::time::{Duration, Instant};

use clap::Args;
use cmdline::input::ask_line;
use serde_json::json;

use super::client::{ANSWER_TIMEOUT, Daemon};
use super::context::Context;
use super::failure::Failure;
use platform::clock;

/// The daemon waits for the admin's node for up to 20 s.
const ROTATE_TIMEOUT: Duration = Duration::from_secs(40);
/// Interval between checks whether the node is running again.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Replace this machine's keys; its name and addresses stay the same
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh rotate-key\n\n\
    An admin must approve the new keys, because a thief with the old ones could request them, too: run `hopmesh invite --replace NODE` \
    on an admin's machine, and paste its output when asked. A machine that holds the network's root key needs no invite.")]
pub(super) struct RotateKey {}

impl RotateKey {
    pub(super) fn run(&self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        let mut daemon = Daemon::reach(context)?;
        let mut reply = rotate(&mut daemon, None)?;
        if reply.needs_invite {
            let prompt = "An admin must approve the new keys: run `hopmesh invite --replace NODE` on an admin's machine, and paste its output";
            let invite = ask_line(prompt, err)?;
            reply = rotate(&mut daemon, Some(invite.trim().to_owned()))?;
        }
        let name = await_node(context, &daemon, &reply.id)?;
        if context.json() {
            return context.print_json(&json!({ "ok": true, "node": name, "id": reply.id }));
        }
        context.print_line(format!(
            "{name} has new keys (id {}). Its name and addresses are unchanged.",
            reply.id
        ))?;
        if reply.has_root_key {
            context.print_line(
                "It holds the network's root key, which stays the same: if that may have been copied too, create a new network.",
            )?;
        }
        Ok(())
    }
}

fn rotate(daemon: &mut Daemon, invite: Option<String>) -> Result<api::RotateKeyReply, Failure> {
    let request = api::RotateKeyRequest { invite };
    Ok(daemon.ask(ROTATE_TIMEOUT, async |client| client.membership().rotate_key(request).await)?)
}

/// Waits until the node runs with its new ID. Returns its name.
fn await_node(context: &Context<'_>, pause: &Daemon, id: &str) -> Result<String, Failure> {
    let until: Instant = clock::now() + ANSWER_TIMEOUT;
    while clock::now() < until {
        // Connections may fail while the node restarts.
        let status = Daemon::find(context)
            .ok()
            .flatten()
            .and_then(|mut daemon| {
                daemon
                    .ask(ANSWER_TIMEOUT, async |client| {
                        client.diagnosis().status(api::StatusRequest::default()).await
                    })
                    .ok()
            })
            .and_then(|status| status.node);
        if let Some(node) = status.filter(|node| node.id == id) {
            return Ok(node.name);
        }
        pause.pause(POLL_INTERVAL);
    }
    let up = context.command_line("up");
    Err(Failure::Failed(format!(
        "the keys were replaced, but the node did not start again: check its log, or run `{up}`"
    )))
}
