//! The folders of the machine's nodes, in `%ProgramData%\hopmesh`.
//!
//! Any user can create a folder in `%ProgramData%`, and could put a configuration or a link there
//! before Hopmesh is installed. So the daemon checks the folder before it reads anything in it.

use std::path::{Path, PathBuf};
use std::{env, io};

use windows_registry::LOCAL_MACHINE;

use super::accounts::OWN;
use super::security::{Descriptor, WRITE, reserved};

/// The registry key that names `%ProgramData%`. The variable may differ between a command and the
/// service.
const SHELL_FOLDERS: &str = r"SOFTWARE\Microsoft\Windows\CurrentVersion\Explorer\Shell Folders";

/// None, because programs have no users of their own here.
pub(crate) const CALLER_FOLDERS: &[&str] = &[];

/// The folder that contains the others.
pub(super) fn root() -> PathBuf {
    let shared = LOCAL_MACHINE
        .open(SHELL_FOLDERS)
        .and_then(|key| key.get_string("Common AppData"));
    Path::new(shared.as_deref().unwrap_or(r"C:\ProgramData")).join("hopmesh")
}

/// Contains one state directory per network.
pub(crate) fn state_root() -> PathBuf {
    root().join("state")
}

/// Contains one configuration file per network. Only an administrator's daemon can make the
/// machine's folder safe, so other users have their own.
pub(crate) fn config_root() -> PathBuf {
    match env::var_os("LOCALAPPDATA") {
        Some(own) if !OWN.is_administrator => Path::new(&own).join("hopmesh"),
        Some(_) | None => machine_config_root(),
    }
}

/// The [`config_root`] of administrators. All users may read it.
pub(crate) fn machine_config_root() -> PathBuf {
    root().join("config")
}

/// Does not exist: the paths of control sockets only give their pipes a name.
pub(crate) fn run_root() -> PathBuf {
    root().join("run")
}

/// The log of the service of a network.
pub(super) fn log(network: &str) -> PathBuf {
    root().join("logs").join(format!("{network}.log"))
}

/// Creates the folders so that only administrators can change them, or checks that this is so.
/// Returns their paths.
pub(crate) fn secure() -> io::Result<[PathBuf; 3]> {
    let logs = root().join("logs");
    secure_one(&root(), &Descriptor::public()?)?;
    secure_one(&state_root(), &Descriptor::public()?)?;
    secure_one(&config_root(), &Descriptor::public()?)?;
    secure_one(&logs, &Descriptor::private()?)?;
    Ok([state_root(), config_root(), logs])
}

fn secure_one(path: &Path, security: &Descriptor) -> io::Result<()> {
    let shown = path.display();
    match security.create_directory(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        created => {
            return created
                .map_err(|error| io::Error::other(format!("cannot create {shown}: {error}")));
        }
    }
    if matches!(reserved(path, WRITE), Ok(Some(kind)) if kind.is_dir()) {
        return Ok(());
    }
    let advice = "move it away, and Hopmesh creates a safe one";
    Err(io::Error::other(format!(
        "{shown} can be changed by other users than administrators: {advice}"
    )))
}
