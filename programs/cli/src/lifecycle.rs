//! `up`, `join`, `login`, `down` and `leave`: start and stop the node of this machine.
//!
//! If the service is installed, `hopmeshd prepare` enrols the machine, and the service then runs
//! the node. Enrolment and the first invite need the user's terminal, and can fail because of the
//! user's input, so they happen outside the service. Services work only with the default paths. If
//! the user specifies a state directory or a configuration, the node runs in the foreground.

use std::ffi::OsString;
use std::fs;
use std::io::Write;
use std::time::Duration;

use clap::Subcommand;
use cmdline::arguments::{
    JoinArguments, LeaveArguments, LoginArguments, StartOptions, UpArguments,
};
use cmdline::ready::{Change, Prepared, announce, require_membership};
use cmdline::{Context, Failure};
use platform::advice::privileged;
use platform::{clock, paths, process, service};
use serde_json::json;

use super::client::Daemon;
use super::{doctor, hopmeshd, invite, login, settings, shares, ssh};

/// A router that maps ports answers at once. It takes some seconds to find that none does.
const ROUTER_TIMEOUT: Duration = Duration::from_secs(10);
const ROUTER_POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Start this machine's node; create a network if it is in none
    #[command(after_help = "Example:\n  \
            hopmesh up\n  \
            hopmesh --network lab up --machine-name desk\n\n\
            If the service is installed, it runs the node now and after each boot, and settings \
            in the environment are saved for it. Otherwise, or with --foreground, --userspace, \
            --state-dir or --config, the node runs in the foreground until `hopmesh down`, SIGINT \
            or SIGTERM. For a new network, the command also prints an invite for the next \
            machine.")]
    Up(UpArguments),
    Invite(invite::Invite),
    /// Join a network with an invite, and start this machine's node
    #[command(after_help = "Example:\n  \
            hopmesh join\n  \
            hopmesh join --invite-file /root/invite\n  \
            hopmesh --network friend join\n\n\
            Without an argument, the invite comes from the file in HOPMESH_INVITE_FILE, the \
            systemd credential hopmesh.invite, the variable HOPMESH_INVITE, or standard input, \
            where the command prompts for it. As an argument, it would stay in your shell \
            history, and other users could briefly see it. On a member, the command only starts \
            the node, even with a used or expired invite. With --json, `changed` shows whether it \
            has done anything. With --network, the network gets another name on this machine.")]
    Join(JoinArguments),
    /// Join a network through its identity provider, or renew your login
    #[command(after_help = "Example:\n  \
            hopmesh login LINK\n  \
            hopmesh login LINK --code\n  \
            hopmesh login LINK --token-file /run/secrets/hopmesh/token\n\n\
            An admin's machine must be online. On a member whose node is stopped, the command only \
            starts the node.")]
    Login(LoginArguments),
    /// Stop this machine's node; the machine remains a member
    #[command(after_help = "Example:\n  hopmesh down\n\n\
        The node stays down after a reboot, until `hopmesh up`.")]
    Down,
    /// Stop this machine's node and leave the network
    #[command(after_help = "Example:\n  \
        hopmesh leave\n\n\
        It deletes this machine's keys, so the machine needs a new invite to return. To \
        disconnect for a while, use `hopmesh down`.")]
    Leave(LeaveArguments),
}

impl Command {
    /// `command_line` has all arguments after the name of the program.
    pub(super) fn run(
        self,
        context: &mut Context<'_>,
        command_line: &[OsString],
        err: &mut dyn Write,
    ) -> Result<(), Failure> {
        match self {
            Self::Up(arguments) => {
                let goal = if arguments.open { Goal::Open } else { Goal::Up };
                start(&arguments.start, goal, command_line, context, err)
            }
            Self::Invite(invite) => invite.run(context, err),
            Self::Join(arguments) => {
                arguments.hide_invite()?;
                start(&arguments.start, Goal::Join, command_line, context, err)
            }
            Self::Login(arguments) if arguments.print_audience => {
                Err(hopmeshd::replace_process(command_line))
            }
            Self::Login(arguments) => match login::running_member(&arguments, context)? {
                Some(daemon) => login::renew(&daemon, arguments.code, context, err),
                None => start(&arguments.start, Goal::Join, command_line, context, err),
            },
            Self::Down => down(context),
            Self::Leave(arguments) => leave(arguments.force, context),
        }
    }
}

/// The command that starts a node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Goal {
    Up,
    /// `up --open`, which prints the public link instead of the first invite.
    Open,
    Join,
}

/// Has the service run the node if possible. Otherwise, this process becomes the daemon.
fn start(
    options: &StartOptions,
    goal: Goal,
    command_line: &[OsString],
    context: &mut Context<'_>,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    context.prepare_start(options.userspace)?;
    if options.foreground || options.userspace || !has_service(context) {
        return Err(hopmeshd::replace_process(command_line));
    }

    // Enrolment happens outside the service, because it needs the user's terminal. The check comes
    // first, so that no invite is used for a service that cannot start.
    service::check_start()?;
    let output = hopmeshd::output(context, &[&["prepare".into()], command_line].concat())?;
    let Prepared {
        network,
        first_invite_s,
        is_new,
    } = serde_json::from_slice(&output).map_err(|error| {
        Failure::Failed(format!(
            "cannot parse the output of hopmeshd ({error}): install the same version of both \
             programs"
        ))
    })?;

    context.select_network(&network);
    let saved = settings::save_variables(context)?;

    // Read the state of the service before `start` changes it.
    let change = match service::is_enabled(&network) && service::is_active(&network) {
        _ if is_new => Change::NewMember,
        true if saved.is_empty() => Change::Nothing,
        _ => Change::Started,
    };
    service::start(&network)?;

    let daemon = Daemon::reach(context)?;
    let mut status = daemon.status()?;
    if first_invite_s.is_some() && context.screen.is_terminal {
        status = await_router(&daemon, status)?;
    }
    doctor::add_legacy_problems(&mut status);
    require_membership(context, &status)?;

    if is_new && ssh::remember_local_user(&daemon, context).is_err() {
        let set = context.sudo_line("set ssh.accounts USER=ACCOUNT");
        let _closed = writeln!(err, "Warning: for SSH by identity, run `{set}`.");
    }

    let name = status.node.as_ref().map(|node| &node.name);
    if let Some(wanted) = options
        .node_name
        .as_ref()
        .filter(|wanted| !is_new && name != Some(*wanted))
    {
        let rename = context.command_line(&format!("rename {wanted}"));
        let _closed = writeln!(
            err,
            "Warning: a member keeps its name. `{rename}` changes it."
        );
    }
    if change != Change::Nothing
        && let Some(warning) = service::firewall_warning()
    {
        let _closed = writeln!(err, "Warning: {warning}");
    }

    // Only a new private network gets a first invite. An open one has its link instead.
    let invite = if goal == Goal::Open {
        let request = api::AdmissionRequest::default();
        let reply = daemon.call(async |client| client.membership().admission(request).await)?;
        Some(reply.link)
    } else if let Some(expires_s) = first_invite_s {
        let request = api::InviteRequest {
            role: api::Role::Member.into(),
            expires_s,
            ..<_>::default()
        };
        let reply = daemon.call(async |client| client.membership().invite(request).await)?;
        Some(reply.invite)
    } else {
        None
    };

    announce(context, status, invite, change)?;
    if context.json() {
        return Ok(());
    }
    if !saved.is_empty() {
        let (keys, file) = (settings::names(&saved), context.paths.config.display());
        context.print_line(format!("Saved {keys} from the environment in {file}."))?;
    }
    context.print_line(format!(
        "{} runs the node, now and after each boot.",
        service::name(&network)
    ))
}

/// Gives the router time to open a port, so that the first invite has the public address, and the
/// user learns whether it works from outside.
fn await_router(
    daemon: &Daemon,
    mut status: api::StatusReply,
) -> Result<api::StatusReply, Failure> {
    let deadline = clock::now() + ROUTER_TIMEOUT;
    let is_asking = |outside: &api::OutsideAccess| outside.code == "asking-router";
    while status.outside.as_ref().is_some_and(is_asking) && clock::now() < deadline {
        std::thread::sleep(ROUTER_POLL_INTERVAL);
        status = daemon.status()?;
    }
    Ok(status)
}

fn down(context: &mut Context<'_>) -> Result<(), Failure> {
    let is_enabled = starts_at_boot(context);
    context.changes.note(is_enabled);
    // A member that is down already is no error. Its service may still have to be disabled.
    let is_member =
        !context.lacks_membership() && !paths::lacks_membership(&context.paths.state_dir);
    let daemon = if is_enabled || is_member {
        Daemon::find(context)?
    } else {
        Some(Daemon::reach(context)?)
    };

    let was_up = daemon.is_some();
    if let Some(daemon) = daemon {
        daemon.call(async |client| client.daemon().down(api::DownRequest {}).await)?;
    }

    let stays = is_enabled.then(|| disable(context)).transpose()?;
    if !was_up && process::effective_uid() == 0 {
        // The daemon may have been killed before it could undo its changes.
        hopmeshd::run(context, &["restore-host", "--keep-fence"])?;
    }

    let down = stays.as_deref().unwrap_or("the node is down");
    let open = shares::open(context);
    if open.is_empty() {
        return done(context, down);
    }
    done(
        context,
        &format!(
            "{down}; its shares ({}) are paused until it is up",
            shares::names(&open)
        ),
    )
}

fn leave(force: bool, context: &mut Context<'_>) -> Result<(), Failure> {
    context.require_named_network()?;
    let daemon = Daemon::find(context)?;
    let is_member = daemon.is_some() || !paths::lacks_membership(&context.paths.state_dir);
    context.changes.note(is_member);
    match daemon {
        Some(daemon) => {
            let request = api::LeaveRequest { force };
            daemon.call(async |client| client.daemon().leave(request).await)?;
        }
        None if has_left(context) => return done(context, "this machine is not a member"),
        None if force => hopmeshd::run(context, &["leave", "--force"])?,
        None => hopmeshd::run(context, &["leave"])?,
    }

    shares::stop_all(context);
    // Without a membership, the service does nothing even if it remains enabled.
    if has_service(context) && process::effective_uid() == 0 {
        service::remove(context.network())?;
    }
    // The service's user can empty its directory, but only root can remove it. A directory that is
    // not empty is kept.
    let _not_empty = fs::remove_dir(&context.paths.state_dir);

    let network = context.network();
    let changes = platform::trust::remove(network);
    let outcome = if changes.iter().any(|change| change.error.is_some())
        || platform::trust::installed().iter().any(|it| it == network)
    {
        let remove = privileged(&format!("hopmesh --network {network} trust --remove"));
        format!("this machine is no longer a member, but still trusts its CA: run {remove}")
    } else if changes.is_empty() {
        "this machine is no longer a member".to_owned()
    } else {
        "this machine is no longer a member, and no longer trusts its CA".to_owned()
    };
    done(context, &outcome)
}

/// Whether there is nothing to leave. A former network leaves no trace, so beside another one, its
/// name cannot be told from a typing error.
fn has_left(context: &Context<'_>) -> bool {
    matches!(context.paths.state_dir.try_exists(), Ok(false))
        && context.other_networks().is_empty()
        && context.hidden_networks().is_empty()
}

fn done(context: &mut Context<'_>, what: &str) -> Result<(), Failure> {
    context.print(
        &json!({ "ok": true }),
        [format!("Network {}: {what}.", context.network())],
    )
}

/// Whether the service manager can run the selected node.
pub(super) fn has_service(context: &Context<'_>) -> bool {
    let is_usual = context.state_dir().is_none() && context.global.config.is_none();
    is_usual && service::is_available()
}

fn starts_at_boot(context: &Context<'_>) -> bool {
    has_service(context) && service::is_enabled(context.network())
}

/// Stops the selected node from starting at boot, if we run as root. Returns a description of the
/// result.
fn disable(context: &Context<'_>) -> Result<String, Failure> {
    if process::effective_uid() != 0 {
        return Ok(format!(
            "the node is down until the next boot; to keep it down, run {}",
            privileged("hopmesh down")
        ));
    }
    service::disable(context.network())?;
    Ok("the node is down, and will not start at boot".to_owned())
}
