//! [`crate::service`] with launchd.

use std::env;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};

use super::launchd::{LOG_VARIABLE, Launchd, label, log_of};
use crate::paths::Paths;
use crate::process::{daemon_beside, effective_uid};

/// How long a node may take to start or to stop. launchd kills it after 30 s.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(40);

/// Always true: [`start`] installs the service.
#[must_use]
pub fn is_available() -> bool {
    true
}

/// Whether the node of `network` starts at boot.
#[must_use]
pub fn is_enabled(network: &str) -> bool {
    launchd().is_enabled(network)
}

/// Whether launchd is running the node of `network`.
#[must_use]
pub fn is_active(network: &str) -> bool {
    launchd().is_active(network)
}

/// Stops the node of `network`, and starts it again.
///
/// # Errors
/// A sentence with a solution.
pub fn restart(network: &str) -> Result<()> {
    disable(network)?;
    start(network)
}

/// Runs the node of `network` now, after each boot and after a failure. Returns when its control
/// socket exists.
///
/// # Errors
/// A sentence with a solution. A node that did not start at boot before does not afterwards either.
pub fn start(network: &str) -> Result<()> {
    install(Path::new("/"), &env::current_exe()?)?;
    let socket = Paths::new(Some(network), None).socket;
    launchd().start(network, || UnixStream::connect(&socket).is_ok())
}

/// Stops the node of `network`, and undoes [`start`].
///
/// # Errors
/// A sentence with a solution.
pub fn disable(network: &str) -> Result<()> {
    launchd().remove(network).map(drop)
}

/// Copies the daemon beside `binary` to the place from which launchd runs it, and returns that
/// path. Starts nothing.
///
/// # Errors
/// A sentence with a solution.
pub fn install(root: &Path, binary: &Path) -> Result<Vec<PathBuf>> {
    ensure!(
        effective_uid() == 0,
        "only root can install the service: run it with sudo"
    );
    Ok(vec![
        Launchd::at(root, CHANGE_TIMEOUT).copy_daemon(&daemon_beside(binary))?,
    ])
}

/// Stops the nodes of all networks, and removes their services. Returns the removed files. Keeps
/// their state.
///
/// # Errors
/// A sentence with a solution. Services that were not reached are kept.
pub fn uninstall(root: &Path) -> Result<Vec<PathBuf>> {
    ensure!(
        effective_uid() == 0,
        "only root can remove the service: run it with sudo"
    );
    Launchd::at(root, CHANGE_TIMEOUT).remove_all()
}

/// The name of the service of a network.
#[must_use]
pub fn name(network: &str) -> String {
    format!("launchd's job {}", label(network))
}

/// The command that shows the log of the node in `network`.
#[must_use]
pub fn show_log(network: &str) -> String {
    format!("sudo tail {}", log_of(network))
}

/// The file to which standard error appends, if launchd has started this process.
pub(crate) fn log_file() -> Option<PathBuf> {
    env::var_os(LOG_VARIABLE).map(PathBuf::from)
}

fn launchd() -> Launchd {
    Launchd::at(Path::new("/"), CHANGE_TIMEOUT)
}
