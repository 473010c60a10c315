//! `up` and `join` if the systemd service is installed: this process enrols the machine, and the service then runs the
//! node.
//!
//! Enrolment and the first invite need output on the user's terminal, and can fail because of the user's input, so they
//! happen here. The systemd units work only with the default paths. If the user specifies a state directory or a
//! configuration, the node runs in the foreground.

use std::path::Path;

use sdk::Paths;
use wire::Invite;

use super::client::{ANSWER_TIMEOUT, Daemon};
use super::context::Context;
use super::failure::Failure;
use super::lifecycle::{announce, params, show};
use hopmesh::driver::{self, FIRST_INVITE_LIFE, Launch, Ready};
use hopmesh::store::StateDirectory;
use platform::process;
use platform::systemd::{Systemd, SystemdError, unit};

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

/// Enrols this machine if it is not a member yet, starts the service, and prints the state of the node.
pub(super) fn run(
    context: &mut Context<'_>,
    err: &mut dyn std::io::Write,
    systemd: &Systemd,
    node_name: Option<String>,
    launch: Launch,
) -> Result<(), Failure> {
    if process::effective_uid() != 0 {
        return Err(Failure::Failed("only root can start services: run it with sudo".to_owned()));
    }
    let network = network_of(context, &launch)?;
    context.paths = Paths::new(Some(&network), None);
    context.global.network = Some(network.clone());
    let is_new = !driver::is_member(&context.paths.state_dir);
    let has_invite = matches!(launch, Launch::Up) && is_new;
    let has_link = matches!(launch, Launch::Open);
    if is_new {
        enrol(context, err, node_name, launch)?;
    } else if let Launch::Join { .. } = launch {
        return Err(Failure::Failed(format!(
            "this machine is already a member of a network named {network}: start its node with `{}`, or leave the network with `{}` first",
            context.command_line("up"),
            context.command_line("leave")
        )));
    } else if !systemd.is_active(&network) {
        make_way(&context.paths.state_dir)?;
    }
    systemd.start(&network)?;
    let mut ready = ready(context, has_invite)?;
    if has_link {
        ready.invite = Some(link(context)?);
    }
    announce(context, &ready)?;
    if context.json() {
        return Ok(());
    }
    context.print_line(format!("{} runs the node, now and after each boot.", unit(&network)))
}

/// The name of the selected network. Without `--network`, the invite determines it.
fn network_of(context: &Context<'_>, launch: &Launch) -> Result<String, Failure> {
    match (launch, &context.global.network) {
        (Launch::Join { invite }, None) => {
            let invite: Invite = invite.parse().map_err(|error| Failure::Failed(format!("{error}")))?;
            Ok(invite.network_name.to_string())
        }
        (Launch::Up | Launch::Open | Launch::Join { .. }, _) => Ok(context.network().to_owned()),
    }
}

fn enrol(
    context: &Context<'_>,
    err: &mut dyn std::io::Write,
    node_name: Option<String>,
    launch: Launch,
) -> Result<(), Failure> {
    // If this machine was a member before, the directory still belongs to the service's user.
    StateDirectory::take_over(&context.paths.state_dir).map_err(anyhow::Error::from)?;
    let json = context.json();
    let params = params(context, node_name, launch)?;
    Ok(driver::prepare(params, &mut |step| show(step, json, err))?)
}

/// Prepares the start of the service. Fails if root runs this node in the foreground. If such a node was killed, undoes
/// its changes to the host, because the service has no permission to do so.
fn make_way(state_dir: &Path) -> Result<(), Failure> {
    use std::os::unix::fs::MetadataExt;
    let is_roots = std::fs::metadata(state_dir).is_ok_and(|metadata| metadata.uid() == 0);
    if is_roots {
        driver::restore_host(state_dir, true)?;
    }
    Ok(())
}

/// Requests the state of the new node from the service, and an invite if needed.
fn ready(context: &Context<'_>, has_invite: bool) -> Result<Ready, Failure> {
    let mut daemon = Daemon::reach(context)?;
    let status = daemon
        .ask(ANSWER_TIMEOUT, async |client| client.diagnosis().status(api::StatusRequest::default()).await)?;
    let invite = match has_invite {
        true => {
            let request = api::InviteRequest {
                role: api::Role::Member.into(),
                expires_s: FIRST_INVITE_LIFE.as_secs(),
                ..api::InviteRequest::default()
            };
            Some(daemon.ask(ANSWER_TIMEOUT, async |client| client.membership().invite(request).await)?.invite)
        }
        false => None,
    };
    Ok(ready_of(status, invite))
}

fn link(context: &Context<'_>) -> Result<String, Failure> {
    let request = api::AdmissionRequest::default();
    Ok(Daemon::reach(context)?
        .ask(ANSWER_TIMEOUT, async |client| client.membership().admission(request).await)?
        .link)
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

impl From<SystemdError> for Failure {
    fn from(error: SystemdError) -> Self {
        Self::Failed(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Global;

    /// A valid invite.
    const INVITE: &str = include_str!("../../tests/fuzz/corpus/invite/member");

    #[test]
    fn the_invite_names_the_network_unless_the_command_line_does() {
        let named = |network: Option<&str>, launch: &Launch| {
            let mut out = Vec::new();
            let global = Global { network: network.map(str::to_owned), ..Global::default() };
            network_of(&Context::new(global, &mut out), launch).ok()
        };
        assert_eq!(named(None, &Launch::Up).as_deref(), Some("home"));
        assert_eq!(named(Some("lab"), &Launch::Up).as_deref(), Some("lab"));
        let join = Launch::Join { invite: INVITE.trim().to_owned() };
        let invited = INVITE.trim().parse::<Invite>().unwrap().network_name.to_string();
        assert_eq!(named(None, &join), Some(invited));
        assert_eq!(named(Some("lab"), &join).as_deref(), Some("lab"));
        assert_eq!(named(None, &Launch::Join { invite: "hopmesh1x".to_owned() }), None);
    }
}
