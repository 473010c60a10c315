//! `up`, `join` and `login`: run the node in this process, or prepare its start as a service.

use std::cell::RefCell;
use std::io::{self, IsTerminal, Write};
use std::ops::ControlFlow;
use std::path::Path;

use clap::Subcommand;
use cmdline::arguments::{JoinArguments, LoginArguments, StartOptions, UpArguments};
use cmdline::configuration::ConfigFile;
use cmdline::ready::{self, Change, Prepared};
use cmdline::{Context, Failure, input};
use futures_util::TryFutureExt;
use hopmesh::engine::{Launch, offline};
use node::LoginMethod;
use platform::advice::{ROOT, WITH_PRIVILEGES};
use platform::host::Ending;
use platform::{file, process, service};
use wire::Invite;

use super::progress::ProgressLine;
use super::{block_on, failed, log};
use crate::launch::{self, FIRST_INVITE_LIFETIME, LaunchParams};

/// The commands that start a node. They accept `--foreground` because `hopmesh` passes it on. With
/// it, `join` fails if the node is already running.
#[derive(Debug, Subcommand)]
pub(super) enum Start {
    /// Run this machine's node, and create a network if this machine is in none
    #[command(mut_arg("foreground", |flag| flag.hide(true)))]
    Up(UpArguments),
    /// Join a network with an invite, and run this machine's node
    #[command(mut_arg("foreground", |flag| flag.hide(true)))]
    Join(JoinArguments),
    /// Join a network through its identity provider, and run this machine's node
    #[command(mut_arg("foreground", |flag| flag.hide(true)))]
    Login(LoginArguments),
}

impl Start {
    /// Runs the node until a signal or a command stops it.
    pub(super) fn run(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        context.prepare_start(self.options().userspace)?;
        let invite = self.select_network(context, err)?;
        if let (
            Self::Login(LoginArguments {
                print_audience: true,
                ..
            }),
            Some(link),
        ) = (&self, &invite)
        {
            return print_audience(link, context);
        }
        let is_member = offline::is_member(&context.paths.state_dir);

        if is_member
            && self.is_joining()
            && !self.options().foreground
            && let Some(status) = running_status(context)?
        {
            invite
                .map_or(Ok(()), |invite| {
                    offline::check_member_of(&context.paths.state_dir, &invite)
                })
                .map_err(failed)?;
            ready::require_membership(context, &status)?;
            return ready::announce(context, status, None, Change::Nothing);
        }

        let params = self.params(invite, context)?;
        let level = params.settings.log.level;
        // Without a terminal, the output of `up` is the log of a supervisor.
        let is_watched = self.is_joining() || io::stderr().is_terminal();
        log::start(if is_watched {
            log::only_problems(level)
        } else {
            level
        })?;

        let change = if is_member {
            Change::Started
        } else {
            Change::NewMember
        };
        let line = RefCell::new(ProgressLine::new(self.title(context, is_member), err));
        let mut outcome = Ok(());
        launch::run(
            params,
            &mut |step| line.borrow_mut().show(step),
            |status, invite| {
                line.borrow_mut().clear();
                if self.is_joining() {
                    outcome = ready::require_membership(context, &status);
                }
                if outcome.is_err() {
                    return ControlFlow::Break(());
                }

                // The node keeps running even if its output is closed.
                let _lost = ready::announce(context, status, invite, change);
                log::set_level(level);
                ControlFlow::Continue(())
            },
        )?;
        outcome
    }

    /// Enrols this machine if it is not a member yet, so that the service can run the node.
    pub(super) fn prepare(
        self,
        context: &mut Context<'_>,
        err: &mut dyn Write,
    ) -> Result<(), Failure> {
        if process::effective_uid() != 0 {
            return Err(Failure::Failed(format!(
                "only {ROOT} can start services: run it {WITH_PRIVILEGES}, or add --userspace"
            )));
        }

        let invite = self.select_network(context, err)?;
        let network = context.network().to_owned();
        let state_dir = &context.paths.state_dir;
        let is_new = !offline::is_member(state_dir);
        let is_private = matches!(&self, Self::Up(up) if !up.open);
        let first_invite_s = (is_new && is_private).then_some(FIRST_INVITE_LIFETIME.as_secs());

        if is_new {
            // If this machine was a member before, the directory still belongs to the service's
            // user.
            offline::take_over(state_dir).map_err(failed)?;
            let params = self.params(invite, context)?;
            log::start(log::only_problems(params.settings.log.level))?;

            let mut line = ProgressLine::new(self.title(context, false), err);
            launch::prepare(params, &mut |step| line.show(step))?;
            drop(line);
            save_proxy(state_dir, err);
        } else {
            invite
                .map_or(Ok(()), |invite| {
                    offline::check_member_of(state_dir, &invite)
                })
                .map_err(failed)?;
            if !service::is_active(&network) {
                clean_up_foreground_run(state_dir)?;
                save_proxy(state_dir, err);
            }
        }

        context.print_json(&Prepared {
            network,
            first_invite_s,
            is_new,
        })
    }

    fn options(&self) -> &StartOptions {
        match self {
            Self::Up(up) => &up.start,
            Self::Join(join) => &join.start,
            Self::Login(login) => &login.start,
        }
    }

    /// Whether the command is for a network that exists.
    fn is_joining(&self) -> bool {
        !matches!(self, Self::Up(_))
    }

    /// Reads the invite of `join` or the link of `login`, which selects the network unless the command line does. A member
    /// needs no invite.
    fn select_network(
        &self,
        context: &mut Context<'_>,
        err: &mut dyn Write,
    ) -> Result<Option<Invite>, Failure> {
        let invite = match self {
            Self::Up(_) => input::forget_invite().map(|()| None)?,
            Self::Join(join) => {
                join.read_invite(offline::is_member(&context.paths.state_dir), err)?
            }
            Self::Login(login) => login.read_link()?,
        };

        match &invite {
            Some(invite) if context.global.network.is_none() => {
                context.select_network(invite.network_name.as_str());
            }
            None if self.is_joining() && !offline::is_member(&context.paths.state_dir) => {
                return Err(self.lacks_invite());
            }
            Some(_) | None => context.require_network()?,
        }

        if let Some(network) = unfinished_network(context) {
            return Err(Failure::Failed(format!(
                "this machine has not finished joining {network}: run `hopmesh join` with an \
                 invite, or create a network with `hopmesh --network NAME up`"
            )));
        }
        Ok(invite)
    }

    fn lacks_invite(&self) -> Failure {
        let message = if matches!(self, Self::Login(_)) {
            "no link: add the one that `hopmesh sso link` prints on a member"
        } else {
            "no invite: run `hopmesh invite` on an admin's machine, and paste its output here, or \
             set HOPMESH_INVITE"
        };
        Failure::Usage(message.to_owned())
    }

    /// The title of the progress line. With `--json` there is no progress output.
    fn title(&self, context: &Context<'_>, is_member: bool) -> Option<String> {
        let title = match self {
            _ if is_member => "Starting".to_owned(),
            Self::Up(_) => format!("Creating {}", context.network()),
            Self::Join(_) | Self::Login(_) => format!("Joining {}", context.network()),
        };
        (!context.json()).then_some(title)
    }

    /// Reads the configuration.
    fn params(
        &self,
        invite: Option<Invite>,
        context: &Context<'_>,
    ) -> Result<LaunchParams, Failure> {
        let start = self.options();
        let mut file = ConfigFile::of(context);
        let settings = file
            .read()
            .map_err(|error| Failure::Failed(error.to_string()))?
            .settings;
        // The node may run in another working directory.
        file.path = std::path::absolute(&file.path).unwrap_or(file.path);

        let launch = match (invite, self) {
            (Some(link), Self::Login(login)) => {
                Launch::Login(Box::new(link), method_of(login, context)?)
            }
            (Some(invite), _) => Launch::Join(Box::new(invite)),
            (None, Self::Up(up)) if up.open => Launch::Open,
            (None, _) => Launch::Up,
        };
        let network = match context.global.state_dir {
            // The directory knows the name of its network.
            Some(_) => context.global.network.clone(),
            None => Some(context.network().to_owned()),
        };

        Ok(LaunchParams {
            network,
            state_dir: context.state_dir().map(Path::to_owned),
            node_name: start
                .node_name
                .clone()
                .or_else(|| settings.node.name.clone()),
            settings,
            launch,
            forces_userspace: start.userspace,
            file,
        })
    }
}

/// A member only starts, so its token may be gone.
fn method_of(login: &LoginArguments, context: &Context<'_>) -> Result<LoginMethod, Failure> {
    Ok(match &login.token_file {
        Some(path) if !offline::is_member(&context.paths.state_dir) => {
            LoginMethod::Token(input::read_file(path)?)
        }
        _ if login.code => LoginMethod::Code,
        _ => LoginMethod::Browser,
    })
}

fn print_audience(link: &Invite, context: &mut Context<'_>) -> Result<(), Failure> {
    if context.state_dir().is_none() {
        platform::paths::create_state_root();
    }
    let audience = offline::bound_audience(&context.paths.state_dir, link).map_err(failed)?;
    context.print(&serde_json::json!({ "audience": audience }), [&audience])
}

/// If the command would create the default network, another one for which a failed `join` has left
/// keys. The user probably wants that one, and users without root even see it as a network whose
/// node is not running.
fn unfinished_network(context: &Context<'_>) -> Option<String> {
    if context.global.network.is_some() || !context.lacks_membership() {
        return None;
    }
    let has_files = |path: &Path| {
        path.read_dir()
            .is_ok_and(|mut files| files.next().is_some())
    };
    let directories = context.paths.state_dir.parent()?.read_dir().ok()?.flatten();
    let used = directories.filter(|entry| has_files(&entry.path()));
    let mut names = used.filter_map(|entry| entry.file_name().into_string().ok());
    names.find(|name| name != context.network() && name.parse::<wire::Name>().is_ok())
}

/// The status of the selected node, if it is running.
fn running_status(context: &Context<'_>) -> Result<Option<api::StatusReply>, Failure> {
    block_on(async {
        let Ok(client) = api::connect(&context.paths.socket).await else {
            return Ok(None);
        };
        let status = client
            .diagnosis()
            .status(api::StatusRequest::default())
            .await;
        status.map(|status| Some(status.into_inner()))
    })
}

/// Fails if root runs this node in the foreground. If such a node was killed, undoes its changes to
/// the host, because the service has no permission to do so.
fn clean_up_foreground_run(state_dir: &Path) -> Result<(), Failure> {
    if state_dir
        .metadata()
        .is_ok_and(|metadata| file::owner(state_dir, &metadata) == 0)
    {
        block_on(offline::restore_host(state_dir, Ending::Restart).map_err(failed))?;
    }
    Ok(())
}

/// Only warns about a failure, because a full disk must not keep a member from starting.
fn save_proxy(state_dir: &Path, err: &mut dyn Write) {
    let warning = match offline::save_proxy(state_dir) {
        Ok(false) => return,
        Ok(true) => "saved the proxy's password for the service, which sends it unencrypted in \
            any network that blocks UDP; to remove it, start the node with an empty HTTPS_PROXY"
            .to_owned(),
        Err(error) => format!(
            "cannot save the proxy for the service: {}",
            hopmesh::engine::CallError::from(error)
        ),
    };
    let _lost = writeln!(err, "{warning}");
}
