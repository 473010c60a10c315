//! The command `hopmesh`: parses arguments, calls the daemon's API, and prints text or JSON.
//!
//! There is one file per group of commands, with the arguments first and the output below. [`run`] parses the
//! arguments. Most commands call the daemon through `client`. This program never runs a node or reads its state: it
//! leaves that to `hopmeshd`. The crate [`cmdline`] has the options, the output and the errors of both programs.

mod access;
mod bug_report;
mod client;
mod completions;
mod diagnosis;
mod doctor;
mod exit;
mod external;
mod guest;
mod handover;
mod hopmeshd;
mod identity;
mod installation;
mod lifecycle;
mod live;
mod membership;
mod metrics;
mod network;
mod observe;
mod ping;
mod policy;
mod publish;
mod record;
mod recovery;
mod redact;
mod reload;
mod rotation;
mod route;
mod service;
mod shares;
mod swarm;
#[cfg(test)]
mod tests;
mod text;
mod top;
mod value;
mod web;

use std::ffi::OsString;
use std::io::Write;

use clap::builder::Resettable;
use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, Subcommand};
use cmdline::arguments::Standalone;
use cmdline::{Context, Failure, Global, configuration, context, failure};

/// A peer-to-peer mesh VPN without a central server.
#[derive(Debug, Parser)]
#[command(name = "hopmesh", version, arg_required_else_help = true, max_term_width = 100)]
#[command(after_help = "Example, on the first machine and then on the second:\n  \
    hopmesh up\n  hopmesh join")]
struct Cli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Up(lifecycle::Up),
    Invite(membership::Invite),
    Join(lifecycle::Join),
    Down(lifecycle::Down),
    Leave(lifecycle::Leave),
    Status(observe::Status),
    Peers(observe::Peers),
    Whois(identity::Whois),
    Top(top::Top),
    Ping(ping::Ping),
    Netcheck(diagnosis::Netcheck),
    Why(diagnosis::Why),
    Doctor(doctor::command::Doctor),
    BugReport(bug_report::BugReport),
    Rename(membership::Rename),
    Assign(membership::Assign),
    Delegate(membership::Delegate),
    Revoke(membership::Revoke),
    Network(network::Network),
    Policy(policy::Policy),
    Tag(access::Tag),
    Can(access::Can),
    Recovery(recovery::Recovery),
    RotateKey(rotation::RotateKey),
    Guest(guest::Guest),
    Route(route::Route),
    Exit(exit::Exit),
    Publish(publish::Publish),
    Unpublish(publish::Unpublish),
    Services(service::Services),
    Resolve(service::Resolve),
    Watch(service::Watch),
    Swarm(swarm::Swarm),
    Record(record::Records),
    Web(web::Web),
    Metrics(metrics::Metrics),
    Reload(reload::Reload),
    #[command(flatten)]
    Standalone(Standalone),
    Service(installation::Service),
    Version(completions::Version),
    Completions(completions::Completions),
    #[command(hide = true)]
    Man(completions::Man),
    #[command(external_subcommand)]
    External(Vec<OsString>),
}

/// Runs the command in `arguments`, which start with the program's name, and returns the exit status.
///
/// Commands of `hopmeshd` and of add-ons replace this process. `up` and `join` do so unless a service runs the node.
pub fn run(arguments: impl IntoIterator<Item = OsString>, out: &mut dyn Write, err: &mut dyn Write) -> u8 {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let asked_json = arguments.iter().any(|argument| argument == "--json");
    let result = match Cli::try_parse_from(&arguments) {
        Ok(Cli { global, command: Command::External(words) }) => {
            Err(run_external(&global, &words, &arguments))
        }
        Ok(Cli { global, command }) => {
            dispatch(command, arguments.get(1..).unwrap_or_default(), &mut Context::new(global, out), err)
        }
        Err(error) if is_help(&error) => Err(help(&arguments, error)),
        Err(error) => Err(Failure::from(error)),
    };
    match result {
        Ok(()) => 0,
        Err(failure) => failure.report(asked_json, out, err),
    }
}

/// Replaces this process with the program that provides the command. If there is none, returns the parser's error,
/// which suggests similar commands.
fn run_external(global: &Global, words: &[OsString], arguments: &[OsString]) -> Failure {
    let name = words.first().and_then(|name| name.to_str());
    if let Some(program) = name.and_then(|name| external::find(name, &external::folders())) {
        return external::run(&program, global, &words[1..]);
    }
    // Without the parser for the arguments of other programs, clap knows only the built-in commands.
    let built_in =
        Cli::command().allow_external_subcommands(false).external_subcommand_value_parser(Resettable::Reset);
    match built_in.try_get_matches_from(arguments) {
        Err(error) => error.into(),
        Ok(_) => Failure::Usage("unknown command".to_owned()),
    }
}

fn is_help(error: &clap::Error) -> bool {
    matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand)
}

/// Adds the commands of other programs to the requested help.
fn help(arguments: &[OsString], without: clap::Error) -> Failure {
    let added = external::installed(&external::folders());
    if added.is_empty() {
        return without.into();
    }
    let command = Cli::command();
    let example = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let names: Vec<String> = added.into_iter().collect();
    let more = format!("Other installed commands: {}\n\n{example}", names.join(", "));
    command.after_help(more).try_get_matches_from(arguments).err().unwrap_or(without).into()
}

/// Runs a built-in command. `words` are all arguments after the name of the program.
fn dispatch(
    command: Command,
    words: &[OsString],
    context: &mut Context<'_>,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    match command {
        Command::Up(command) => command.run(words, context),
        Command::Invite(command) => command.run(context),
        Command::Join(command) => command.run(words, context),
        Command::Down(command) => command.run(context),
        Command::Leave(command) => command.run(context),
        Command::Status(command) => command.run(context),
        Command::Peers(command) => command.run(context),
        Command::Whois(command) => command.run(context),
        Command::Top(command) => command.run(context),
        Command::Ping(command) => command.run(context),
        Command::Netcheck(command) => command.run(context),
        Command::Why(command) => command.run(context),
        Command::Doctor(command) => command.run(context),
        Command::BugReport(command) => command.run(context),
        Command::Rename(command) => command.run(context),
        Command::Assign(command) => command.run(context),
        Command::Delegate(command) => command.run(context),
        Command::Revoke(command) => command.run(context),
        Command::Network(command) => command.run(context),
        Command::Policy(command) => command.run(context),
        Command::Tag(command) => command.run(context),
        Command::Can(command) => command.run(context),
        Command::Recovery(command) => command.run(context, err),
        Command::RotateKey(command) => command.run(context, err),
        Command::Guest(command) => command.run(context),
        Command::Route(command) => command.run(context),
        Command::Exit(command) => command.run(context),
        Command::Publish(command) => command.run(context),
        Command::Unpublish(command) => command.run(context),
        Command::Services(command) => command.run(context),
        Command::Resolve(command) => command.run(context),
        Command::Watch(command) => command.run(context),
        Command::Swarm(command) => command.run(context),
        Command::Record(command) => command.run(context),
        Command::Web(command) => command.run(context),
        Command::Metrics(command) => command.run(context),
        Command::Reload(command) => command.run(context),
        Command::Standalone(_) => Err(hopmeshd::replace_process(words)),
        Command::Service(command) => command.run(context),
        Command::Version(command) => command.run(context),
        Command::Completions(command) => command.run(context, &mut Cli::command()),
        Command::Man(command) => command.run(context, Cli::command()),
        Command::External(_) => unreachable!("`run` has taken these"),
    }
}
