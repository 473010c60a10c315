//! Commands of other programs: like git and cargo, `hopmesh NAME` runs `hopmesh-NAME` if there is
//! no built-in command with that name.

use std::collections::BTreeSet;
use std::env::consts::{EXE_SUFFIX, OS};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use cmdline::Failure;
use platform::process::{LIBEXEC, is_executable, replace_process};
use sdk::catalog::ADD_ONS;

/// The prefix of these programs' names.
const PREFIX: &str = "hopmesh-";

/// The package of ours that provides a command.
pub(super) fn package_of(command: &str) -> Option<&'static str> {
    ADD_ONS
        .iter()
        .find(|add_on| add_on.commands.contains(&command))
        .map(|add_on| add_on.package)
}

/// The error for a command of one of our add-ons that is not installed.
pub(super) fn missing(command: &str) -> Option<Failure> {
    let package = package_of(command)?;
    if OS != "linux" {
        return Some(Failure::Failed(format!(
            "`hopmesh {command}` needs {package}, which runs only on Linux"
        )));
    }
    Some(Failure::Failed(format!(
        "`hopmesh {command}` needs the package {package}, which is not installed: in Hopmesh's \
         source tree, run `cargo xtask deb {package}`, then \
         `sudo apt install ./target/package/{package}_*.deb`"
    )))
}

/// The directories to search, in order.
pub(super) fn folders() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    // In a checkout, cargo builds all programs into one directory.
    let beside = std::env::current_exe()
        .ok()
        .and_then(|own| own.parent().map(Path::to_owned));
    std::env::split_paths(&path)
        .chain([LIBEXEC.into()])
        .chain(beside)
        .collect()
}

/// The program that provides the command `name`, if it is installed.
pub(super) fn find(name: &str, folders: &[PathBuf]) -> Option<PathBuf> {
    // A name with a slash could refer to a file outside these directories.
    let file =
        (!name.contains(std::path::is_separator)).then(|| format!("{PREFIX}{name}{EXE_SUFFIX}"))?;
    folders
        .iter()
        .map(|folder| folder.join(&file))
        .find(|path| is_executable(path))
}

/// The names of all commands that installed programs provide, without the helpers that only systemd
/// starts.
pub(super) fn installed(folders: &[PathBuf]) -> BTreeSet<String> {
    let entries = folders
        .iter()
        .filter_map(|folder| folder.read_dir().ok())
        .flatten()
        .flatten();

    let name = |path: &Path| {
        path.file_name()?
            .to_str()?
            .strip_prefix(PREFIX)?
            .strip_suffix(EXE_SUFFIX)
            .map(str::to_owned)
    };

    let paths = entries.map(|entry| entry.path());
    let names = paths.filter_map(|path| {
        let name = name(&path)?;
        is_executable(&path).then_some(name)
    });
    let is_helper = |name: &str| ADD_ONS.iter().any(|add_on| add_on.helpers.contains(&name));
    names.filter(|name| !is_helper(name)).collect()
}

/// Runs `hopmesh NAME ARGUMENTS --json` for a network, and returns its output. The error is a
/// message for the user.
pub(super) fn ask(
    name: &str,
    arguments: &[&str],
    network: &str,
    state_dir: Option<&Path>,
) -> Result<String, String> {
    let program =
        find(name, &folders()).ok_or_else(|| format!("{PREFIX}{name} is not installed"))?;
    let mut words = Vec::from(["--json", "--network", network].map(OsString::from));
    if let Some(directory) = state_dir {
        words.extend(["--state-dir".into(), directory.into()]);
    }
    words.extend(arguments.iter().map(OsString::from));
    platform::subprocess::run_path(&program, &words)
}

/// Replaces this process with `program`. Returns only if the program cannot be run.
pub(super) fn run(program: &Path, arguments: &[OsString]) -> Failure {
    let error = replace_process(program, arguments);
    Failure::Failed(format!("{} cannot be run: {error}", program.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_missing_add_on_is_named_with_its_package() {
        assert!(
            matches!(missing("wire"), Some(Failure::Failed(text)) if text.contains("package hopmesh-nsm"))
        );
        assert!(missing("stauts").is_none());
    }

    #[test]
    fn executables_with_the_hopmesh_prefix_are_subcommands() {
        let [first, second] = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        for (folder, name, mode) in [
            (&first, "hopmesh-notes", 0o644),
            (&second, "hopmesh-notes", 0o755),
            (&second, "hopmesh-work", 0o755),
            (&second, "notes", 0o755),
        ] {
            let path = folder.path().join(name);
            fs::write(&path, "").unwrap();
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
        }
        let folders = [
            first.path().into(),
            "/nonexistent".into(),
            second.path().into(),
        ];
        assert_eq!(
            find("notes", &folders),
            Some(second.path().join("hopmesh-notes"))
        );
        assert_eq!(
            installed(&folders).into_iter().collect::<Vec<_>>(),
            ["notes", "work"]
        );
        assert_eq!(find("nothing", &folders), None);
        assert_eq!(find("x/../hopmesh-notes", &folders), None);
    }
}
