//! Commands that act on this machine while its node is not running.

use std::path::Path;

use anyhow::Result;
use hopmesh::{driver, host};
use platform::system_host;

/// Runs [`driver::leave_offline`] on this machine.
///
/// # Errors
/// See there.
pub fn leave_offline(state_dir: &Path, force: bool) -> Result<()> {
    block_on(driver::leave_offline(&mut *system_host(), state_dir, force))
}

/// Runs [`host::restore_host`] on this machine.
///
/// # Errors
/// See there.
pub fn restore_host(state_dir: &Path, is_restart: bool) -> Result<bool> {
    block_on(host::restore_host(&mut *system_host(), state_dir, is_restart))
}

/// Runs [`host::open_exit`] on this machine.
///
/// # Errors
/// See there.
pub fn open_exit(state_dir: &Path) -> Result<bool> {
    block_on(host::open_exit(&mut *system_host(), state_dir))
}

/// Runs [`host::close_exit`] on this machine.
///
/// # Errors
/// See there.
pub fn close_exit(state_dir: &Path) -> Result<bool> {
    block_on(host::close_exit(&mut *system_host(), state_dir))
}

fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}
