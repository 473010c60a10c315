//! Runs commands as root, either directly or through sudo.

use std::ffi::OsStr;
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
}

#[cfg(test)]
mod tests {
    use super::Privilege;
    use crate::process::words;

    #[test]
    fn only_a_user_goes_through_sudo() {
        assert_eq!(words(Privilege::Root.command("apt-get").arg("update")), "apt-get update");
        assert_eq!(words(Privilege::Sudo.command("apt-get").arg("update")), "sudo -- apt-get update");
    }
}
