//! `hopmesh install` and `uninstall`: install the files of the package for binaries that were built
//! from source.
//!
//! The first line of each file marks it as ours. Must never: replace or remove a file without this
//! mark.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Error, Result, anyhow, bail};

use super::{GUARD, Systemd, UNIT, UNIT_FOLDERS};
use crate::linux::ssh::client_files;
use crate::process::daemon_beside;
use crate::{durable, ssh};

/// Ends the first line of each installed file.
/// Installed files contain this text, so it keeps the former spelling of the commands.
const MARK: &str =
    "Installed by `hopmesh service install`; `hopmesh service uninstall` removes it.";
/// Unit directories of packages. We never change files there.
const PACKAGED: [&str; 2] = [UNIT_FOLDERS[2], UNIT_FOLDERS[3]];
/// The programs in the packaged units, as the first word of a setting. [`install`] replaces their
/// paths.
const PACKAGED_COMMAND: &str = "=/usr/bin/hopmesh ";
const PACKAGED_DAEMON: &str = "=/usr/bin/hopmeshd ";
/// Permission bits that let other users write.
const WRITABLE_BY_OTHERS: u32 = 0o022;
/// Permission bit that lets all users enter a directory or execute a file.
const EXECUTABLE_BY_OTHERS: u32 = 0o001;
/// The units that watch SSH sessions.
const SSH_WATCHERS: &str = "hopmesh-ssh-*.service";
/// The socket through which nodes change the host's resolver. It is stopped last, because nodes
/// restore the resolver through it when they stop.
const RESOLVER_SOCKET: &str = "hopmesh-resolver.socket";
/// Directories that are hidden from the unit.
const HIDDEN: [&str; 3] = ["/home", "/root", "/run/user"];

const SYSUSERS: &str = "etc/sysusers.d/hopmesh.conf";
const TMPFILES: &str = "etc/tmpfiles.d/hopmesh.conf";
const POLKIT: &str = "etc/polkit-1/rules.d/50-hopmesh.rules";
/// Version 0.3 installed this file, with which SSH libraries accept wrong host keys.
const OBSOLETE: &str = "etc/ssh/ssh_config.d/hopmesh.conf";

/// The files to install: the path below the root, and the content. `platform/systemd` is a link to
/// the repository's folder, because `cargo package` takes only files inside the crate.
const FILES: [(&str, &str); 7] = [
    (
        "etc/systemd/system/hopmesh@.service",
        include_str!("../../../systemd/hopmesh@.service"),
    ),
    (
        "etc/systemd/system/hopmesh-killswitch@.service",
        include_str!("../../../systemd/hopmesh-killswitch@.service"),
    ),
    (
        "etc/systemd/system/hopmesh-resolver.socket",
        include_str!("../../../systemd/hopmesh-resolver.socket"),
    ),
    (
        "etc/systemd/system/hopmesh-resolver@.service",
        include_str!("../../../systemd/hopmesh-resolver@.service"),
    ),
    (
        SYSUSERS,
        include_str!("../../../systemd/sysusers.d/hopmesh.conf"),
    ),
    (
        TMPFILES,
        include_str!("../../../systemd/tmpfiles.d/hopmesh.conf"),
    ),
    (
        POLKIT,
        include_str!("../../../systemd/polkit/50-hopmesh.rules"),
    ),
];

/// Installs the service for the command at `binary` and the daemon beside it, or updates an earlier
/// installation. Returns the paths of the files that it has changed. Starts nothing.
///
/// # Errors
/// A sentence with a solution. Files that we did not install are never changed.
pub(crate) fn install(root: &Path, binary: &Path) -> Result<Vec<PathBuf>> {
    installed_files(root)?;
    remove_obsolete(root)?;
    let mut changed = vec![];
    for (path, packaged) in FILES {
        let comment = if path == POLKIT { "//" } else { "#" };
        let daemon = quoted(&daemon_beside(binary));
        let text = packaged.replace(PACKAGED_COMMAND, &format!("={} ", quoted(binary)));
        let text = text.replace(PACKAGED_DAEMON, &format!("={daemon} "));
        let path = root.join(path);
        let text = format!("{comment} {MARK}\n{text}");
        if fs::read_to_string(&path).is_ok_and(|present| present == text) {
            continue;
        }
        durable::install(&path, &text).map_err(|error| unusable(&path, &error))?;
        changed.push(path);
    }

    let systemd = Systemd::at(root);
    // Pass the path, so that the settings of other packages are not applied.
    systemd.run(
        "systemd-sysusers",
        &[&root.join(SYSUSERS).to_string_lossy()],
    )?;
    systemd.run(
        "systemd-tmpfiles",
        &["--create", &root.join(TMPFILES).to_string_lossy()],
    )?;

    if systemd.has_booted() {
        systemd.run("systemctl", &["daemon-reload"])?;
    }
    Ok(changed)
}

/// Stops all nodes that run as services, and removes the files that `install` created. Returns
/// their paths. Keeps the state and the user of the nodes.
///
/// # Errors
/// A sentence with a solution. Files that were not reached are kept.
pub fn uninstall(root: &Path) -> Result<Vec<PathBuf>> {
    let mut ours = installed_files(root)?;
    if ours.is_empty() {
        return Ok(ours);
    }
    if root == Path::new("/") {
        ssh::disable()?;
    }
    let systemd = Systemd::at(root);
    if systemd.has_booted() {
        systemd.run(
            "systemctl",
            &[
                "stop",
                &super::unit("*"),
                &super::instance(GUARD, "*"),
                SSH_WATCHERS,
            ],
        )?;
        systemd.run("systemctl", &["stop", RESOLVER_SOCKET])?;
    }
    for network in [systemd.enabled(UNIT), systemd.enabled(GUARD)].concat() {
        systemd.remove(&network)?;
    }
    if root == Path::new("/") {
        ours.extend(client_files());
    }
    for path in &ours {
        fs::remove_file(path).map_err(|error| unusable(path, &error))?;
    }
    remove_obsolete(root)?;
    if systemd.has_booted() {
        systemd.run("systemctl", &["daemon-reload"])?;
    }
    Ok(ours)
}

/// Rejects a binary that the unit could not run, or that users other than root could replace.
/// `binary` must be an absolute path.
///
/// # Errors
/// A sentence with a solution.
pub(crate) fn check_binary(binary: &Path) -> Result<()> {
    let refused = |place: &Path, problem: &str| {
        bail!(
            "{} {problem}: copy both programs with `sudo install {} {} /usr/local/bin/`, then run \
             `sudo /usr/local/bin/hopmesh install`",
            place.display(),
            binary.with_file_name("hopmesh").display(),
            daemon_beside(binary).display()
        )
    };

    if let Some(place) = HIDDEN.iter().find(|place| binary.starts_with(place)) {
        return refused(Path::new(place), "is hidden from services");
    }
    for place in binary.ancestors() {
        let metadata = fs::metadata(place).map_err(|error| unusable(place, &error))?;
        if metadata.uid() != 0 || metadata.mode() & WRITABLE_BY_OTHERS != 0 {
            return refused(
                place,
                "can be changed by users other than root, who could replace the program",
            );
        }
        if metadata.mode() & EXECUTABLE_BY_OTHERS == 0 {
            return refused(place, "is not accessible to the service's user");
        }
    }
    Ok(())
}

/// The files that we have installed. Fails if a package has installed the service, or if one of the
/// files is not ours.
fn installed_files(root: &Path) -> Result<Vec<PathBuf>> {
    if let Some(unit) = PACKAGED
        .iter()
        .map(|folder| root.join(folder).join(UNIT))
        .find(|path| path.exists())
    {
        bail!(
            "{} exists: a package installed the service, so use the package manager",
            unit.display()
        );
    }
    let mut ours = vec![];
    for path in FILES.map(|(path, _)| root.join(path)) {
        match fs::read_to_string(&path) {
            Ok(text) if has_mark(&text) => ours.push(path),
            Ok(_) => {
                bail!(
                    "{} exists, but was not created by `hopmesh install`: move it away",
                    path.display()
                )
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(unusable(&path, &error)),
        }
    }
    Ok(ours)
}

fn remove_obsolete(root: &Path) -> Result<()> {
    let path = root.join(OBSOLETE);
    if fs::read_to_string(&path).is_ok_and(|text| has_mark(&text)) {
        fs::remove_file(&path).map_err(|error| unusable(&path, &error))?;
    }
    Ok(())
}

fn has_mark(text: &str) -> bool {
    text.lines().next().is_some_and(|line| line.ends_with(MARK))
}

/// Quotes a path for the command line in a unit (systemd.service(5)).
fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    let text = text
        .replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('%', "%%")
        .replace('$', "$$");
    if text.contains([' ', '\'', '"', '\\']) {
        format!("\"{text}\"")
    } else {
        text
    }
}

fn unusable(path: &Path, error: &io::Error) -> Error {
    anyhow!(
        "cannot use {}: {error}; run the command with sudo",
        path.display()
    )
}
