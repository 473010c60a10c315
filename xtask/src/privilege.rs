//! Runs commands as root, either directly or through sudo.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

use crate::process::{Failure, output};

/// How commands can run as root on this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Privilege {
    /// This process already runs as root.
    Root,
    /// Through sudo, which may ask for a password.
    Sudo,
}

impl Privilege {
    /// Finds out how this machine can run commands as root.
    ///
    /// # Errors
    /// If this process is not root and sudo is not installed.
    pub(crate) fn find(what_for: &str) -> Result<Self, Failure> {
        if output(Command::new("id").arg("-u")).is_some_and(|id| id.trim() == "0") {
            return Ok(Self::Root);
        }
        let path = std::env::var_os("PATH").unwrap_or_default();
        if std::env::split_paths(&path).any(|folder| folder.join("sudo").is_file()) {
            return Ok(Self::Sudo);
        }
        Err(Failure::Failed(format!(
            "{what_for} needs root, and sudo is not installed: run this command as root, or install sudo"
        )))
    }

    /// Creates a command that runs as root.
    pub(crate) fn command(self, program: impl AsRef<OsStr>) -> Command {
        match self {
            Self::Root => Command::new(program),
            Self::Sudo => {
                let mut command = Command::new("sudo");
                command.arg("--").arg(program);
                command
            }
        }
    }

    /// Configures `cargo run` so that it builds as the user, but runs the program as root. `kept` is the environment
    /// variable that sudo preserves.
    pub(crate) fn run_built_as_root(self, command: &mut Command, kept: &str) -> Result<(), Failure> {
        if self == Self::Root {
            return Ok(());
        }
        let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
        let told = output(Command::new(Path::new(&rustc)).arg("-vV")).unwrap_or_default();
        let host = told.lines().find_map(|line| line.strip_prefix("host: "));
        let host =
            host.ok_or_else(|| Failure::Failed("the output of `rustc -vV` contains no host".into()))?;
        command.env(runner_variable(host), format!("sudo --preserve-env={kept}"));
        Ok(())
    }
}

/// The environment variable with cargo's runner for a target.
fn runner_variable(host: &str) -> String {
    format!("CARGO_TARGET_{}_RUNNER", host.to_ascii_uppercase().replace(['-', '.'], "_"))
}

#[cfg(test)]
mod tests {
    use super::{Privilege, runner_variable};
    use crate::process::words;

    #[test]
    fn cargo_finds_the_runner_under_the_name_of_its_target() {
        assert_eq!(
            runner_variable("x86_64-unknown-linux-gnu"),
            "CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER"
        );
    }

    #[test]
    fn only_a_user_goes_through_sudo() {
        assert_eq!(words(Privilege::Root.command("apt-get").arg("update")), "apt-get update");
        assert_eq!(words(Privilege::Sudo.command("apt-get").arg("update")), "sudo -- apt-get update");
    }
}
