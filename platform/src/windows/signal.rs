//! The events of a console, and the requests of the service manager. Each of them stops the daemon.

use std::io;
use std::sync::LazyLock;

use tokio::sync::watch;

use super::terminal::Interruption;
use crate::signal::SignalRequest;

/// Whether the service manager has asked this process to stop.
pub(super) static MUST_STOP: LazyLock<watch::Sender<bool>> = LazyLock::new(watch::Sender::default);

/// Receives every [`SignalRequest`].
#[derive(Debug)]
pub struct Signals {
    console: Interruption,
    must_stop: watch::Receiver<bool>,
}

impl Signals {
    /// Installs the handlers. Must be called in a tokio runtime.
    pub fn listen() -> io::Result<Self> {
        Ok(Self {
            console: Interruption::listen()?,
            must_stop: MUST_STOP.subscribe(),
        })
    }

    /// Waits for the next request. Cancel-safe.
    pub async fn next(&mut self) -> SignalRequest {
        tokio::select! {
            () = self.console.wait() => {}
            _ = self.must_stop.wait_for(|must_stop| *must_stop) => {}
        }
        SignalRequest::Stop
    }
}
