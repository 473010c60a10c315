//! Passes facts about the daemon to the checks that depend on the operating system.

use ipnet::IpNet;
use platform::doctor;

use super::{Inputs, Outcome, port};

pub(super) fn tun(_: &Inputs) -> Outcome {
    doctor::check_tun()
}

pub(super) fn capabilities(around: &Inputs) -> Outcome {
    match (around.daemon, around.answers()) {
        (None, Err(outcome)) => outcome,
        (daemon, _) => doctor::check_capabilities(daemon.map(|(pid, _)| pid)),
    }
}

pub(super) fn firewall(around: &Inputs) -> Outcome {
    let status = match around.answers() {
        Ok(answers) => &answers.status,
        Err(outcome) => return outcome,
    };
    let Some(port) = port::listening_port(status) else {
        return Outcome::skipped("the daemon does not report its port");
    };
    let network = status.network.clone().unwrap_or_default().name;
    doctor::check_firewall(&network, port, &status.interface.clone().unwrap_or_default().name)
}

pub(super) fn routes(around: &Inputs) -> Outcome {
    let status = match around.answers() {
        Ok(answers) => &answers.status,
        Err(outcome) => return outcome,
    };
    let network = status.network.clone().unwrap_or_default();
    let ranges: Vec<IpNet> =
        [network.ipv4_range, network.ipv6_prefix].iter().filter_map(|text| text.parse().ok()).collect();
    doctor::check_routes(&ranges, &status.interface.clone().unwrap_or_default().name)
}
