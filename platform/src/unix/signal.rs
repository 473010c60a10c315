//! The signals with which a user or a service manager controls a daemon.
//!
//! Handlers apply to the whole process and are never removed, so a library must not install them.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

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

/// Receives every [`SignalRequest`].
#[derive(Debug)]
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
    restart: Signal,
    reload: Signal,
}

impl Signals {
    /// Installs the handlers. Must be called in a tokio runtime.
    ///
    /// # Errors
    /// The system's.
    pub fn listen() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            restart: signal(SignalKind::user_defined1())?,
            reload: signal(SignalKind::hangup())?,
        })
    }

    /// Waits for the next request. Cancel-safe.
    pub async fn next(&mut self) -> SignalRequest {
        tokio::select! {
            _ = self.interrupt.recv() => SignalRequest::Stop,
            _ = self.terminate.recv() => SignalRequest::Stop,
            _ = self.restart.recv() => SignalRequest::Restart,
            _ = self.reload.recv() => SignalRequest::Reload,
        }
    }
}
