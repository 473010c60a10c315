//! Runs `hopmeshd`, the daemon's program, which lies beside this one. It does everything that needs
//! the node's state.

use std::ffi::OsString;
use std::path::PathBuf;

use cmdline::{Context, Failure};
use platform::process;

/// The path of `hopmeshd`. The PATH is not searched, because a daemon there may have another
/// version. The error is a message for the user.
pub(super) fn find() -> Result<PathBuf, String> {
    let own = std::env::current_exe().map_err(|error| format!("cannot find hopmeshd: {error}"))?;
    let daemon = process::daemon_beside(&own);
    if !process::is_executable(&daemon) {
        return Err(format!(
            "{} is missing or not executable: install hopmeshd in the same directory as hopmesh",
            daemon.display()
        ));
    }
    Ok(daemon)
}

/// Replaces this process with `hopmeshd`, so that signals, input and the service manager reach the
/// daemon. Returns only if it cannot be run.
pub(super) fn replace_process(arguments: &[OsString]) -> Failure {
    find().map_or_else(Failure::Failed, |daemon| {
        super::external::run(&daemon, arguments)
    })
}

/// Runs a command of `hopmeshd` with our global options. Prints its errors, but not its result.
pub(super) fn run(context: &mut Context<'_>, command: &[&str]) -> Result<(), Failure> {
    let mut arguments = context.global.arguments();
    arguments.extend(command.iter().map(Into::into));
    output(context, &arguments).map(drop)
}

/// Runs `hopmeshd` and returns its standard output. If it fails, its messages and its exit status
/// become ours.
pub(super) fn output(
    context: &mut Context<'_>,
    arguments: &[OsString],
) -> Result<Vec<u8>, Failure> {
    let daemon = find().map_err(Failure::Failed)?;
    let output = process::delegate(&daemon, arguments)
        .map_err(|error| Failure::Failed(format!("{} cannot be run: {error}", daemon.display())))?;
    match output
        .status
        .code()
        .and_then(|code| u8::try_from(code).ok())
    {
        Some(0) => Ok(output.stdout),
        Some(status) => {
            // As for our own errors, the exit status counts even if the message cannot be written.
            let _lost = context.write_raw(&output.stdout);
            Err(Failure::Exited(status))
        }
        None => Err(Failure::Failed(format!(
            "{} ended with {}",
            daemon.display(),
            output.status
        ))),
    }
}
