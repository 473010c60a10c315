//! The program `resolvconf`, from Debian or openresolv: a record of ours puts our server before all others.
//!
//! Both versions drop all other servers if one is a loopback address, which would leave only ours. We therefore add a
//! mesh address. After a kill -9 it does not respond, so each lookup takes one timeout longer until the record is
//! removed.

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

use super::error::ResolverError;
use super::journal::{self, Undo};
use super::limits::{ERROR_TEXT_LENGTH_MAX, PROGRAM_WAIT};
use super::system::System;
use crate::host::{Journal, ResolverPlan};
use crate::linux::subprocess::first_error_line;

/// Prefix of our records' names.
const RECORD: &str = "vpn.";

pub(super) async fn apply(
    host: &System,
    plan: &ResolverPlan,
    state: &dyn Journal,
) -> Result<(), ResolverError> {
    let place = "in the mesh";
    let server = plan.mesh_server().ok_or(ResolverError::NoServer { resolver: "resolvconf", place })?;
    let Some(program) = host.resolvconf() else { return Ok(()) };
    let name = record(&plan.interface);
    journal::write(state, &Undo::Record { name: name.clone() })?;
    run(&program, &["-a", &name], &format!("nameserver {server}\n")).await?;
    let servers = host.servers();
    let path = host.resolv_conf();
    match servers.first() {
        Some(first) if *first != server => Err(ResolverError::NotFirst { path }),
        Some(_) if servers.len() == 1 => Err(ResolverError::NoOtherServer { path }),
        Some(_) => Ok(()),
        None => Err(ResolverError::NotFirst { path }),
    }
}

pub(super) async fn undo(host: &System, name: &str) -> Result<(), ResolverError> {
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

async fn run(program: &Path, arguments: &[&str], input: &str) -> Result<(), ResolverError> {
    let failed = |words: String| ResolverError::Program { program: program.to_owned(), words };
    let output = match timeout(PROGRAM_WAIT, output(program.to_owned(), arguments, input)).await {
        Ok(output) => output.map_err(|error| failed(error.to_string()))?,
        Err(_) => return Err(failed(format!("it did not exit within {} s", PROGRAM_WAIT.as_secs()))),
    };
    if output.status.success() {
        return Ok(());
    }
    Err(failed(first_error_line(&String::from_utf8_lossy(&output.stderr), ERROR_TEXT_LENGTH_MAX)))
}

async fn output(program: PathBuf, arguments: &[&str], input: &str) -> std::io::Result<Output> {
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut stdin = child.stdin.take().expect("stdin was configured as a pipe");
    // The program may exit without reading its input. Only its exit status matters.
    let _ = stdin.write_all(input.as_bytes()).await;
    drop(stdin);
    child.wait_with_output().await
}
