//! Atomic writes: the old file stays in place until the new one is on the disk.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// Separates the name of a file from the process ID and number of an unfinished write.
const TEMPORARY: &str = ".tmp-";

/// Writes `parts`, concatenated, to `directory`/`name`. The old file is replaced only after the new content is on the
/// disk.
pub(super) fn write_atomically(directory: &Path, name: &str, parts: &[&[u8]]) -> io::Result<()> {
    static NUMBER: AtomicU64 = AtomicU64::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let temporary = directory.join(format!(".{name}{TEMPORARY}{}-{number}", std::process::id()));
    let written = write_new(&temporary, parts).and_then(|()| fs::rename(&temporary, directory.join(name)));
    if let Err(error) = written {
        // If removing the temporary file fails, the next start removes it.
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    sync_directory(directory)
}

fn write_new(path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    for part in parts {
        file.write_all(part)?;
    }
    file.sync_all()
}

/// Makes a rename or removal in `directory` durable.
pub(super) fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Whether `name` is that of a temporary file.
pub(super) fn is_temporary(name: &str) -> bool {
    name.starts_with('.') && name.contains(&format!("{}{TEMPORARY}", super::EXTENSION))
}

/// Overwrites a file with zeros before removing it. The file system may still keep copies.
pub(super) fn erase(path: &Path) -> io::Result<()> {
    if let Ok(mut file) = OpenOptions::new().write(true).open(path) {
        let length = file.metadata()?.len();
        let zeros = io::copy(&mut io::Read::take(io::repeat(0), length), &mut file);
        if zeros.is_ok() {
            let _ = file.sync_all();
        }
    }
    fs::remove_file(path)
}
