//! `approve` and `dismiss`: settle the decisions that do not hold, which `status` reports.

use std::io::Write;

use clap::Subcommand;
use cmdline::{Context, Failure};

use super::{client, root_key, text, value};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Admit a machine that waits for approval, or lift a revocation
    #[command(after_help = "Example:\n  \
            hopmesh approve visitor\n  \
            hopmesh approve --entry k3vq7dma2b\n\n\
            It also accepts the name and address that a machine got after a conflict. \
            `hopmesh status` names the machines that wait.")]
    Approve {
        /// Name, mesh address or ID prefix of each machine
        #[arg(value_name = "MACHINE", value_parser = value::node, required_unless_present = "entry")]
        nodes: Vec<String>,
        /// Instead, let this void entry of a former admin count, with its earlier ones; needs the
        /// root key
        #[arg(long, value_name = "ID", conflicts_with = "nodes")]
        entry: Option<String>,
    },
    /// Accept that decisions do not hold, which ends their problems
    #[command(after_help = "Example:\n  \
            hopmesh dismiss k3vq7dma2b\n  \
            hopmesh dismiss --all\n\n\
            Machines then stop enforcing a void revocation, so the revoked machine can return. On \
            a machine that is not an admin, this applies only to that machine.")]
    Dismiss {
        /// ID of each entry, from `hopmesh status`; `damage` for entries that were lost on disk
        #[arg(value_name = "ID", required_unless_present = "all")]
        entries: Vec<String>,
        /// Dismiss all decisions that do not hold
        #[arg(long, conflicts_with = "entries")]
        all: bool,
    },
}

impl Command {
    pub(super) fn run(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        match self {
            Self::Approve {
                entry: Some(entry), ..
            } => approve_entry(entry, context, err),
            Self::Approve { nodes, .. } => approve(nodes, context, err),
            Self::Dismiss { entries, all } => {
                dismiss(api::DismissRequest { entries, all }, context)
            }
        }
    }
}

/// Prints each approval at once, because a later one may fail.
fn approve(
    nodes: Vec<String>,
    context: &mut Context<'_>,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    let request = api::ApproveMachinesRequest { machines: nodes };
    let reply = root_key::call(context, err, async |client| {
        client.membership().approve_machines(request.clone()).await
    })?;

    let line = |it: &api::ApproveReply| format!("{} (id {}) is approved.", it.node, it.id);
    let mut lines = Vec::from_iter(reply.machines.iter().map(line));
    let warnings = reply.machines.last().map_or(&[][..], |it| &it.warnings);
    lines.extend(text::warnings(warnings));
    context.print_ok(&reply, &lines)
}

fn approve_entry(
    entry: String,
    context: &mut Context<'_>,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    let request = api::ApproveEntryRequest { entry };
    let reply = root_key::call(context, err, async |client| {
        client.membership().approve_entry(request.clone()).await
    })?;

    let line = match reply.count {
        1 => "1 void entry counts now.".to_owned(),
        count => format!("{count} void entries count now."),
    };
    context.print_ok(&reply, &text::with_warnings(line, &reply.warnings))
}

fn dismiss(request: api::DismissRequest, context: &mut Context<'_>) -> Result<(), Failure> {
    let is_damage = request.entries == [api::LEDGER_DAMAGE];
    let reply = client::call(context, async |client| {
        client.membership().dismiss(request).await
    })?;

    let scope = if reply.is_only_here {
        ", only on this machine, because it is not an admin"
    } else {
        ""
    };
    let line = match reply.count {
        0 => "There is nothing to dismiss.".to_owned(),
        _ if is_damage => {
            let [log, status] = ["log", "status"].map(|it| context.command_line(it));
            format!(
                "This machine uses its ledger again. Decisions may be missing, so check `{log}` \
                 and `{status}`."
            )
        }
        1 => format!("Dismissed 1 decision{scope}."),
        count => format!("Dismissed {count} decisions{scope}."),
    };
    context.print_ok(&reply, &[line])
}
