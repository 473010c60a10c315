//! This process: its user, its limits and its priority, and the other programs of Hopmesh that it runs.

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use nix::libc::{
    SCHED_OTHER, SCHED_RESET_ON_FORK, SCHED_RR, SYS_sched_getscheduler, SYS_sched_setscheduler, c_int,
    syscall,
};
use rustix::process::{DumpableBehavior, Resource, Rlimit, Signal};
use rustix::process::{
    geteuid, getrlimit, set_dumpable_behavior, set_parent_process_death_signal, setrlimit,
};
use rustix::time::{ClockId, clock_gettime};

use super::systemd::AFTER_SERVICE;

/// Packages install programs here that should not be on the PATH.
pub const LIBEXEC: &str = "/usr/libexec/hopmesh";
/// The file that contains the machine's name.
const HOSTNAME: &str = "/proc/sys/kernel/hostname";
/// The files that describe the distribution, in order of precedence: see os-release(5).
const OS_RELEASE: [&str; 2] = ["/etc/os-release", "/usr/lib/os-release"];
/// The number of descriptors that we want. Wires can use half of them.
const DESCRIPTORS: u64 = 16_384;
/// Maximum length of a DNS label in bytes (RFC 1035).
const LABEL_LENGTH_MAX: usize = 63;

/// The machine's name as a DNS label in lower case, as a default for the node's name. `None` if the machine has no
/// meaningful name.
#[must_use]
pub fn hostname() -> Option<String> {
    label(&std::fs::read_to_string(HOSTNAME).ok()?)
}

/// The first label of `hostname`. Characters other than letters and digits become hyphens.
fn label(hostname: &str) -> Option<String> {
    let first = hostname.trim().split('.').next()?;
    let mapped: String = first
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' })
        .take(LABEL_LENGTH_MAX)
        .collect();
    let label = mapped.trim_matches('-');
    (!label.is_empty() && label != "localhost" && label != "none").then(|| label.to_owned())
}

/// The operating system and its release, short enough for a table: `Debian 12`.
#[must_use]
pub fn system_name() -> String {
    let text = OS_RELEASE.iter().find_map(|path| std::fs::read_to_string(path).ok());
    distribution(&text.unwrap_or_default())
}

fn distribution(os_release: &str) -> String {
    let value = |key: &str| {
        let value = os_release.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        value.map(|value| value.trim().trim_matches(['"', '\'']))
    };
    let name = value("NAME").unwrap_or("Linux").trim_end_matches(" GNU/Linux").trim_end_matches(" Linux");
    value("VERSION_ID").map_or_else(|| name.to_owned(), |version| format!("{name} {version}"))
}

/// The effective user id of this process. 0 is root.
#[must_use]
pub fn effective_uid() -> u32 {
    geteuid().as_raw()
}

/// Hides a secret in this process's arguments and environment, which its children would inherit: executes the program
/// again in the same process without `variable`, with `-` instead of the secret, and with the secret on standard input.
/// Returns if there is nothing to hide. The secret must be shorter than 4096 bytes, to fit into a pipe.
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
    let mut visible =
        arguments.into_iter().map(|argument| if is_secret(&argument) { "-".into() } else { argument });
    if let Some(name) = visible.next() {
        command.arg0(name);
    }
    Err(command.args(visible).env_remove(variable).exec())
}

/// Keeps the keys in memory out of core files, and prevents other processes of the same user from attaching to this
/// one. Must be called before the first key is created or read.
///
/// # Errors
/// Any error of the kernel.
pub fn protect_memory() -> io::Result<()> {
    set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;
    Ok(())
}

/// Raises the limit of open descriptors, as far as permitted.
pub fn raise_descriptor_limit() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.map_or(DESCRIPTORS, |maximum| maximum.min(DESCRIPTORS));
    if limit.current.is_some_and(|current| current < wanted) {
        // If this fails, the old limit remains.
        let _refused = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit });
    }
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

/// Gives the calling thread the lowest real-time priority, or the normal one (sched(7)). Its children do not inherit it.
///
/// Nothing changes if the administrator has chosen another policy. Returns false if the kernel refuses, for example
/// because the thread has neither `CAP_SYS_NICE` nor an `RLIMIT_RTPRIO`.
#[expect(unsafe_code, reason = "neither rustix nor nix wraps these calls, and musl's wrappers always fail")]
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

/// A command that runs this program. It still works after an upgrade has replaced the program's file.
#[must_use]
pub fn this_program() -> tokio::process::Command {
    tokio::process::Command::new("/proc/self/exe")
}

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

#[cfg(test)]
mod tests {
    use rustix::process::dumpable_behavior;

    use super::*;

    #[test]
    fn a_distribution_has_a_short_name() {
        for (os_release, expected) in [
            ("PRETTY_NAME=\"x\"\nNAME=\"Debian GNU/Linux\"\nVERSION_ID=\"12\"\n", "Debian 12"),
            ("NAME='Arch Linux'\n", "Arch"),
            ("", "Linux"),
        ] {
            assert_eq!(distribution(os_release), expected);
        }
    }

    #[test]
    fn a_hostname_becomes_a_label() {
        for (hostname, expected) in [
            ("Laptop\n", Some("laptop")),
            ("web-1.example.org\n", Some("web-1")),
            ("Zoë's_Mac", Some("zo--s-mac")),
            ("-edge-", Some("edge")),
            ("(none)", None),
            ("localhost.localdomain", None),
            ("", None),
            (".", None),
            ("___", None),
        ] {
            assert_eq!(label(hostname).as_deref(), expected, "wrong label for {hostname:?}");
        }
    }

    #[test]
    fn a_label_is_cut_to_63_bytes() {
        assert_eq!(label(&"a".repeat(200)).map(|l| l.len()), Some(63));
        assert_eq!(label(&format!("{}-b", "a".repeat(62))).map(|l| l.len()), Some(62));
    }

    #[test]
    fn reads_the_hostname_of_this_machine() {
        let raw = std::fs::read_to_string(HOSTNAME).unwrap();
        assert_eq!(hostname(), label(&raw));
    }

    #[test]
    fn memory_stays_out_of_core_files() {
        protect_memory().unwrap();
        assert_eq!(dumpable_behavior().unwrap(), DumpableBehavior::NotDumpable);
        assert_eq!(getrlimit(Resource::Core).current, Some(0));
    }
}
