//! The parts of [`crate::process`] that need `/proc`, prctl or Linux's scheduler.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use nix::libc::{
    SCHED_OTHER, SCHED_RESET_ON_FORK, SCHED_RR, SYS_sched_getscheduler, SYS_sched_setscheduler,
    c_int, syscall,
};
use rustix::process::{DumpableBehavior, Resource, Rlimit, Signal};
use rustix::process::{set_dumpable_behavior, set_parent_process_death_signal, setrlimit};

use super::systemd::AFTER_SERVICE;
pub use crate::unix::process::*;

/// Packages install programs here that should not be on the PATH.
pub const LIBEXEC: &str = "/usr/libexec/hopmesh";
/// The files that describe the distribution, in order of precedence: see os-release(5).
const OS_RELEASE: [&str; 2] = ["/etc/os-release", "/usr/lib/os-release"];

/// The operating system and its release, short enough for a table: `Debian 12`.
#[must_use]
pub fn system_name() -> String {
    let text = OS_RELEASE
        .iter()
        .find_map(|path| std::fs::read_to_string(path).ok());
    distribution(&text.unwrap_or_default())
}

fn distribution(os_release: &str) -> String {
    let value = |key: &str| {
        let value = os_release
            .lines()
            .find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        value.map(|value| value.trim().trim_matches(['"', '\'']))
    };
    let name = value("NAME")
        .unwrap_or("Linux")
        .trim_end_matches(" GNU/Linux")
        .trim_end_matches(" Linux");
    value("VERSION_ID").map_or_else(|| name.to_owned(), |version| format!("{name} {version}"))
}

/// Keeps the keys in memory out of core files, and prevents other processes of the same user from
/// attaching to this one. Must be called before the first key is created or read.
///
/// # Errors
/// Any error of the kernel.
pub fn protect_memory() -> io::Result<()> {
    set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    setrlimit(
        Resource::Core,
        Rlimit {
            current: Some(0),
            maximum: Some(0),
        },
    )?;
    Ok(())
}

/// Lets this process allocate at most `bytes`, and end without a core file if it needs more.
///
/// # Errors
/// The system's, with the name of the limit.
pub fn limit_memory(bytes: u64) -> io::Result<()> {
    limit(Resource::Core, 0)?;
    limit(Resource::Data, bytes)
}

/// Gives the calling thread the lowest real-time priority, or the normal one (sched(7)). Its
/// children do not inherit it.
///
/// Nothing changes if the administrator has chosen another policy. Returns false if the kernel
/// refuses, for example because the thread has neither `CAP_SYS_NICE` nor an `RLIMIT_RTPRIO`.
#[expect(
    unsafe_code,
    reason = "neither rustix nor nix wraps these calls, and musl's wrappers always fail"
)]
#[must_use]
pub fn set_realtime(is_realtime: bool) -> bool {
    let [normal, realtime] = [SCHED_OTHER, SCHED_RR].map(|policy| policy | SCHED_RESET_ON_FORK);
    let policy = if is_realtime { realtime } else { normal };
    // The kernel's `sched_param` has only this field.
    let priority = c_int::from(is_realtime);
    // SAFETY: the calls only read `priority`, which outlives them.
    unsafe {
        ![SCHED_OTHER, normal, realtime].contains(&(syscall(SYS_sched_getscheduler, 0) as c_int))
            || syscall(SYS_sched_setscheduler, 0, policy, &raw const priority) == 0
    }
}

/// Returns freed memory to the kernel. By itself, glibc returns only the end of its heap.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "neither rustix nor nix wraps this call")]
pub fn release_free_memory() {
    // SAFETY: the call has no preconditions, and takes the allocator's locks itself.
    unsafe { nix::libc::malloc_trim(0) };
}

/// Does nothing: musl returns freed memory by itself.
#[cfg(not(target_env = "gnu"))]
pub fn release_free_memory() {}

/// A command that runs this program. It still works after an upgrade has replaced the program's
/// file.
#[must_use]
pub fn this_program() -> tokio::process::Command {
    tokio::process::Command::new("/proc/self/exe")
}

/// Runs `program` for a part of this process's work, without a time limit, and collects its
/// standard output. It shares standard input and standard error with this process, and gets SIGTERM
/// if this process ends first.
///
/// # Errors
/// If the program cannot be run.
#[expect(
    unsafe_code,
    reason = "only the child can ask for a signal at the end of its parent"
)]
pub fn delegate(program: &Path, arguments: &[OsString]) -> io::Result<Output> {
    let mut command = Command::new(program);
    // The variable describes how systemd has started this process, and not the child.
    command
        .args(arguments)
        .env_remove(AFTER_SERVICE)
        .stdin(Stdio::inherit())
        .stderr(Stdio::inherit());
    // SAFETY: the closure makes one system call. It neither allocates nor locks, so it may run
    // between fork and exec.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::TERM))?)) };
    command.output()
}

#[cfg(test)]
mod tests {
    use rustix::process::{dumpable_behavior, getrlimit};

    use super::*;

    #[test]
    fn a_distribution_has_a_short_name() {
        for (os_release, expected) in [
            (
                "PRETTY_NAME=\"x\"\nNAME=\"Debian GNU/Linux\"\nVERSION_ID=\"12\"\n",
                "Debian 12",
            ),
            ("NAME='Arch Linux'\n", "Arch"),
            ("", "Linux"),
        ] {
            assert_eq!(distribution(os_release), expected);
        }
    }

    #[test]
    fn reads_the_hostname_of_this_machine() {
        let raw = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
        assert_eq!(machine_name().as_deref(), Some(raw.trim()));
    }

    #[test]
    fn memory_stays_out_of_core_files() {
        protect_memory().unwrap();
        assert_eq!(dumpable_behavior().unwrap(), DumpableBehavior::NotDumpable);
        assert_eq!(getrlimit(Resource::Core).current, Some(0));
    }
}
