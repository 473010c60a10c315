//! The daemon's own process and machine: host name, user, memory protection and descriptor limit.

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::{
    DumpableBehavior, Resource, Rlimit, geteuid, getrlimit, set_dumpable_behavior, setrlimit,
};

/// The file that contains the machine's name.
const HOSTNAME: &str = "/proc/sys/kernel/hostname";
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

/// The effective user id of this process. 0 is root.
#[must_use]
pub fn effective_uid() -> u32 {
    geteuid().as_raw()
}

/// Hides a secret in this process's arguments: executes the program again in the same process, with `-` instead of
/// the secret and the secret on standard input. Returns if no argument is the secret. The secret must be shorter than
/// 4096 bytes, to fit into a pipe.
///
/// # Errors
/// Any system error that prevents the program from being executed again.
pub fn move_argument_to_stdin(secret: &str) -> io::Result<()> {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    if !arguments.iter().any(|argument| argument == secret) {
        return Ok(());
    }
    let (input, mut secret_goes_in) = io::pipe()?;
    secret_goes_in.write_all(secret.as_bytes())?;
    drop(secret_goes_in);
    let mut visible =
        arguments.into_iter().map(|argument| if argument == secret { "-".into() } else { argument });
    let mut command = Command::new(std::env::current_exe()?);
    if let Some(name) = visible.next() {
        command.arg0(name);
    }
    Err(command.args(visible).stdin(input).exec())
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

#[cfg(test)]
mod tests {
    use rustix::process::dumpable_behavior;

    use super::*;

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
