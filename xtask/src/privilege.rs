//! Runs commands as root, either directly or through sudo.

use std::ffi::OsStr;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use crate::process::{Failure, output};

/// Time between two uses of sudo that keep its password valid. Its timeout is 15 minutes, or 5
/// outside Debian.
const SUDO_REFRESH: Duration = Duration::from_secs(60);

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
    /// If this process is not root, and sudo is missing or refuses.
    pub(crate) fn find(what_for: &str) -> Result<Self, Failure> {
        if output(Command::new("id").arg("-u")).is_some_and(|id| id.trim() == "0") {
            return Ok(Self::Root);
        }
        let advice = match Command::new("sudo")
            .arg("true")
            .stdin(Stdio::null())
            .status()
        {
            Ok(status) if status.success() => return Ok(Self::Sudo),
            Ok(_) => "sudo has refused: run this command as root",
            Err(_) => "sudo is not installed: run this command as root, or install sudo",
        };
        Err(Failure::Failed(format!(
            "{what_for} needs root, and {advice}"
        )))
    }

    /// Creates a command that runs as root, without the user's environment if it goes through sudo.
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

    /// Returns the same command for root, with the environment variables that it sets, and those of
    /// [`is_preserved`].
    pub(crate) fn elevate(self, command: Command) -> Command {
        if self == Self::Root {
            return command;
        }
        let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        let mut sudo = Command::new("sudo");
        sudo.args(
            names
                .filter(|name| is_preserved(name))
                .map(|name| format!("--preserve-env={name}")),
        );
        let set = command
            .get_envs()
            .filter_map(|(name, value)| Some([name, value?].join(OsStr::new("="))));
        sudo.args(["--", "env"])
            .args(set)
            .arg(command.get_program())
            .args(command.get_args());
        sudo
    }

    /// Keeps sudo from asking for the password again until this process ends, such as after a long
    /// build.
    pub(crate) fn keep_alive(self) {
        if self == Self::Sudo {
            thread::spawn(|| {
                loop {
                    thread::sleep(SUDO_REFRESH);
                    // After a failure, the next command asks for the password.
                    let _ = Command::new("sudo")
                        .args(["--non-interactive", "true"])
                        .output();
                }
            });
        }
    }
}

/// Whether root needs a variable of the user: the settings of our tests, and the proxy for their
/// downloads.
fn is_preserved(name: &str) -> bool {
    name.starts_with("HOPMESH_")
        || ["CI", "UPDATE"].contains(&name)
        || name.to_lowercase().ends_with("_proxy")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::command_line;

    #[test]
    fn only_a_user_goes_through_sudo() {
        assert_eq!(
            command_line(Privilege::Root.command("apt-get").arg("update")),
            "apt-get update"
        );
        assert_eq!(
            command_line(Privilege::Sudo.command("apt-get").arg("update")),
            "sudo -- apt-get update"
        );
    }

    #[test]
    fn an_elevated_command_keeps_its_variables() {
        let mut command = Command::new("apt-get");
        command.arg("update").env("A", "b").env_remove("C");
        let elevated = command_line(&Privilege::Sudo.elevate(command));
        assert!(
            elevated.starts_with("sudo ") && elevated.ends_with(" -- env A=b apt-get update"),
            "{elevated}"
        );
    }
}
