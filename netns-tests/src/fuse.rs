//! A file of a FUSE file system that never lets a process close it.

use std::path::Path;

use crate::{Machine, Process};

/// Passes such a file to a socket in the machine's state folder, as `nobody`. The process prints
/// `sent` after that, and `held` when another process tries to close the file.
#[must_use]
pub fn pass_unclosable_file(machine: &Machine, socket: &Path) -> Process {
    machine.shell(&format!("chmod o+x {}", machine.state_dir().display()));
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/fuse.py");
    let socket = socket.to_string_lossy();
    // The script drops root, and a Python in PATH may be in root's home.
    let python = "/usr/bin/python3";
    machine.start(&["unshare", "--mount", python, script, "/mnt", &socket])
}
