//! `check-state`: checks the state directory for `hopmesh doctor`: owner, mode, free space, damaged
//! files and leftovers.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use hopmesh::engine::offline::{self, Damage, Found};
use platform::advice::{ROOT, restrict_access};
use platform::doctor::advice::CHECK_DISK;
use platform::outcome::Outcome;
use platform::process::effective_uid;
use platform::{file, inspect};

/// Minimum free space, in bytes. The largest state files need a few MB.
const FREE_SPACE_MIN: u64 = 64 << 20;

/// Facts about the state directory.
#[derive(Debug)]
struct DirectoryFacts {
    path: String,
    mode: u32,
    owner: u32,
    /// The user ID that should own the directory.
    user: u32,
    free: Option<u64>,
    files: Vec<(String, Found)>,
    missing: Option<PathBuf>,
}

/// Checks the directory at `path`. `user` is the user ID of the daemon, if it is running.
pub(super) fn check(path: &Path, user: Option<u32>) -> Outcome {
    let path_text = path.display().to_string();
    let metadata = match fs::metadata(path) {
        Ok(metadata) => metadata,
        Err(error) => return absent(&path_text, &error),
    };

    let owner = file::owner(path, &metadata);
    let mode = file::mode(path, &metadata);
    // While the daemon is not running, the correct owner is unknown: a service takes over the
    // directory when it starts.
    let user = user.unwrap_or(owner);

    if !metadata.is_dir() {
        return Outcome::failed(
            format!("{path_text} is not a directory"),
            "move it away, and hopmesh creates a directory",
        );
    }

    let facts = |free, files| DirectoryFacts {
        path: path_text.clone(),
        mode,
        owner,
        user,
        free,
        files,
        missing: offline::missing_essential(path),
    };
    match offline::survey(path) {
        Ok(files) => judge(&facts(inspect::free_space(path).ok(), files)),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && effective_uid() != 0 => {
            let outcome = judge(&facts(None, vec![]));
            if outcome.rank() > 1 {
                return outcome;
            }
            Outcome::skipped(format!(
                "its owner and mode are correct; only {ROOT} and the daemon can check its content"
            ))
        }
        Err(error) => Outcome::failed(format!("{path_text} cannot be read: {error}"), CHECK_DISK),
    }
}

fn absent(path: &str, error: &io::Error) -> Outcome {
    if error.kind() == io::ErrorKind::NotFound {
        return Outcome::skipped(format!(
            "there is no {path}: this machine is not a member of that network"
        ));
    }
    if error.kind() == io::ErrorKind::PermissionDenied {
        return Outcome::skipped(format!("this user cannot access {path}"));
    }
    Outcome::failed(format!("cannot access {path}: {error}"), CHECK_DISK)
}

fn judge(facts: &DirectoryFacts) -> Outcome {
    let DirectoryFacts {
        path,
        mode,
        owner,
        user,
        free,
        files,
        missing,
    } = facts;

    let mut found = Vec::new();
    if mode & 0o077 != 0 {
        found.push(Outcome::failed(
            format!("{path} has mode {mode:04o}, so other users can access the keys in it"),
            format!(
                "{}; until then, the daemon does not start",
                restrict_access(Path::new(path), 0o700)
            ),
        ));
    }

    if owner != user {
        found.push(Outcome::failed(
            format!("{path} belongs to user {owner}, but the daemon runs as user {user}"),
            format!("stop the daemon, run `chown -R {user} {path}`, and start it again"),
        ));
    }

    if let Some(free) = free.filter(|free| *free < FREE_SPACE_MIN) {
        found.push(Outcome::warning(
            format!(
                "only {} MB are free on the disk of {path}",
                free / 1_000_000
            ),
            "free some space; otherwise, a restart loses new changes",
        ));
    }

    if let Some(missing) = missing {
        found.push(Outcome::failed(
            format!("{} is missing", missing.display()),
            "restore it from a backup",
        ));
    }

    found.extend(
        files
            .iter()
            .filter_map(|(name, file)| judge_file(path, name, file)),
    );

    Outcome::worst(found, || {
        Outcome::ok(format!(
            "{path} is private, and its {} files are intact",
            files.len()
        ))
    })
}

fn judge_file(path: &str, name: &str, file: &Found) -> Option<Outcome> {
    match file {
        Found::Whole => None,
        Found::Damaged(Damage::Later) => Some(Outcome::failed(
            format!("{path}/{name} was written by a later version of Hopmesh"),
            "install that version again; this one cannot use the file",
        )),
        Found::Damaged(damage) => Some(Outcome::failed(
            format!("{path}/{name} is damaged: {damage}"),
            "restart the daemon: it repairs the file, or reports that you need a backup",
        )),
        Found::Exposed(mode) => Some(Outcome::failed(
            format!("{path}/{name} has mode {mode:04o}, so other users can read it"),
            restrict_access(&Path::new(path).join(name), 0o600),
        )),
        Found::SetAside => Some(Outcome::warning(
            format!("{path}/{name} was damaged and set aside"),
            "check the disk's health (`smartctl -a`), and remove the file when you no longer need \
             it",
        )),
        Found::Leftover => Some(Outcome::warning(
            format!("{path}/{name} is left over from an interrupted write"),
            "restart the daemon, which removes it",
        )),
        Found::Unreadable(error) => Some(Outcome::failed(
            format!("{path}/{name} cannot be read: {error}"),
            CHECK_DISK,
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(mode: u32, files: &[(&str, Found)]) -> DirectoryFacts {
        let files = files
            .iter()
            .map(|(name, found)| ((*name).to_owned(), found.clone()))
            .collect();
        DirectoryFacts {
            path: "/var/lib/hopmesh/home".to_owned(),
            mode,
            owner: 0,
            user: 0,
            free: Some(1 << 40),
            files,
            missing: None,
        }
    }

    #[test]
    fn each_fault_is_named() {
        let whole = ("identity.state", Found::Whole);
        assert_eq!(
            judge(&facts(0o700, std::slice::from_ref(&whole))).word(),
            "ok"
        );
        let open = judge(&facts(0o755, std::slice::from_ref(&whole)));
        assert!(
            open.word() == "failed" && open.reason().contains("0755"),
            "{open:?}"
        );
        let theirs = judge(&DirectoryFacts {
            user: 998,
            ..facts(0o700, std::slice::from_ref(&whole))
        });
        assert!(
            theirs.word() == "failed" && theirs.reason().contains("998"),
            "{theirs:?}"
        );
        let full = judge(&DirectoryFacts {
            free: Some(3_000_000),
            ..facts(0o700, &[])
        });
        assert!(
            full.word() == "warning" && full.reason().contains("3 MB"),
            "{full:?}"
        );
        for (found, word) in [
            (Found::Damaged(Damage::Truncated), "failed"),
            (Found::Damaged(Damage::Later), "failed"),
            (Found::Exposed(0o644), "failed"),
            (Found::Unreadable("input/output error".to_owned()), "failed"),
            (Found::SetAside, "warning"),
            (Found::Leftover, "warning"),
        ] {
            let outcome = judge(&facts(0o700, &[whole.clone(), ("records.state", found)]));
            assert_eq!(
                (outcome.word(), outcome.reason().contains("records")),
                (word, true),
                "{outcome:?}"
            );
        }
    }
}
