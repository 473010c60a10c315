//! `set`, `get` and `unset`: change the configuration file, and apply the change.

use std::path::Path;

use anyhow::Context as _;
use clap::Subcommand;
use cmdline::configuration::ConfigFile;
use cmdline::{Context, Failure};
use config::{EditError, Effect, Key, Settings};
use platform::advice::USE_PRIVILEGES;
use platform::service;
use serde::Serialize;
use serde_json::{Value, json};

use super::client::Daemon;
use super::lifecycle::has_service;
use super::text::{self, Table};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Change a setting of this machine, and apply it
    #[command(after_help = "Example:\n  \
        hopmesh set addresses.advertise home.example.org:41820\n  \
        hopmesh set dht.enabled false\n  \
        hopmesh set inbound.allow ping tcp/22\n\n\
        The command changes the configuration file, and keeps its comments. If the setting needs \
        a restart, it restarts the service. If the node rejects it, the file stays as it was.")]
    Set {
        /// Name of the setting, as `hopmesh get` lists it
        key: String,
        /// The new value, or all elements of a list
        #[arg(value_name = "VALUE", required = true)]
        values: Vec<String>,
    },
    /// Print one setting of this machine, or list all
    #[command(after_help = "Example:\n  hopmesh get\n  hopmesh get dns.suffix\n\n\
        With --wide, the list also shows the allowed values.")]
    Get {
        /// Name of the setting (default: all)
        key: Option<String>,
    },
    /// Return a setting of this machine to its default, and apply that
    #[command(after_help = "Example:\n  hopmesh unset addresses.advertise")]
    Unset {
        /// Name of the setting
        key: String,
    },
}

/// The output of `get --json`.
#[derive(Serialize)]
struct Setting {
    key: String,
    /// Null if the key is not set, and has no fixed default.
    value: Value,
    is_default: bool,
    allowed: &'static str,
}

/// When a change takes effect.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Applied {
    Now,
    ByRestart,
    AtNextStart,
    AtJoining,
}

impl Command {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let named = |name: &str| Key::named(name).map_err(usage);
        match self {
            Self::Set { key, values } => {
                let value = match &values[..] {
                    [only] => only.clone(),
                    several => json!(several).to_string(),
                };
                let key = named(&key)?;
                change(key, |text| key.set(text, &value), context)
            }
            Self::Unset { key } => {
                let key = named(&key)?;
                change(key, |text| key.unset(text), context)
            }
            Self::Get { key: Some(key) } => {
                let setting = Setting::of(named(&key)?, &read(context)?);
                context.print(&setting, [plain(&setting.value)])
            }
            Self::Get { key: None } => list(context),
        }
    }
}

impl Setting {
    fn of(key: &Key, settings: &Settings) -> Self {
        let value = key.value_in(settings);
        Self {
            key: key.to_string(),
            is_default: value == key.value_in(&Settings::default()),
            value,
            allowed: key.allowed,
        }
    }
}

fn list(context: &mut Context<'_>) -> Result<(), Failure> {
    let settings = read(context)?;
    let all = Key::settable().map(|key| Setting::of(key, &settings));
    let all: Vec<Setting> = all.collect();

    let headings = ["SETTING", "VALUE", "CHANGED", "ALLOWED"];
    let mut table = Table::with_headings(headings).wide_only(&["ALLOWED"]);
    for setting in &all {
        let value = Some(plain(&setting.value)).filter(|text| !text.is_empty());
        table.row([
            setting.key.clone(),
            text::cell(value),
            text::cell((!setting.is_default).then_some("yes")),
            setting.allowed.to_owned(),
        ]);
    }
    context.print(&json!({ "settings": all }), table.render(context.screen))
}

fn change(
    key: &Key,
    edit: impl FnOnce(&str) -> Result<String, EditError>,
    context: &mut Context<'_>,
) -> Result<(), Failure> {
    let file = ConfigFile::of(context);
    let daemon = Daemon::find(context)?;
    if let Some(daemon) = &daemon {
        require_same_file(daemon, &file.path)?;
    }

    let before = file.text().map_err(anyhow::Error::from)?;
    let after = edit(&before).map_err(usage)?;
    write(&file.path, &after)?;

    let applied = match apply(key, daemon.as_ref(), context) {
        Ok(applied) => applied,
        Err(failure) => {
            write(&file.path, &before)?;
            let _first_failure_matters = apply(key, daemon.as_ref(), context);
            return Err(Failure::Failed(format!("{key} was not changed: {failure}")));
        }
    };

    let setting = Setting::of(key, &read(context)?);
    let value = match plain(&setting.value) {
        _ if setting.value.is_null() => "has its default".to_owned(),
        empty if empty.is_empty() => "is now empty".to_owned(),
        value => format!("is now {value}"),
    };
    let effect = match applied {
        Applied::Now => "",
        Applied::ByRestart => " The node has restarted.",
        Applied::AtNextStart => " That takes effect when the node starts.",
        Applied::AtJoining => " That takes effect only when a network is created or joined.",
    };
    context.print(
        &json!({ "key": setting.key, "value": setting.value, "applied": applied }),
        [format!("{key} {value}.{effect}")],
    )
}

/// A change of another file than the node's would seem to work, and do nothing.
fn require_same_file(daemon: &Daemon, ours: &Path) -> Result<(), Failure> {
    let real = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path));
    match daemon.status()?.config_file {
        Some(theirs) if real(Path::new(&theirs)).ok() != real(ours).ok() => Err(Failure::Failed(
            format!("the node reads another configuration: add `--config {theirs}`"),
        )),
        Some(_) | None => Ok(()),
    }
}

/// `daemon` is the node that was running before the change.
fn apply(key: &Key, daemon: Option<&Daemon>, context: &Context<'_>) -> anyhow::Result<Applied> {
    let Some(daemon) = daemon else {
        return Ok(Applied::AtNextStart);
    };
    let reload = daemon.call(async |client| client.daemon().reload(api::ReloadRequest {}).await);
    let is_service = has_service(context) && service::is_enabled(context.network());

    let needs_restart = match reload {
        Ok(reply) => reply.at_start.contains(&key.to_string()),
        // A rejected value has kept the service from starting.
        Err(_) if is_service && key.effect() == Effect::AtStart => true,
        Err(refusal) => anyhow::bail!("{}", refusal.message()),
    };
    Ok(match key.effect() {
        Effect::AtJoining => Applied::AtJoining,
        Effect::AtOnce | Effect::AtStart if !needs_restart => Applied::Now,
        Effect::AtOnce | Effect::AtStart if is_service => {
            service::restart(context.network())?;
            Applied::ByRestart
        }
        Effect::AtOnce | Effect::AtStart => Applied::AtNextStart,
    })
}

fn read(context: &Context<'_>) -> Result<Settings, Failure> {
    let configuration = ConfigFile::of(context).read();
    Ok(configuration.map_err(anyhow::Error::from)?.settings)
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    match platform::file::replace_configuration(path, text) {
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
            anyhow::bail!(
                "this user may not change {}: {USE_PRIVILEGES}",
                path.display()
            )
        }
        written => written.with_context(|| format!("cannot write {}", path.display())),
    }
}

/// A value in the form in which `set` takes it.
fn plain(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) if items.iter().all(Value::is_string) => {
            items.iter().map(plain).collect::<Vec<_>>().join(" ")
        }
        Value::Array(_) | Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn usage(error: EditError) -> Failure {
    Failure::Usage(error.to_string())
}
