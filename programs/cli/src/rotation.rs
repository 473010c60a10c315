//! `rotate-key`: replaces the keys of a machine after the old ones may have been stolen.

use std::io::Write;
use std::time::Duration;

use clap::Args;
use cmdline::input::ask_line;
use cmdline::{Context, Failure};
use platform::clock;
use serde_json::json;
use wire::RecoveryKey;

use super::client::{ANSWER_TIMEOUT, Daemon};
use super::root_key::{self, Lender};

/// The daemon waits for the admin's node for up to 20 s.
const ROTATE_TIMEOUT: Duration = Duration::from_secs(40);
/// Interval between checks whether the node is running again.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Replace this machine's keys; its name and addresses stay the same
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
    hopmesh rotate-key\n\n\
    An admin must approve the new keys, because a thief with the old ones could request them, \
    too: run `hopmesh invite --replace MACHINE` on an admin's machine, and paste its output when \
    asked. A machine that holds the network's root key needs no invite, and neither does an \
    admin with --root-key FILE. The machine's guests must be set up again afterwards.")]
pub(super) struct RotateKey {}

impl RotateKey {
    pub(super) fn run(
        &self,
        context: &mut Context<'_>,
        err: &mut dyn Write,
    ) -> Result<(), Failure> {
        let mut lender = Lender::reach(context)?;
        let guests = own_guests(&lender.daemon)?;
        let mut reply = rotate(&lender.daemon, None)?;
        if reply.needs_invite {
            reply = rotate_with_approval(&mut lender, err)?;
        }

        let name = await_node(context, &lender.daemon, &reply.id)?;

        let mut lines = vec![format!(
            "{name} has new keys (id {}). Its name and addresses are unchanged.",
            reply.id
        )];
        if !guests.is_empty() {
            let [remove, add] =
                ["guest remove NAME", "guest add NAME"].map(|it| context.command_line(it));
            lines.push(format!(
                "Its guests have the old key, and cannot connect: {}. Set each up again, with \
                 `{remove}` and `{add}`.",
                guests.join(", ")
            ));
        }
        if reply.has_root_key {
            let warning = "It holds the network's root key, which stays the same: if that may \
                have been copied too, create a new network.";
            lines.push(warning.to_owned());
        }

        let result = json!({ "ok": true, "node": name, "id": reply.id, "guests": guests });
        context.print(&result, lines)
    }
}

/// The names of the guests that this machine hosts.
fn own_guests(daemon: &Daemon) -> Result<Vec<String>, Failure> {
    let reply =
        daemon.call(async |client| client.guests().list(api::ListGuestsRequest {}).await)?;
    let own = reply.guests.into_iter().filter(|guest| guest.is_local);
    Ok(own.map(|guest| guest.name).collect())
}

/// Asks for an invite that replaces this machine. The printed root key is accepted too.
fn rotate_with_approval(
    lender: &mut Lender,
    err: &mut dyn Write,
) -> Result<api::RotateKeyReply, Failure> {
    let prompt = "An admin must approve the new keys: run `hopmesh invite --replace MACHINE` on an \
        admin's machine, and paste its output (on an admin, the root key works too)";
    let answer = ask_line(prompt, err)?;
    if answer.trim().is_empty() {
        let advice = "an admin must approve the new keys: run `hopmesh invite --replace MACHINE` on \
            an admin's machine, and pass its output to this command";
        return Err(Failure::Usage(advice.to_owned()));
    }

    if answer.parse::<RecoveryKey>().is_err() {
        return rotate(&lender.daemon, Some(answer.trim().to_owned()));
    }
    lender.set_key(&root_key::complete(&answer, err)?)?;
    rotate(&lender.daemon, None)
}

fn rotate(daemon: &Daemon, invite: Option<String>) -> Result<api::RotateKeyReply, Failure> {
    let request = api::RotateKeyRequest { invite };
    Ok(daemon.call_within(ROTATE_TIMEOUT, async |client| {
        client.membership().rotate_key(request).await
    })?)
}

/// Waits until the node runs with its new ID. Returns its name.
fn await_node(context: &Context<'_>, daemon: &Daemon, id: &str) -> Result<String, Failure> {
    let until = clock::now() + ANSWER_TIMEOUT;
    while clock::now() < until {
        // Connections may fail while the node restarts.
        let node = Daemon::find(context)
            .ok()
            .flatten()
            .and_then(|daemon| daemon.status().ok()?.node);
        if let Some(node) = node.filter(|node| node.id == id) {
            return Ok(node.name);
        }
        daemon.pause(POLL_INTERVAL);
    }
    let up = context.command_line("up");
    Err(Failure::Failed(format!(
        "the keys were replaced, but the node did not start again: check its log, or run `{up}`"
    )))
}
