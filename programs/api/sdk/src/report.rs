//! How the service of an add-on appears in `hopmesh status`, `hopmesh doctor` and the node's
//! metrics.
//!
//! A service runs `serve`, which builds a [`Report`] for each request on a socket beside its
//! control socket. The command line and the daemon call [`gather`]. Nothing is sent or computed in
//! between.

#[cfg(target_os = "linux")]
mod socket;
pub mod two_lists;

use std::collections::BTreeMap;
use std::path::Path;

use platform::outcome::Trouble;
use serde::{Deserialize, Serialize};

#[cfg(target_os = "linux")]
pub use socket::serve;

/// The state of a running service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// A few words for its line, like `2 clients`. Every local user may read them.
    pub summary: String,
    /// The current problems. Only operators may read them.
    #[serde(flatten, with = "two_lists")]
    pub problems: Vec<Problem>,
    /// The metrics, by their names after `hopmesh_PROGRAM_`. Every local user may read them.
    pub metrics: BTreeMap<String, Metric>,
}

/// Something that is wrong with a service. `docs/reference/problems.md` lists those of our add-ons.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The stable name of its kind, such as `wire-helper-not-running`.
    pub code: String,
    /// One sentence, including the remedy. The words may change.
    pub text: String,
}

impl Problem {
    /// A problem with this code and this sentence.
    pub fn new(code: &str, text: impl Into<String>) -> Self {
        Self {
            code: code.to_owned(),
            text: text.into(),
        }
    }
}

/// One value for Prometheus.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Metric {
    /// Its type.
    pub kind: Kind,
    /// One sentence that describes it.
    pub help: String,
    /// Its current value.
    pub value: u64,
}

/// The type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// It starts at zero with the service, and only increases. Its name ends in `_total`.
    Counter,
    /// It can also decrease.
    Gauge,
    /// It can be either.
    #[serde(other)]
    Untyped,
}

/// A service that runs, or should run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// It has answered.
    Up(Report),
    /// It has stopped or hangs.
    Down(Trouble),
}

impl Report {
    /// Adds a metric. The name has lower-case letters, digits and underscores.
    pub fn add(&mut self, kind: Kind, name: &str, help: &str, value: impl TryInto<u64>) {
        let value = value.try_into().unwrap_or(u64::MAX);
        self.metrics.insert(
            name.to_owned(),
            Metric {
                kind,
                help: help.to_owned(),
                value,
            },
        );
    }
}

/// Asks the services of a network, and returns them by the names of their programs, like `hub`. A
/// service is left out if it neither runs nor is expected to.
pub async fn gather(network: &str, state_dir: Option<&Path>) -> BTreeMap<&'static str, Health> {
    cfg_select! {
        target_os = "linux" => { socket::gather(network, state_dir).await }
        _ => {
            let _only_linux_has_add_ons = (network, state_dir);
            BTreeMap::new()
        }
    }
}

/// A number with its noun, for a summary: `1 client`, `2 clients`.
#[must_use]
pub fn count(number: impl TryInto<u64>, noun: &str) -> String {
    match number.try_into().unwrap_or(u64::MAX) {
        1 => format!("1 {noun}"),
        number => format!("{number} {noun}s"),
    }
}
