//! The state directory: the node's keys, credentials and caches.
//!
//! The disk may be full, and files may be truncated or corrupted. Each file is framed and written
//! atomically, so a read returns the complete content or [`StoreError::Corrupt`]. The two large
//! files also grow by further frames (`append`). The directory has
//! mode 0700 and its files 0600. Only one process can have it open. It can be opened and read on a
//! full or read-only disk, and writes can then be deferred. A precious file is stored twice
//! (`mirror`), and a damaged one is set aside instead of overwritten (`remains`).
//!
//! Must never: interpret the content of a file, or set aside a damaged identity.

mod append;
mod deferred;
mod directory;
mod error;
mod frame;
mod journal;
mod memory;
mod mirror;
mod remains;
mod reserve;
mod survey;

use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

pub(crate) use directory::StateDirectory;
pub(crate) use error::StoreError;
pub use frame::Damage;
pub use journal::open_journal;
pub(crate) use memory::IN_MEMORY;
pub(crate) use remains::Fate;
pub use survey::{Found, survey};

/// Maximum content of a file, in bytes. No file is larger than a full ledger.
pub(crate) const CONTENT_SIZE_MAX: usize = node::state::LEDGER_FILE_SIZE_MAX;
/// Extension of all state files. [`StateDirectory::wipe`] recognises them by it, even if their
/// content is damaged.
const EXTENSION: &str = ".state";

/// A file in the state directory. Each file is declared once, as a constant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateFile {
    name: &'static str,
    class: Class,
}

/// The class of a file, which decides how its damage is handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    Essential,
    Precious,
    Rebuildable,
}

impl StateFile {
    /// A file with this machine's keys. It exists only once, so that it can be erased. It is never
    /// set aside, and the node does not start without it.
    ///
    /// # Panics
    /// If the name is not 1 to 32 lower-case letters, digits and hyphens. In a constant, this is a
    /// compile-time error.
    #[must_use]
    pub const fn essential(name: &'static str) -> Self {
        Self::new(name, Class::Essential)
    }

    /// A file whose content may exist on no other machine, such as the ledger. It has a mirror, from
    /// which it is restored.
    ///
    /// # Panics
    /// Like [`StateFile::essential`].
    #[must_use]
    pub const fn precious(name: &'static str) -> Self {
        Self::new(name, Class::Precious)
    }

    /// A file that can be rebuilt from the network, such as addresses of peers.
    ///
    /// # Panics
    /// Like [`StateFile::essential`].
    #[must_use]
    pub const fn rebuildable(name: &'static str) -> Self {
        Self::new(name, Class::Rebuildable)
    }

    const fn new(name: &'static str, class: Class) -> Self {
        let bytes = name.as_bytes();
        assert!(
            !bytes.is_empty() && bytes.len() <= 32,
            "a name has 1 to 32 characters"
        );
        let mut i = 0;
        while i < bytes.len() {
            let is_plain =
                bytes[i].is_ascii_lowercase() || bytes[i].is_ascii_digit() || bytes[i] == b'-';
            assert!(
                is_plain,
                "a name has lower-case letters, digits and hyphens"
            );
            i += 1;
        }
        Self { name, class }
    }

    /// The name without the extension.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// The path of this file in the state directory `directory`.
    #[must_use]
    pub fn path_in(&self, directory: &Path) -> PathBuf {
        directory.join(self.file_name())
    }

    /// Whether `directory` has this file or its mirror, intact or not.
    #[must_use]
    pub fn exists_in(&self, directory: &Path) -> bool {
        let path = self.path_in(directory);
        [mirror::mirror_of(&path), path]
            .iter()
            .any(|it| it.symlink_metadata().is_ok())
    }

    /// The content of this file in `directory`; `None` unless it is readable and intact. Needs
    /// neither the lock nor the right owner.
    #[must_use]
    pub fn peek(self, directory: &Path) -> Option<Zeroizing<Vec<u8>>> {
        let path = self.path_in(directory);
        path.metadata()
            .ok()
            .filter(|file| file.is_file() && file.len() <= frame::FRAME_SIZE_MAX as u64)?;
        let opened = frame::open_file(self.name, Zeroizing::new(std::fs::read(path).ok()?));
        Some(opened.ok()?.content)
    }

    fn file_name(&self) -> String {
        format!("{}{EXTENSION}", self.name)
    }
}
