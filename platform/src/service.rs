//! The service manager, which runs the node of a network now and after each boot: systemd, launchd
//! or that of Windows.
//!
//! The functions in `linux/service.rs` are the specification.

pub use crate::extras::service::{credential, is_after_service, journal, log, serve_resolver};
pub use crate::system::service::{
    disable, install, is_active, is_available, is_enabled, name, restart, show_log, start,
    uninstall,
};

/// The group of the service's user on Unix. Its members may control nodes without being root.
pub const GROUP: &str = "hopmesh";

/// Runs the daemon's main function, and returns its exit status. On Windows, it also reports to the
/// service manager.
pub fn host(main: fn() -> u8) -> u8 {
    cfg_select! {
        windows => { crate::system::service::host(main) }
        _ => { main() }
    }
}

/// Undoes [`start`] and [`disable`], because this machine has left `network`.
///
/// # Errors
/// A sentence with a solution.
pub fn remove(network: &str) -> anyhow::Result<()> {
    cfg_select! {
        target_os = "linux" => { crate::system::service::remove(network) }
        _ => { if is_enabled(network) { disable(network) } else { Ok(()) } }
    }
}

/// Checks the programs before the machine is enrolled for a service that [`start`] would refuse.
///
/// # Errors
/// A sentence with a solution.
pub fn check_start() -> anyhow::Result<()> {
    cfg_select! {
        windows => { crate::system::service::check_start() }
        _ => { Ok(()) }
    }
}

/// A warning after the start of a service, on a system whose firewall blocks it by default and
/// cannot be inspected.
#[must_use]
pub fn firewall_warning() -> Option<String> {
    cfg_select! {
        windows => { crate::system::service::firewall_warning() }
        _ => { None }
    }
}
