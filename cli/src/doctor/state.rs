//! Checks the state directory. Only `hopmeshd` knows the format of its files, so that program runs the check.

use platform::subprocess;

use super::{Inputs, Outcome};
use crate::hopmeshd;

pub(super) fn check(around: &Inputs) -> Outcome {
    let daemon = match hopmeshd::find() {
        Ok(daemon) => daemon,
        Err(why) => return Outcome::failed(why, "no node can start until both programs are installed"),
    };
    let mut arguments =
        vec!["check-state".into(), "--state-dir".into(), around.paths.state_dir.clone().into()];
    arguments.extend(around.daemon.map(|(_, user)| format!("--user={user}").into()));
    let outcome = subprocess::run_path(&daemon, &arguments).and_then(|output| {
        serde_json::from_str(&output).map_err(|error| format!("cannot parse the output of hopmeshd: {error}"))
    });
    outcome.unwrap_or_else(Outcome::skipped)
}
