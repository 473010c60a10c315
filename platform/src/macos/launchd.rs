//! Runs nodes as launch daemons (launchd.plist(5), launchctl(1)). The job `hopmesh.NETWORK` is one
//! node in one network.
//!
//! **Must never** let launchd run a program that other users than root can replace. Programs on a
//! Mac usually lie in such places, so the jobs run a copy.

#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, io, thread};

use anyhow::{Error, Result, anyhow, bail, ensure};

use crate::{clock, durable, file, subprocess};

/// Tells the daemon the file to which launchd has connected its standard error.
pub(super) const LOG_VARIABLE: &str = "HOPMESH_SERVICE_LOG";
/// The beginning of the labels of our jobs.
const PREFIX: &str = "hopmesh.";
/// Contains the jobs that start at boot.
const JOBS: &str = "Library/LaunchDaemons";
/// The copy of the daemon. Only root can change this directory.
const DAEMON: &str = "Library/PrivilegedHelperTools/hopmeshd";
/// The mode of the copy and of its directory.
const EXECUTABLE: u32 = 0o755;
/// Interval between two checks while a node starts or stops.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// launchd on one machine.
pub(super) struct Launchd {
    root: PathBuf,
    /// How long a node may take to start or to stop.
    timeout: Duration,
}

impl Launchd {
    pub(super) fn at(root: &Path, timeout: Duration) -> Self {
        Self {
            root: root.to_owned(),
            timeout,
        }
    }

    pub(super) fn is_enabled(&self, network: &str) -> bool {
        self.plist(network).exists()
    }

    pub(super) fn is_active(&self, network: &str) -> bool {
        let job = self.describe(network).unwrap_or_default();
        job.lines()
            .any(|line| line.trim_start().starts_with("pid = "))
    }

    /// Copies the daemon, and returns the path of the copy. Running nodes keep their old one.
    pub(super) fn copy_daemon(&self, daemon: &Path) -> Result<PathBuf> {
        let program = fs::read(daemon).map_err(|error| unusable(daemon, &error))?;
        let copy = self.root.join(DAEMON);
        if !fs::read(&copy).is_ok_and(|earlier| earlier == program) {
            durable::create_directory(&copy.with_file_name(""), EXECUTABLE)
                .and_then(|()| durable::write(&copy, &program, EXECUTABLE))
                .map_err(|error| unusable(&copy, &error))?;
        }
        Ok(copy)
    }

    /// Installs and starts the job, and waits until `is_ready`. After a failure, a new job is
    /// removed again.
    pub(super) fn start(&self, network: &str, is_ready: impl Fn() -> bool) -> Result<()> {
        let was_enabled = self.is_enabled(network);
        let outcome = self.launch(network).and_then(|()| {
            ensure!(
                self.wait_until(is_ready),
                "the node did not start: see `sudo tail {}`",
                log_of(network)
            );
            Ok(())
        });
        // Otherwise launchd would restart the failing node again and again.
        if outcome.is_err()
            && !was_enabled
            && let Err(second) = self.remove(network)
        {
            tracing::warn!("{second}");
        }
        outcome
    }

    fn launch(&self, network: &str) -> Result<()> {
        let plist = self.plist(network);
        // An existing file may have an administrator's changes.
        if !plist.exists() {
            durable::install(&plist, &job(network)).map_err(|error| unusable(&plist, &error))?;
        }
        // The log names machines, so only root may read it. A full disk must not keep the node from
        // starting.
        let _created_by_launchd = file::create_private(&self.root.join(&log_of(network)[1..]));
        let target = target(network);
        if self.describe(network).is_some() {
            return self.launchctl(&["kickstart", &target]).map(drop);
        }
        self.launchctl(&["enable", &target])?;
        let loaded = self.launchctl(&["bootstrap", "system", &plist.to_string_lossy()]);
        loaded.map(drop).map_err(|error| {
            anyhow!("{error}; allow hopmeshd in System Settings, under Login Items")
        })
    }

    /// Stops and removes a job, and the daemon with the last one. Returns the removed files.
    pub(super) fn remove(&self, network: &str) -> Result<Vec<PathBuf>> {
        let mut removed = Vec::from_iter(remove_file(self.plist(network))?);
        // This also fails while the node is still stopping.
        let _checked_below = self.launchctl(&["bootout", &target(network)]);
        if !self.wait_until(|| self.describe(network).is_none()) {
            bail!(
                "the node does not stop: run `sudo launchctl bootout {}`",
                target(network)
            );
        }
        removed.extend(self.remove_unused_daemon()?);
        Ok(removed)
    }

    /// Like [`Launchd::remove`], for all networks.
    pub(super) fn remove_all(&self) -> Result<Vec<PathBuf>> {
        let mut removed = Vec::from_iter(self.remove_unused_daemon()?);
        for network in self.networks() {
            removed.extend(self.remove(&network)?);
        }
        Ok(removed)
    }

    fn remove_unused_daemon(&self) -> Result<Option<PathBuf>> {
        if self.networks().is_empty() {
            remove_file(self.root.join(DAEMON))
        } else {
            Ok(None)
        }
    }

    /// The networks whose nodes start at boot.
    fn networks(&self) -> Vec<String> {
        let files = fs::read_dir(self.root.join(JOBS))
            .into_iter()
            .flatten()
            .flatten();
        let network = |name: &str| {
            Some(
                name.strip_prefix(PREFIX)?
                    .strip_suffix(".plist")?
                    .to_owned(),
            )
        };
        files
            .filter_map(|file| network(file.file_name().to_str()?))
            .collect()
    }

    fn plist(&self, network: &str) -> PathBuf {
        self.root
            .join(JOBS)
            .join(format!("{}.plist", label(network)))
    }

    /// The state of a job. `None` unless it is loaded.
    fn describe(&self, network: &str) -> Option<String> {
        self.launchctl(&["print", &target(network)]).ok()
    }

    fn launchctl(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new(self.root.join("bin/launchctl"));
        subprocess::run_command(command.args(arguments), "", self.timeout).map_err(Error::msg)
    }

    /// Returns false after the timeout.
    fn wait_until(&self, is_done: impl Fn() -> bool) -> bool {
        let deadline = clock::now() + self.timeout;
        while !is_done() {
            if clock::now() >= deadline {
                return false;
            }
            thread::sleep(POLL_INTERVAL);
        }
        true
    }
}

/// The label of the job of a network.
pub(super) fn label(network: &str) -> String {
    format!("{PREFIX}{network}")
}

/// The absolute path of the log of a network.
pub(super) fn log_of(network: &str) -> String {
    format!("/var/log/hopmesh-{network}.log")
}

fn target(network: &str) -> String {
    format!("system/{}", label(network))
}

/// The property list of a job. A network's name is a DNS label, so it needs no escaping.
///
/// The node starts again after a failure, but not after `hopmesh down`. Without `ProcessType`,
/// macOS would throttle it.
fn job(network: &str) -> String {
    let label = label(network);
    let log = log_of(network);
    format!(
        r#"<?xml version="1.0" encoding="UTF-8"?>
<!DOCTYPE plist PUBLIC "-//Apple//DTD PLIST 1.0//EN" "http://www.apple.com/DTDs/PropertyList-1.0.dtd">
<plist version="1.0">
<dict>
    <key>Label</key><string>{label}</string>
    <key>ProgramArguments</key>
    <array>
        <string>/{DAEMON}</string>
        <string>--network={network}</string>
        <string>service</string>
        <string>up</string>
    </array>
    <key>RunAtLoad</key><true/>
    <key>KeepAlive</key><dict><key>SuccessfulExit</key><false/></dict>
    <key>ThrottleInterval</key><integer>2</integer>
    <key>ExitTimeOut</key><integer>30</integer>
    <key>ProcessType</key><string>Interactive</string>
    <key>StandardErrorPath</key><string>{log}</string>
    <key>EnvironmentVariables</key><dict><key>{LOG_VARIABLE}</key><string>{log}</string></dict>
</dict>
</plist>
"#
    )
}

/// Returns the path if the file existed.
fn remove_file(path: PathBuf) -> Result<Option<PathBuf>> {
    match fs::remove_file(&path) {
        Ok(()) => Ok(Some(path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(unusable(&path, &error)),
    }
}

fn unusable(path: &Path, error: &io::Error) -> Error {
    anyhow!("cannot use {}: {error}", path.display())
}
