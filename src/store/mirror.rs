//! Mirrors: each precious file has a second copy, `NAME.state.mirror`, so that the damage or the
//! deletion of one file loses nothing.
//!
//! A mirror is written after its original, and before the change is acknowledged. If that fails, the
//! mirror is removed. So a mirror has every acknowledged change, and tells a damaged last append from
//! one that was interrupted.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use platform::durable;
use platform::file::{has_other_names, open_in_place};
use zeroize::Zeroizing;

use super::append::{grows, write_tail};
use super::directory::{discard, open};
use super::frame::Opened;
use super::{Damage, Fate, StateDirectory, StateFile, StoreError};

/// Follows the name of the original.
pub(super) const MIRROR: &str = ".mirror";

impl StateDirectory {
    /// Opens a precious file and its mirror, and repairs each from the other.
    pub(super) fn open_mirrored(&self, file: StateFile) -> Result<Option<Opened>, StoreError> {
        let path = self.path_of(file);
        let original = match open(file, &path) {
            Err(error) if !error.is_damage() => return Err(error),
            original => original,
        };

        match (original, open(file, &mirror_of(&path))) {
            (original, Ok(Some(mirror))) if is_better(file, &mirror, &original) => {
                let was_interrupted =
                    matches!(original, Ok(Some(it)) if it.content == mirror.content);
                if !was_interrupted {
                    self.keep_as_repaired(file, &path);
                }
                if let Err(error) = self.write_or_defer(file, &mirror.content) {
                    tracing::warn!("{error}");
                }
                Ok(Some(mirror))
            }
            (Ok(Some(original)), mirror) if !original.is_torn() => {
                self.renew_mirror(file, &original, mirror);
                Ok(Some(original))
            }
            // Without a mirror, a short last frame is far more often a crash than damage.
            (Ok(Some(original)), Ok(None)) if original.tail == Some(Damage::Truncated) => {
                Ok(Some(original))
            }
            (Ok(None), Ok(None)) => Ok(None),
            (Err(error), _) | (Ok(None), Err(error)) => Err(error),
            (Ok(_), _) => Err(StoreError::corrupt(file, &path, Damage::Truncated)),
        }
    }

    /// Writes the mirror of an intact file again, unless it has the same content.
    fn renew_mirror(
        &self,
        file: StateFile,
        original: &Opened,
        mirror: Result<Option<Opened>, StoreError>,
    ) {
        let path = self.path_of(file);
        match mirror {
            Ok(Some(mirror)) if !mirror.is_torn() && mirror.content == original.content => return,
            Err(error) if error.is_damage() => self.keep_as_repaired(file, &mirror_of(&path)),
            Ok(_) | Err(_) => {}
        }
        copy(&path);
    }

    fn keep_as_repaired(&self, file: StateFile, damaged: &Path) {
        let path = damaged.display();
        tracing::warn!("{path} is damaged or missing; restoring it from its other copy");
        if let Err(error) = self.keep_remains(file, damaged, Fate::Repaired) {
            tracing::warn!("{error}");
        }
    }
}

/// Whether an intact mirror has content that its original has lost.
fn is_better(
    file: StateFile,
    mirror: &Opened,
    original: &Result<Option<Opened>, StoreError>,
) -> bool {
    let is_cut = |original: &Opened| {
        let is_shorter = grows(file.name()) && original.content.len() < mirror.content.len();
        (original.is_torn() || is_shorter) && mirror.content.starts_with(&original.content)
    };
    let original = original.as_ref().ok().and_then(Option::as_ref);
    !mirror.is_torn() && original.is_none_or(is_cut)
}

/// The path of a file's mirror.
pub(super) fn mirror_of(original: &Path) -> PathBuf {
    let mut path = original.as_os_str().to_owned();
    path.push(MIRROR);
    path.into()
}

/// Repeats a write that has replaced the original with these bytes.
pub(super) fn replace(original: &Path, framed: &[u8]) {
    let mirror = mirror_of(original);
    remove_if_failed(&mirror, durable::write(&mirror, framed, durable::PRIVATE));
}

/// Repeats an append after the first `size` bytes of the original.
pub(super) fn append(original: &Path, size: u64, framed: &[u8]) {
    let mirror = mirror_of(original);
    // A backup with a hard link must not change.
    if fs::metadata(&mirror).is_ok_and(|it| it.len() == size && !has_other_names(&it)) {
        let appended = open_in_place(&mirror).and_then(|it| write_tail(it, size, framed));
        remove_if_failed(&mirror, appended);
    } else {
        copy(original);
    }
}

fn copy(original: &Path) {
    match fs::read(original) {
        Ok(framed) => replace(original, &Zeroizing::new(framed)),
        Err(error) => remove_if_failed(&mirror_of(original), Err(error)),
    }
}

/// An outdated mirror could later pass for the last state.
fn remove_if_failed(mirror: &Path, written: io::Result<()>) {
    if let Err(error) = written {
        let removed = discard(mirror);
        tracing::debug!(%error, ?removed, "cannot write {}", mirror.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::frame;

    const LEDGER: StateFile = StateFile::precious("ledger");

    /// A directory whose ledger has two frames.
    fn two_frames(folder: &Path) -> StateDirectory {
        let directory = StateDirectory::open(&folder.join("state")).unwrap();
        directory.write(LEDGER, b"first").unwrap();
        directory.append(LEDGER, 5, b"second").unwrap();
        directory
    }

    #[test]
    fn any_cut_or_flipped_bit_of_the_original_is_repaired_and_reported() {
        let whole = [
            frame::seal(LEDGER, b"first"),
            frame::seal(LEDGER, b"second"),
        ];
        let whole = [&whole[0][..], &whole[1]].concat();
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 1 << (at % 8);

            for damaged in [&whole[..at], &flipped] {
                let folder = tempfile::tempdir().unwrap();
                let directory = two_frames(folder.path());
                fs::write(directory.path_of(LEDGER), damaged).unwrap();

                directory.refuse_later().unwrap();
                let content = directory.read(LEDGER).unwrap().unwrap();
                assert_eq!(*content, b"firstsecond", "byte {at}");
                let remains = directory.remains(Fate::Repaired);
                assert_eq!(remains, ["ledger.state.corrupt-1"], "byte {at}");
            }
        }
    }

    #[test]
    fn an_interrupted_append_is_no_damage() {
        let third = frame::seal(LEDGER, b"third");
        for (in_original, in_mirror, expected) in [
            (9, 0, "firstsecond"),
            (third.len(), 0, "firstsecondthird"),
            (third.len(), 9, "firstsecondthird"),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let directory = two_frames(folder.path());
            let path = directory.path_of(LEDGER);
            let before = fs::read(&path).unwrap();
            fs::write(&path, [&before, &third[..in_original]].concat()).unwrap();
            fs::write(mirror_of(&path), [&before, &third[..in_mirror]].concat()).unwrap();

            let content = directory.read(LEDGER).unwrap().unwrap();
            assert_eq!(*content, expected.as_bytes());
            assert!(directory.remains(Fate::Repaired).is_empty());
            assert_eq!(
                fs::read(mirror_of(&path)).unwrap(),
                fs::read(&path).unwrap()
            );
        }
    }

    #[test]
    fn without_a_mirror_only_a_short_last_frame_passes_for_a_crash() {
        let folder = tempfile::tempdir().unwrap();
        let directory = two_frames(folder.path());
        let path = directory.path_of(LEDGER);
        fs::remove_file(mirror_of(&path)).unwrap();
        let mut bytes = fs::read(&path).unwrap();

        *bytes.last_mut().unwrap() ^= 1;
        fs::write(&path, &bytes).unwrap();
        assert!(directory.read(LEDGER).unwrap_err().is_damage());

        bytes.pop();
        fs::write(&path, &bytes).unwrap();
        assert_eq!(*directory.read(LEDGER).unwrap().unwrap(), b"first");
    }

    #[test]
    fn a_mirror_does_not_bring_back_a_removed_file() {
        let folder = tempfile::tempdir().unwrap();
        let directory = two_frames(folder.path());
        directory.remove(LEDGER).unwrap();
        assert_eq!(directory.read(LEDGER).unwrap(), None);
    }
}
