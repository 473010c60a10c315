//! Diagnoses problems of this machine that affect a node, each with a solution.
//!
//! Each check is in a file here or, if it depends on the operating system, in [`platform::doctor`]. `check` collects
//! facts, and `judge`, a pure function that is tested with real examples, evaluates them.
//!
//! **Invariant:** checks change nothing and send nothing to other machines. A check
//! that cannot see its facts is reported as skipped, never as passed.

mod clock;
pub(crate) mod command;
mod daemon;
mod dns;
mod host;
mod mtu;
mod port;
mod version;

use config::Settings;
use platform::outcome::Outcome;
use sdk::Paths;

/// A check with its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) check: &'static str,
    pub(crate) outcome: Outcome,
}

/// The input of all checks. Answers of the daemon are missing if it was not reached or did not respond.
#[derive(Debug)]
pub(crate) struct Inputs {
    pub(crate) network: String,
    /// The command for this network: `hopmesh`, with `--network` if it is not the default network.
    pub(crate) program: String,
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
    pub(crate) status: api::StatusReply,
    pub(crate) netcheck: api::NetcheckReply,
}

impl Inputs {
    /// The daemon's responses, or the outcome of a check that cannot run without them.
    pub(crate) fn answers(&self) -> Result<&Answers, Outcome> {
        match &self.reached {
            Reached::Up(answers) => Ok(answers),
            Reached::Down => Err(Outcome::skipped("the daemon is not running")),
            Reached::NotPermitted => Err(Outcome::skipped("this user may not control the daemon")),
            Reached::Silent(_) => Err(Outcome::skipped("the daemon does not answer")),
        }
    }
}

/// Runs all checks, each after those that it depends on. This takes a few seconds at most, because every wait has a
/// timeout.
pub(crate) fn examine(inputs: &Inputs) -> Vec<Finding> {
    let with_answers =
        |check: &dyn Fn(&Answers) -> Outcome| inputs.answers().map_or_else(|skipped| skipped, check);
    let outcomes = [
        ("daemon", daemon::judge(&inputs.reached, &inputs.network, &inputs.program)),
        ("TUN", platform::doctor::check_tun()),
        ("capabilities", host::capabilities(inputs)),
        ("clock", clock::check(inputs)),
        ("state", host::state(inputs)),
        ("port", port::check(inputs)),
        ("firewall", with_answers(&|answers| host::firewall(&answers.status))),
        ("routes", with_answers(&|answers| host::routes(&answers.status))),
        ("MTU", with_answers(&|answers| mtu::check(&answers.status))),
        ("names", with_answers(&|answers| dns::check(inputs, &answers.status))),
        ("DHT", with_answers(&|answers| daemon::judge_dht(answers.netcheck.dht.as_ref()))),
        ("version", version::check(inputs)),
    ];
    outcomes.map(|(check, outcome)| Finding { check, outcome }).into()
}
