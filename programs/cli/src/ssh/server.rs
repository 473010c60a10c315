//! The server's side: configures sshd, answers its question, and ends sessions.

use std::time::Duration;

use cmdline::{Context, Failure};
use platform::ssh::{self, AccountKind, Session, Sessions};
use serde_json::json;

use crate::client::{self, Daemon};

/// sshd tries no other key while it waits, so a daemon that hangs must not hold it for long.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between two checks of the open sessions.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// Sessions in one request, which then stays far below the daemon's limit.
const REVIEWED_AT_ONCE: usize = 500;
/// The key options of sshd(8) that forbid all forwarding, and `~/.ssh/rc`. They precede a principal.
const NO_FORWARDING: &str = "restrict,pty ";

pub(super) fn enable(context: &mut Context<'_>) -> Result<(), Failure> {
    let authority = client::call(context, async |client| {
        client.ssh().authority(api::SshAuthorityRequest {}).await
    })?;
    let mut arguments = arguments_for("authorize", context)?;
    arguments.push("--".to_owned());
    let is_changed = ssh::enable(context.network(), &authority.public_key, &arguments)?;
    context.changes.note(is_changed);

    let lines = [
        "sshd now also accepts the logins that the access policy grants.".to_owned(),
        "A rule grants an account with an entry such as \"tag:server ssh:root\" in `to`."
            .to_owned(),
    ];
    context.print_ok(&json!({}), &lines)
}

pub(super) fn disable(context: &mut Context<'_>) -> Result<(), Failure> {
    let is_changed = ssh::disable()?;
    context.changes.note(is_changed);
    let line = if is_changed {
        "sshd has its earlier configuration again. Open sessions stay."
    } else {
        "SSH by identity is not enabled."
    };
    context.print_ok(&json!({ "is_changed": is_changed }), &[line.to_owned()])
}

/// The arguments with which root runs a subcommand for the same node.
fn arguments_for(command: &str, context: &Context<'_>) -> Result<Vec<String>, Failure> {
    let mut arguments = vec!["--network".to_owned(), context.network().to_owned()];
    if let Some(folder) = context.state_dir() {
        let folder = std::path::absolute(folder)?.display().to_string();
        arguments.extend(["--state-dir".to_owned(), folder]);
    }
    arguments.extend(["ssh", command].map(str::to_owned));
    Ok(arguments)
}

/// Prints the principal only when the session is watched. After any failure, sshd refuses the
/// certificate and goes on with the client's other keys.
pub(super) fn authorize(
    account: String,
    uid: u32,
    certificate: String,
    context: &mut Context<'_>,
) -> Result<(), Failure> {
    let kind = ssh::account_kind(&account)?;
    let request = api::AuthorizeSshRequest {
        certificate,
        account,
        uid,
        has_forced_commands: kind == AccountKind::ForcedCommands,
    };
    let reply = Daemon::reach(context)?.call_within(ANSWER_TIMEOUT, async |client| {
        client.ssh().authorize(request).await
    })?;

    let watcher = arguments_for("watch", context)?;
    Sessions::open(context.network())?.add_parent(reply.serial, &reply.session, &watcher)?;
    let options = if kind == AccountKind::Shell {
        ""
    } else {
        NO_FORWARDING
    };
    context.print_line(format!("{options}{}", reply.principal))
}

pub(super) fn watch(context: &Context<'_>) -> Result<(), Failure> {
    let sessions = Sessions::open(context.network())?;
    let is_idle = || sessions.list().is_ok_and(|open| open.is_empty());

    // A login starts no watcher while the lock is held, so look once more after its release.
    while !is_idle() {
        let Some(_lock) = sessions.lock()? else {
            break;
        };
        while !is_idle() {
            std::thread::sleep(REVIEW_INTERVAL);
            // Without an answer the sessions stay, so that an admin can repair the node over SSH.
            for some in sessions.list().unwrap_or_default().chunks(REVIEWED_AT_ONCE) {
                let _unanswered = review(some, context);
            }
        }
    }
    Ok(())
}

fn review(open: &[Session], context: &Context<'_>) -> Result<(), Failure> {
    let sessions = open.iter().map(|it| it.description.clone()).collect();
    let reply = Daemon::reach(context)?.call_within(ANSWER_TIMEOUT, async |client| {
        let request = api::ReviewSshRequest { sessions };
        client.ssh().review(request).await
    })?;
    let denied = open.iter();
    denied
        .filter(|it| reply.denied.contains(&it.description))
        .for_each(Session::end);
    Ok(())
}
