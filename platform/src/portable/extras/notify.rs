//! Only systemd takes notifications, so they are discarded.

use std::time::Duration;

/// Discards notifications.
#[derive(Debug, Default)]
pub struct Notifier(());

impl Notifier {
    /// Connects to nothing.
    #[must_use]
    pub fn from_environment() -> Self {
        Self(())
    }

    /// Always `None`.
    #[must_use]
    pub fn interval(&self) -> Option<Duration> {
        None
    }

    /// Does nothing.
    pub fn ready(&mut self, _status: &str) {}

    /// Does nothing.
    pub fn tick(&mut self, _status: &str) {}

    /// Does nothing.
    pub fn stopping(&self) {}
}
