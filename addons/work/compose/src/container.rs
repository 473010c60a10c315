//! The keys of a service that describe its process.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use docker_compose_types::{Command, Environment, Healthcheck, HealthcheckTest, PullPolicy};
use serde::Deserialize;
use work_model::{Container, Handler, Input, Labels, Probe, Pull, Security};

use crate::document::Document;
use crate::keys::Keys;
use crate::limits::{HEALTH_INTERVAL_S, HEALTH_RETRIES, HEALTH_START_INTERVAL_S};
use crate::units;

/// An item of `env_file`. The library lacks the long form.
#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum EnvFile {
    Short(String),
    Long {
        path: String,
        required: Option<bool>,
    },
}

pub(crate) fn read(keys: &mut Keys<'_>, deploy: &mut Keys<'_>, document: &Document) -> Container {
    let image = keys.text("image");
    if !keys.has("build") && !keys.has("extends") {
        keys.note("image", image.as_ref().context("give the name of an image"));
    }
    let mut container = Container {
        name: "main".into(),
        // Without an image, the later checks would add misleading problems.
        image: image.or(Some("missing".into())),
        directory: keys.text("working_dir"),
        environment: environment(keys, document),
        pull: keys.take("pull_policy", pull).unwrap_or(Pull::Missing),
        security: security(keys),
        input: if keys.scalar("stdin_open", units::boolean) == Some(true) {
            Input::Open
        } else {
            Input::Closed
        },
        has_terminal: keys.scalar("tty", units::boolean).unwrap_or_default(),
        ..Container::default()
    };
    let entrypoint = keys.take("entrypoint", words);
    let command = keys.take("command", words);
    keys.note("command", set_command(&mut container, entrypoint, command));
    keys.take("healthcheck", |check| set_probes(&mut container, check));
    set_resources(&mut container, keys, deploy.section("resources"));
    let mut logging = keys.section("logging");
    logging.only("driver", &["json-file", "local", "journald"]);
    // The machine's journal rotates the logs.
    logging.ignore(&["options"]);
    logging.finish();
    container
}

/// The names and values of a mapping, or of a list of `NAME=VALUE`.
pub(crate) fn pairs(written: Environment) -> Vec<(String, Option<String>)> {
    let split = |item: String| match item.split_once('=') {
        Some((name, value)) => (name.into(), Some(value.into())),
        None => (item, None),
    };
    match written {
        Environment::List(items) => items.into_iter().map(split).collect(),
        Environment::KvPair(map) => map
            .into_iter()
            .map(|(name, value)| (name, value.map(|it| it.to_string())))
            .collect(),
    }
}

fn environment(keys: &mut Keys<'_>, document: &Document) -> Labels {
    let mut values = Labels::new();
    keys.each("env_file", |file| {
        let (path, is_required) = match file {
            EnvFile::Short(path) => (document.folder.join(path), true),
            EnvFile::Long { path, required } => {
                (document.folder.join(path), required.unwrap_or(true))
            }
        };
        if is_required || path.exists() {
            let mut known = document.variables.clone();
            known.add_defaults(values.clone());
            values.extend(known.read_file(&path)?);
        }
        Ok(())
    });
    for (name, value) in keys
        .take("environment", |written| Ok(pairs(written)))
        .unwrap_or_default()
    {
        match value.or_else(|| document.variables.get(&name).map(str::to_owned)) {
            Some(value) => values.insert(name, value),
            None => values.remove(&name),
        };
    }
    values
}

fn pull(policy: PullPolicy) -> Result<Pull> {
    match policy {
        PullPolicy::Always => Ok(Pull::Always),
        PullPolicy::Never => Ok(Pull::Never),
        PullPolicy::Missing => Ok(Pull::Missing),
        PullPolicy::Build => {
            bail!("no machine builds images: build and push it, and remove this key")
        }
    }
}

fn security(keys: &mut Keys<'_>) -> Security {
    let mut capabilities = |key| -> BTreeSet<_> {
        keys.each(key, |name: String| {
            Ok(name.to_uppercase().trim_start_matches("CAP_").into())
        })
        .into_iter()
        .collect()
    };
    let mut security = Security {
        added: capabilities("cap_add"),
        dropped: capabilities("cap_drop"),
        ..Security::default()
    };
    security.account = keys.text("user").filter(|user| !user.is_empty());
    security.groups = keys.each("group_add", |group: String| units::count(&group));
    security.is_read_only = keys.scalar("read_only", units::boolean).unwrap_or_default();
    keys.each("security_opt", |option: String| {
        let is_default = matches!(
            option.strip_prefix("no-new-privileges"),
            Some("" | ":true" | "=true")
        );
        ensure!(
            is_default,
            "{option} would change the machine's sandbox: remove it"
        );
        Ok(())
    });
    security
}

fn words(command: Command) -> Result<Vec<String>> {
    match command {
        Command::Args(words) => Ok(words),
        Command::Simple(line) => {
            // Compose has no comments in a command, so the library must not see one.
            let words = shlex::split(&line.replace('#', "\0")).context("a quote is not closed")?;
            Ok(words
                .into_iter()
                .map(|word| word.replace('\0', "#"))
                .collect())
        }
    }
}

fn set_command(
    container: &mut Container,
    entrypoint: Option<Vec<String>>,
    command: Option<Vec<String>>,
) -> Result<()> {
    let is_cleared = entrypoint.is_some() || command.is_some();
    let has_no_entrypoint = entrypoint
        .as_ref()
        .is_some_and(|words| words.concat().is_empty());
    if has_no_entrypoint {
        container.command = command.unwrap_or_default();
    } else {
        container.command = entrypoint.unwrap_or_default();
        container.arguments = command.unwrap_or_default();
    }
    let is_empty = container.command.is_empty() && container.arguments.is_empty();
    ensure!(
        !is_cleared || !is_empty,
        "it cannot be empty: give the whole command as `entrypoint`"
    );
    Ok(())
}

/// Docker never restarts an unhealthy container, so there is no liveness probe.
fn set_probes(container: &mut Container, check: Healthcheck) -> Result<()> {
    let shell = |line: &str| vec!["/bin/sh".into(), "-c".into(), line.into()];
    let command = match check.test.filter(|_| !check.disable) {
        None => return Ok(()),
        Some(HealthcheckTest::Single(line)) => shell(&line),
        Some(HealthcheckTest::Multiple(words)) => {
            match words
                .split_first()
                .map(|(kind, rest)| (kind.as_str(), rest))
            {
                Some(("NONE", _)) => return Ok(()),
                Some(("CMD", command)) => command.to_vec(),
                Some(("CMD-SHELL", line)) => shell(&line.join(" ")),
                _ => bail!("the list in `test` must start with CMD, CMD-SHELL or NONE"),
            }
        }
    };
    let seconds = |text: Option<String>, default| {
        anyhow::Ok(
            Some(units::seconds(&text.unwrap_or_default())?)
                .filter(|time| *time > 0)
                .unwrap_or(default),
        )
    };
    let probe = Probe {
        handler: Handler::Exec(command),
        delay_s: 0,
        period_s: seconds(check.interval, HEALTH_INTERVAL_S)?,
        timeout_s: seconds(check.timeout, HEALTH_INTERVAL_S)?,
        successes: 1,
        failures: u32::try_from(check.retries)
            .ok()
            .filter(|retries| *retries > 0)
            .unwrap_or(HEALTH_RETRIES),
    };
    if seconds(check.start_period, 0)? > 0 {
        let period_s = seconds(check.start_interval, HEALTH_START_INTERVAL_S)?;
        container.startup = Some(Probe {
            period_s,
            failures: u32::MAX,
            ..probe.clone()
        });
    }
    container.readiness = Some(probe);
    Ok(())
}

fn set_resources(container: &mut Container, keys: &mut Keys<'_>, mut resources: Keys<'_>) {
    let mut limits = resources.section("limits");
    let mut reserved = resources.section("reservations");
    container.memory_bytes = limits
        .scalar("memory", units::bytes)
        .or(keys.scalar("mem_limit", units::bytes))
        .unwrap_or(0);
    container.millicpus = limits
        .scalar("cpus", units::millicpus)
        .or(keys.scalar("cpus", units::millicpus))
        .unwrap_or(0);
    container.memory_request_bytes = reserved
        .scalar("memory", units::bytes)
        .or(keys.scalar("mem_reservation", units::bytes));
    container.millicpus_request = reserved.scalar("cpus", units::millicpus);
    [limits, reserved, resources]
        .into_iter()
        .for_each(Keys::finish);
}
