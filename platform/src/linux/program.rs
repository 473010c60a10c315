//! Finds and runs the other programs of Hopmesh: the daemon and the add-ons.

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use rustix::process::{Signal, set_parent_process_death_signal};

use super::systemd::AFTER_SERVICE;

/// Packages install programs here that should not be on the PATH.
pub const LIBEXEC: &str = "/usr/libexec/hopmesh";

/// The path of the daemon that belongs to the command `hopmesh` at this path.
#[must_use]
pub fn daemon_beside(command: &Path) -> PathBuf {
    command.with_file_name("hopmeshd")
}

/// Whether there is an executable file at `path`.
#[must_use]
pub fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
}

/// Replaces this process with `program`, which keeps its ID, environment and inherited descriptors. Returns only if the
/// program cannot be run.
#[must_use]
pub fn replace_process(program: &Path, arguments: &[OsString]) -> io::Error {
    Command::new(program).args(arguments).exec()
}

/// Runs `program` for a part of this process's work, without a time limit, and collects its standard output. It shares
/// standard input and standard error with this process, and gets SIGTERM if this process ends first.
///
/// # Errors
/// If the program cannot be run.
#[expect(unsafe_code, reason = "only the child can ask for a signal at the end of its parent")]
pub fn delegate(program: &Path, arguments: &[OsString]) -> io::Result<Output> {
    let mut command = Command::new(program);
    // The variable describes how systemd has started this process, and not the child.
    command.args(arguments).env_remove(AFTER_SERVICE).stdin(Stdio::inherit()).stderr(Stdio::inherit());
    // SAFETY: the closure makes one system call. It neither allocates nor locks, so it may run between fork and exec.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::TERM))?)) };
    command.output()
}
