//! Diagnoses problems of this machine that affect a node, each with a solution.
//!
//! There is one file per check, here or, if it depends on the operating system, in [`platform::doctor`]. `check` collects
//! facts, and `judge`, a pure function that is tested with real examples, evaluates them.
//!
//! **Invariant:** checks change nothing and send nothing to other machines. A check
//! that cannot see its facts is reported as skipped, never as passed.

mod clock;
pub(crate) mod command;
mod daemon;
mod dht;
mod dns;
mod host;
mod mtu;
mod port;
mod state;
mod version;

use config::Settings;
use platform::outcome::Outcome;
use sdk::Paths;

/// A check with its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    /// The name of the check.
    pub(crate) check: &'static str,
    /// The result.
    pub(crate) outcome: Outcome,
}

/// The input of all checks. Answers of the daemon are missing if it was not reached or did not respond.
#[derive(Debug)]
pub(crate) struct Inputs {
    /// The name of the network.
    pub(crate) network: String,
    /// The command for this network: `hopmesh`, with `--network` if it is not the default network.
    pub(crate) program: String,
    /// The paths of the network's files.
    pub(crate) paths: Paths,
    /// The configuration, or why it cannot be read.
    pub(crate) settings: Result<Settings, String>,
    /// Process ID and user ID of the daemon. `None` if it is not running or this user cannot reach its socket.
    pub(crate) daemon: Option<(u32, u32)>,
    /// Whether the daemon was reached, with its answers.
    pub(crate) reached: Reached,
}

/// The result of connecting to the daemon.
#[derive(Debug)]
pub(crate) enum Reached {
    /// The daemon responded.
    Up(Box<Answers>),
    /// No daemon is running.
    Down,
    /// This user may not control the daemon.
    NotPermitted,
    /// The daemon is running but did not respond, for this reason.
    Silent(String),
}

/// The daemon's responses.
#[derive(Debug)]
pub(crate) struct Answers {
    /// The response to `status`.
    pub(crate) status: api::StatusReply,
    /// The response to `netcheck`.
    pub(crate) netcheck: api::NetcheckReply,
}

impl Inputs {
    /// The daemon's responses, or the outcome of a check that cannot run without them.
    fn answers(&self) -> Result<&Answers, Outcome> {
        match &self.reached {
            Reached::Up(answers) => Ok(answers),
            Reached::Down => Err(Outcome::skipped("the daemon is not running")),
            Reached::NotPermitted => Err(Outcome::skipped("this user may not control the daemon")),
            Reached::Silent(_) => Err(Outcome::skipped("the daemon does not answer")),
        }
    }
}

/// The name and function of a check.
type Check = (&'static str, fn(&Inputs) -> Outcome);

/// All checks. Each comes after those that it depends on.
const CHECKS: [Check; 12] = [
    ("daemon", daemon::check),
    ("TUN", host::tun),
    ("capabilities", host::capabilities),
    ("clock", clock::check),
    ("state", state::check),
    ("port", port::check),
    ("firewall", host::firewall),
    ("routes", host::routes),
    ("MTU", mtu::check),
    ("names", dns::check),
    ("DHT", dht::check),
    ("version", version::check),
];

/// Runs all checks. This takes a few seconds at most, because every wait has a timeout.
#[must_use]
pub(crate) fn examine(around: &Inputs) -> Vec<Finding> {
    CHECKS.iter().map(|&(check, look)| Finding { check, outcome: look(around) }).collect()
}
