//! `recovery create` and `recovery use`: back up the network's root key on paper, and restore it.

use std::io::Write;

use clap::Subcommand;
use cmdline::input::ask_line;
use cmdline::{Context, Failure};
use sdk::qr;
use wire::RecoveryKey;

use super::client::{self, Daemon};
use super::value;

/// Back up the network's root key on paper, or restore it
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  \
        hopmesh recovery create\n  \
        hopmesh recovery create --shares anna,ben,cleo\n  \
        hopmesh recovery use\n\n\
        Only the root key can create and revoke admins. It is on the machine that created the \
        network: print a copy before that machine is lost.")]
pub(super) enum Recovery {
    /// Print a copy of the root key, or three shares, any two of which are enough
    Create {
        /// Names of three people who each get a share; any two shares together recover the key
        #[arg(long, value_name = "NAME,NAME,NAME", value_delimiter = ',', value_parser = value::label)]
        shares: Vec<String>,
    },
    /// Restore the root key on this machine, from a copy or two shares, and make it an admin
    Use,
}

impl Recovery {
    pub(super) fn run(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        match self {
            Self::Create { shares } => create(shares, context),
            Self::Use => recover(context, err),
        }
    }
}

fn create(shares: Vec<String>, context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::CreateRecoveryKeyRequest { holders: shares };
    let reply = client::call(context, async |client| {
        client.membership().create_recovery_key(request).await
    })?;
    if context.json() {
        return context.print_json(&reply);
    }
    let network = context.network().to_owned();
    context.print_lines(explanation(&network, reply.keys.len() == 1))?;
    for key in &reply.keys {
        context.print_line("")?;
        if let Some(holder) = &key.holder {
            context.print_lines([&format!("Share of {holder}, network {network}:"), ""])?;
        }
        context.print_lines([&key.line, ""])?;
        context.print_lines(qr::lines(&key.line))?;
    }
    Ok(())
}

fn explanation(network: &str, is_whole: bool) -> [String; 3] {
    let (what, care) = if is_whole {
        (
            format!(
                "This line is the root key of network {network}. Anyone who reads it controls the \
                 network for good."
            ),
            "Print it or write it down, and keep it where you keep passports. Do not store it on \
             a computer.",
        )
    } else {
        (
            format!(
                "These are three shares of the root key of network {network}. Any two recover it; \
                 one alone is useless."
            ),
            "Give each holder their share on paper, and keep only your own. Do not store them on \
             a computer.",
        )
    };
    let purpose =
        "If this machine is lost, run `hopmesh recovery use` on any other machine of the network.";
    [what, care.to_owned(), purpose.to_owned()]
}

fn recover(context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
    let daemon = Daemon::reach(context)?;
    let first = ask_line("Recovery key, or one of two shares", err)?;
    let key: RecoveryKey = first
        .parse()
        .map_err(|error| Failure::Failed(format!("{error}")))?;
    let second = key
        .holder()
        .map(|holder| ask_line(&format!("This is the share of {holder}. Second share"), err));

    let lines = [Some(first), second.transpose()?].into_iter().flatten();
    let lines = lines
        .filter(|line| !line.trim().is_empty())
        .map(|line| line.to_string())
        .collect();
    let request = api::UseRecoveryKeyRequest { lines };
    let reply = daemon.call(async |client| client.membership().use_recovery_key(request).await)?;

    let revoke = context.command_line("revoke NODE");
    let lines = [
        format!(
            "{} now holds the network's root key and is an admin.",
            reply.node
        ),
        format!("If the machine that held it before is lost or stolen, remove it: `{revoke}`"),
    ];
    context.print_ok(&reply, &lines)
}
