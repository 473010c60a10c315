//! `healthcheck`. Docker never restarts an unhealthy container, so there is no liveness probe.

use anyhow::{Result, bail};
use docker_compose_types::HealthcheckTest;
use work_model::{Container, Handler, Probe};

use crate::keys::Keys;
use crate::limits::{HEALTH_INTERVAL_S, HEALTH_RETRIES, HEALTH_START_INTERVAL_S};
use crate::units;

/// The keys that say when the test runs, and when it has failed.
const TIMING: [&str; 5] = [
    "interval",
    "timeout",
    "retries",
    "start_period",
    "start_interval",
];

/// Whether a service has a health check, or may use that of its image.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Health {
    Enabled,
    Disabled,
}

/// Sets the probes of a container.
pub(crate) fn read(service: &mut Keys<'_>, container: &mut Container) -> Health {
    if !service.has("healthcheck") {
        return Health::Enabled;
    }
    let mut keys = service.section("healthcheck");
    let test = keys.take("test", command);
    let is_disabled = keys.flag("disable") || test == Some(None);
    if is_disabled {
        keys.ignore(&TIMING);
    } else if let Some(command) = test.flatten() {
        set_probes(container, command, &mut keys);
    } else {
        container.has_image_probe = true;
        keys.ignore_because(&TIMING, "the image's check has its own timing");
    }
    keys.finish();
    if is_disabled {
        Health::Disabled
    } else {
        Health::Enabled
    }
}

/// `None` if the test disables the check.
fn command(test: HealthcheckTest) -> Result<Option<Vec<String>>> {
    let shell = |line: String| Some(vec!["/bin/sh".into(), "-c".into(), line]);
    let words = match test {
        HealthcheckTest::Single(line) => return Ok(shell(line)),
        HealthcheckTest::Multiple(words) => words,
    };
    match words.first().map(String::as_str) {
        Some("NONE") => Ok(None),
        Some("CMD") => Ok(Some(words[1..].to_vec())),
        Some("CMD-SHELL") => Ok(shell(words[1..].join(" "))),
        _ => bail!("the list must start with CMD, CMD-SHELL or NONE"),
    }
}

fn set_probes(container: &mut Container, command: Vec<String>, keys: &mut Keys<'_>) {
    // In Docker, 0 means the default.
    let retries = keys
        .scalar("retries", units::count)
        .filter(|count| *count > 0);
    let mut seconds = |key| keys.scalar(key, units::seconds).filter(|time| *time > 0);
    let probe = Probe {
        handler: Handler::Exec(command),
        delay_s: 0,
        period_s: seconds("interval").unwrap_or(HEALTH_INTERVAL_S),
        timeout_s: seconds("timeout").unwrap_or(HEALTH_INTERVAL_S),
        successes: 1,
        failures: retries.unwrap_or(HEALTH_RETRIES),
    };
    let startup = Probe {
        period_s: seconds("start_interval").unwrap_or(HEALTH_START_INTERVAL_S),
        failures: u32::MAX,
        ..probe.clone()
    };
    container.startup = seconds("start_period").is_some().then_some(startup);
    container.readiness = Some(probe);
}
