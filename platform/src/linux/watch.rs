//! Notifies when a file is written, replaced or removed.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::io::Errno;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::Instant;

/// Waiting time after the first change, because many programs write a file in several steps.
const SETTLE: Duration = Duration::from_millis(100);

/// Watches one file.
#[derive(Debug)]
pub(super) struct FileWatch {
    inotify: AsyncFd<OwnedFd>,
    path: PathBuf,
    /// The end of the waiting time after a change.
    settled: Option<Instant>,
}

impl FileWatch {
    /// Starts to watch the file, which need not exist. Must be called in a tokio runtime.
    ///
    /// # Errors
    /// Any error of the kernel, for example if the file's directory does not exist.
    pub(super) fn new(path: &Path) -> io::Result<Self> {
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        let directory = path.parent().unwrap_or(Path::new("/"));
        let changes =
            WatchFlags::CLOSE_WRITE | WatchFlags::MOVED_TO | WatchFlags::MOVED_FROM | WatchFlags::DELETE;
        inotify::add_watch(&inotify, directory, changes)?;
        // SAFETY: the `AsyncFd` owns the descriptor from here on. An `OwnedFd` refers to the same open file until it
        // is dropped.
        #[expect(unsafe_code, reason = "tokio asks that the descriptor stays open while it is registered")]
        let inotify = unsafe { AsyncFd::register_with_interest(inotify, Interest::READABLE) }?;
        let watch = Self { inotify, path: path.to_owned(), settled: None };
        watch.watch_file();
        Ok(watch)
    }

    /// Watches the file itself too. If it is a mount point, as in containers, writing to it causes no event in its
    /// directory.
    fn watch_file(&self) {
        // If the file does not exist, the watch on the directory reports its creation.
        let _absent = inotify::add_watch(self.inotify.get_ref(), &self.path, WatchFlags::CLOSE_WRITE);
    }

    /// Waits for a change in the file's directory, and then a moment longer. Cancel-safe: neither changes nor the
    /// time already waited are lost.
    ///
    /// # Errors
    /// When the runtime is shutting down.
    pub(super) async fn next(&mut self) -> io::Result<()> {
        let mut readable = self.inotify.readable().await?;
        let settled = *self.settled.get_or_insert_with(|| Instant::now() + SETTLE);
        tokio::time::sleep_until(settled).await;
        self.settled = None;
        // Discard the events. The caller reads the file anyway.
        while let Ok(read) = readable.try_io(|inotify| read(inotify.get_ref())) {
            read?;
        }
        self.watch_file();
        Ok(())
    }
}

fn read(inotify: &OwnedFd) -> io::Result<()> {
    match rustix::io::read(inotify, &mut [0u8; 4096]) {
        Ok(_) => Ok(()),
        Err(Errno::INTR) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn writing_and_replacing_are_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("resolv.conf");
        let mut watch = FileWatch::new(&path).unwrap();
        for way in ["written", "written again", "replaced", "removed"] {
            match way {
                "replaced" => {
                    let other = folder.path().join("other");
                    fs::write(&other, way).unwrap();
                    fs::rename(&other, &path).unwrap();
                }
                "removed" => fs::remove_file(&path).unwrap(),
                _ => fs::write(&path, way).unwrap(),
            }
            tokio::time::timeout(Duration::from_secs(30), watch.next()).await.expect(way).unwrap();
        }
    }
}
