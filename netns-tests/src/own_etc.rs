//! A separate `/etc` and `/run` for a machine: a plain resolv.conf that no service manages.

use std::fs;
use std::path::PathBuf;

use crate::Machine;

/// Runs its arguments with the folder `$0` as `/etc` and an empty `/run`.
const SCRIPT: &str = r#"mount --bind "$0" /etc && mount -t tmpfs none /run && exec "$@""#;

/// The folder that programs under [`OwnEtc::wrap`] see as `/etc`.
pub struct OwnEtc(PathBuf);

impl OwnEtc {
    /// Creates an `/etc` with this resolv.conf and the host's nsswitch.conf and users. From now on,
    /// the machine's daemons may change resolver settings, so they must be launched under
    /// [`OwnEtc::wrap`].
    ///
    /// # Panics
    /// If it cannot be created.
    #[must_use]
    pub fn new(machine: &Machine, resolv_conf: &str) -> Self {
        let folder = machine.folder().join("etc");
        fs::create_dir(&folder).expect("the test's folder must be writable");
        fs::write(folder.join("resolv.conf"), resolv_conf)
            .expect("the test's folder must be writable");
        for file in ["nsswitch.conf", "passwd"] {
            fs::copy(format!("/etc/{file}"), folder.join(file)).expect("every Debian has one");
        }
        machine.configure_resolver("");
        Self(folder)
    }

    /// The command prefix that runs its arguments with this `/etc`.
    ///
    /// # Panics
    /// If the path of the temporary folder is not valid UTF-8.
    #[must_use]
    pub fn wrap(&self) -> [&str; 7] {
        let folder = self.0.to_str().expect("the path must be UTF-8");
        [
            "unshare",
            "--mount",
            "--propagation=private",
            "sh",
            "-c",
            SCRIPT,
            folder,
        ]
    }

    /// The current content of resolv.conf.
    ///
    /// # Panics
    /// If the file is missing.
    #[must_use]
    pub fn resolv_conf(&self) -> String {
        fs::read_to_string(self.0.join("resolv.conf")).expect("the file must be readable")
    }
}
