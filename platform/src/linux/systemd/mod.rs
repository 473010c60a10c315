//! Runs nodes as systemd services: installs the unit files and calls `systemctl`.
//!
//! The unit `hopmesh@NETWORK.service` is one node in one network. **Must never** start or enable a
//! unit unless the user asked for it.

mod installation;
pub mod journal;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io};

use anyhow::{Result, bail, ensure};

use crate::subprocess::{ERROR_TEXT_LENGTH_MAX, first_error_line};

pub use installation::uninstall;
pub(super) use installation::{check_binary, install};

/// The template of the node units.
const UNIT: &str = "hopmesh@.service";
/// The template of the units that close the fence and the kill switch at boot.
const GUARD: &str = "hopmesh-killswitch@.service";
/// Unit directories, in order of precedence.
const UNIT_FOLDERS: [&str; 4] = [
    "etc/systemd/system",
    "usr/local/lib/systemd/system",
    "usr/lib/systemd/system",
    "lib/systemd/system",
];
/// Contains links to the units that start at boot.
const WANTED_AT_BOOT: &str = "etc/systemd/system/multi-user.target.wants";
/// This directory exists if systemd booted the machine (sd_booted(3)).
const BOOTED: &str = "run/systemd/system";
/// The directories that contain the systemd programs.
const PROGRAM_FOLDERS: [&str; 2] = ["usr/bin", "bin"];
/// systemd sets this variable for commands that run after a service (systemd.exec(5)).
pub(super) const AFTER_SERVICE: &str = "SERVICE_RESULT";

/// systemd on one machine.
#[derive(Debug, Clone)]
pub(super) struct Systemd {
    root: PathBuf,
}

impl Systemd {
    /// systemd on the machine whose root directory is `root`. It need not be running.
    #[must_use]
    pub(super) fn at(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
        }
    }

    /// Whether systemd booted this machine.
    #[must_use]
    pub(super) fn has_booted(&self) -> bool {
        self.root.join(BOOTED).is_dir()
    }

    /// Whether the unit template is installed, by a package or by [`install`].
    #[must_use]
    pub(super) fn has_unit(&self) -> bool {
        UNIT_FOLDERS
            .iter()
            .any(|folder| self.root.join(folder).join(UNIT).is_file())
    }

    /// Whether the unit of `network` starts at boot.
    #[must_use]
    pub(super) fn is_enabled(&self, network: &str) -> bool {
        fs::symlink_metadata(self.root.join(WANTED_AT_BOOT).join(unit(network))).is_ok()
    }

    /// Whether the unit of `network` is running.
    #[must_use]
    pub(super) fn is_active(&self, network: &str) -> bool {
        self.run("systemctl", &["is-active", "--quiet", &unit(network)])
            .is_ok()
    }

    /// Enables the unit of `network` at boot, starts it, and waits until it is running.
    ///
    /// # Errors
    /// If `systemctl` fails. A unit that was not enabled before is disabled again.
    pub(super) fn start(&self, network: &str) -> Result<()> {
        let unit = unit(network);
        let was_enabled = self.is_enabled(network);
        self.run("systemctl", &["enable", "--quiet", &unit])?;
        let Err(error) = self.run("systemctl", &["start", &unit]) else {
            return Ok(());
        };
        // Otherwise systemd would restart the failing unit again and again.
        if !was_enabled
            && let Err(second) = self.run("systemctl", &["disable", "--quiet", "--now", &unit])
        {
            tracing::warn!("{second}");
        }
        if error.is::<io::Error>() {
            return Err(error);
        }
        bail!("{unit} did not start: see `journalctl --unit {unit} --lines 20`")
    }

    /// Restarts the unit of `network`, and waits until it is running.
    ///
    /// # Errors
    /// If `systemctl` fails.
    pub(super) fn restart(&self, network: &str) -> Result<()> {
        let unit = unit(network);
        self.run("systemctl", &["restart", &unit]).map_err(|_| {
            anyhow::anyhow!("{unit} did not start: see `journalctl --unit {unit} --lines 20`")
        })
    }

    /// Disables the unit of `network` at boot, and enables the one that closes its fence instead. A
    /// running unit keeps running.
    ///
    /// # Errors
    /// If `systemctl` fails.
    pub(super) fn disable(&self, network: &str) -> Result<()> {
        self.run("systemctl", &["disable", "--quiet", &unit(network)])?;
        self.run(
            "systemctl",
            &["enable", "--quiet", &instance(GUARD, network)],
        )
    }

    /// Disables both units of `network` at boot.
    ///
    /// # Errors
    /// If `systemctl` fails.
    pub(super) fn remove(&self, network: &str) -> Result<()> {
        for template in [UNIT, GUARD] {
            if self.enabled(template).iter().any(|it| it == network) {
                let unit = instance(template, network);
                self.run("systemctl", &["disable", "--quiet", &unit])?;
            }
        }
        Ok(())
    }

    /// Sorted names of the networks whose instances of a template start at boot.
    fn enabled(&self, template: &str) -> Vec<String> {
        let (before, behind) = template
            .split_once('.')
            .expect("the unit's name has a suffix");
        let network = |name: String| {
            let rest = name
                .strip_prefix(before)?
                .strip_suffix(behind)?
                .strip_suffix('.')?;
            (!rest.is_empty()).then(|| rest.to_owned())
        };
        let Ok(entries) = fs::read_dir(self.root.join(WANTED_AT_BOOT)) else {
            return vec![];
        };
        let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let mut networks: Vec<String> = names.filter_map(network).collect();
        networks.sort();
        networks
    }

    /// Runs a systemd program and waits for it. If the root directory is that of an image instead
    /// of the running machine, a missing program is not an error. The error is an [`io::Error`] if
    /// the program cannot be run.
    fn run(&self, program: &str, arguments: &[&str]) -> Result<()> {
        let places = PROGRAM_FOLDERS.map(|folder| self.root.join(folder).join(program));
        let output = match places.into_iter().find(|place| place.is_file()) {
            Some(place) => Command::new(place)
                .args(arguments)
                .stdin(Stdio::null())
                .output(),
            None if self.root != Path::new("/") => return Ok(()),
            None => Err(io::ErrorKind::NotFound.into()),
        };
        let output = output
            .map_err(|error| io::Error::other(format!("{program} cannot be run: {error}")))?;
        let stderr = first_error_line(&output.stderr, ERROR_TEXT_LENGTH_MAX);
        ensure!(
            output.status.success(),
            "`{program} {}` failed: {stderr}",
            arguments.join(" ")
        );
        Ok(())
    }
}

/// Whether systemd runs this process because a service has stopped.
#[must_use]
pub fn is_after_service() -> bool {
    std::env::var_os(AFTER_SERVICE).is_some()
}

/// The `StateDirectory=` of the unit that runs this process (systemd.exec(5)).
#[must_use]
pub(super) fn state_directory() -> Option<PathBuf> {
    std::env::var_os("STATE_DIRECTORY").map(PathBuf::from)
}

/// The file of a credential, if the unit that runs this process has it (systemd.exec(5)).
#[must_use]
pub fn credential(name: &str) -> Option<PathBuf> {
    let directory = std::env::var_os("CREDENTIALS_DIRECTORY")?;
    Some(Path::new(&directory).join(name)).filter(|path| path.exists())
}

/// The unit name of a network. A network name is a DNS label, so it needs no escaping.
#[must_use]
pub fn unit(network: &str) -> String {
    instance(UNIT, network)
}

fn instance(template: &str, network: &str) -> String {
    template.replacen('@', &format!("@{network}"), 1)
}
