//! Standard error as the systemd journal, which reads the level from a prefix of each line
//! (sd-daemon(3)).

use std::{env, io};

use rustix::fs::fstat;
use tracing::Level;

/// systemd sets this variable to the device and inode of the journal, as `DEVICE:INODE`.
const JOURNAL: &str = "JOURNAL_STREAM";

/// Whether standard error is the journal. The variable alone does not prove it, because child
/// processes with other outputs inherit it.
#[must_use]
pub fn is_stderr() -> bool {
    let Ok(file) = fstat(io::stderr()) else {
        return false;
    };
    names(env::var(JOURNAL).ok().as_deref(), file.st_dev, file.st_ino)
}

/// The level as a prefix. The journal has no trace level.
#[must_use]
pub fn prefix(level: Level) -> &'static str {
    match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        Level::DEBUG | Level::TRACE => "<7>",
    }
}

/// The prefix of an error on standard error. Empty unless that is the journal.
#[must_use]
pub fn error_prefix() -> &'static str {
    if is_stderr() {
        prefix(Level::ERROR)
    } else {
        ""
    }
}

fn names(journal: Option<&str>, device: u64, inode: u64) -> bool {
    let Some((named_device, named_inode)) = journal.and_then(|journal| journal.split_once(':'))
    else {
        return false;
    };
    (named_device.parse(), named_inode.parse()) == (Ok(device), Ok(inode))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_journal_is_recognised_by_device_and_inode() {
        assert!(names(Some("9:1234"), 9, 1234));
        for other in [
            None,
            Some(""),
            Some("9"),
            Some("9:1235"),
            Some("8:1234"),
            Some("9:1234:5"),
        ] {
            assert!(!names(other, 9, 1234), "{other:?}");
        }
    }
}
