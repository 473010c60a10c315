//! The command line of `hopmeshd`: runs a node, or works on the state of one that is not running.
//!
//! The systemd units start this program directly. People use `hopmesh`, which passes some commands
//! on with their arguments unchanged, so [`cmdline`] defines these arguments, the output and the
//! exit status for both programs.

mod check_state;
mod dht_node;
pub(crate) mod log;
mod offline;
mod progress;
mod start;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::io::Write;

use clap::{Parser, Subcommand};
use cmdline::arguments::{LeaveArguments, Standalone};
use cmdline::{Context, Failure, Global};

use hopmesh::engine::CallError;
use start::Start;

/// The daemon of Hopmesh, a peer-to-peer mesh VPN. Use `hopmesh` to control it.
#[derive(Debug, Parser)]
#[command(
    name = "hopmeshd",
    version,
    arg_required_else_help = true,
    max_term_width = 100
)]
#[command(after_help = "Example:\n  hopmeshd --network lab up")]
#[command(mut_subcommand("restore-host", |command| command.hide(false)))]
#[command(mut_subcommand("close-exit", |command| command.hide(false)))]
struct Arguments {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Start(Start),
    /// Leave the network while the node is not running
    Leave(LeaveArguments),
    /// Turn off the kill switch while the node is not running
    OpenExit,
    #[command(flatten)]
    Standalone(Standalone),
    /// Make this machine a member so that the service can start, and print the result as JSON for
    /// `hopmesh`
    #[command(hide = true, subcommand)]
    Prepare(Start),
    /// Run the node for launchd or Windows, unless this machine has left the network: only people
    /// create networks
    #[command(hide = true, subcommand)]
    Service(Start),
    /// Check the state directory, and print the result as JSON for `hopmesh doctor`
    #[command(hide = true)]
    CheckState {
        /// User ID of the running daemon
        #[arg(long, value_name = "UID")]
        user: Option<u32>,
    },
}

/// Runs the command in `arguments`, which start with the program's name, and returns the exit
/// status. `up` and `join` return when the node stops.
pub(crate) fn run(
    arguments: impl IntoIterator<Item = OsString>,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> u8 {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let asked_json = arguments.iter().any(|argument| argument == "--json");
    let result = match Arguments::try_parse_from(arguments) {
        Ok(Arguments { global, command }) => {
            let mut context = Context::new(global, out);
            dispatch(command, &mut context, err).map_err(|failure| context.adapt_hints(failure))
        }
        Err(error) => Err(error.into()),
    };
    result.map_or_else(|failure| failure.report(asked_json, out, err), |()| 0)
}

fn dispatch(
    command: Command,
    context: &mut Context<'_>,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    context.find_networks();
    match command {
        Command::Start(start) => start.run(context, err),
        Command::Prepare(start) => start.prepare(context, err),
        Command::Service(_) if !hopmesh::engine::offline::is_member(&context.paths.state_dir) => {
            Ok(())
        }
        Command::Service(start) => start.run(context, err),
        Command::Leave(LeaveArguments { force }) => offline::leave(context, force),
        Command::OpenExit => offline::open_exit(context),
        Command::Standalone(Standalone::RestoreHost { keep_fence }) => {
            offline::restore_host(context, keep_fence)
        }
        Command::Standalone(Standalone::CloseExit) => offline::close_exit(context),
        Command::Standalone(Standalone::SetResolver) => offline::set_resolver(),
        Command::Standalone(Standalone::EvalRego) => Ok(crate::rego::serve()?),
        Command::Standalone(Standalone::DhtNode(arguments)) => dht_node::run(&arguments, context),
        Command::CheckState { user } => {
            context.print_json(&check_state::check(&context.paths.state_dir, user))
        }
    }
}

/// Runs `work` to completion on this thread.
fn block_on<T, E: Into<Failure>>(work: impl Future<Output = Result<T, E>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime
        .map_err(anyhow::Error::from)?
        .block_on(work)
        .map_err(Into::into)
}

/// The failure of a command for an error of the node, with its remedy.
fn failed(error: CallError) -> Failure {
    Failure::Failed(error.to_string())
}
