//! This process: its user, its limits and its priority, and the other programs of Hopmesh that it
//! runs.

use std::env::consts::EXE_SUFFIX;
use std::path::{Path, PathBuf};

pub use crate::system::process::*;

/// Maximum length of a DNS label in bytes (RFC 1035).
const LABEL_LENGTH_MAX: usize = 63;

/// The machine's name as a DNS label in lower case, as a default for the node's name. `None` if the
/// machine has no meaningful name.
#[must_use]
pub fn hostname() -> Option<String> {
    label(&machine_name()?)
}

/// The first label of `hostname`. Characters other than letters and digits become hyphens.
fn label(hostname: &str) -> Option<String> {
    let first = hostname.trim().split('.').next()?;
    let mapped: String = first
        .chars()
        .map(|c| {
            if c.is_ascii_alphanumeric() {
                c.to_ascii_lowercase()
            } else {
                '-'
            }
        })
        .take(LABEL_LENGTH_MAX)
        .collect();
    let label = mapped.trim_matches('-');
    (!label.is_empty() && label != "localhost" && label != "none").then(|| label.to_owned())
}

/// The path of the daemon that belongs to the command `hopmesh` at this path.
#[must_use]
pub fn daemon_beside(command: &Path) -> PathBuf {
    command.with_file_name(format!("hopmeshd{EXE_SUFFIX}"))
}

/// Closes standard output, so that its reader sees the end. Afterwards, this process must neither
/// print nor open a file.
#[expect(unsafe_code, reason = "the standard library never closes it")]
pub fn close_stdout() {
    let stdout = std::io::stdout().lock();
    // SAFETY: no value owns standard output, and the lock, which is never released, keeps other
    // threads from it.
    #[cfg(unix)]
    drop(unsafe {
        <std::fs::File as std::os::fd::FromRawFd>::from_raw_fd(std::os::fd::AsRawFd::as_raw_fd(
            &stdout,
        ))
    });
    // SAFETY: as above.
    #[cfg(windows)]
    drop(unsafe {
        use std::os::windows::io::{AsRawHandle, FromRawHandle};
        std::fs::File::from_raw_handle(stdout.as_raw_handle())
    });
    std::mem::forget(stdout);
}

#[cfg(test)]
mod tests {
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
            assert_eq!(
                label(hostname).as_deref(),
                expected,
                "wrong label for {hostname:?}"
            );
        }
    }

    #[test]
    fn a_label_is_cut_to_63_bytes() {
        assert_eq!(label(&"a".repeat(200)).map(|l| l.len()), Some(63));
        assert_eq!(
            label(&format!("{}-b", "a".repeat(62))).map(|l| l.len()),
            Some(62)
        );
    }
}
