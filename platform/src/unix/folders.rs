//! The folders of the machine's nodes.

use std::path::PathBuf;

const IS_MACOS: bool = cfg!(target_os = "macos");
/// Contains one control socket per network. Emptied at boot.
pub(super) const RUN_ROOT: &str = if IS_MACOS {
    "/var/run/hopmesh"
} else {
    "/run/hopmesh"
};
/// See [`crate::paths::CALLER_FOLDERS`].
pub(crate) const CALLER_FOLDERS: &[&str] = &["/etc/hopmesh/callers", "/usr/lib/hopmesh/callers"];

/// Contains one state directory per network.
pub(crate) fn state_root() -> PathBuf {
    PathBuf::from(if IS_MACOS {
        "/var/db/hopmesh"
    } else {
        "/var/lib/hopmesh"
    })
}

/// Contains one configuration file per network.
pub(crate) fn config_root() -> PathBuf {
    "/etc/hopmesh".into()
}

/// See [`RUN_ROOT`].
pub(crate) fn run_root() -> PathBuf {
    RUN_ROOT.into()
}
