//! Owners, permissions and disk space of files. Permissions are access lists, which callers see as
//! the bits of a mode.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::windows::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::ptr;

use windows_sys::Win32::Foundation::GENERIC_WRITE;
use windows_sys::Win32::Storage::FileSystem::{
    CREATE_NEW, CreateFileW, FILE_FLAG_OPEN_REPARSE_POINT, FILE_SHARE_READ,
};

use super::accounts::{OWN, STRANGER};
use super::call::{own, wide};
use super::durable::{PRIVATE, Replacement};
use super::security::{Descriptor, READ, Security, WRITE};
pub use crate::descriptor_store::MemoryFile;

/// The bits of a mode that concern other users than the owner.
pub(super) const OTHERS: u32 = 0o077;

/// The number of the file's owner.
#[must_use]
pub fn owner(path: &Path, _file: &Metadata) -> u32 {
    match Security::of_path(path) {
        Ok(security) => OWN.id_of(&security.owner),
        // An owner may always read the security, and ordinary users may not read that of a
        // service's state.
        Err(error) if error.kind() == ErrorKind::PermissionDenied && !OWN.is_administrator => 0,
        Err(_) => STRANGER,
    }
}

/// The access list as permission bits. Administrators do not count as other users.
#[must_use]
pub fn mode(path: &Path, file: &Metadata) -> u32 {
    let others = match Security::of_path(path) {
        Ok(security) => security.others,
        Err(error) if error.kind() == ErrorKind::PermissionDenied => 0,
        Err(_) => READ | WRITE,
    };
    let bits = |rights, bits| if others & rights == 0 { 0 } else { bits };
    bits(READ, 0o044) | bits(WRITE, 0o022) | if file.is_dir() { 0o700 } else { PRIVATE }
}

/// Whether users other than the owner and administrators have any access.
#[must_use]
pub fn is_open_to_others(path: &Path, file: &Metadata) -> bool {
    mode(path, file) & OTHERS != 0
}

/// Whether any user other than the owner and administrators may write.
#[must_use]
pub fn is_writable_by_all(path: &Path, _file: &Metadata) -> bool {
    !Security::of_path(path).is_ok_and(|security| security.others & WRITE == 0)
}

/// A text for file names that changes whenever the file is modified or replaced. It is part of the
/// state's format.
#[must_use]
pub fn version(file: &Metadata) -> String {
    format!("{}-{}", file.file_size(), file.last_write_time())
}

/// Always false: the standard library does not report hard links here.
#[must_use]
pub fn has_other_names(_file: &Metadata) -> bool {
    false
}

/// Always false: a node does not start on a read-only disk, because it cannot lock its state there.
#[must_use]
pub fn is_on_read_only_disk(_path: &Path) -> bool {
    false
}

/// Begins to replace a file with a secret. The new file is private.
pub fn replace_secret(path: &Path) -> io::Result<Replacement> {
    Replacement::begin(path, PRIVATE)
}

/// Replaces a configuration. It stays private, like all files of the service.
pub fn replace_configuration(path: &Path, text: &str) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        super::durable::create_public_directory(folder)?;
    }
    super::durable::write(path, text.as_bytes(), PRIVATE)
}

/// Does nothing, because a configuration is always private.
///
/// # Errors
/// None.
pub fn hide_configuration(_path: &Path) -> io::Result<()> {
    Ok(())
}

/// Does nothing, like [`hide_configuration`].
///
/// # Errors
/// None.
pub fn unhide_configuration(_path: &Path, _earlier: &Metadata) -> io::Result<()> {
    Ok(())
}

/// Does nothing, because an elevated command runs as its own user.
pub fn give_to_sudo_user(_file: &File, _path: &Path) {}

/// Lets only this user and administrators access a directory.
pub fn make_directory_private(path: &Path) -> io::Result<()> {
    Descriptor::private()?.apply(path)
}

/// Creates a private file, and opens it for writing. It cannot be removed or renamed while it is
/// open.
///
/// # Errors
/// If it exists, or any other system error.
#[expect(
    unsafe_code,
    reason = "the standard library cannot give a new file an access list"
)]
pub fn create_private(path: &Path) -> io::Result<File> {
    let security = Descriptor::private()?;
    let name = wide(path);
    // SAFETY: the name has a final zero, the descriptor outlives the call, and we own the result.
    let created = unsafe {
        own(CreateFileW(
            name.as_ptr(),
            GENERIC_WRITE,
            FILE_SHARE_READ,
            &security.attributes(),
            CREATE_NEW,
            FILE_FLAG_OPEN_REPARSE_POINT,
            ptr::null_mut(),
        ))
    };
    created.map(File::from)
}

/// Creates a private directory.
///
/// # Errors
/// If it exists, or any other system error.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    Descriptor::private()?.create_directory(path)
}

/// Always fails: the service has no user of its own, so no other user's file is ever the state of a
/// node.
///
/// # Errors
/// [`ErrorKind::PermissionDenied`].
pub fn give_to_root(_path: &Path) -> io::Result<()> {
    Err(io::Error::new(
        ErrorKind::PermissionDenied,
        "it belongs to another user",
    ))
}

/// Opens a file for overwriting in place, or creates it with the access list of its directory. Does
/// not follow a link.
pub fn open_in_place(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options
        .write(true)
        .create(true)
        .truncate(false)
        .custom_flags(FILE_FLAG_OPEN_REPARSE_POINT)
        .open(path)
}

/// Allocates disk space for the first `length` bytes of a file, and extends it if it is shorter.
pub fn allocate(file: &File, length: u64) -> io::Result<()> {
    file.set_len(length.max(file.metadata()?.len()))
}
