//! Restores the file of `--resolv-conf` when its wire ends.
//!
//! A permanent wire also keeps the original in a backup until then, because a power failure skips
//! the restoration.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use sdk::durable;
use serde::{Deserialize, Serialize};

use crate::namespace::Undo;

#[derive(Serialize, Deserialize)]
struct Original {
    path: PathBuf,
    /// Absent if the file did not exist.
    text: Option<String>,
    had_directory: bool,
}

/// Checks that only root decides where `path` leads, because a unit writes to it as root after each
/// boot.
pub(crate) fn check_permanent(path: &Path) -> Result<()> {
    ensure!(
        path.is_absolute(),
        "with --permanent, give --resolv-conf an absolute path"
    );
    for ancestor in path.ancestors() {
        let Ok(metadata) = ancestor.symlink_metadata() else {
            continue;
        };
        ensure!(
            metadata.uid() == 0 && (metadata.is_symlink() || metadata.mode() & 0o022 == 0),
            "users other than root can change {}: with --permanent, give --resolv-conf a path \
             below /etc/netns",
            ancestor.display()
        );
        if metadata.is_symlink() {
            // This also rejects a loop of links.
            ancestor
                .metadata()
                .with_context(|| format!("cannot follow the link {}", ancestor.display()))?;
            check_permanent(&ancestor.with_file_name(ancestor.read_link()?))?;
        }
    }
    Ok(())
}

/// Ensures that the file is later restored, or removed if it does not exist yet. The file stays
/// locked until then, because a second wire would restore the servers of the first.
pub(crate) fn preserve(path: &Path, backup: Option<&Path>) -> Result<(Undo, File)> {
    let directory = path.parent().unwrap_or(path);
    let had_directory = directory.exists();
    let had_file = path.exists();
    let file = fs::create_dir_all(directory)
        .and_then(|()| {
            File::options()
                .read(true)
                .append(true)
                .create(true)
                .open(path)
        })
        .with_context(|| format!("cannot write {}", path.display()))?;
    ensure!(
        file.try_lock().is_ok(),
        "another wire uses {}: close it, or omit --resolv-conf",
        path.display()
    );
    let text = had_file.then_some(std::io::read_to_string(&file)?);
    let original = backup.and_then(load).unwrap_or(Original {
        path: path.into(),
        text,
        had_directory,
    });
    let text = original.text.as_deref().unwrap_or_default();
    let backup_path = backup.unwrap_or(Path::new(""));
    let mut undo = Undo::new(&[
        path.as_ref(),
        directory.as_ref(),
        text.as_ref(),
        backup_path.as_ref(),
    ])?;
    if !original.had_directory {
        undo.push(r#"rmdir -- "$2""#)?;
    }
    let restore = if original.text.is_some() {
        r#"printf %s "$3" > "$1""#
    } else {
        r#"rm -- "$1""#
    };
    match backup {
        Some(backup) => {
            undo.push(&format!(r#"{restore} && sync -f -- "$2" && rm -- "$4""#))?;
            durable::write(backup, &serde_json::to_vec(&original)?, durable::PRIVATE)?;
        }
        None => undo.push(restore)?,
    }
    Ok((undo, file))
}

/// Restores the file of a backup that no agent has used since a power failure.
pub(crate) fn restore(backup: &Path) -> Result<()> {
    load(backup).map_or(Ok(()), |original| {
        preserve(&original.path, Some(backup)).map(drop)
    })
}

fn load(backup: &Path) -> Option<Original> {
    serde_json::from_slice(&fs::read(backup).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_original_survives_a_power_failure() {
        for original in [Some("before\n"), None] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("resolv.conf");
            let backup = directory.path().join("backup");
            original.inspect(|text| fs::write(&path, text).unwrap());
            let (undo, file) = preserve(&path, Some(&backup)).unwrap();
            let on_disk = fs::read(&backup).unwrap();
            // A parallel test may have forked with a copy of the descriptor.
            file.unlock().unwrap();
            drop(undo);
            assert!(
                !backup.exists(),
                "a later start must see the changes of an administrator"
            );

            fs::write(&backup, on_disk).unwrap();
            fs::write(&path, "nameserver 10.9.0.1\n").unwrap();
            restore(&backup).unwrap();
            assert_eq!(fs::read_to_string(&path).ok().as_deref(), original);
        }
    }
}
