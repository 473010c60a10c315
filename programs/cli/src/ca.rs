//! `ca`: shows and replaces the network's certificate authority (CA), and sets how long admins may
//! certify.

use std::io::Write;

use clap::Subcommand;
use cmdline::{Context, Failure};

use super::{client, question, root_key, text};

/// Show or replace the network's certificate authority (CA) for HTTPS
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  \
        hopmesh ca show\n  \
        hopmesh ca replace\n  \
        hopmesh ca extend 365\n\n\
        The machine with the root key issues certificates for a year. While it is off, other \
        admins issue them for 30 days, and a former admin can do so for as long.")]
pub(super) enum Ca {
    /// Show the CA's fingerprint, and how long admins may certify
    Show,
    /// Make a new CA, which every browser must then trust instead; needs the root key
    Replace {
        /// Days for which admins may certify without the root key, from 7 to 730 [default: the
        /// earlier choice, or 30]
        #[arg(long, value_name = "DAYS")]
        admin_days: Option<u32>,
        /// Do not ask first
        #[arg(long, short = 'y')]
        yes: bool,
    },
    /// Let admins certify for longer, if the root key is rarely online; needs the root key
    Extend {
        /// Days for which admins, and former admins, may certify without the root key; at most 730
        #[arg(value_name = "DAYS")]
        admin_days: u32,
    },
}

impl Ca {
    pub(super) fn run(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        let (replace, admin_days) = match self {
            Self::Show => return show(context),
            Self::Replace { admin_days, yes } => {
                let question = "Browsers and phones will reject the network's sites until they \
                    trust the new CA. Replace it?";
                if !yes && question::can_ask() && !question::confirm(question, err)? {
                    return Err(Failure::Failed("the CA stays as it is".to_owned()));
                }
                (true, admin_days)
            }
            Self::Extend { admin_days } => (false, Some(admin_days)),
        };

        let request = api::ChangeAuthorityRequest {
            replace,
            admin_days,
        };
        let reply = root_key::call(context, err, async |client| {
            client.certificates().change_authority(request).await
        })?;

        let mut lines = vec![];
        if replace {
            let trust = context.command_line("trust");
            lines.push(format!(
                "Replaced the CA. Each user who has run `{trust}` must repeat it, and phones need \
                 the new CA. Until then, they trust the old one."
            ));
        }
        lines.push(admin_line(reply.admin_days));
        lines.extend(text::warnings(&reply.warnings));
        context.print_ok(&reply, &lines)
    }
}

fn show(context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::GetAuthorityRequest {};
    let authority = client::call(context, async |client| {
        client.certificates().get_authority(request).await
    })?;

    let lines = [
        format!(
            "The SHA-256 fingerprint of the CA of {} is:",
            authority.zone
        ),
        format!("  {}", authority.fingerprint),
        admin_line(authority.admin_days),
    ];
    context.print(&authority, lines)
}

fn admin_line(days: u32) -> String {
    format!("Admins, and former admins, can certify names for {days} days without the root key.")
}
