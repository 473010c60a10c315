//! [`crate::service`] with systemd.

use std::io::{self, Write, stdin, stdout};
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::resolver::{System, serve};
use super::systemd::{self, Systemd, check_binary};
pub use super::systemd::{credential, is_after_service, journal, uninstall, unit as name};
use crate::host::OpenJournal;
use crate::process::daemon_beside;

/// Whether [`start`] can run a node on this machine. If not, nodes run in the foreground.
#[must_use]
pub fn is_available() -> bool {
    let systemd = manager();
    systemd.has_booted() && systemd.has_unit()
}

/// Whether the node of `network` starts at boot.
#[must_use]
pub fn is_enabled(network: &str) -> bool {
    manager().is_enabled(network)
}

/// Whether the service manager is running the node of `network`.
#[must_use]
pub fn is_active(network: &str) -> bool {
    manager().is_active(network)
}

/// Runs the node of `network` now and after each boot. Returns when its control socket answers.
///
/// # Errors
/// A sentence with a solution. A node that did not start at boot before does not afterwards either.
pub fn start(network: &str) -> Result<()> {
    manager().start(network)
}

/// Starts the running node of `network` again. Returns when its control socket answers.
///
/// # Errors
/// A sentence with a solution.
pub fn restart(network: &str) -> Result<()> {
    manager().restart(network)
}

/// No longer starts the node of `network` at boot. The caller has asked it to stop.
///
/// # Errors
/// A sentence with a solution.
pub fn disable(network: &str) -> Result<()> {
    manager().disable(network)
}

/// Undoes [`start`] and [`disable`], because this machine has left `network`.
///
/// # Errors
/// A sentence with a solution.
pub(crate) fn remove(network: &str) -> Result<()> {
    manager().remove(network)
}

/// Installs what [`start`] needs below `root`, for the command at `binary` and the daemon beside
/// it. Returns the paths of the files that it has changed. Starts nothing.
///
/// # Errors
/// A sentence with a solution.
pub fn install(root: &Path, binary: &Path) -> Result<Vec<PathBuf>> {
    // In an image, the image's builder is responsible for the binaries and their permissions.
    if root == Path::new("/") {
        check_binary(binary)?;
        check_binary(&daemon_beside(binary))?;
    }
    systemd::install(root, binary)
}

/// The command that shows the log of the node in `network`.
#[must_use]
pub fn show_log(network: &str) -> String {
    format!("journalctl --unit {}", name(network))
}

/// The destination of one line of the daemon's log.
#[must_use]
pub fn log() -> impl Write {
    io::stderr()
}

/// Answers one request of a node that may not change the resolver itself, on standard input and
/// output. Returns `None` unless the service manager has started this process for that.
pub async fn serve_resolver(open: OpenJournal<'_>) -> Option<io::Result<()>> {
    let states = systemd::state_directory()?;
    Some(
        serve(
            System::default(),
            &states,
            open,
            stdin().lock(),
            stdout().lock(),
        )
        .await,
    )
}

fn manager() -> Systemd {
    Systemd::at(Path::new("/"))
}
