//! The command line: parses arguments, calls or runs the daemon, and prints text or JSON.
//!
//! There is one file per group of commands, with the arguments first and the output below. [`run`] parses the
//! arguments. Most commands call the daemon through `client`; `lifecycle` runs it. All output passes through `Context`,
//! which removes control characters. The exit status is 0 for success, 1 for a failure and 2 for invalid usage.

mod access;
mod bug_report;
mod client;
mod close_exit;
mod completions;
mod configuration;
mod context;
mod dht_node;
mod diagnosis;
mod doctor;
mod exit;
mod external;
mod failure;
mod guest;
mod handover;
mod identity;
mod installation;
mod lifecycle;
mod live;
mod log;
mod membership;
mod metrics;
mod network;
mod observe;
mod ping;
mod policy;
mod publish;
mod qr;
mod record;
mod recovery;
mod redact;
mod reload;
mod restore_host;
mod rotation;
mod route;
mod service;
mod set_resolver;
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
use std::path::PathBuf;

use clap::builder::Resettable;
use clap::error::ErrorKind;
use clap::{Args, CommandFactory, Parser, Subcommand};

use context::Context;
use failure::Failure;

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

/// Options of every command.
#[derive(Debug, Clone, Default, Args)]
struct Global {
    /// Name of the network (default: home)
    #[arg(long, global = true, help_heading = "Global options", value_name = "NAME", value_parser = value::label)]
    network: Option<String>,
    /// Directory for keys, state and the control socket (default: /var/lib/hopmesh/NAME)
    #[arg(long, global = true, help_heading = "Global options", value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// Configuration file of the daemon (default: /etc/hopmesh/NAME.toml, if it exists)
    #[arg(long, global = true, help_heading = "Global options", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Print JSON for programs
    #[arg(long, global = true, help_heading = "Global options")]
    json: bool,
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
    #[command(hide = true)]
    RestoreHost(restore_host::RestoreHost),
    #[command(hide = true)]
    CloseExit(close_exit::CloseExit),
    #[command(hide = true)]
    SetResolver(set_resolver::SetResolver),
    #[command(hide = true)]
    EvalRego(policy::EvalRego),
    DhtNode(dht_node::DhtNode),
    Service(installation::Service),
    Version(completions::Version),
    Completions(completions::Completions),
    #[command(hide = true)]
    Man(completions::Man),
    #[command(external_subcommand)]
    External(Vec<OsString>),
}

impl Global {
    /// These options as arguments for another program.
    fn arguments(&self) -> Vec<OsString> {
        let network = self.network.as_ref().map(|name| ["--network".into(), name.into()]);
        let state_dir = self.state_dir.as_ref().map(|path| ["--state-dir".into(), path.into()]);
        let config = self.config.as_ref().map(|path| ["--config".into(), path.into()]);
        let json = self.json.then(|| "--json".into());
        [network, state_dir, config].into_iter().flatten().flatten().chain(json).collect()
    }
}

/// Runs the command in `arguments`, which start with the program's name, and returns the exit status.
///
/// `up` and `join` return when the node stops, or as soon as a systemd service runs it.
pub fn run(arguments: impl IntoIterator<Item = OsString>, out: &mut dyn Write, err: &mut dyn Write) -> u8 {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let asked_json = arguments.iter().any(|argument| argument == "--json");
    let result = match Cli::try_parse_from(&arguments) {
        Ok(Cli { global, command: Command::External(words) }) => {
            Err(run_external(&global, &words, &arguments))
        }
        Ok(Cli { global, command }) => dispatch(command, &mut Context::new(global, out), err),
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

fn dispatch(command: Command, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
    match command {
        Command::Up(command) => command.run(context, err),
        Command::Invite(command) => command.run(context),
        Command::Join(command) => command.run(context, err),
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
        Command::RestoreHost(command) => command.run(context),
        Command::CloseExit(command) => command.run(context),
        Command::SetResolver(command) => command.run(),
        Command::EvalRego(_) => Ok(hopmesh::rego::serve()?),
        Command::DhtNode(command) => command.run(context),
        Command::Service(command) => command.run(context),
        Command::Version(command) => command.run(context),
        Command::Completions(command) => command.run(context, &mut Cli::command()),
        Command::Man(command) => command.run(context, Cli::command()),
        Command::External(_) => unreachable!("`run` has taken these"),
    }
}
