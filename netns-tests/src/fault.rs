//! Prefixes for commands, which run them under adverse conditions; see [`Machine::launch`].

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::binary::programs;
use crate::{DEADLINE, Done, Machine};

/// Runs a command as Debian's user `nobody`, without any privilege.
#[must_use]
pub fn as_nobody() -> [&'static str; 6] {
    [
        "setpriv",
        "--reuid",
        "65534",
        "--regid",
        "65534",
        "--clear-groups",
    ]
}

/// Runs a command in a separate mount namespace, after the shell command `mount`.
#[must_use]
pub fn with_mount(mount: &str) -> [String; 6] {
    let script = format!("{mount} && exec \"$@\"");
    ["unshare", "-m", "sh", "-c", &script, "sh"].map(str::to_owned)
}

/// Runs a command as if nftables were not installed. Changing `PATH` would not do: the daemon sets
/// its own.
#[must_use]
pub fn without_nftables() -> [&'static str; 6] {
    [
        "unshare",
        "-m",
        "sh",
        "-c",
        "mount -t tmpfs empty /usr/sbin && exec \"$@\"",
        "sh",
    ]
}

impl Machine {
    /// Runs `hopmesh` as Debian's user `nobody` with this state directory, and waits for its end.
    #[must_use]
    pub fn nobody_runs(&self, state_dir: &Path, args: &[&str]) -> Done {
        let binary = self.public_binary().display().to_string();
        let state_dir = state_dir.display().to_string();
        let command = [binary.as_str(), "--state-dir", &state_dir, "--json"];
        self.start(&[&as_nobody()[..], &command, args].concat())
            .done(DEADLINE)
    }

    /// A copy of the binary that all users may execute, with the daemon beside it.
    ///
    /// # Panics
    /// If it cannot be copied.
    #[must_use]
    pub fn public_binary(&self) -> PathBuf {
        // A separate process copies the files. If this process had one open for writing, a child
        // that another test starts at that moment would inherit the descriptor, and the kernel
        // refuses to execute files that are open for writing.
        let mut install = Command::new("install");
        let copied = install
            .args(programs())
            .arg(self.folder())
            .status()
            .expect("every machine has install");
        assert!(
            copied.success(),
            "the lab's folder has room for the binaries"
        );
        self.folder().join("hopmesh")
    }
}
