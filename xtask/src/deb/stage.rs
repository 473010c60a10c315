//! Creates the tree of installed files.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use super::{Build, VENDOR, unusable};
use crate::dist::LIBRARY_LICENCES;
use crate::process::{Failure, checkout, output, run};

/// Files of the repository that the node's package installs unchanged, with their target paths.
const FILES: &[(&str, &str)] = &[
    (
        "systemd/hopmesh@.service",
        "usr/lib/systemd/system/hopmesh@.service",
    ),
    (
        "systemd/hopmesh-killswitch@.service",
        "usr/lib/systemd/system/hopmesh-killswitch@.service",
    ),
    (
        "systemd/hopmesh-resolver.socket",
        "usr/lib/systemd/system/hopmesh-resolver.socket",
    ),
    (
        "systemd/hopmesh-resolver@.service",
        "usr/lib/systemd/system/hopmesh-resolver@.service",
    ),
    (
        "systemd/sysusers.d/hopmesh.conf",
        "usr/lib/sysusers.d/hopmesh.conf",
    ),
    (
        "systemd/tmpfiles.d/hopmesh.conf",
        "usr/lib/tmpfiles.d/hopmesh.conf",
    ),
    (
        "systemd/polkit/50-hopmesh.rules",
        "usr/share/polkit-1/rules.d/50-hopmesh.rules",
    ),
    (
        "xtask/packaging/firewall/firewalld.xml",
        "usr/lib/firewalld/services/hopmesh.xml",
    ),
    (
        "xtask/packaging/firewall/ufw",
        "etc/ufw/applications.d/hopmesh",
    ),
    (
        "config/example.toml",
        "usr/share/doc/hopmesh/examples/example.toml",
    ),
];
/// Files and folders of the repository that the node's package installs in [`PAGES`].
const NODE_PAGES: [&str; 11] = [
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "README.md",
    "SECURITY.md",
    "config/example.toml",
    "docs",
    "protocol/ledger/README.md",
    "xtask/packaging/container",
    "protocol/wire/PROTOCOL.md",
    "protocol/wire/models/README.md",
];
/// The folder for the pages of all packages. They keep their paths of the repository, so that their
/// links work.
const PAGES: &str = "usr/share/doc/hopmesh";
/// The target paths of the shell completions.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/hopmesh"),
    ("zsh", "usr/share/zsh/vendor-completions/_hopmesh"),
    ("fish", "usr/share/fish/vendor_completions.d/hopmesh.fish"),
];
const MANUAL: &str = "usr/share/man/man1";
/// The daemon's manual page is written by hand, so that the daemon needs no code to generate it.
const DAEMON_MANUAL: &str = "usr/share/man/man8/hopmeshd.8";

/// Creates the complete tree, replacing an existing one.
pub(super) fn all(build: &Build) -> Result<(), Failure> {
    if build.tree.exists() {
        fs::remove_dir_all(&build.tree).map_err(|error| unusable(&build.tree, &error))?;
    }
    build
        .programs()
        .iter()
        .try_for_each(|(from, to)| program(build, from, to))?;
    let package = build.package;
    if package.is_add_on() {
        package
            .files()
            .iter()
            .try_for_each(|(from, to)| copy(build, from, to))?;
        package.pages().try_for_each(|page| pages(build, &page))?;
        let programs = build
            .programs()
            .into_iter()
            .map(|(program, _)| build.command(&program));
        manual(build, programs, "--manual")?;
    } else {
        node_files(build)?;
    }
    put(
        build,
        &format!("usr/share/doc/{}/copyright", package.name),
        copyright(build)?.as_bytes(),
    )?;
    let changelog = format!("usr/share/doc/{}/changelog", package.name);
    put(
        build,
        &changelog,
        build
            .template("changelog")?
            .replace("@DATE@", &build.date)
            .as_bytes(),
    )?;
    compress(&build.tree.join(changelog))?;
    make_folders_readable(&build.tree)
}

fn node_files(build: &Build) -> Result<(), Failure> {
    FILES
        .iter()
        .try_for_each(|(from, to)| copy(build, from, to))?;
    NODE_PAGES.iter().try_for_each(|path| pages(build, path))?;
    if build.release.is_some() {
        // The file also covers the add-ons, which depend on this package.
        let path = build.binary.with_file_name(LIBRARY_LICENCES);
        let licences = fs::read(&path).map_err(|error| unusable(&path, &error))?;
        let installed = format!("{PAGES}/{LIBRARY_LICENCES}");
        put(build, &installed, &licences)?;
        compress(&build.tree.join(installed))?;
    }
    for (shell, to) in COMPLETIONS {
        let script = output(build.command(&build.binary).args(["completions", shell]));
        let script =
            script.ok_or_else(|| Failure::Failed(format!("no completions for {shell}")))?;
        put(build, to, script.as_bytes())?;
    }
    copy(build, "xtask/packaging/hopmeshd.8", DAEMON_MANUAL)?;
    compress(&build.tree.join(DAEMON_MANUAL))?;
    manual(build, [build.command(&build.binary)], "man")
}

/// Our licences, and for the node also those of the console's libraries.
fn copyright(build: &Build) -> Result<String, Failure> {
    let ours = build.template("copyright")?;
    if build.package.is_add_on() {
        return Ok(ours);
    }
    let path = checkout().join(VENDOR).join("LICENSES.txt");
    let mut licences = fs::read_to_string(&path).map_err(|error| unusable(&path, &error))?;
    // Debian's policy asks for a reference to its own copy of the Apache licence.
    while let Some((before, rest)) = licences.split_once("TERMS AND CONDITIONS FOR USE")
        && let Some((_, after)) = rest.split_once("END OF TERMS AND CONDITIONS")
    {
        licences =
            format!("{before}The terms are in /usr/share/common-licenses/Apache-2.0.{after}");
    }
    let lines = licences
        .trim()
        .lines()
        .map(|line| if line.trim().is_empty() { "." } else { line });
    let text = lines.collect::<Vec<_>>().join("\n ");
    Ok(format!(
        "{ours}\nFiles: {VENDOR}/*\nCopyright: The authors named below\nLicense: \
         console-libraries\n {text}\n"
    ))
}

/// Installs a page of the repository, or all pages below a folder.
fn pages(build: &Build, path: &str) -> Result<(), Failure> {
    let source = checkout().join(path);
    if !source.is_dir() {
        return copy(build, path, &format!("{PAGES}/{path}"));
    }
    for entry in entries(&source)? {
        pages(build, &format!("{path}/{}", entry.file_name().display()))?;
    }
    Ok(())
}

/// Installs a file of the repository.
fn copy(build: &Build, from: &str, to: &str) -> Result<(), Failure> {
    let from = checkout().join(from);
    put(
        build,
        to,
        &fs::read(&from).map_err(|error| unusable(&from, &error))?,
    )
}

/// Writes a file that all users can read.
pub(super) fn put(build: &Build, to: &str, content: &[u8]) -> Result<(), Failure> {
    let path = build.tree.join(to);
    let written = fs::create_dir_all(path.parent().expect("a file has a parent folder"))
        .and_then(|()| fs::write(&path, content))
        .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o644)));
    written.map_err(|error| unusable(&path, &error))
}

fn program(build: &Build, from: &Path, to: &str) -> Result<(), Failure> {
    let content = fs::read(from).map_err(|error| unusable(from, &error))?;
    put(build, to, &content)?;
    let path = build.tree.join(to);
    if build.release.is_none() {
        run(Command::new("strip")
            .args(["--strip-unneeded", "--remove-section=.comment"])
            .arg(&path))?;
    }
    set_mode(&path, 0o755)
}

/// Installs the manual pages that each program writes when it gets `request` and a folder.
fn manual(
    build: &Build,
    programs: impl IntoIterator<Item = Command>,
    request: &str,
) -> Result<(), Failure> {
    let folder = build.tree.join(MANUAL);
    fs::create_dir_all(&folder).map_err(|error| unusable(&folder, &error))?;
    for mut program in programs {
        run(program.arg(request).arg(&folder).stdout(Stdio::null()))?;
    }
    for entry in entries(&folder)? {
        set_mode(&entry.path(), 0o644)?;
        compress(&entry.path())?;
    }
    Ok(())
}

/// Omits the file name and timestamp, which would make builds irreproducible.
fn compress(path: &Path) -> Result<(), Failure> {
    run(Command::new("gzip").args(["-9", "--no-name"]).arg(path))
}

/// Makes all folders readable, regardless of the umask.
fn make_folders_readable(folder: &Path) -> Result<(), Failure> {
    set_mode(folder, 0o755)?;
    let paths = entries(folder)?.into_iter().map(|entry| entry.path());
    paths
        .filter(|path| path.is_dir())
        .try_for_each(|path| make_folders_readable(&path))
}

pub(super) fn set_mode(path: &Path, mode: u32) -> Result<(), Failure> {
    fs::set_permissions(path, Permissions::from_mode(mode)).map_err(|error| unusable(path, &error))
}

fn entries(folder: &Path) -> Result<Vec<fs::DirEntry>, Failure> {
    fs::read_dir(folder)
        .and_then(Iterator::collect)
        .map_err(|error| unusable(folder, &error))
}
