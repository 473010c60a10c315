//! `cargo xtask up` and `join`: turn a repository clone into a running node.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::privilege::Privilege;
use crate::process::{Failure, build_hopmesh, command_line};
use crate::setup::packages;

/// Every invite contains this, also one that begins with DNS names.
const INVITE_PREFIX: &str = "hopmesh1";

/// Builds both programs and replaces this process with `hopmesh`, so that signals and the exit code
/// are passed through.
///
/// # Errors
/// If the binary cannot be built or started.
pub(crate) fn run(what: &str, arguments: &[String]) -> Result<(), Failure> {
    let is_invite = |argument: &String| argument.to_ascii_lowercase().contains(INVITE_PREFIX);
    if let Some(place) = arguments.iter().position(is_invite) {
        let error = hide(what, arguments, place);
        return Err(Failure::Failed(format!(
            "cannot hide the invite ({error}): omit it, and paste it when asked"
        )));
    }
    let privilege = Privilege::find("a network interface")?;
    packages::install_for_node(privilege)?;
    let binary = build_hopmesh("quick")?;
    let mut command = privilege.command(binary);
    command
        .arg(what)
        .args(arguments)
        .env_remove("RUST_BACKTRACE");
    let error = command.exec();
    Err(Failure::Failed(format!(
        "`{}` cannot be run: {error}",
        command_line(&command)
    )))
}

/// Restarts this program with the invite on standard input, from which `hopmesh join -` reads it.
/// As an argument of this program or of sudo, the invite would be visible to all users of the
/// machine. Returns only if the restart fails.
fn hide(what: &str, arguments: &[String], place: usize) -> std::io::Error {
    let restart = || {
        let (input, mut invite_goes_in) = std::io::pipe()?;
        // A pipe can hold 4096 bytes, and invites are shorter.
        let invite = &arguments[place].as_bytes()[..arguments[place].len().min(4096)];
        invite_goes_in.write_all(invite)?;
        drop(invite_goes_in);
        let mut visible = arguments.to_vec();
        "-".clone_into(&mut visible[place]);
        Ok(Command::new(std::env::current_exe()?)
            .arg(what)
            .args(visible)
            .stdin(input)
            .exec())
    };
    restart().unwrap_or_else(|error| error)
}
