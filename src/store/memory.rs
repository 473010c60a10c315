//! State that is never written to a disk.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;

use platform::sync::lock;
use zeroize::Zeroizing;

use super::StateFile;

/// The path of a state directory whose files are in memory. Each opening creates an empty one. No
/// system accepts a path with a NUL, so code that bypasses [`super::StateDirectory`] can neither
/// find nor create a file there.
pub(crate) const IN_MEMORY: &str = "memory\0";

/// The content of the files, by name.
#[derive(Default)]
pub(super) struct Memory(Mutex<BTreeMap<&'static str, Zeroizing<Vec<u8>>>>);

impl Memory {
    pub(super) fn read(&self, file: StateFile) -> Option<Zeroizing<Vec<u8>>> {
        lock(&self.0).get(file.name).cloned()
    }

    pub(super) fn write(&self, file: StateFile, content: &[u8]) {
        lock(&self.0).insert(file.name, Zeroizing::new(content.to_vec()));
    }

    /// Returns false unless the content has `offset` bytes.
    pub(super) fn append(&self, file: StateFile, offset: usize, bytes: &[u8]) -> bool {
        let mut files = lock(&self.0);
        let content = files.get_mut(file.name).filter(|it| it.len() == offset);
        content.map(|it| it.extend_from_slice(bytes)).is_some()
    }

    pub(super) fn remove(&self, file: StateFile) {
        lock(&self.0).remove(file.name);
    }
}

/// Omits the content, which includes keys.
impl fmt::Debug for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Memory")
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::store::StateDirectory;

    #[test]
    fn each_directory_in_memory_has_its_own_files() {
        const KEYS: StateFile = StateFile::precious("keys");
        let [first, second] = [(); 2].map(|()| StateDirectory::open(Path::new(IN_MEMORY)).unwrap());
        first.refuse_later().unwrap();
        first.write(KEYS, b"secret").unwrap();
        first.catch_up().unwrap();
        assert_eq!(*first.read(KEYS).unwrap().unwrap(), b"secret");
        assert_eq!(second.read(KEYS).unwrap(), None);
        first.remove(KEYS).unwrap();
        assert_eq!(first.read(KEYS).unwrap(), None);
        std::fs::create_dir_all(first.path()).unwrap_err();
    }
}
