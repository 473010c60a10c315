//! The open sessions of SSH by identity: one file for each, which only root can read.
//!
//! The daemon may neither see nor end the processes of sshd. So a watcher runs as root while there
//! are sessions, and holds a lock on their folder.

use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::process::{CommandExt, parent_id};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, io};

use rustix::process::{Pid, Signal, kill_process};

use crate::{durable, subprocess};

const ROOT: &str = "/run/hopmesh-ssh";
/// The options of `systemd-run` for the watcher.
const WATCHER_UNIT: [&str; 6] = [
    "--quiet",
    "--collect",
    "--no-block",
    "--property=Restart=on-failure",
    "--property=RestartForceExitStatus=SIGTERM SIGINT SIGHUP",
    "--description=Hopmesh watcher of SSH sessions",
];
/// The position of `starttime` in /proc/PID/stat, counted from the field after the name (proc(5)).
const START_TIME_FIELD: usize = 19;

/// The sessions that one network has granted.
#[derive(Debug)]
pub struct Sessions {
    folder: PathBuf,
}

/// A connection of sshd.
#[derive(Debug)]
pub struct Session {
    /// The text from [`Sessions::add_parent`].
    pub description: String,
    process: Process,
}

/// A process. Its ID alone may be used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Process {
    id: u32,
    start_time: u64,
}

impl Sessions {
    /// Opens the folder of a network.
    pub fn open(network: &str) -> io::Result<Self> {
        let folder = Path::new(ROOT).join(network);
        durable::create_directory(&folder, 0o700)?;
        Ok(Self { folder })
    }

    /// Notes that the parent of this process, an sshd, has accepted the certificate with a serial
    /// number. Unless a watcher runs, starts this program with `watcher` as its arguments.
    ///
    /// # Errors
    /// The system's. The session is then not watched.
    pub fn add_parent(&self, serial: u64, description: &str, watcher: &[String]) -> io::Result<()> {
        let Process { id, start_time } = Process::parent_sshd()?;
        let path = self.folder.join(format!("{id}-{start_time}-{serial}"));
        durable::write(&path, description.as_bytes(), 0o600)?;
        if self.lock()?.is_none() {
            return Ok(());
        }
        start_watcher(watcher)
    }

    /// Takes the watcher's lock, which ends with the file. `None` if another process has it.
    pub fn lock(&self) -> io::Result<Option<File>> {
        let folder = File::open(&self.folder)?;
        match folder.try_lock() {
            Ok(()) => Ok(Some(folder)),
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    }

    /// The open sessions. Forgets those that have ended.
    pub fn list(&self) -> io::Result<Vec<Session>> {
        let mut open = vec![];
        for entry in fs::read_dir(&self.folder)? {
            let path = entry?.path();
            let Some(process) = Process::in_name(&path) else {
                continue;
            };
            if process.runs()? {
                let description = fs::read_to_string(&path)?;
                open.push(Session {
                    description,
                    process,
                });
            } else {
                let _tried_again_next_time = fs::remove_file(&path);
            }
        }
        Ok(open)
    }
}

impl Session {
    /// Ends sshd's processes for this connection, which closes it.
    ///
    /// The one that holds the connection runs as the user, who could stop it. So it gets no
    /// signal that it could ignore.
    pub fn end(&self) {
        let id = self.process.id;
        let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children"));
        let children = children.unwrap_or_default();
        if !self.process.runs().unwrap_or(false) {
            return;
        }

        let children = children.split_whitespace().filter_map(|it| it.parse().ok());
        for child in children.filter(|it| is_sshd(*it)) {
            signal(child, Signal::KILL);
        }
        signal(id, Signal::TERM);
    }
}

/// Prefers a unit of systemd, which outlives that of a single connection, and restarts after a crash.
fn start_watcher(arguments: &[String]) -> io::Result<()> {
    let program = env::current_exe()?;
    let mut unit: Vec<OsString> = WATCHER_UNIT.iter().map(OsString::from).collect();
    unit.push(format!("--unit=hopmesh-ssh-{}", std::process::id()).into());
    unit.push(program.clone().into());
    unit.extend(arguments.iter().map(OsString::from));
    if subprocess::run_path(Path::new("systemd-run"), &unit).is_ok() {
        return Ok(());
    }

    // sshd waits for the end of our output, and signals its own group when a login times out.
    let mut command = Command::new(program);
    command.args(arguments).process_group(0);
    command.stdin(Stdio::null());
    command.stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().map(drop)
}

fn is_sshd(id: u32) -> bool {
    let name = fs::read_to_string(format!("/proc/{id}/comm"));
    name.is_ok_and(|name| name.starts_with("sshd"))
}

fn signal(id: u32, signal: Signal) {
    if let Some(id) = i32::try_from(id).ok().and_then(Pid::from_raw) {
        let _has_ended = kill_process(id, signal);
    }
}

impl Process {
    /// If the connection has ended meanwhile, init has adopted this process, and must not be taken
    /// for a session.
    fn parent_sshd() -> io::Result<Self> {
        let parent = Self::with_id(parent_id())?;
        if parent.id != 1 && is_sshd(parent.id) && parent.id == parent_id() {
            Ok(parent)
        } else {
            Err(io::Error::other("only sshd can run this command"))
        }
    }

    fn with_id(id: u32) -> io::Result<Self> {
        let status = fs::read(format!("/proc/{id}/stat"))?;
        let status = String::from_utf8_lossy(&status);
        let (_, fields) = status.rsplit_once(") ").unwrap_or_default();
        let start_time = fields.split(' ').nth(START_TIME_FIELD);
        let start_time = start_time.and_then(|it| it.parse().ok());
        Ok(Self {
            id,
            start_time: start_time.ok_or(io::ErrorKind::InvalidData)?,
        })
    }

    fn in_name(path: &Path) -> Option<Self> {
        let mut numbers = path.file_name()?.to_str()?.split('-');
        Some(Self {
            id: numbers.next()?.parse().ok()?,
            start_time: numbers.next()?.parse().ok()?,
        })
    }

    fn runs(self) -> io::Result<bool> {
        match Self::with_id(self.id) {
            Ok(process) => Ok(process == self),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }
}
