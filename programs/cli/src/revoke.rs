//! `revoke`: removes machines, and cancels the invites with which they could return.

use std::collections::BTreeSet;
use std::io::Write;

use api::{InviteSummary, RevokeReply};
use clap::Args;
use cmdline::{Context, Failure};
use serde_json::Value;

use super::client::Daemon;
use super::root_key::Lender;
use super::{invite, question, text, value};

/// In the records below this prefix, a machine's programs name the data that only it has
/// (docs/reference/api.md).
const LOSSES: &str = "losses/";

/// Remove machines or guests from the network
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
    hopmesh revoke laptop\n  \
    hopmesh revoke laptop --with-added\n  \
    hopmesh revoke runner-1 runner-2 phone --keep-invites\n\n\
    It also cancels the open invites with which a machine could join again. \
    `hopmesh invite --replace MACHINE` gives the name and addresses of a revoked machine to a new \
    one. `hopmesh approve MACHINE` lifts a revocation. Revoking an admin needs the root key.")]
pub(super) struct Revoke {
    /// Name, mesh address or ID prefix of each machine or guest
    #[arg(value_name = "MACHINE|GUEST", value_parser = value::node, required = true)]
    machines: Vec<String>,
    /// Also remove the machines and guests that were added from these machines, as after a theft
    #[arg(long)]
    with_added: bool,
    /// Keep the open invites with which the machines could join again
    #[arg(long)]
    keep_invites: bool,
    /// Cancel those invites, which is the default
    #[arg(long, conflicts_with = "keep_invites")]
    cancel_invites: bool,
    /// Do not ask first
    #[arg(long, short = 'y')]
    yes: bool,
}

impl Revoke {
    pub(super) fn run(
        mut self,
        context: &mut Context<'_>,
        err: &mut dyn Write,
    ) -> Result<(), Failure> {
        let mut lender = Lender::reach(context)?;
        // A machine's records end with its revocation. A failure must not prevent that.
        let losses = losses(&lender.daemon).unwrap_or_default();
        if !self.yes && question::can_ask() {
            self.ask(&mut lender, &losses, err)?;
        }

        let mut machines = revoke_all(&self.request(), &mut lender, err)?;
        for machine in &mut machines {
            for warning in warnings_about(machine, &losses) {
                machine.warnings.push(warning.text.clone());
                machine.warning_details.push(warning);
            }
        }

        let lines = lines(&machines, context);
        match &machines[..] {
            [only] if self.machines.len() == 1 => context.print_ok(only, &lines),
            _ => context.print_ok(&api::RevokeMachinesReply { machines }, &lines),
        }
    }

    fn request(&self) -> api::RevokeMachinesRequest {
        api::RevokeMachinesRequest {
            machines: self.machines.clone(),
            keep_invites: self.keep_invites,
            with_added: self.with_added,
            ..<_>::default()
        }
    }

    /// Shows what the command would do, offers to remove the added devices too, and fails unless the
    /// user agrees.
    fn ask(
        &mut self,
        lender: &mut Lender,
        losses: &[api::Record],
        err: &mut dyn Write,
    ) -> Result<(), Failure> {
        let dry_run = api::RevokeMachinesRequest {
            is_dry_run: true,
            ..self.request()
        };
        let mut machines = revoke_all(&dry_run, lender, err)?;
        machines.retain(|machine| !machine.was_removed);
        if machines.is_empty() {
            return Ok(());
        }

        let added = Vec::from_iter(machines.iter().filter_map(added_from)).join("; ");
        if !added.is_empty() && question::confirm(&format!("{added}. Remove those too?"), err)? {
            self.with_added = true;
            return self.ask(lender, losses, err);
        }

        for machine in &machines {
            let warnings = warnings_about(machine, losses).into_iter();
            let warnings = warnings.map(|warning| format!("Warning: {}", warning.text));
            for line in guests_of(machine).into_iter().chain(warnings) {
                let _the_question_fails_too = writeln!(err, "{line}");
            }
        }
        if !question::confirm(&question_about(&machines, !self.keep_invites), err)? {
            return Err(Failure::Failed("nothing was changed".to_owned()));
        }
        Ok(())
    }
}

fn revoke_all(
    request: &api::RevokeMachinesRequest,
    lender: &mut Lender,
    err: &mut dyn Write,
) -> Result<Vec<RevokeReply>, Failure> {
    let reply = lender.call(err, async |client| {
        client.membership().revoke_machines(request.clone()).await
    })?;
    Ok(reply.machines)
}

fn losses(daemon: &Daemon) -> Result<Vec<api::Record>, tonic::Status> {
    let request = api::ListRecordsRequest {
        prefix: LOSSES.into(),
    };
    let mut parts = daemon.call(async |client| client.records().list(request).await)?;
    let mut records = vec![];
    while let Some(part) = daemon.next(&mut parts)? {
        records.extend(part.records);
    }
    Ok(records)
}

/// A warning for each loss that a machine has announced.
fn warnings_about(machine: &RevokeReply, losses: &[api::Record]) -> Vec<api::Notice> {
    let warning = |record: &api::Record| {
        let value: Value = serde_json::from_slice(&record.value).ok()?;
        let data = sdk::printable(value["text"].as_str()?);
        Some(api::Notice {
            code: "data-lost".into(),
            text: format!("with {}, the network loses {data}", machine.node),
            fields: [("data".into(), data)].into(),
        })
    };
    let own = losses.iter().filter(|record| record.owner_id == machine.id);
    own.filter_map(warning).collect()
}

/// Example: `These guests of nas lose their access with it: phone, tablet.`
fn guests_of(machine: &RevokeReply) -> Option<String> {
    let (host, guests) = (&machine.node, machine.guests.join(", "));
    (!guests.is_empty())
        .then(|| format!("These guests of {host} lose their access with it: {guests}."))
}

/// Example: `laptop has added desk, phone@nas`
fn added_from(machine: &RevokeReply) -> Option<String> {
    let (origin, added) = (&machine.node, machine.kept_members.join(", "));
    (!added.is_empty()).then(|| format!("{origin} has added {added}"))
}

/// Example: `Revoke laptop (id a0a1a2a3a4), and cancel the invite k3vq7dma?`
fn question_about(machines: &[RevokeReply], cancels_invites: bool) -> String {
    let describe = |machine: &RevokeReply| match machine.host.as_str() {
        "" => format!("{} (id {})", machine.node, text::short_id(&machine.id)),
        host => format!("{} (a guest of {host})", machine.node),
    };
    let names = Vec::from_iter(machines.iter().map(describe)).join(", ");

    let invites = invite_ids(machines.iter().flat_map(|machine| &machine.open_invites));
    let noun = if invites.len() == 1 {
        "invite"
    } else {
        "invites"
    };
    if cancels_invites && !invites.is_empty() {
        format!(
            "Revoke {names}, and cancel the {noun} {}?",
            invites.join(", ")
        )
    } else {
        format!("Revoke {names}?")
    }
}

fn lines(machines: &[RevokeReply], context: &Context<'_>) -> Vec<String> {
    let mut lines: Vec<String> = machines.iter().map(result).collect();
    lines.extend(machines.iter().filter_map(guests_of));

    let cancelled = machines.iter().flat_map(|it| &it.cancelled_invites);
    for id in invite_ids(cancelled) {
        lines.push(format!("Cancelled invite {id}."));
    }

    let mut warnings: Vec<String> = vec![];
    for id in invite_ids(machines.iter().flat_map(|it| &it.open_invites)) {
        let has_it = |machine: &&RevokeReply| invite_ids(&machine.open_invites).contains(&id);
        let names = machines.iter().filter(has_it).map(|it| it.node.as_str());
        let names = Vec::from_iter(names).join(", ");
        let cancel = context.command_line(&format!("invite remove {id}"));
        warnings.push(format!(
            "{names} can join again with the open invite {id}: `{cancel}` prevents that"
        ));
    }
    for machine in machines {
        let (name, added) = (&machine.node, added_from(machine));
        let again = context.command_line(&format!("revoke {name} --with-added"));
        warnings.extend(added.map(|added| {
            format!("{added}. If {name} was stolen, `{again}` removes those devices too")
        }));
    }
    for warning in machines.iter().flat_map(|machine| &machine.warnings) {
        if !warnings.contains(warning) {
            warnings.push(warning.clone());
        }
    }

    lines.extend(text::warnings(&warnings));
    lines
}

fn result(machine: &RevokeReply) -> String {
    let RevokeReply { node, id, host, .. } = machine;
    if machine.was_removed {
        format!("{node} is already removed.")
    } else if !host.is_empty() {
        format!("Removed {node}, a guest of {host}.")
    } else if machine.keeps_key {
        format!("Revoked {node} (id {id}).")
    } else {
        format!("Revoked {node} (id {id}); rotating the network key.")
    }
}

/// The short IDs of these invites, in order and without repetitions.
fn invite_ids<'a>(invites: impl IntoIterator<Item = &'a InviteSummary>) -> Vec<String> {
    let ids = invites.into_iter().map(|it| invite::short_id(&it.id));
    Vec::from_iter(BTreeSet::from_iter(ids))
}
