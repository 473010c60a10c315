//! Removes files that may contain keys.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::Path;

use platform::durable::TEMPORARY;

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
