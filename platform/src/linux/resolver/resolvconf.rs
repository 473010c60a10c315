//! The program `resolvconf`, from Debian or openresolv: a record of ours puts our server before all others.
//!
//! Both versions drop all other servers if one is a loopback address, which would leave only ours. We therefore add a
//! mesh address. After a kill -9 it does not respond, so each lookup takes one timeout longer until the record is
//! removed.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use tokio::process::Command;
use tokio::time::timeout;

use super::journal::{JOURNAL, Undo};
use super::limits::{ERROR_TEXT_LENGTH_MAX, PROGRAM_WAIT};
use super::system::System;
use super::text::InsertError;
use crate::host::{Journal, ResolverPlan};
use crate::linux::subprocess::{first_error_line, output};

/// Prefix of our records' names.
const RECORD: &str = "vpn.";

pub(super) async fn apply(host: &System, plan: &ResolverPlan, state: &dyn Journal) -> Result<()> {
    let server = plan
        .mesh_server()
        .context("our DNS server has no address that resolvconf can use: it needs one in the mesh")?;
    let Some(program) = host.resolvconf() else { return Ok(()) };
    let name = record(&plan.interface);
    JOURNAL.write(state, &Undo::Record { name: name.clone() })?;
    run(&program, &["-a", &name], &format!("nameserver {server}\n")).await?;
    let servers = host.servers();
    let path = host.resolv_conf().display().to_string();
    ensure!(
        servers.first() == Some(&server),
        "{path} does not list our server first, perhaps because of a resolver on this machine or another VPN: configure that one to forward names of the mesh to our server"
    );
    ensure!(servers.len() > 1, "{path} {}", InsertError::NoOtherServer);
    Ok(())
}

pub(super) async fn undo(host: &System, name: &str) -> Result<()> {
    // If the program was uninstalled, its records are gone too.
    let Some(program) = host.resolvconf() else { return Ok(()) };
    // `-f` makes openresolv ignore a missing record. Debian's version ignores everything after the name.
    run(&program, &["-d", name, "-f"], "").await
}

/// Both versions put records with this prefix before those of other interfaces, unless configured otherwise. A metric
/// would make openresolv put ours last.
pub(super) fn record(interface: &str) -> String {
    format!("{RECORD}{interface}")
}

/// The interface of one of our records.
pub(super) fn interface(record: &str) -> &str {
    record.strip_prefix(RECORD).unwrap_or(record)
}

async fn run(program: &Path, arguments: &[&str], input: &str) -> Result<()> {
    let reason = match timeout(PROGRAM_WAIT, output(Command::new(program).args(arguments), input)).await {
        Ok(Ok(output)) if output.status.success() => return Ok(()),
        Ok(Ok(output)) => first_error_line(&output.stderr, ERROR_TEXT_LENGTH_MAX),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("it did not exit within {} s", PROGRAM_WAIT.as_secs()),
    };
    bail!("{0} failed: {reason}; `{0} -l` shows its records", program.display())
}
