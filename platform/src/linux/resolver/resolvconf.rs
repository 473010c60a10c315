//! The program `resolvconf`, from Debian or openresolv: a record of ours puts our server before all
//! others.
//!
//! Both versions drop all other servers if one is a loopback address, which would leave only ours.
//! We therefore add a mesh address. After a kill -9 it does not respond, so each lookup takes one
//! timeout longer until the record is removed.
//!
//! Search domains have the order of their records, so ours comes first too.

use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};
use tokio::process::Command;
use tokio::time::timeout;

use super::journal::{JOURNAL, Undo};
use super::limits::{ERROR_TEXT_LENGTH_MAX, PROGRAM_WAIT};
use super::system::System;
use super::text::InsertError;
use crate::host::{Journal, ResolverPlan, Zone, zone_of_search_domain};
use crate::subprocess::{first_error_line, output};

/// Prefix of our records' names.
const RECORD: &str = "vpn.";
/// Prefix of the second record, in which version 0.3 has its search domain.
const SEARCH_RECORD: &str = "zz.";

pub(super) async fn apply(host: &System, plan: &ResolverPlan, state: &dyn Journal) -> Result<()> {
    let server = plan.mesh_server().context(
        "our DNS server has no address that resolvconf can use: it needs one in the mesh",
    )?;
    let Some(program) = host.resolvconf() else {
        return Ok(());
    };

    let name = record(&plan.interface);
    // Write the journal first, so that the record can be removed after a crash.
    JOURNAL.write(state, &Undo::Record { name: name.clone() })?;
    let search = plan.search.as_ref().map(|domain| search_line(host, domain));
    run(
        Command::new(&program).args(["-a", &name]),
        &format!("nameserver {server}\n{}", search.unwrap_or_default()),
    )
    .await?;

    // resolvconf chooses which servers it lists, and in which order, so check the result.
    let servers = host.socket_addresses();
    let path = host.resolv_conf().display().to_string();
    ensure!(
        servers.first().is_some_and(|first| first.ip() == server),
        "{path} does not list our server first, perhaps because of a resolver on this machine or \
         another VPN: configure that one to forward names of the mesh to our server"
    );
    ensure!(servers.len() > 1, "{path} {}", InsertError::NoOtherServer);
    Ok(())
}

/// Our domain. If it would end the search of the domain that the host's name implies, that one
/// follows.
fn search_line(host: &System, domain: &Zone) -> String {
    let list = host.search_list();
    let is_searched = |implied: &String| {
        list.iter()
            .all(|listed| listed == implied || zone_of_search_domain(listed).is_some())
    };
    match host.implied_domain().filter(is_searched) {
        Some(implied) => format!("search {domain} {implied}\n"),
        None => format!("search {domain}\n"),
    }
}

fn search_record(interface: &str) -> String {
    format!("{SEARCH_RECORD}{interface}")
}

pub(super) async fn undo(host: &System, name: &str) -> Result<()> {
    // If the program was uninstalled, its records are gone too.
    let Some(program) = host.resolvconf() else {
        return Ok(());
    };
    // `-f` makes openresolv ignore a missing record. Debian's version ignores everything after the
    // name.
    for record in [&search_record(interface(name)), name] {
        run(Command::new(&program).args(["-d", record, "-f"]), "").await?;
    }
    Ok(())
}

/// Both versions put records with this prefix before those of other interfaces, unless configured
/// otherwise. A metric would make openresolv put ours last.
pub(super) fn record(interface: &str) -> String {
    format!("{RECORD}{interface}")
}

/// The interface of one of our records.
pub(super) fn interface(record: &str) -> &str {
    record.strip_prefix(RECORD).unwrap_or(record)
}

async fn run(command: &mut Command, input: &str) -> Result<()> {
    let reason = match timeout(PROGRAM_WAIT, output(command.stdout(Stdio::null()), input)).await {
        Ok(Ok(output)) if output.status.success() => return Ok(()),
        Ok(Ok(output)) => first_error_line(&output.stderr, ERROR_TEXT_LENGTH_MAX),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("it did not exit within {} s", PROGRAM_WAIT.as_secs()),
    };
    bail!(
        "{0} failed: {reason}; `{0} -l` shows its records",
        command.as_std().get_program().display()
    )
}
