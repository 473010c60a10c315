//! Tests the state directory on full and read-only disks, and with files of other users.

use std::fs;
use std::os::unix::fs::chown;
use std::path::Path;

use crate::store::{StateDirectory, StateFile, StoreError};
use rustix::mount::{MountFlags, mount, mount_remount};

use super::namespace::alone;

const IDENTITY: StateFile = StateFile::essential("identity");
const PEERS: StateFile = StateFile::rebuildable("peers");

/// Runs `body` with a folder on a separate disk of 64 KiB.
fn on_a_small_disk(body: impl FnOnce(&Path) + Send) {
    alone(|| {
        let parent = tempfile::tempdir().unwrap();
        mount(
            "tmpfs",
            parent.path(),
            "tmpfs",
            MountFlags::empty(),
            Some(c"size=64k,mode=700"),
        )
        .unwrap();
        body(parent.path());
        rustix::mount::unmount(parent.path(), rustix::mount::UnmountFlags::DETACH).unwrap();
    });
}

#[test]
#[ignore = "needs root"]
fn a_full_disk_keeps_the_old_content() {
    on_a_small_disk(|path| {
        let directory = StateDirectory::open(path).unwrap();
        directory.write(PEERS, &[1; 10_000]).unwrap();
        let error = directory.write(PEERS, &[2; 100_000]).unwrap_err();
        assert!(matches!(error, StoreError::Full(..)), "{error}");
        assert!(error.to_string().contains("no space is left"), "{error}");
        assert_eq!(
            directory.read(PEERS).unwrap().unwrap().as_slice(),
            [1; 10_000]
        );
        assert_eq!(
            fs::read_dir(path).unwrap().count(),
            2,
            "no partial file may be left"
        );
        directory.write(PEERS, &[3; 20_000]).unwrap();
        assert_eq!(
            directory.read(PEERS).unwrap().unwrap().as_slice(),
            [3; 20_000]
        );
    });
}

#[test]
#[ignore = "needs root"]
fn a_read_only_disk_is_read_and_locked_even_without_a_lock_file() {
    on_a_small_disk(|path| {
        StateDirectory::open(path)
            .unwrap()
            .write(IDENTITY, b"key")
            .unwrap();
        fs::remove_file(path.join("lock")).unwrap();
        fs::write(path.join(".peers.state.tmp-1"), "interrupted").unwrap();
        mount_remount(path, MountFlags::RDONLY, c"").unwrap();
        let directory = StateDirectory::open(path).unwrap();
        assert_eq!(
            directory.read(IDENTITY).unwrap().unwrap().as_slice(),
            b"key"
        );
        for error in [
            directory.write(PEERS, b"").unwrap_err(),
            StateDirectory::open(&path.join("below")).unwrap_err(),
        ] {
            assert!(matches!(error, StoreError::Unwritable(..)), "{error}");
            assert!(
                error.to_string().contains(&path.display().to_string()),
                "{error}"
            );
        }
        mount_remount(path, MountFlags::empty(), c"").unwrap();
        assert!(matches!(
            StateDirectory::open(path),
            Err(StoreError::AlreadyRunning(_))
        ));
    });
}

#[test]
#[ignore = "needs root"]
fn a_deferred_write_is_read_and_saved_later_unless_the_file_was_replaced() {
    on_a_small_disk(|path| {
        let read =
            |directory: &StateDirectory, file| directory.read(file).unwrap().unwrap().to_vec();
        let directory = StateDirectory::open(path).unwrap();
        directory.write(IDENTITY, b"backup").unwrap();
        let backup = fs::read(path.join("identity.state")).unwrap();
        directory.write(IDENTITY, b"old").unwrap();
        fs::write(path.join("filler"), [1; 1 << 16]).unwrap_err();
        directory.write_or_defer(IDENTITY, b"new").unwrap();
        directory.write_or_defer(PEERS, b"first").unwrap();
        drop(directory);

        let directory = StateDirectory::open(path).unwrap();
        assert!(matches!(directory.catch_up(), Err(StoreError::Full(..))));
        assert_eq!(directory.deferred(), ["identity", "peers"]);
        assert_eq!(read(&directory, IDENTITY), b"new");
        fs::remove_file(path.join("filler")).unwrap();
        platform::durable::write(&path.join("identity.state"), &backup, 0o600).unwrap();
        directory.catch_up().unwrap();
        assert_eq!(platform::spare::find(path), None);
        assert_eq!(read(&directory, IDENTITY), b"backup");
        assert_eq!(read(&directory, PEERS), b"first");
    });
}

#[test]
#[ignore = "needs root"]
fn state_owned_by_another_user_is_not_used() {
    let parent = tempfile::tempdir().unwrap();
    let path = parent.path().join("state");
    let directory = StateDirectory::open(&path).unwrap();
    directory.write(IDENTITY, b"key").unwrap();
    chown(path.join("identity.state"), Some(4242), None)
        .expect("these tests need root: run them with sudo");
    let error = directory.read(IDENTITY).unwrap_err();
    assert!(
        matches!(
            error,
            StoreError::WrongOwner {
                owner: 4242,
                us: 0,
                ..
            }
        ),
        "{error}"
    );
    drop(directory);
    chown(&path, Some(4242), None).unwrap();
    let error = StateDirectory::open(&path).unwrap_err();
    assert!(
        matches!(
            error,
            StoreError::WrongOwner {
                owner: 4242,
                us: 0,
                ..
            }
        ),
        "{error}"
    );
    assert!(error.to_string().contains("user 4242"), "{error}");
}
