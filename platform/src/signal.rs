//! The signals with which a user or a service manager controls a daemon.
//!
//! Handlers apply to the whole process and are never removed, so a library must not install them.

pub use crate::family::signal::Signals;

/// The meaning of a signal for the daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignalRequest {
    /// Shut down (SIGINT or SIGTERM).
    Stop,
    /// Shut down, because a new process starts at once (SIGUSR1).
    Restart,
    /// Read the configuration again (SIGHUP).
    Reload,
}
