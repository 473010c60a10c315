//! `set`, `get` and `unset`: change the configuration file, and apply the change.

use std::fs::{self, Metadata};
use std::path::Path;
use std::{env, io};

use anyhow::anyhow;
use clap::Subcommand;
use cmdline::configuration::ConfigFile;
use cmdline::{Context, Failure};
use config::{EditError, Effect, Key, Settings};
use platform::accounts::Accounts;
use platform::advice::USE_PRIVILEGES;
use platform::lock::EditLock;
use platform::service;
use serde::Serialize;
use serde_json::{Value, json};

use super::client::{self, Daemon};
use super::lifecycle::has_service;
use super::publish::user_id;
use super::text::{self, Line, Table};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Change a setting of this machine, and apply it
    #[command(after_help = "Example:\n  \
        hopmesh set addresses.advertise home.example.org:41820\n  \
        hopmesh set dht.enabled false\n  \
        hopmesh set inbound.allow ping tcp/22\n\n\
        The command changes the configuration file, and keeps its comments. If the setting needs \
        a restart, it restarts the service. If the node rejects it, the file stays as it was. \
        With a password in it, only root and the service can read it.")]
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
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Applied {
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

/// Saves the settings in this process's environment, which the service does not inherit, and
/// applies them. Returns the keys that the file did not have with these values.
pub(super) fn save_variables(context: &Context<'_>) -> Result<Vec<&'static Key>, Failure> {
    let given = Key::settable().filter_map(|key| Some((key, variable_of(key)?)));
    let mut given: Vec<(&Key, String)> = given.collect();

    // This also rejects a misspelt variable. An unchanged file need not be writable.
    let configuration = ConfigFile::of(context).read();
    let text = configuration.map_err(anyhow::Error::from)?.text;
    given.retain(|(key, value)| key.set(&text, value).as_ref() != Ok(&text));

    let keys: Vec<&Key> = given.iter().map(|(key, _)| *key).collect();
    let edit = |text: &str| {
        let mut changes = given.iter();
        changes.try_fold(text.to_owned(), |text, (key, value)| key.set(&text, value))
    };
    if !keys.is_empty() {
        apply(&keys, edit, context)?;
    }
    Ok(keys)
}

/// The value that this process's environment gives a key.
pub(super) fn variable_of(key: &Key) -> Option<String> {
    let value = env::var_os(key.variable()).filter(|it| !it.is_empty())?;
    Some(value.display().to_string())
}

/// The keys as a list for people.
pub(super) fn names(keys: &[&Key]) -> String {
    let names: Vec<String> = keys.iter().map(ToString::to_string).collect();
    names.join(", ")
}

/// Edits the file, and applies the change of all keys or of none. Also returns the problems that
/// the node had before.
pub(super) fn apply(
    keys: &[&Key],
    edit: impl FnOnce(&str) -> Result<String, EditError>,
    context: &Context<'_>,
) -> Result<(Applied, Vec<String>), Failure> {
    let file = ConfigFile::of(context);
    // A mistyped path must fail before the lock creates its folders.
    file.text().map_err(anyhow::Error::from)?;
    // Another change must wait until this one is applied or undone.
    let lock = EditLock::acquire(&file.path);

    let daemon = Daemon::find(context)?;
    let status = daemon.as_ref().map(Daemon::status).transpose()?;
    let status = status.unwrap_or_default();
    require_same_file(status.config_file, &file.path)?;
    let _lock = lock.map_err(|error| cannot_change(&file.path, error))?;

    let before = file.text().map_err(anyhow::Error::from)?;
    let after = edit(&before).map_err(usage)?;
    keys.iter().try_for_each(|key| check_users(&after, key))?;
    let metadata = file.path.metadata().ok();
    context.changes.note(after != before);
    if after != before {
        write(&file.path, &after)?;
    }

    let undo = |failure: String| -> Result<Failure, Failure> {
        restore(&file.path, &before, metadata.as_ref())?;
        let keys = names(keys);
        Ok(Failure::Failed(format!(
            "{keys} was not changed: {failure}"
        )))
    };
    let applied = match daemon.as_ref().map(|daemon| reload(keys, daemon, context)) {
        None => Applied::AtNextStart,
        Some(Ok(applied)) => applied,
        Some(Err(refusal)) => {
            let failure = undo(client::describe(&refusal))?;
            let _first_failure_matters = daemon.map(|daemon| reload(keys, &daemon, context));
            return Err(failure);
        }
    };
    if applied == Applied::ByRestart
        && let Err(error) = service::restart(context.network())
    {
        let failure = undo(error.to_string())?;
        service::restart(context.network())?;
        return Err(failure);
    }
    Ok((applied, status.problems))
}

fn change(
    key: &Key,
    edit: impl FnOnce(&str) -> Result<String, EditError>,
    context: &mut Context<'_>,
) -> Result<(), Failure> {
    let (applied, earlier_problems) = apply(&[key], edit, context)?;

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

    let problems = new_problems(&earlier_problems, context);
    let result = Line::from(format!("{key} {value}.{effect}"));
    let lines = [result]
        .into_iter()
        .chain(text::problems(&problems, context));
    context.print(
        &json!({ "key": setting.key, "value": setting.value, "applied": applied, "problems": problems }),
        lines,
    )
}

/// A change of another file than the node's would seem to work, and do nothing.
fn require_same_file(theirs: Option<String>, ours: &Path) -> Result<(), Failure> {
    let real = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path));
    match theirs {
        Some(theirs) if real(Path::new(&theirs)).ok() != real(ours).ok() => Err(Failure::Failed(
            format!("the node reads another configuration: add `--config {theirs}`"),
        )),
        Some(_) | None => Ok(()),
    }
}

/// The parser of the configuration cannot know this machine's users.
fn check_users(text: &str, key: &Key) -> Result<(), Failure> {
    let settings = config::parse(text).unwrap_or_default();
    let users = match key.table {
        _ if cfg!(windows) => vec![],
        "desktop" => settings.desktop.users,
        "ssh" => {
            let pairs = settings.ssh.accounts.iter();
            let accounts = pairs.filter_map(|it| Some(it.split_once('=')?.1.to_owned()));
            accounts.collect()
        }
        _ => vec![],
    };
    for user in users {
        let uid = user_id(&user).map_err(|why| Failure::Usage(format!("{user}: {why}")))?;
        let is_local = Accounts::read().names_of(uid).iter().any(|it| *it == user);
        if !is_local && user != uid.to_string() {
            return Err(Failure::Usage(format!(
                "the node cannot look up {user} in a directory service: use the ID {uid}"
            )));
        }
    }
    Ok(())
}

/// Makes the node read the file. For [`Applied::ByRestart`], the caller has to restart it.
fn reload(keys: &[&Key], daemon: &Daemon, context: &Context<'_>) -> Result<Applied, tonic::Status> {
    let reply = daemon.call(async |client| client.daemon().reload(api::ReloadRequest {}).await)?;
    let find_in = |names: &[String]| keys.iter().find(|key| names.contains(&key.to_string()));
    if let Some(key) = find_in(&reply.overridden) {
        let variable = key.variable();
        return Err(tonic::Status::failed_precondition(format!(
            "the variable {variable} replaces it: change or remove that where the node is started"
        )));
    }

    let network = context.network();
    let is_service =
        has_service(context) && (service::is_enabled(network) || service::is_active(network));
    let is_for_joining = keys.iter().all(|key| key.effect() == Effect::AtJoining);
    Ok(if is_for_joining {
        Applied::AtJoining
    } else if find_in(&reply.at_start).is_none() {
        Applied::Now
    } else if is_service {
        Applied::ByRestart
    } else {
        Applied::AtNextStart
    })
}

/// The problems that the node did not have before. A valid value may still not work.
fn new_problems(before: &[String], context: &Context<'_>) -> Vec<String> {
    let daemon = Daemon::find(context).ok().flatten();
    let status = daemon.and_then(|daemon| daemon.status().ok());
    let mut problems = status.unwrap_or_default().problems;
    problems.retain(|problem| !before.contains(problem));
    problems
}

fn read(context: &Context<'_>) -> Result<Settings, Failure> {
    let configuration = ConfigFile::of(context).read();
    Ok(configuration.map_err(anyhow::Error::from)?.settings)
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    let proxy = config::parse(text).ok().and_then(|it| it.stream.proxy);
    let write = || {
        if proxy.is_some_and(|proxy| proxy.credentials.is_some()) {
            platform::file::hide_configuration(path)?;
        }
        platform::file::replace_configuration(path, text)
    };
    write().map_err(|error| cannot_change(path, error))
}

/// Returns the file to its earlier state. Without `metadata`, it did not exist.
fn restore(path: &Path, text: &str, metadata: Option<&Metadata>) -> anyhow::Result<()> {
    let restored = match metadata {
        Some(earlier) => {
            write(path, text)?;
            platform::file::unhide_configuration(path, earlier)
        }
        None => fs::remove_file(path),
    };
    restored.map_err(|error| cannot_change(path, error))
}

fn cannot_change(path: &Path, error: io::Error) -> anyhow::Error {
    if error.kind() == io::ErrorKind::PermissionDenied {
        let path = path.display();
        anyhow!("this user may not change {path}: {USE_PRIVILEGES}")
    } else {
        cannot_write(path, error)
    }
}

pub(super) fn cannot_write(path: &Path, error: io::Error) -> anyhow::Error {
    anyhow::Error::new(error).context(format!("cannot write {}", path.display()))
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
