//! `up` and `join` if the systemd service is installed: `hopmeshd prepare` enrols the machine, and the service then runs
//! the node.
//!
//! Enrolment and the first invite need the user's terminal, and can fail because of the user's input, so they happen
//! outside the service. The systemd units work only with the default paths. If the user specifies a state directory or a
//! configuration, the node runs in the foreground.

use std::ffi::OsString;
use std::path::Path;

use cmdline::ready::{Prepared, Ready, announce};
use platform::process;
use platform::systemd::{Systemd, unit};

use super::client::{ANSWER_TIMEOUT, Daemon};
use super::context::Context;
use super::failure::Failure;
use super::hopmeshd;

/// The text that the command prints for other machines.
#[derive(Debug, Clone, Copy)]
pub(super) enum Invitation {
    /// An invite, if the command has created the network.
    FirstInvite,
    /// The public link of an open network.
    Link,
}

/// Returns systemd if it can run the selected node.
pub(super) fn find(context: &Context<'_>) -> Option<Systemd> {
    let systemd = Systemd::at(Path::new("/"));
    let is_usual = context.global.state_dir.is_none() && context.global.config.is_none();
    (is_usual && systemd.has_booted() && systemd.has_unit()).then_some(systemd)
}

/// Returns systemd if it starts the selected node at boot.
pub(super) fn enabled(context: &Context<'_>) -> Option<Systemd> {
    find(context).filter(|systemd| systemd.is_enabled(context.network()))
}

/// Stops the selected node from starting at boot, if we run as root. Returns a description of the result.
pub(super) fn disable(context: &Context<'_>, systemd: &Systemd) -> Result<&'static str, Failure> {
    if process::effective_uid() != 0 {
        return Ok("the node is down until the next boot; to keep it down, run `sudo hopmesh down`");
    }
    systemd.disable(context.network())?;
    Ok("the node is down, and will not start at boot")
}

/// Enrols this machine if it is not a member yet, starts the service, and prints the state of the node. `words` are the
/// arguments of `up` or `join`.
pub(super) fn run(
    systemd: &Systemd,
    invitation: Invitation,
    words: &[OsString],
    context: &mut Context<'_>,
) -> Result<(), Failure> {
    let output = hopmeshd::output(context, &[&["prepare".into()], words].concat())?;
    let Prepared { network, first_invite_s } = serde_json::from_slice(&output).map_err(|error| {
        Failure::Failed(format!(
            "cannot parse the output of hopmeshd ({error}): install the same version of both programs"
        ))
    })?;
    context.select_network(&network);
    systemd.start(&network)?;
    let mut daemon = Daemon::reach(context)?;
    let status = daemon
        .ask(ANSWER_TIMEOUT, async |client| client.diagnosis().status(api::StatusRequest::default()).await)?;
    let invite = match invitation {
        Invitation::FirstInvite => {
            first_invite_s.map(|expires_s| invite(&mut daemon, expires_s)).transpose()?
        }
        Invitation::Link => Some(link(&mut daemon)?),
    };
    announce(context, &ready_of(status, invite))?;
    if context.json() {
        return Ok(());
    }
    context.print_line(format!("{} runs the node, now and after each boot.", unit(&network)))
}

fn invite(daemon: &mut Daemon, expires_s: u64) -> Result<String, Failure> {
    let request =
        api::InviteRequest { role: api::Role::Member.into(), expires_s, ..api::InviteRequest::default() };
    Ok(daemon.ask(ANSWER_TIMEOUT, async |client| client.membership().invite(request).await)?.invite)
}

fn link(daemon: &mut Daemon) -> Result<String, Failure> {
    let request = api::AdmissionRequest::default();
    Ok(daemon.ask(ANSWER_TIMEOUT, async |client| client.membership().admission(request).await)?.link)
}

fn ready_of(status: api::StatusReply, invite: Option<String>) -> Ready {
    let network = status.network.unwrap_or_default();
    let node = status.node.unwrap_or_default();
    let interface = status.interface.unwrap_or_default();
    Ready {
        network_name: network.name,
        network_id: network.id,
        ipv4_range: network.ipv4_range,
        ipv6_prefix: network.ipv6_prefix,
        node_name: node.name,
        node_id: node.id,
        addresses: node.addresses.iter().filter_map(|address| address.parse().ok()).collect(),
        roles: node.roles,
        interface: interface.name,
        mtu: interface.mtu,
        listen: status.listen.iter().filter_map(|address| address.parse().ok()).collect(),
        invite,
    }
}
