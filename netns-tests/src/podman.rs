//! Podman on a machine, with storage and networks of its own.

use std::fs;
use std::process::Command;

use crate::{Done, Machine};

/// The default limits exceed those that a sandbox may raise. Unlike crun, runc works with both
/// versions of cgroups mounted.
const SETTINGS: &str = r#"[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
http_proxy = false
pids_limit = 0
[engine]
cgroup_manager = "cgroupfs"
runtime = "runc"
events_logger = "none"
tmp_dir = "FOLDER/t"
[network]
network_config_dir = "FOLDER/n"
"#;
const STORAGE: &str = r#"[storage]
driver = "vfs"
graphroot = "FOLDER/g"
runroot = "FOLDER/r"
"#;

/// Podman on a machine. Dropping it removes its pods and containers.
pub struct Podman<'a>(&'a Machine);

impl<'a> Podman<'a> {
    /// Configures podman in the machine's folder.
    ///
    /// # Panics
    /// If that is not writable.
    #[must_use]
    pub fn new(machine: &'a Machine) -> Self {
        let folder = machine.folder();
        for (name, text) in [("containers.conf", SETTINGS), ("storage.conf", STORAGE)] {
            let text = text.replace("FOLDER", &folder.display().to_string());
            fs::write(folder.join(name), text).expect("the test's folder must be writable");
        }
        Self(machine)
    }

    /// Runs a line of shell in the machine's folder and network, in which `podman` is this one.
    ///
    /// # Panics
    /// If there is no shell.
    #[must_use]
    pub fn shell(&self, line: &str) -> Done {
        let folder = self.0.folder();
        let mut command = Command::new("timeout");
        command.args(["180", "sh", "-ec", line]).current_dir(folder);
        command.env("CONTAINERS_CONF", folder.join("containers.conf"));
        command.env("CONTAINERS_STORAGE_CONF", folder.join("storage.conf"));
        // `ip netns exec` would hide the cgroups from podman.
        let output = self
            .0
            .enter(|| command.output())
            .expect("the shell must start");
        let [stdout, stderr] =
            [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into());
        Done {
            what: line.to_owned(),
            code: output.status.code(),
            stdout,
            stderr,
        }
    }
}

impl Drop for Podman<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = self.shell(
                "podman ps --all; for id in $(podman ps --all --quiet); do podman logs $id; done",
            );
            eprintln!("{}{}", logs.stdout, logs.stderr);
        }
        // Removing fails if containers depend on each other, or restart meanwhile.
        for command in [
            "stop --all",
            "pod rm --all --force",
            "rm --all --force --depend",
        ] {
            let _may_have_none = self.shell(&format!("podman {command} --time 0"));
        }
    }
}
