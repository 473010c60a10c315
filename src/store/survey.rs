//! Inspects a state directory without changing it. This works even while a daemon has it open.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::Duration;

use super::directory::{is_ours, is_temporary, read_frame};
use super::frame;
use super::mirror::MIRROR;
use super::{Damage, EXTENSION};
use platform::file::{is_open_to_others, mode};

/// Maximum number of directory entries to inspect. A node has about a dozen.
const ENTRIES_MAX: usize = 1000;
/// No write takes this long, so an older temporary file is left over from an interrupted write.
const WRITE_TIME_MAX: Duration = Duration::from_secs(60);

/// The condition of a state file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// The file is intact.
    Whole,
    /// The file is damaged.
    Damaged(Damage),
    /// Other users can access the file, which has this mode.
    Exposed(u32),
    /// The file was damaged, and the daemon has set it aside.
    SetAside,
    /// A temporary file of an interrupted write.
    Leftover,
    /// The file cannot be read, with the text of the system error.
    Unreadable(String),
}

/// Inspects each of our files in the directory at `path`, except the lock. The result is sorted by
/// name and does not include any content.
///
/// # Errors
/// A system error if the directory cannot be listed.
pub fn survey(path: &Path) -> io::Result<Vec<(String, Found)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(path)?.take(ENTRIES_MAX) {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else {
            continue;
        };
        if !is_ours(&name) {
            continue;
        }
        match inspect(&entry.path(), &name) {
            Ok(Some(file)) => found.push((name, file)),
            // A temporary file that is still being written.
            Ok(None) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => found.push((name, Found::Unreadable(error.to_string()))),
        }
    }
    found.sort_by(|one, other| one.0.cmp(&other.0));
    Ok(found)
}

fn inspect(path: &Path, name: &str) -> io::Result<Option<Found>> {
    let metadata = fs::symlink_metadata(path)?;
    if is_temporary(name) {
        // After the clock was set back, files can have a modification time in the future. They are
        // not being written.
        let age = metadata.modified()?.elapsed().unwrap_or(Duration::MAX);
        return Ok((age > WRITE_TIME_MAX).then_some(Found::Leftover));
    }
    let Some(stem) = name.trim_end_matches(MIRROR).strip_suffix(EXTENSION) else {
        return Ok(Some(Found::SetAside));
    };
    if is_open_to_others(path, &metadata) {
        return Ok(Some(Found::Exposed(mode(path, &metadata))));
    }
    let bytes = read_frame(File::open(path)?, &metadata)?;
    Ok(Some(match frame::open_file(stem, bytes) {
        Ok(_) => Found::Whole,
        Err(damage) => Found::Damaged(damage),
    }))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::store::{StateDirectory, StateFile};

    const RECORDS: StateFile = StateFile::rebuildable("records");
    const CONTACTS: StateFile = StateFile::rebuildable("contacts");

    #[test]
    fn classifies_each_file_while_a_daemon_holds_the_directory() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        let directory = StateDirectory::open(&path).unwrap();
        for file in [RECORDS, CONTACTS] {
            directory.write(file, b"content").unwrap();
        }
        let name = |text: &str| text.to_owned();
        let records = name("records.state");
        let contacts = name("contacts.state");
        let whole = [
            (contacts.clone(), Found::Whole),
            (records.clone(), Found::Whole),
        ];
        fs::write(path.join("note.txt"), "not ours").unwrap();
        assert_eq!(survey(&path).unwrap(), whole);

        let framed = fs::read(path.join(&records)).unwrap();
        fs::write(path.join(&records), &framed[..framed.len() - 1]).unwrap();
        let cut = survey(&path).unwrap();
        assert_eq!(cut[1], (records.clone(), Found::Damaged(Damage::Truncated)));
        directory.set_aside(RECORDS).unwrap();
        assert_eq!(
            survey(&path).unwrap()[1],
            (name("records.state.corrupt-1"), Found::SetAside)
        );

        fs::set_permissions(path.join(&contacts), fs::Permissions::from_mode(0o640)).unwrap();
        assert_eq!(survey(&path).unwrap()[0], (contacts, Found::Exposed(0o640)));
        assert!(survey(&path.join("absent")).is_err());
    }
}
