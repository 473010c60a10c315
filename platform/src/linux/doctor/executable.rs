//! Finds out which executables the daemon and its service use.

use std::path::{Path, PathBuf};

use crate::linux::systemd::{self, Systemd};
use crate::linux::{inspect, subprocess};

/// The kernel appends this to the path of an executable that was deleted.
const DELETED: &str = " (deleted)";

/// Whether the executable of a process was replaced after it started. `false` if this user cannot see the process.
#[must_use]
pub fn is_replaced(pid: u32) -> bool {
    inspect::executable(pid).is_some_and(|path| path.to_string_lossy().ends_with(DELETED))
}

/// The executable that the service of `network` starts. `None` if the service is not installed.
#[must_use]
pub fn service_program(network: &str) -> Option<PathBuf> {
    let systemd = Systemd::at(Path::new("/"));
    if !systemd.has_booted() || !systemd.has_unit() {
        return None;
    }
    started(&subprocess::run("systemctl", &["show", "--property=ExecStart", &systemd::unit(network)]).ok()?)
}

/// Parses a line like `ExecStart={ path=/usr/bin/hopmeshd ; argv[]=… }`.
fn started(text: &str) -> Option<PathBuf> {
    let (path, _) = text.split_once("path=")?.1.split_once(" ;")?;
    Some(path.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_of_a_unit_is_parsed() {
        let shown = "ExecStart={ path=/usr/bin/hopmeshd ; argv[]=/usr/bin/hopmeshd up ; ignore_errors=no }\n";
        assert_eq!(started(shown), Some("/usr/bin/hopmeshd".into()));
        assert_eq!(started("ExecStart=\n"), None);
    }
}
