//! A child process that runs this program again for untrusted work, and the limits that the child sets for itself.

use std::io;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};

/// A command that runs this program. It still works after an upgrade has replaced the program's file.
#[must_use]
pub fn this_program() -> tokio::process::Command {
    tokio::process::Command::new("/proc/self/exe")
}

/// Lets this process allocate at most `bytes`, and end without a core file if it needs more.
///
/// # Errors
/// The system's, with the name of the limit.
pub fn limit_memory(bytes: u64) -> io::Result<()> {
    limit(Resource::Core, 0)?;
    limit(Resource::Data, bytes)
}

/// Ends this process after it has used `seconds` of further CPU time. The kernel counts whole seconds, so the time that
/// is already used is rounded up.
///
/// # Errors
/// The system's, with the name of the limit.
pub fn limit_further_cpu(seconds: u64) -> io::Result<()> {
    let used_s = clock_gettime(ClockId::ProcessCPUTime).tv_sec.unsigned_abs() + 1;
    limit(Resource::Cpu, used_s + seconds)
}

fn limit(resource: Resource, value: u64) -> io::Result<()> {
    let limit = Rlimit { current: Some(value), ..getrlimit(resource) };
    setrlimit(resource, limit)
        .map_err(|error| io::Error::other(format!("cannot limit {resource:?}: {error}")))
}
