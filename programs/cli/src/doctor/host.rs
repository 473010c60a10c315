//! Passes facts about the daemon to the checks of `platform` and of `hopmeshd`.

use ipnet::IpNet;
use platform::{doctor, subprocess};

use super::{Inputs, Outcome};
use crate::hopmeshd;

pub(super) fn capabilities(inputs: &Inputs) -> Outcome {
    match (inputs.daemon, inputs.answers()) {
        (None, Err(outcome)) => outcome,
        (daemon, _) => doctor::check_capabilities(daemon.map(|(pid, _)| pid)),
    }
}

pub(super) fn routes(status: &api::StatusReply) -> Outcome {
    let network = status.network.clone().unwrap_or_default();
    // The node knows which of its ranges it uses. IPv6 may be switched off.
    let both = vec![network.ipv4_range, network.ipv6_prefix];
    let used = status.firewall.clone().map_or(both, |it| it.ranges);
    let ranges: Vec<IpNet> = used.iter().filter_map(|text| text.parse().ok()).collect();
    doctor::check_routes(&ranges, &status.interface.clone().unwrap_or_default().name)
}

/// Only `hopmeshd` knows the format of the files in the state directory, so that program runs the
/// check.
pub(super) fn state(inputs: &Inputs) -> Outcome {
    let daemon = match hopmeshd::find() {
        Ok(daemon) => daemon,
        Err(why) => {
            return Outcome::failed(why, "no node can start until both programs are installed");
        }
    };
    let mut arguments = vec![
        "check-state".into(),
        "--state-dir".into(),
        inputs.paths.state_dir.clone().into(),
    ];
    arguments.extend(
        inputs
            .daemon
            .map(|(_, user)| format!("--user={user}").into()),
    );
    let outcome = subprocess::run_path(&daemon, &arguments).and_then(|output| {
        serde_json::from_str(&output)
            .map_err(|error| format!("cannot parse the output of hopmeshd: {error}"))
    });
    outcome.unwrap_or_else(Outcome::skipped)
}
