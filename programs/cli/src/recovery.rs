//! `recovery`: moves the network's root key to paper, uses it from there, and restores it.

use std::io::Write;

use clap::Subcommand;
use cmdline::input::ask_line;
use cmdline::{Context, Failure};
use sdk::qr;
use serde_json::json;

use super::client::{self, Daemon};
use super::root_key;
use super::{machines, question, text, value};

/// Back up the network's root key on paper, or restore it
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  \
        hopmesh recovery create\n  \
        hopmesh recovery create --shares anna,ben,cleo\n  \
        hopmesh recovery create --erase\n  \
        hopmesh recovery use\n\n\
        Only the root key can create and revoke admins. It is on the machine that created the \
        network: print a copy before that machine is lost. After it is erased there, commands that \
        need it ask for it, or read it with --root-key FILE.")]
pub(super) enum Recovery {
    /// Print a copy of the root key, or three shares, any two of which are enough
    Create {
        /// Names of three people who each get a share; any two shares together recover the key
        #[arg(long, value_name = "NAME,NAME,NAME", value_delimiter = ',', value_parser = value::label)]
        shares: Vec<String>,
        /// Then erase the key from this machine, so that a thief of the machine does not get it
        #[arg(long)]
        erase: bool,
        /// Do not ask before erasing
        #[arg(long, short = 'y', requires = "erase")]
        yes: bool,
    },
    /// Erase the root key from this machine, after a copy was printed
    Erase {
        /// Do not ask first
        #[arg(long, short = 'y')]
        yes: bool,
    },
    /// Renew the HTTPS certificates of this machine and the connected ones; needs the root key
    Renew,
    /// Restore the root key on this machine, from a copy or two shares, and make it an admin
    Use,
}

impl Recovery {
    pub(super) fn run(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        match self {
            Self::Create { shares, erase, yes } => {
                // The key is erased only after its copy has been written out.
                create(shares, context, err)?;
                if !erase {
                    return Ok(());
                }
                erase_key(yes, context, err)?;
                if context.json() {
                    return Ok(());
                }
                context.print_line("")?;
                context.print_lines(erased_lines())
            }
            Self::Erase { yes } => {
                erase_key(yes, context, err)?;
                context.print(&json!({ "ok": true }), erased_lines())
            }
            Self::Renew => renew(context, err),
            Self::Use => recover(context, err),
        }
    }
}

fn create(
    shares: Vec<String>,
    context: &mut Context<'_>,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    let request = api::CreateRecoveryKeyRequest { holders: shares };
    let reply = root_key::call(context, err, async |client| {
        client
            .membership()
            .create_recovery_key(request.clone())
            .await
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
        context.print_lines(qr::lines(&key.line, "", context.screen))?;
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

fn erase_key(yes: bool, context: &Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
    let question = "Without the copy, the root key is lost for good. Is the copy written down, so \
        that the key can be erased?";
    if !yes && question::can_ask() && !question::confirm(question, err)? {
        let erase = context.command_line("recovery erase");
        return Err(Failure::Failed(format!(
            "the root key stays on this machine: `{erase}` erases it later"
        )));
    }

    let request = api::EraseRootKeyRequest {};
    client::call(context, async |client| {
        client.membership().erase_root_key(request).await
    })?;
    Ok(())
}

fn erased_lines() -> [&'static str; 2] {
    [
        "The root key is erased from this machine. Backups of its state still contain it, and so may \
         unused blocks of the disk.",
        "Commands that need it ask for it, or read it with --root-key FILE. Unused invites for admins \
         are cancelled.",
    ]
}

fn renew(context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
    let machines = machines::list(None, context)?.machines;
    if machines.iter().any(|it| it.is_self && it.has_root_key) {
        let line = "This machine holds the root key, so it renews certificates by itself.";
        return context.print(&json!({ "ok": true }), [line]);
    }

    root_key::call(context, err, async |client| {
        let request = api::RenewIntermediatesRequest {};
        client.membership().renew_intermediates(request).await
    })?;

    let is_missed =
        |it: &&api::Machine| it.roles.iter().any(|role| role == "admin") && !it.is_online();
    let missed = machines.iter().filter(is_missed).map(|it| it.name.as_str());
    let missed = Vec::from_iter(missed);

    let mut lines = vec![
        "Renewing the certificates that are due, here and on the connected machines.".to_owned(),
    ];
    if !missed.is_empty() {
        let names = missed.join(", ");
        lines.push(format!(
            "Warning: run this again when {names} can be reached"
        ));
    }
    context.print_ok(&json!({ "offline_admins": missed }), &lines)
}

fn recover(context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
    let daemon = Daemon::reach(context)?;
    let key = match root_key::read_option(context)? {
        Some(key) => key,
        None => root_key::complete(&ask_line("Recovery key, or one of two shares", err)?, err)?,
    };

    let request = api::UseRecoveryKeyRequest {
        lines: key.to_vec(),
    };
    let reply = daemon.call(async |client| client.membership().use_recovery_key(request).await)?;

    let revoke = context.command_line("revoke MACHINE");
    let mut lines = vec![
        format!(
            "{} now holds the network's root key and is an admin.",
            reply.node
        ),
        format!("If the machine that held it before is lost or stolen, remove it: `{revoke}`"),
    ];
    lines.extend(text::warnings(&reply.warnings));
    context.print_ok(&reply, &lines)
}
