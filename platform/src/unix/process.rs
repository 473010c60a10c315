//! The parts of [`crate::process`] that POSIX defines.

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use rustix::process::{Resource, Rlimit, geteuid, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};

/// The number of descriptors that we want. Wires can use half of them.
const DESCRIPTORS: u64 = 16_384;

/// The machine's name, as its owner has set it.
pub(crate) fn machine_name() -> Option<String> {
    Some(
        rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned(),
    )
}

/// The effective user id of this process. 0 is root.
#[must_use]
pub fn effective_uid() -> u32 {
    geteuid().as_raw()
}

/// Hides a secret in this process's arguments and environment, which its children would inherit:
/// executes the program again in the same process without `variable`, with `-` instead of the
/// secret, and with the secret on standard input. Returns if there is nothing to hide. The secret
/// must be shorter than 4096 bytes, to fit into a pipe.
///
/// # Errors
/// Any system error that prevents the program from being executed again.
pub fn hide_secret(secret: Option<&str>, variable: &str) -> io::Result<()> {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let is_secret = |argument: &OsString| secret.is_some_and(|secret| argument == secret);
    if !arguments.iter().any(is_secret) && std::env::var_os(variable).is_none() {
        return Ok(());
    }

    let mut command = Command::new(std::env::current_exe()?);
    if let Some(secret) = secret {
        let (input, mut secret_goes_in) = io::pipe()?;
        secret_goes_in.write_all(secret.as_bytes())?;
        command.stdin(input);
    }

    let mut visible = arguments.into_iter().map(|argument| {
        if is_secret(&argument) {
            "-".into()
        } else {
            argument
        }
    });
    if let Some(name) = visible.next() {
        command.arg0(name);
    }
    Err(command.args(visible).env_remove(variable).exec())
}

/// Raises the limit of open descriptors, as far as permitted.
pub fn raise_descriptor_limit() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit
        .maximum
        .map_or(DESCRIPTORS, |maximum| maximum.min(DESCRIPTORS));
    if limit.current.is_some_and(|current| current < wanted) {
        // If this fails, the old limit remains.
        let _refused = setrlimit(
            Resource::Nofile,
            Rlimit {
                current: Some(wanted),
                ..limit
            },
        );
    }
}

/// Ends this process after it has used `seconds` of further CPU time. The kernel counts whole
/// seconds, so the time that is already used is rounded up.
///
/// # Errors
/// The system's, with the name of the limit.
pub fn limit_further_cpu(seconds: u64) -> io::Result<()> {
    let used_s = clock_gettime(ClockId::ProcessCPUTime).tv_sec.unsigned_abs() + 1;
    limit(Resource::Cpu, used_s + seconds)
}

pub(crate) fn limit(resource: Resource, value: u64) -> io::Result<()> {
    let limit = Rlimit {
        current: Some(value),
        ..getrlimit(resource)
    };
    setrlimit(resource, limit)
        .map_err(|error| io::Error::other(format!("cannot limit {resource:?}: {error}")))
}

/// Whether there is an executable file at `path`.
#[must_use]
pub fn is_executable(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
}

/// Replaces this process with `program`, which keeps its ID, environment and inherited descriptors.
/// Returns only if the program cannot be run.
#[must_use]
pub fn replace_process(program: &Path, arguments: &[OsString]) -> io::Error {
    Command::new(program).args(arguments).exec()
}
