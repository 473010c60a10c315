//! `hopmesh service install` and `uninstall`: install the files of the package for binaries that were built from source.
//!
//! The first line of each file marks it as ours. Must never: replace or remove a file without this mark.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::durable;

use super::{Systemd, SystemdError, UNIT, UNIT_FOLDERS};
use crate::linux::program::daemon_beside;

/// Ends the first line of each installed file.
const MARK: &str = "Installed by `hopmesh service install`; `hopmesh service uninstall` removes it.";
/// Unit directories of packages. We never change files there.
const PACKAGED: [&str; 2] = [UNIT_FOLDERS[2], UNIT_FOLDERS[3]];
/// The programs in the packaged units, as the first word of a setting. [`install`] replaces their paths.
const PACKAGED_COMMAND: &str = "=/usr/bin/hopmesh ";
const PACKAGED_DAEMON: &str = "=/usr/bin/hopmeshd ";
/// Permission bits that let other users write.
const WRITABLE_BY_OTHERS: u32 = 0o022;
/// Permission bit that lets all users enter a directory or execute a file.
const EXECUTABLE_BY_OTHERS: u32 = 0o001;
/// The units that turn on the kill switch at boot, on machines that use an exit.
const KILL_SWITCHES: &str = "hopmesh-killswitch@*.service";
/// The socket through which nodes change the host's resolver. It is stopped last, because nodes restore the resolver
/// through it when they stop.
const RESOLVER_SOCKET: &str = "hopmesh-resolver.socket";
/// Directories that are hidden from the unit.
const HIDDEN: [&str; 3] = ["/home", "/root", "/run/user"];

const SYSUSERS: &str = "etc/sysusers.d/hopmesh.conf";
const TMPFILES: &str = "etc/tmpfiles.d/hopmesh.conf";

/// A file to install: its path below the root, its content, and the characters that start a comment in it.
struct File {
    path: &'static str,
    text: &'static str,
    comment: &'static str,
}

const FILES: [File; 7] = [
    File {
        path: "etc/systemd/system/hopmesh@.service",
        text: include_str!("../../../../systemd/hopmesh@.service"),
        comment: "#",
    },
    File {
        path: "etc/systemd/system/hopmesh-killswitch@.service",
        text: include_str!("../../../../systemd/hopmesh-killswitch@.service"),
        comment: "#",
    },
    File {
        path: "etc/systemd/system/hopmesh-resolver.socket",
        text: include_str!("../../../../systemd/hopmesh-resolver.socket"),
        comment: "#",
    },
    File {
        path: "etc/systemd/system/hopmesh-resolver@.service",
        text: include_str!("../../../../systemd/hopmesh-resolver@.service"),
        comment: "#",
    },
    File { path: SYSUSERS, text: include_str!("../../../../systemd/sysusers.d/hopmesh.conf"), comment: "#" },
    File { path: TMPFILES, text: include_str!("../../../../systemd/tmpfiles.d/hopmesh.conf"), comment: "#" },
    File {
        path: "etc/polkit-1/rules.d/50-hopmesh.rules",
        text: include_str!("../../../../systemd/polkit/50-hopmesh.rules"),
        comment: "//",
    },
];

/// Why the service was not installed or removed.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// A package has installed the service.
    #[error("{} exists: a package installed the service, so use the package manager", .0.display())]
    Packaged(PathBuf),
    /// A file with the same path exists that we did not install.
    #[error("{} exists, but was not created by `hopmesh service install`: move it away", .0.display())]
    Foreign(PathBuf),
    /// The service is not installed.
    #[error("the service is not installed")]
    NotInstalled,
    /// The unit could not run the binary, or users other than root could replace it.
    #[error(
        "{} {what}: copy both programs with `sudo install {} {} /usr/local/bin/`, then run `sudo /usr/local/bin/hopmesh service install`",
        place.display(), binary.with_file_name("hopmesh").display(), daemon_beside(binary).display()
    )]
    Binary {
        /// The binary.
        binary: PathBuf,
        /// The binary or a parent directory that causes the problem.
        place: PathBuf,
        /// The problem.
        what: &'static str,
    },
    /// A file cannot be read, written or removed.
    #[error("cannot use {}: {source}; run the command with sudo", path.display())]
    Os {
        /// The file.
        path: PathBuf,
        /// The system error.
        source: io::Error,
    },
    /// The files are installed, but a systemd program failed.
    #[error(transparent)]
    Systemd(#[from] SystemdError),
}

/// Installs the service for the command at `binary` and the daemon beside it, or updates an earlier installation.
/// Returns the paths of the installed files. Starts nothing.
///
/// # Errors
/// [`InstallError`]. Files that we did not install are never changed.
pub fn install(root: &Path, binary: &Path) -> Result<Vec<PathBuf>, InstallError> {
    refuse_packaged(root)?;
    for file in &FILES {
        is_ours(&root.join(file.path))?;
    }
    for file in &FILES {
        let path = root.join(file.path);
        write(&path, &text(file, binary)).map_err(|source| InstallError::Os { path, source })?;
    }
    let systemd = Systemd::at(root);
    // Pass the path, so that the settings of other packages are not applied.
    systemd.run("systemd-sysusers", &[&root.join(SYSUSERS).to_string_lossy()])?;
    systemd.run("systemd-tmpfiles", &["--create", &root.join(TMPFILES).to_string_lossy()])?;
    if systemd.has_booted() {
        systemd.run("systemctl", &["daemon-reload"])?;
    }
    Ok(FILES.iter().map(|file| root.join(file.path)).collect())
}

/// Stops all nodes that run as services, and removes the files that [`install`] created. Returns their paths. Keeps the
/// state and the user of the nodes.
///
/// # Errors
/// [`InstallError`]; files that were not reached are kept.
pub fn uninstall(root: &Path) -> Result<Vec<PathBuf>, InstallError> {
    refuse_packaged(root)?;
    let mut ours = vec![];
    for file in &FILES {
        let path = root.join(file.path);
        if is_ours(&path)? {
            ours.push(path);
        }
    }
    if ours.is_empty() {
        return Err(InstallError::NotInstalled);
    }
    let systemd = Systemd::at(root);
    if systemd.has_booted() {
        systemd.run("systemctl", &["stop", &super::unit("*"), KILL_SWITCHES])?;
        systemd.run("systemctl", &["stop", RESOLVER_SOCKET])?;
    }
    for network in systemd.enabled() {
        systemd.disable(&network)?;
    }
    for path in &ours {
        fs::remove_file(path).map_err(|source| InstallError::Os { path: path.clone(), source })?;
    }
    if systemd.has_booted() {
        systemd.run("systemctl", &["daemon-reload"])?;
    }
    Ok(ours)
}

/// Rejects a binary that the unit could not run, or that users other than root could replace. `binary` must be an
/// absolute path.
///
/// # Errors
/// [`InstallError::Binary`], [`InstallError::Os`].
pub fn check_binary(binary: &Path) -> Result<(), InstallError> {
    let refused = |place: &Path, what| {
        Err(InstallError::Binary { binary: binary.to_owned(), place: place.to_owned(), what })
    };
    if let Some(place) = HIDDEN.iter().find(|place| binary.starts_with(place)) {
        return refused(Path::new(place), "is hidden from services");
    }
    for place in binary.ancestors() {
        let metadata =
            fs::metadata(place).map_err(|source| InstallError::Os { path: place.to_owned(), source })?;
        if metadata.uid() != 0 || metadata.mode() & WRITABLE_BY_OTHERS != 0 {
            return refused(place, "can be changed by users other than root, who could replace the program");
        }
        if metadata.mode() & EXECUTABLE_BY_OTHERS == 0 {
            return refused(place, "is not accessible to the service's user");
        }
    }
    Ok(())
}

fn refuse_packaged(root: &Path) -> Result<(), InstallError> {
    let packaged = PACKAGED.iter().map(|folder| root.join(folder).join(UNIT)).find(|path| path.exists());
    packaged.map_or(Ok(()), |path| Err(InstallError::Packaged(path)))
}

/// Whether we installed the file. `false` if it does not exist.
fn is_ours(path: &Path) -> Result<bool, InstallError> {
    match fs::read_to_string(path) {
        Ok(text) if text.lines().next().is_some_and(|line| line.ends_with(MARK)) => Ok(true),
        Ok(_) => Err(InstallError::Foreign(path.to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(source) => Err(InstallError::Os { path: path.to_owned(), source }),
    }
}

fn text(file: &File, binary: &Path) -> String {
    let text = file.text.replace(PACKAGED_COMMAND, &format!("={} ", quoted(binary)));
    let text = text.replace(PACKAGED_DAEMON, &format!("={} ", quoted(&daemon_beside(binary))));
    format!("{} {MARK}\n{text}", file.comment)
}

/// Quotes a path for the command line in a unit (systemd.service(5)).
fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    let text = text.replace('\\', r"\\").replace('"', "\\\"").replace('%', "%%").replace('$', "$$");
    if text.contains([' ', '\'', '"', '\\']) { format!("\"{text}\"") } else { text }
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    durable::create_directory(path.parent().expect("each file lies in a directory"), 0o755)?;
    durable::write(path, text.as_bytes(), durable::PUBLIC)
}
