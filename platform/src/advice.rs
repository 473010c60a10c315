//! The words with which messages refer to privileges and commands of this system.

use std::path::Path;

/// The most privileged user.
pub const ROOT: &str = if cfg!(windows) {
    "an administrator"
} else {
    "root"
};

/// Advice for running a command with that user's privileges.
pub const PRIVILEGES: &str = if cfg!(windows) { ROOT } else { "sudo" };

/// How to run a program with that user's privileges. It follows words such as "run it".
pub const WITH_PRIVILEGES: &str = if cfg!(windows) {
    "as an administrator"
} else {
    "with sudo"
};

/// The advice to repeat a command with those privileges.
pub const USE_PRIVILEGES: &str = if cfg!(windows) {
    "run it as an administrator"
} else {
    "use sudo"
};

/// The advice for a user who may not control a node.
pub const BECOME_OPERATOR: &str = if cfg!(windows) {
    USE_PRIVILEGES
} else {
    "use sudo, or join the group hopmesh"
};

/// The start of a command line that needs privileges. On Windows, the whole console has them.
pub const SUDO: &str = if cfg!(windows) { "" } else { "sudo " };

/// The command that changes the owner of a file.
pub const CHANGE_OWNER: &str = if cfg!(windows) {
    "icacls /setowner"
} else {
    "chown"
};

/// The end of a message about an unexpected error of a disk.
pub const SEE_KERNEL_LOG: &str = if cfg!(windows) {
    ""
} else {
    "; check `dmesg` for the reason"
};

/// The environment variable that names the directory of a user's state.
pub const STATE_VARIABLE: &str = if cfg!(windows) {
    "LOCALAPPDATA"
} else {
    "XDG_STATE_HOME"
};

/// A command that needs privileges, in backquotes. It follows the word "run".
#[must_use]
pub fn privileged(command: &str) -> String {
    if cfg!(windows) {
        format!("`{command}` {WITH_PRIVILEGES}")
    } else {
        format!("`{SUDO}{command}`")
    }
}

/// The advice to give `path` these permission bits, so that other users have no access.
#[must_use]
pub fn restrict_access(path: &Path, mode: u32) -> String {
    let path = path.display();
    if cfg!(windows) {
        format!("remove their access with `icacls {path}`")
    } else {
        format!("run `chmod {mode:o} {path}`")
    }
}
