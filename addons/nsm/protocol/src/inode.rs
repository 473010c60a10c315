//! Names passed descriptors in messages as `inode://DEVICE/INODE`, like Go's grpcfd.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use api::Descriptors;
use tonic::Status;

/// The parameter of a mechanism that names the network namespace.
pub const PARAMETER: &str = "inodeURL";

/// Sends a copy of a descriptor ahead of the next message, and returns its URL.
///
/// # Errors
/// If the process has too many open files.
pub fn send(descriptors: &Descriptors, file: impl AsFd) -> io::Result<String> {
    descriptors.send(file.as_fd().try_clone_to_owned()?);
    url(file)
}

/// Takes the descriptor that a received message names. Stock programs open theirs with `O_PATH`.
///
/// # Errors
/// If it was not sent on this connection, or has been taken.
pub fn receive(descriptors: &Descriptors, wanted: &str) -> Result<OwnedFd, Status> {
    let found = descriptors.take_where(|file| url(file).is_ok_and(|url| url == wanted));
    found.ok_or_else(|| {
        Status::invalid_argument(
            "the message needs an inode:// URL, and its descriptor on the same connection",
        )
    })
}

/// The URL of an open file.
///
/// # Errors
/// If the file's status cannot be read.
pub fn url(file: impl AsFd) -> io::Result<String> {
    let (device, inode) = identify(file)?;
    Ok(format!("inode://{device}/{inode}"))
}

/// The number of a file's file system.
pub(crate) fn device(file: impl AsFd) -> io::Result<u64> {
    Ok(identify(file)?.0)
}

/// Reads only cached attributes: the file may be on a hostile FUSE file system that never answers.
fn identify(file: impl AsFd) -> io::Result<(u64, u64)> {
    let flags = rustix::fs::AtFlags::EMPTY_PATH | rustix::fs::AtFlags::STATX_DONT_SYNC;
    let status = rustix::fs::statx(file, "", flags, rustix::fs::StatxFlags::INO)?;
    let device = rustix::fs::makedev(status.stx_dev_major, status.stx_dev_minor);
    Ok((device, status.stx_ino))
}
