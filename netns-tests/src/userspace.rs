//! Nodes without a TUN device, which run as the user `nobody`.

use std::fs;
use std::os::unix::fs::chown;

use crate::{Done, Machine, Up, as_nobody};

/// The IDs of Debian's user `nobody` and of its group.
const NOBODY: u32 = 65534;

impl Machine {
    /// Runs all later `hopmesh` commands as `nobody`, who gets the state directory.
    ///
    /// # Panics
    /// If the directory cannot be created.
    pub fn become_nobody(&self) {
        fs::create_dir_all(self.state_dir()).expect("the test's folder must be writable");
        chown(self.state_dir(), Some(NOBODY), Some(NOBODY)).expect("the tests run as root");
        self.install(&as_nobody().map(str::to_owned), &self.public_binary());
    }

    /// Like [`Machine::up`], with `--userspace` and as `nobody`.
    pub fn up_userspace(&self) -> Up {
        self.become_nobody();
        self.run_node(&["up", "--userspace", "--machine-name", &self.name])
    }

    /// Like [`Machine::join`], with `--userspace` and as `nobody`.
    pub fn join_userspace(&self, invite: &str) -> Up {
        self.become_nobody();
        self.run_node(&["join", invite, "--userspace", "--machine-name", &self.name])
    }

    /// Runs any command as `nobody`, and waits for its end.
    #[must_use]
    pub fn run_as_nobody(&self, words: &[&str]) -> Done {
        self.run(&[&as_nobody()[..], words].concat())
    }
}
