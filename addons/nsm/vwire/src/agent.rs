//! The process that keeps one wire or offer alive: its start in the background, and the file by
//! which `close` finds it.

use std::fs::{self, DirBuilder, File};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, anyhow};
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{Pid, Signal};
use sdk::durable::{PRIVATE, Replacement};
use sdk::{Notifier, Options, print_line};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::limits::{CALL_TIMEOUT, SHORT_POLL};
use crate::permanent;

/// Set for an agent in the background, which reports to its parent with one line of JSON.
pub(crate) const DETACHED: &str = "HOPMESH_WIRE_DETACHED";

/// The output of an agent that is ready, or the text of its error.
pub(crate) type Report = Result<String, String>;

/// The options that decide where an agent runs.
#[derive(clap::Args)]
pub(crate) struct Lifetime {
    /// Do not go into the background
    #[arg(long)]
    foreground: bool,
    /// Return after each reboot and failure, until `hopmesh wire remove`; needs root and systemd
    #[arg(long, conflicts_with = "foreground")]
    permanent: bool,
}

impl Lifetime {
    /// Whether this process must create a unit, which then repeats the command as the agent.
    pub(crate) fn needs_unit(&self) -> bool {
        self.permanent && permanent::id_from_unit().is_none()
    }
}

/// Runs `agent` in this process, or runs the command again in the background and waits until that
/// is ready.
pub(crate) async fn run(
    options: &Options,
    lifetime: &Lifetime,
    agent: impl Future<Output = Result<()>>,
) -> Result<()> {
    if let Some(id) = permanent::id_from_unit() {
        let Err(error) = agent.await else {
            return Ok(());
        };
        return permanent::send_report(options, &id, &Err(crate::error_text(&error)))
            .and(Err(error));
    }
    if std::env::var_os(DETACHED).is_some() {
        return agent
            .await
            .or_else(|error| report(&Err(crate::error_text(&error))));
    }
    if lifetime.foreground || std::env::var_os("NOTIFY_SOCKET").is_some() {
        return agent.await;
    }
    let mut command = Command::new(std::env::current_exe()?);
    command.args(std::env::args_os().skip(1)).env(DETACHED, "1");
    let child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let mut line = String::new();
    BufReader::new(child.stdout.context("no pipe")?).read_line(&mut line)?;
    let result: Report = serde_json::from_str(&line)
        .ok()
        .context("the agent has ended; use --foreground to see its log")?;
    print_line(result.map_err(|error_text| anyhow!(error_text))?)
}

fn report(result: &Report) -> Result<()> {
    print_line(serde_json::to_vec(result)?)
}

/// The description of a running agent.
#[derive(Serialize, Deserialize)]
pub(crate) struct Agent {
    pub(crate) pid: i32,
    /// The ID of its wire, or the name of its endpoint.
    pub(crate) id: String,
    pub(crate) service: String,
    /// Absent for an offer.
    pub(crate) interface: Option<String>,
}

/// An agent's file, which is locked for as long as the agent runs.
pub(crate) struct Entry {
    path: PathBuf,
    _lock: File,
}

impl Agent {
    /// Describes this process.
    pub(crate) fn new(id: String, service: &str, interface: Option<String>) -> Self {
        Self {
            pid: std::process::id().cast_signed(),
            id,
            service: service.into(),
            interface,
        }
    }

    /// Registers this process.
    pub(crate) fn enter(&self, options: &Options) -> Result<Entry> {
        let path = self.path(options)?;
        let replacement = Replacement::begin(&path, PRIVATE)?;
        serde_json::to_writer(replacement.file(), self)?;
        Ok(Entry {
            path,
            _lock: replacement.commit()?,
        })
    }

    fn path(&self, options: &Options) -> Result<PathBuf> {
        Ok(directory(options)?.join(format!("{}.agent", self.pid)))
    }

    /// This user's agents. Removes the files of killed ones.
    pub(crate) fn all(options: &Options) -> Vec<Self> {
        let files = directory(options)
            .into_iter()
            .flat_map(fs::read_dir)
            .flatten()
            .flatten();
        let read = |path: PathBuf| {
            let file = File::open(&path).ok()?;
            if file.try_lock_shared().is_ok() {
                let _already_removed = fs::remove_file(path);
                return None;
            }
            serde_json::from_reader(BufReader::new(file)).ok()
        };
        let paths = files.map(|file| file.path());
        paths
            .filter(|path| path.extension() == Some("agent".as_ref()))
            .filter_map(read)
            .collect()
    }

    /// Sends a signal to the agent, and waits until it has ended.
    pub(crate) async fn stop(&self, options: &Options, signal: Signal) -> Result<()> {
        let Ok(file) = File::open(self.path(options)?) else {
            return Ok(());
        };
        rustix::process::kill_process(Pid::from_raw(self.pid).context("no process ID")?, signal)?;
        let ended = async {
            while file.try_lock_shared().is_err() {
                tokio::time::sleep(SHORT_POLL).await;
            }
        };
        tokio::time::timeout(CALL_TIMEOUT, ended)
            .await
            .with_context(|| format!("the agent does not end; use `kill -9 {}`", self.pid))
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let _already_removed = fs::remove_file(&self.path);
    }
}

/// Reports success to the user and to systemd.
pub(crate) fn ready(options: &Options, text: &str, mut json: Value) -> Result<()> {
    json["pid"] = std::process::id().into();
    let output = if options.json {
        json.to_string()
    } else {
        text.into()
    };
    Notifier::from_environment().ready(text);
    tracing::info!("the agent is ready");
    if let Some(id) = permanent::id_from_unit() {
        permanent::send_report(options, &id, &Ok(output.clone()))?;
    }
    if std::env::var_os(DETACHED).is_none() {
        return print_line(output);
    }
    // Until now, Ctrl-C has ended the agent together with the command.
    rustix::process::setsid()?;
    report(&Ok(output))
}

/// The private directory of this user's agents.
pub(crate) fn directory(options: &Options) -> Result<PathBuf> {
    let mut base = options.state_dir.clone().unwrap_or("/run".into());
    // The root user of a user namespace cannot write to that directory.
    if !rustix::process::geteuid().is_root()
        || access(&base, Access::WRITE_OK) == Err(Errno::ACCESS)
    {
        let path = ["RUNTIME_DIRECTORY", "XDG_RUNTIME_DIR"]
            .into_iter()
            .find_map(std::env::var_os);
        base = path
            .context("set XDG_RUNTIME_DIR to a private directory, or RuntimeDirectory= in a unit")?
            .into();
    }
    let path = base.join("hopmesh-wire").join(&options.network);
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&path)
        .with_context(|| format!("cannot create {}", path.display()))?;
    Ok(path)
}
