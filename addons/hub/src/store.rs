//! A map on disk, in a redb database. A thread of its own commits the changes, in the order in
//! which they were made.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use hub_engine::Changes;
use redb::{CompactionMode, Database, ReadableTable, TableDefinition};
use sdk::durable;
use tokio::sync::oneshot;

use crate::journal;
use crate::limits::{
    COMPACTION_MIN, CONTENT_PER_GAIN, DISK_RESERVE, FREE_PER_GAIN, GAIN_PER_CONTENT, STORE_CACHE,
    STORE_OVERHEAD,
};

const TABLE: TableDefinition<&[u8], &[u8]> = TableDefinition::new("entries");
/// The unit of `st_blocks`, in bytes.
const BLOCK: u64 = 512;

/// The content of a store.
pub(crate) type Entries = BTreeMap<Bytes, Bytes>;

pub(crate) struct Store {
    path: PathBuf,
    /// The runner waits for each commit before it starts the next one, so this queue stays short.
    commits: mpsc::Sender<(Changes, oneshot::Sender<Result<usize, redb::Error>>)>,
}

/// The state of the thread that commits.
struct Writer {
    database: Database,
    path: PathBuf,
    /// The size of all keys and values, in bytes.
    content: u64,
    /// The unused bytes that the last compaction has left. Another one would not gain them.
    kept: u64,
}

impl Store {
    /// Reads or creates `NAME.redb` in a directory. The journal `NAME` of an older version moves
    /// into it.
    pub(crate) fn open(directory: &Path, name: &str) -> Result<(Self, Entries)> {
        let journal = directory.join(name);
        let path = journal.with_extension("redb");
        let imported = journal::read(&journal)?;
        let (database, entries) = load(&path, imported).map_err(|error| explain(&path, &error))?;
        journal::remove(&journal)?;

        let (commits, queue) = mpsc::channel();
        let content = entries
            .iter()
            .map(|(key, value)| (key.len() + value.len()) as u64)
            .sum();
        let mut writer = Writer {
            database,
            path: path.clone(),
            content,
            kept: 0,
        };
        let store = Self { path, commits };
        let write = move || {
            for (changes, done) in queue {
                let result = writer.commit(&changes);
                let has_failed = result.is_err();
                let _cancelled = done.send(result);
                // A later commit would lack the changes that it builds on.
                if has_failed {
                    return;
                }
            }
        };
        std::thread::Builder::new().name(name.into()).spawn(write)?;
        Ok((store, entries))
    }

    /// Starts an atomic commit. When the future has succeeded, the changes survive a power failure.
    /// It returns the bytes of further messages for which the disk has room.
    pub(crate) fn commit(&self, changes: Changes) -> impl Future<Output = Result<usize>> {
        let (done, result) = oneshot::channel();
        let _failed_earlier = self.commits.send((changes, done));
        async {
            result
                .await
                .context("the store has failed")?
                .map_err(|error| explain(&self.path, &error))
        }
    }
}

/// Opens the database and returns its content, which `imported` replaces unless that is empty.
fn load(path: &Path, imported: Entries) -> Result<(Database, Entries), redb::Error> {
    // redb cannot open a file whose creation was interrupted, so the file gets its name only when
    // it is complete.
    if !path.try_exists()? {
        let new = path.with_extension("new");
        File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(durable::PRIVATE)
            .open(&new)?;
        Database::create(&new)?.close()?;
        durable::rename(&new, path)?;
    }
    let database = Database::builder()
        .set_cache_size(STORE_CACHE)
        .set_check_integrity_on_open(true)
        .open(path)?;
    let transaction = database.begin_write()?;
    let mut table = transaction.open_table(TABLE)?;
    if !imported.is_empty() {
        table.retain(|_, _| false)?;
    }
    for (key, value) in imported {
        table.insert(&key[..], &value[..])?;
    }
    let mut entries = Entries::new();
    for entry in table.iter()? {
        let (key, value) = entry?;
        entries.insert(
            Bytes::copy_from_slice(key.value()),
            Bytes::copy_from_slice(value.value()),
        );
    }
    drop(table);
    transaction.commit()?;
    Ok((database, entries))
}

impl Writer {
    fn commit(&mut self, changes: &Changes) -> Result<usize, redb::Error> {
        let transaction = self.database.begin_write()?;
        let mut table = transaction.open_table(TABLE)?;
        for (key, value) in changes {
            let size = |value: &[u8]| (key.len() + value.len()) as u64;
            let replaced = match value {
                Some(value) => table.insert(&key[..], &value[..])?,
                None => table.remove(&key[..])?,
            };
            self.content += value.as_deref().map_or(0, size);
            self.content -= replaced.map_or(0, |replaced| size(replaced.value()));
        }
        drop(table);
        transaction.commit()?;
        // Compact before measuring, or the disk would still seem full after a queue has drained.
        if let Err(error) = self.compact() {
            tracing::warn!("{}", explain(&self.path, &error));
        }
        Ok(self.room())
    }

    /// Gives the space of a drained queue back to the file system, if the file is mostly empty or
    /// the disk lacks that space. Free pages in the file do not count as room, because they may be
    /// too scattered for a large message.
    fn compact(&mut self) -> Result<(), redb::Error> {
        let unused = self.unused()?;
        self.kept = self.kept.min(unused);
        let gain = unused - self.kept;
        let is_mostly_empty = gain > DISK_RESERVE + GAIN_PER_CONTENT * self.content;
        let is_worthwhile = gain > COMPACTION_MIN.max(self.content / CONTENT_PER_GAIN);
        if is_mostly_empty || (is_worthwhile && gain > self.free() / FREE_PER_GAIN) {
            // If it fails, the next commit must not try again.
            self.kept = unused;
            self.database.compact(CompactionMode::Balanced)?;
            self.kept = self.unused()?;
        }
        Ok(())
    }

    /// The bytes of the file beyond those that its content may need.
    fn unused(&self) -> std::io::Result<u64> {
        let allocated = std::fs::metadata(&self.path)?.blocks() * BLOCK;
        Ok(allocated.saturating_sub(self.content * STORE_OVERHEAD as u64))
    }

    fn room(&self) -> usize {
        usize::try_from(self.free()).unwrap_or(usize::MAX) / STORE_OVERHEAD
    }

    /// The bytes of the disk that queues may still fill. They stop before the disk is full, because
    /// the deletions that drain them need space too.
    fn free(&self) -> u64 {
        let Ok(disk) = rustix::fs::statvfs(&self.path) else {
            return u64::MAX;
        };
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        free.saturating_sub(DISK_RESERVE)
    }
}

fn explain(path: &Path, error: &redb::Error) -> anyhow::Error {
    let path = path.display();
    let is_unreadable = |error: &std::io::Error| {
        matches!(
            error.kind(),
            std::io::ErrorKind::InvalidData | std::io::ErrorKind::UnexpectedEof
        )
    };
    if matches!(error, redb::Error::Corrupted(_))
        || matches!(error, redb::Error::Io(error) if is_unreadable(error))
    {
        anyhow!(
            "{path} is damaged ({error}): restore it from a backup, or move it away to start \
             without its messages"
        )
    } else {
        anyhow!("cannot write {path} ({error}): check the free space and the permissions")
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const FROZEN: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/compatibility/3b3775b/member/hub/topics"
    );

    /// Opens a copy of a store that is still in use, as after a crash.
    fn after_crash(directory: &Path, change: impl FnOnce(&mut Vec<u8>)) -> Result<Entries> {
        let mut file = fs::read(directory.join("topics.redb")).unwrap();
        change(&mut file);
        let copy = tempfile::tempdir().unwrap();
        fs::write(copy.path().join("topics.redb"), file).unwrap();
        Store::open(copy.path(), "topics").map(|(_, entries)| entries)
    }

    #[tokio::test]
    async fn commits_reach_the_disk_in_order_even_if_nobody_waits_for_the_first() {
        let directory = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(directory.path(), "topics").unwrap();
        drop(
            store.commit(
                [
                    ("a".into(), Some("1".into())),
                    ("b".into(), Some("1".into())),
                ]
                .into(),
            ),
        );
        store.commit([("a".into(), None)].into()).await.unwrap();
        assert_eq!(
            after_crash(directory.path(), |_| ()).unwrap(),
            [("b".into(), "1".into())].into()
        );
    }

    #[tokio::test]
    async fn the_file_shrinks_when_its_content_is_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(directory.path(), "topics").unwrap();
        let allocated = || fs::metadata(&store.path).unwrap().blocks() * BLOCK;
        let keys = || (0..200).map(|number| Bytes::from(number.to_string()));
        store
            .commit(
                keys()
                    .map(|key| (key, Some(vec![1; 100_000].into())))
                    .collect(),
            )
            .await
            .unwrap();
        store
            .commit([("last".into(), Some(vec![1; 100_000].into()))].into())
            .await
            .unwrap();
        assert!(allocated() > 20_000_000);
        store
            .commit(keys().map(|key| (key, None)).collect())
            .await
            .unwrap();
        assert!(allocated() < DISK_RESERVE, "{}", allocated());
    }

    #[test]
    fn a_failed_compaction_is_not_repeated() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("topics.redb");
        let entries = [("large".into(), vec![1; 2 * DISK_RESERVE as usize].into())];
        let (database, _) = load(&path, entries.into()).unwrap();
        let _obstacle = redb::ReadableDatabase::begin_read(&database).unwrap();
        let mut writer = Writer {
            database,
            path,
            content: 0,
            kept: 0,
        };
        assert!(writer.compact().is_err());
        writer.compact().unwrap();
    }

    #[test]
    fn the_journal_of_an_older_version_moves_into_the_store() {
        let directory = tempfile::tempdir().unwrap();
        let journal = directory.path().join("topics");
        fs::copy(FROZEN, &journal).unwrap();
        let expected = journal::read(&journal).unwrap();
        let (_store, entries) = Store::open(directory.path(), "topics").unwrap();
        assert!(!expected.is_empty() && !journal.exists());
        assert_eq!(entries, expected);
        assert_eq!(after_crash(directory.path(), |_| ()).unwrap(), expected);
    }

    #[test]
    fn a_damaged_store_gets_an_error_with_the_remedy() {
        let directory = tempfile::tempdir().unwrap();
        let _store = Store::open(directory.path(), "topics").unwrap();
        let damages: [fn(&mut Vec<u8>); 4] = [
            Vec::clear,
            |file| file.truncate(100),
            |file| file.fill(0),
            |file| file[4096..].fill(7),
        ];
        for damage in damages {
            let error = after_crash(directory.path(), damage)
                .unwrap_err()
                .to_string();
            assert!(error.contains("restore it from a backup"), "{error}");
        }
    }
}
