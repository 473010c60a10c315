//! `up` and `join`: run the node in this process, or prepare its start as a service.

use std::io::Write;
use std::path::Path;

use clap::Subcommand;
use cmdline::arguments::{JoinArguments, UpArguments};
use cmdline::configuration::ConfigFile;
use cmdline::ready::{self, Prepared};
use cmdline::{Context, Failure};
use hopmesh::driver::{self, Launch, Progress};
use hopmesh::host;
use hopmesh::store::StateDirectory;
use platform::systemd::Systemd;
use platform::{file, process, system_host};
use wire::Invite;

use super::{block_on, log};
use crate::launch::{self, FIRST_INVITE_LIFETIME, LaunchParams};

/// The commands that start a node. They accept `--foreground` because `hopmesh` passes it on; it has no effect here.
#[derive(Debug, Subcommand)]
pub(super) enum Start {
    /// Run this machine's node, and create a network if this machine is in none
    #[command(mut_arg("foreground", |flag| flag.hide(true)))]
    Up(UpArguments),
    /// Join a network with an invite, and run this machine's node
    #[command(mut_arg("foreground", |flag| flag.hide(true)))]
    Join(JoinArguments),
}

impl Start {
    /// Runs the node until a signal or a command stops it.
    pub(super) fn run(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        let params = self.params(self.read_invite(err)?, context)?;
        let json = context.json();
        Ok(launch::run(params, &mut |step| show(step, json, err), |status, invite| {
            // The node keeps running even if its output is closed.
            let _lost = ready::announce(context, status, invite);
        })?)
    }

    /// Enrols this machine if it is not a member yet, so that the service can run the node.
    pub(super) fn prepare(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        let invite = self.read_invite(err)?;
        if process::effective_uid() != 0 {
            return Err(Failure::Failed("only root can start services: run it with sudo".to_owned()));
        }
        let network = network_of(context, invite.as_deref())?;
        context.select_network(&network);
        let is_new = !driver::is_member(&context.paths.state_dir);
        let is_private = matches!(&self, Self::Up(up) if !up.open);
        let first_invite_s = (is_new && is_private).then_some(FIRST_INVITE_LIFETIME.as_secs());
        if is_new {
            // If this machine was a member before, the directory still belongs to the service's user.
            StateDirectory::take_over(&context.paths.state_dir).map_err(anyhow::Error::from)?;
            launch::prepare(self.params(invite, context)?, &mut |step| show(step, context.json(), err))?;
        } else if invite.is_some() {
            return Err(Failure::Failed(format!(
                "this machine is already a member of a network named {network}: start its node with `{}`, or leave the network with `{}` first",
                context.command_line("up"),
                context.command_line("leave")
            )));
        } else if !Systemd::at(Path::new("/")).is_active(&network) {
            clean_up_foreground_run(&context.paths.state_dir)?;
        }
        context.print_json(&Prepared { network, first_invite_s })
    }

    /// The invite of `join`.
    fn read_invite(&self, err: &mut dyn Write) -> Result<Option<String>, Failure> {
        let Self::Join(join) = self else { return Ok(None) };
        join.read_invite(err).map(Some)
    }

    /// Reads the configuration, and starts logging at its level.
    fn params(&self, invite: Option<String>, context: &Context<'_>) -> Result<LaunchParams, Failure> {
        let (Self::Up(UpArguments { start, .. }) | Self::Join(JoinArguments { start, .. })) = self;
        let mut file = ConfigFile::of(context);
        let settings = file.read().map_err(Failure::Failed)?.settings;
        log::start(settings.log.level)?;
        // The node may run in another working directory.
        file.path = std::path::absolute(&file.path).unwrap_or(file.path);
        let launch = match invite {
            Some(invite) => Launch::Join(Box::new(invite.parse().map_err(anyhow::Error::from)?)),
            None if matches!(self, Self::Up(up) if up.open) => Launch::Open,
            None => Launch::Up,
        };
        Ok(LaunchParams {
            network: context.global.network.clone(),
            state_dir: context.global.state_dir.clone(),
            node_name: start.node_name.clone().or_else(|| settings.node.name.clone()),
            settings,
            launch,
            file,
        })
    }
}

/// The name of the selected network. Without `--network`, the invite determines it.
fn network_of(context: &Context<'_>, invite: Option<&str>) -> Result<String, Failure> {
    let (Some(invite), None) = (invite, &context.global.network) else {
        return Ok(context.network().to_owned());
    };
    let invite: Invite = invite.parse().map_err(|error| Failure::Failed(format!("{error}")))?;
    Ok(invite.network_name.to_string())
}

/// Fails if root runs this node in the foreground. If such a node was killed, undoes its changes to the host, because
/// the service has no permission to do so.
fn clean_up_foreground_run(state_dir: &Path) -> Result<(), Failure> {
    if state_dir.metadata().is_ok_and(|metadata| file::owner(&metadata) == 0) {
        block_on(host::restore_host(&mut *system_host(), state_dir, true))?;
    }
    Ok(())
}

/// Prints one line per step. With `--json` there is no progress output.
fn show(step: &Progress, json: bool, err: &mut dyn Write) {
    if !json {
        // The node starts even if its output is closed.
        let _lost = writeln!(err, "{}", sdk::clean(&step.to_string()));
    }
}

#[cfg(test)]
mod tests {
    use cmdline::Global;

    use super::*;

    /// A valid invite.
    const INVITE: &str = include_str!("../../../tests/fuzz/corpus/invite/member");

    #[test]
    fn the_invite_names_the_network_unless_the_command_line_does() {
        let named = |network: Option<&str>, invite: Option<&str>| {
            let mut out = Vec::new();
            let global = Global { network: network.map(str::to_owned), ..Global::default() };
            network_of(&Context::new(global, &mut out), invite).ok()
        };
        assert_eq!(named(None, None).as_deref(), Some("home"));
        assert_eq!(named(Some("lab"), None).as_deref(), Some("lab"));
        let join = Some(INVITE.trim());
        let invited = INVITE.trim().parse::<Invite>().unwrap().network_name.to_string();
        assert_eq!(named(None, join), Some(invited));
        assert_eq!(named(Some("lab"), join).as_deref(), Some("lab"));
        assert_eq!(named(None, Some("hopmesh1x")), None);
    }

    #[test]
    fn progress_is_printed_as_clean_lines_unless_json_is_requested() {
        let mut err = Vec::new();
        let step = Progress::Asking("203.0.113.5:41820".parse().unwrap());
        show(&step, true, &mut err);
        assert_eq!(err, b"");
        show(&step, false, &mut err);
        show(&Progress::Creating("a\x1bb".to_owned()), false, &mut err);
        assert_eq!(
            String::from_utf8(err).unwrap(),
            "contacting 203.0.113.5:41820 …\ncreating the network ab\n"
        );
    }
}
