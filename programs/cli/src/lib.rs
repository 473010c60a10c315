//! The command `hopmesh`: parses arguments, calls the daemon's API, and prints text or JSON.
//!
//! There is one file per group of commands, with the arguments first and the output below. [`run`]
//! parses the arguments. Most commands call the daemon through `client`. This program never runs a
//! node or reads its state: it leaves that to `hopmeshd`. The crate [`cmdline`] has the options,
//! the output and the errors of both programs.

mod access;
mod add_ons;
mod broadcast;
mod bug_report;
mod ca;
mod cert;
mod client;
mod completions;
mod diagnosis;
mod dns;
mod doctor;
mod exit;
mod external;
mod group;
mod guest;
mod help;
mod hopmeshd;
mod installation;
mod invite;
mod ip;
mod lifecycle;
mod live;
mod log;
mod login;
mod machines;
mod maintenance;
mod membership;
mod mistakes;
mod network;
mod observe;
mod ping;
mod policy;
mod publish;
mod question;
mod record;
mod recovery;
mod redact;
mod review;
mod revoke;
mod root_key;
mod rotation;
mod route;
mod service;
mod settings;
mod shares;
mod speedtest;
mod ssh;
mod sso;
mod status;
mod swarm;
#[cfg(test)]
mod tests;
mod text;
mod top;
mod trust;
mod tunnel;
mod user;
mod value;
mod web;

#[doc(hidden)]
pub use web::fuzz;

use std::ffi::OsString;
use std::io::Write;

use clap::builder::Resettable;
use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, Subcommand};
use cmdline::arguments::Standalone;
use cmdline::{Context, Failure, Global};
use sdk::Screen;

/// A peer-to-peer mesh VPN without a central server.
#[derive(Debug, Parser)]
#[command(
    name = "hopmesh",
    version,
    arg_required_else_help = true,
    max_term_width = 100
)]
#[command(
    after_help = "Example, on the first machine and then on the second:\n  \
    hopmesh up\n  hopmesh join"
)]
struct Cli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Lifecycle(lifecycle::Command),
    #[command(flatten)]
    Observe(observe::Command),
    Ip(ip::Ip),
    #[command(flatten)]
    Machines(machines::Command),
    Top(top::Top),
    Ping(ping::Ping),
    Speedtest(speedtest::Speedtest),
    #[command(flatten)]
    Diagnosis(diagnosis::Command),
    Doctor(doctor::Doctor),
    BugReport(bug_report::BugReport),
    #[command(flatten)]
    Membership(membership::Command),
    Revoke(revoke::Revoke),
    #[command(flatten)]
    Review(review::Command),
    Log(log::Log),
    #[command(subcommand)]
    User(user::User),
    #[command(subcommand)]
    Group(group::Group),
    #[command(subcommand)]
    Ssh(ssh::Ssh),
    #[command(subcommand)]
    Sso(sso::Sso),
    #[command(subcommand)]
    Network(network::Network),
    #[command(subcommand)]
    Policy(policy::Policy),
    #[command(flatten)]
    Access(access::Command),
    #[command(subcommand)]
    Recovery(recovery::Recovery),
    RotateKey(rotation::RotateKey),
    #[command(subcommand)]
    Guest(guest::Guest),
    #[command(subcommand)]
    Route(route::Route),
    #[command(subcommand)]
    Exit(exit::Exit),
    Broadcast(broadcast::Broadcast),
    Dns(dns::Dns),
    Publish(publish::Publish),
    #[command(flatten)]
    Tunnel(tunnel::Command),
    Cert(cert::Cert),
    Trust(trust::Trust),
    #[command(subcommand)]
    Ca(ca::Ca),
    Services(service::Services),
    #[command(subcommand)]
    Record(record::Records),
    Web(web::Web),
    #[command(flatten)]
    Settings(settings::Command),
    #[command(flatten)]
    Maintenance(maintenance::Command),
    #[command(flatten)]
    Standalone(Standalone),
    #[command(flatten)]
    Installation(installation::Command),
    #[command(flatten)]
    Completions(completions::Command),
    #[command(external_subcommand)]
    External(Vec<OsString>),
}

/// Runs the command in `arguments`, which start with the program's name, and returns the exit
/// status. `screen` describes `out`.
///
/// Commands of `hopmeshd` and of add-ons replace this process. `up` and `join` do so unless a
/// service runs the node.
pub fn run(
    arguments: impl IntoIterator<Item = OsString>,
    screen: Screen,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> u8 {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let asked_json = arguments.iter().any(|argument| argument == "--json");
    let result = match Cli::try_parse_from(&arguments) {
        Ok(Cli { global, command }) => {
            let mut context = Context::new(global, out).on(screen);
            let result = dispatch(command, &arguments, &mut context, err);
            if let Some(warning) = context.changes.warning() {
                let _the_result_matters_more = writeln!(err, "Warning: {warning}");
            }
            result.map_err(|failure| context.adapt_hints(failure))
        }
        Err(error) if is_help(&error) => Err(grouped_help(&arguments, screen, error)),
        Err(error) => {
            Err(external_help(&arguments).unwrap_or_else(|| mistakes::explain(error, &arguments)))
        }
    };
    result.map_or_else(|failure| failure.report(asked_json, out, err), |()| 0)
}

/// Replaces this process with the program that provides a command, or names the package that it
/// needs. Returns `None` if the command is unknown.
fn run_provider(name: &str, arguments: &[OsString]) -> Option<Failure> {
    match external::find(name, &external::folders()) {
        Some(program) => Some(external::run(&program, arguments)),
        None => external::missing(name),
    }
}

/// Runs a command that is not built in. If it is unknown, returns the parser's error, which
/// suggests similar commands.
fn run_external(global: &Global, external: &[OsString], arguments: &[OsString]) -> Failure {
    let name = external.first().and_then(|name| name.to_str());
    if let Some(failure) =
        name.and_then(|name| run_provider(name, &[&global.arguments(), &external[1..]].concat()))
    {
        return failure;
    }
    // Without the parser for the arguments of other programs, clap knows only the built-in
    // commands.
    let built_in = Cli::command()
        .allow_external_subcommands(false)
        .external_subcommand_value_parser(Resettable::Reset);
    match built_in.try_get_matches_from(arguments) {
        Err(error) => mistakes::explain(error, arguments),
        Ok(_) => Failure::Usage("unknown command".to_owned()),
    }
}

fn is_help(error: &clap::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    )
}

/// Parses the arguments again, with the help that is too costly to prepare for every command.
fn grouped_help(arguments: &[OsString], screen: Screen, plain: clap::Error) -> Failure {
    let screen = Screen {
        is_wide: arguments.iter().any(|argument| argument == "--wide"),
        ..screen
    };
    let program = help::grouped(&external::installed(&external::folders()), screen);
    program
        .try_get_matches_from(arguments)
        .err()
        .unwrap_or(plain)
        .into()
}

/// Handles `hopmesh help NAME` for a command that is not built in.
fn external_help(arguments: &[OsString]) -> Option<Failure> {
    match arguments {
        [_, help, name] if help == "help" => run_provider(name.to_str()?, &["--help".into()]),
        _ => None,
    }
}

/// Runs a command. `arguments` start with the name of the program.
fn dispatch(
    command: Command,
    arguments: &[OsString],
    context: &mut Context<'_>,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    context.find_networks();
    let command_line = arguments.get(1..).unwrap_or_default();

    match command {
        Command::Lifecycle(command) => command.run(context, command_line, err),
        Command::Observe(command) => command.run(context),
        Command::Ip(command) => command.run(context),
        Command::Machines(command) => command.run(context, err),
        Command::Top(command) => command.run(context),
        Command::Ping(command) => command.run(context),
        Command::Speedtest(command) => command.run(context),
        Command::Diagnosis(command) => command.run(context),
        Command::Doctor(command) => command.run(context),
        Command::BugReport(command) => command.run(context),
        Command::Membership(command) => command.run(context, err),
        Command::Revoke(command) => command.run(context, err),
        Command::Review(command) => command.run(context, err),
        Command::Log(command) => command.run(context),
        Command::User(command) => command.run(context, err),
        Command::Group(command) => command.run(context),
        Command::Ssh(command) => command.run(context),
        Command::Sso(command) => command.run(context),
        Command::Network(command) => command.run(context),
        Command::Policy(command) => command.run(context),
        Command::Access(command) => command.run(context),
        Command::Recovery(command) => command.run(context, err),
        Command::RotateKey(command) => command.run(context, err),
        Command::Guest(command) => command.run(context),
        Command::Route(command) => command.run(context),
        Command::Exit(command) => command.run(context),
        Command::Broadcast(command) => command.run(context),
        Command::Dns(command) => command.run(context),
        Command::Publish(command) => command.run(context),
        Command::Tunnel(command) => command.run(context, err),
        Command::Cert(command) => command.run(context),
        Command::Trust(command) => command.run(context),
        Command::Ca(command) => command.run(context, err),
        Command::Services(command) => command.run(context),
        Command::Record(command) => command.run(context),
        Command::Web(command) => command.run(context),
        Command::Settings(command) => command.run(context),
        Command::Maintenance(command) => command.run(context),
        Command::Standalone(_) => Err(hopmeshd::replace_process(command_line)),
        Command::Installation(command) => command.run(context),
        Command::Completions(command) => command.run(context),
        Command::External(external) => {
            // Add-ons know only the machine's directories.
            let global = Global {
                state_dir: context.state_dir().map(Into::into),
                ..context.global.clone()
            };
            Err(run_external(&global, &external, arguments))
        }
    }
}
