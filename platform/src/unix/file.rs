//! Owners, permissions and disk space of files.

use std::fs::{self, DirBuilder, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, lchown};
use std::path::Path;

use rustix::fs::{
    Access, FallocateFlags, OFlags, XattrFlags, access, fallocate, fsetxattr, getxattr, statvfs,
};
use rustix::io::Errno;

use super::durable::{PRIVATE, Replacement};

/// The extended attribute in which Linux keeps the access control list of a file.
const ACL: &str = "system.posix_acl_access";
/// Bytes of an extended attribute, as in `XATTR_SIZE_MAX`.
const ATTRIBUTE_LENGTH_MAX: usize = 64 << 10;

/// The user ID of the file's owner. This and the next functions take the path too, because Windows
/// needs it.
#[must_use]
pub fn owner(_path: &Path, file: &Metadata) -> u32 {
    file.uid()
}

/// The permission bits, as `chmod` takes them.
#[must_use]
pub fn mode(_path: &Path, file: &Metadata) -> u32 {
    file.mode() & 0o7777
}

/// Whether users other than the owner have any access.
#[must_use]
pub fn is_open_to_others(_path: &Path, file: &Metadata) -> bool {
    file.mode() & 0o077 != 0
}

/// Whether every user may write.
#[must_use]
pub fn is_writable_by_all(_path: &Path, file: &Metadata) -> bool {
    file.mode() & 0o002 != 0
}

/// A text for file names that changes whenever the file is modified or replaced. It is part of the
/// state's format.
#[must_use]
pub fn version(file: &Metadata) -> String {
    format!("{}-{}.{}", file.ino(), file.mtime(), file.mtime_nsec())
}

/// Whether the file has further hard links, such as those of a backup.
#[must_use]
pub fn has_other_names(file: &Metadata) -> bool {
    file.nlink() > 1
}

/// Whether `path` is on a file system that is mounted read-only.
#[must_use]
pub fn is_on_read_only_disk(path: &Path) -> bool {
    access(path, Access::WRITE_OK) == Err(Errno::ROFS)
}

/// Begins to replace a file with a secret. A new file is private. An existing one keeps its owner,
/// its group and the group's right to read, unless any user could have created it.
pub fn replace_secret(path: &Path) -> io::Result<Replacement> {
    let folder = std::path::absolute(path)?.with_file_name(".");
    let is_shared = is_writable_by_all(&folder, &folder.metadata()?);
    let earlier = path
        .symlink_metadata()
        .ok()
        .filter(|file| file.is_file() && !is_shared);
    let Some(earlier) = earlier else {
        return Replacement::begin(path, PRIVATE);
    };
    let replacement = Replacement::begin(path, PRIVATE)?;
    std::os::unix::fs::fchown(replacement.file(), Some(earlier.uid()), Some(earlier.gid()))?;
    replacement
        .file()
        .set_permissions(Permissions::from_mode(PRIVATE | earlier.mode() & 0o040))?;
    Ok(replacement)
}

/// Replaces a configuration, also through a link. The file keeps its owner, mode and ACL. All users
/// may read a new one, because the service has its own user.
pub fn replace_configuration(path: &Path, text: &str) -> io::Result<()> {
    let path = match path.canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return super::durable::install(path, text);
        }
        real => real?,
    };

    let earlier = path.metadata()?;
    let replacement = Replacement::begin(&path, earlier.mode() & 0o777)?;
    std::os::unix::fs::fchown(replacement.file(), Some(earlier.uid()), Some(earlier.gid()))?;
    let mut acl = vec![0; ATTRIBUTE_LENGTH_MAX];
    if let Ok(length) = getxattr(&path, ACL, &mut acl[..]) {
        fsetxattr(replacement.file(), ACL, &acl[..length], XattrFlags::empty())?;
    }
    io::Write::write_all(&mut replacement.file(), text.as_bytes())?;
    replacement.commit().map(drop)
}

/// Prepares a configuration for a password. If all users may read it, only its owner and the
/// service still may.
pub fn hide_configuration(path: &Path) -> io::Result<()> {
    if !path.exists() {
        super::durable::install(path, "")?;
    }
    let earlier = path.metadata()?;
    if earlier.mode() & 0o004 == 0 {
        return Ok(());
    }

    let service = crate::accounts::Accounts::read().group_id(crate::service::GROUP);
    let mode = if service.is_some() && crate::process::effective_uid() == 0 {
        std::os::unix::fs::chown(path, None, service)?;
        PRIVATE | 0o040
    } else {
        PRIVATE
    };
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// Undoes [`hide_configuration`]: gives the file its `earlier` group and mode.
pub fn unhide_configuration(path: &Path, earlier: &Metadata) -> io::Result<()> {
    std::os::unix::fs::chown(path, None, Some(earlier.gid()))?;
    fs::set_permissions(path, earlier.permissions())
}

/// Under sudo, gives a new file to the user who has run the command, if that user could have
/// created it. Some file systems have no owners, so a failure is ignored.
pub fn give_to_sudo_user(file: &File, path: &Path) {
    let id = |variable| std::env::var(variable).ok()?.parse().ok();
    let folder = std::path::absolute(path).and_then(|it| it.with_file_name(".").metadata());
    let may_create =
        |it: Metadata| Some(it.uid()) == id("SUDO_UID") || is_writable_by_all(path, &it);
    if crate::process::effective_uid() == 0 && folder.is_ok_and(may_create) {
        let _has_no_owners = std::os::unix::fs::fchown(file, id("SUDO_UID"), id("SUDO_GID"));
    }
}

/// Lets only its owner access a directory.
pub fn make_directory_private(path: &Path) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(0o700))
}

/// Creates a private file, and opens it for writing.
///
/// # Errors
/// If it exists, or any other system error.
pub fn create_private(path: &Path) -> io::Result<File> {
    File::options()
        .write(true)
        .create_new(true)
        .mode(PRIVATE)
        .open(path)
}

/// Creates a private directory.
///
/// # Errors
/// If it exists, or any other system error.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

/// Makes root the owner of a file. Does not follow a link.
pub fn give_to_root(path: &Path) -> io::Result<()> {
    lchown(path, Some(0), Some(0))
}

/// Opens a file for overwriting in place, or creates it for its owner only. Does not follow a link.
pub fn open_in_place(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options
        .write(true)
        .create(true)
        .truncate(false)
        .mode(PRIVATE);
    options
        .custom_flags(OFlags::NOFOLLOW.bits().cast_signed())
        .open(path)
}

/// Allocates disk space for the first `length` bytes of a file, which must be shorter.
pub fn allocate(file: &File, length: u64) -> io::Result<()> {
    Ok(fallocate(file, FallocateFlags::empty(), 0, length)?)
}

/// The number of bytes that this user can still write to the file system of `path`.
///
/// # Errors
/// Any error of the kernel.
pub fn free_space(path: &Path) -> io::Result<u64> {
    let space = statvfs(path)?;
    Ok(space.f_bavail.saturating_mul(space.f_frsize))
}
