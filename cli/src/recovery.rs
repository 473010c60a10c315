//! `recovery create` and `recovery use`: back up the network's root key on paper, and restore it.

use std::io::Write;

use clap::{Args, Subcommand};
use cmdline::input::ask_line;
use sdk::qr;
use wire::RecoveryKey;

use super::client::{ANSWER_TIMEOUT, Daemon};
use super::context::Context;
use super::failure::Failure;
use super::value;

/// Back up the network's root key on paper, or restore it
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hopmesh recovery create\n  hopmesh recovery create --shares anna,ben,cleo\n  \
    hopmesh recovery use\n\n\
    Only the root key can create and revoke admins. It is on the machine that created the network: print a copy before that \
    machine is lost."
)]
pub(super) struct Recovery {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Print a copy of the root key, or three shares, any two of which are enough
    Create(Create),
    /// Restore the root key on this machine, from a copy or two shares, and make it an admin
    Use,
}

#[derive(Debug, Args)]
struct Create {
    /// Names of three people who each get a share; any two shares together recover the key
    #[arg(long, value_name = "NAME,NAME,NAME", value_delimiter = ',', value_parser = value::label)]
    shares: Vec<String>,
}

impl Recovery {
    pub(super) fn run(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        match self.action {
            Action::Create(create) => create.run(context),
            Action::Use => recover(context, err),
        }
    }
}

impl Create {
    fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = api::CreateRecoveryKeyRequest { holders: self.shares };
        let reply = Daemon::reach(context)?
            .ask(ANSWER_TIMEOUT, async |client| client.membership().create_recovery_key(request).await)?;
        if context.json() {
            return context.print_json(&reply);
        }
        let network = context.network().to_owned();
        let is_whole = reply.keys.len() == 1;
        context.print_lines(explanation(&network, is_whole))?;
        for key in &reply.keys {
            context.print_line("")?;
            if let Some(holder) = &key.holder {
                context.print_line(format!("Share of {holder}, network {network}:"))?;
                context.print_line("")?;
            }
            context.print_line(&key.line)?;
            context.print_line("")?;
            context.print_lines(qr::lines(&key.line))?;
        }
        Ok(())
    }
}

fn explanation(network: &str, is_whole: bool) -> [String; 3] {
    let (what, care) = if is_whole {
        (
            format!(
                "This line is the root key of network {network}. Anyone who reads it controls the network for good."
            ),
            "Print it or write it down, and keep it where you keep passports. Do not store it on a computer.",
        )
    } else {
        (
            format!(
                "These are three shares of the root key of network {network}. Any two recover it; one alone is useless."
            ),
            "Give each holder their share on paper, and keep only your own. Do not store them on a computer.",
        )
    };
    let purpose = "If this machine is lost, run `hopmesh recovery use` on any other machine of the network.";
    [what, care.to_owned(), purpose.to_owned()]
}

fn recover(context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
    let mut daemon = Daemon::reach(context)?;
    let first = ask_line("Recovery key, or one of two shares", err)?;
    let key: RecoveryKey = first.parse().map_err(|error| Failure::Failed(format!("{error}")))?;
    let second =
        key.holder().map(|holder| ask_line(&format!("This is the share of {holder}. Second share"), err));
    let lines = [Some(first), second.transpose()?].into_iter().flatten();
    let lines = lines.filter(|line| !line.trim().is_empty()).map(|line| line.to_string()).collect();
    let request = api::UseRecoveryKeyRequest { lines };
    let reply =
        daemon.ask(ANSWER_TIMEOUT, async |client| client.membership().use_recovery_key(request).await)?;
    if context.json() {
        return context.print_json_ok(&reply);
    }
    context.print_line(format!("{} now holds the network's root key and is an admin.", reply.node))?;
    let revoke = context.command_line("revoke NODE");
    context.print_line(format!("If the machine that held it before is lost or stolen, remove it: `{revoke}`"))
}
