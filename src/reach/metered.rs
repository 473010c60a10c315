//! Asks the system which interfaces are metered, without making the control loop wait.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use platform::underlay::Underlay;
use tokio::task::JoinSet;

use super::limits::METERED_INTERVAL;

/// The system's latest answer, and the query in progress.
#[derive(Default)]
pub(crate) struct MeteredInterfaces {
    names: Vec<String>,
    query: JoinSet<io::Result<Vec<String>>>,
    asked: Option<Instant>,
}

impl MeteredInterfaces {
    /// The names in the latest answer.
    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }

    /// Asks now, because the network has changed. NetworkManager may set its flag only after the
    /// routes, so the next [`Self::ask_if_due`] asks again.
    pub(crate) fn ask(&mut self, underlay: &Arc<dyn Underlay>) {
        self.asked = None;
        if self.query.is_empty() {
            let underlay = underlay.clone();
            self.query
                .spawn(async move { underlay.metered_interfaces().await });
        }
    }

    /// Asks if the latest answer is old. The owner can change the flag at any time.
    pub(crate) fn ask_if_due(&mut self, underlay: &Arc<dyn Underlay>, now: Instant) {
        if self.asked.is_none_or(|at| now >= at + METERED_INTERVAL) {
            self.ask(underlay);
            self.asked = Some(now);
        }
    }

    /// Waits until an answer differs from the previous one. Cancel-safe.
    pub(crate) async fn changed(&mut self) {
        while let Some(answer) = self.query.join_next().await {
            match answer.unwrap_or_else(|error| Err(error.into())) {
                Ok(names) if names == self.names => {}
                Ok(names) => {
                    self.names = names;
                    return;
                }
                Err(error) => tracing::debug!(%error, "cannot ask which interfaces are metered"),
            }
        }
        std::future::pending().await
    }
}
