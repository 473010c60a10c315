//! Security descriptors: the owner and the access list (DACL) of a file or a pipe.

#![expect(unsafe_code, reason = "the standard library knows no access lists")]

use std::fs::{File, FileType};
use std::io;
use std::os::windows::fs::OpenOptionsExt;
use std::os::windows::io::{AsHandle, AsRawHandle, BorrowedHandle};
use std::path::Path;
use std::ptr::null_mut;

use windows_sys::Win32::Foundation::{GENERIC_ALL, GENERIC_READ, GENERIC_WRITE};
use windows_sys::Win32::Security::Authorization::{
    ConvertStringSecurityDescriptorToSecurityDescriptorW, GetSecurityInfo, SDDL_REVISION_1,
    SE_FILE_OBJECT,
};
use windows_sys::Win32::Security::{
    ACCESS_ALLOWED_ACE, ACE_HEADER, ACL, DACL_SECURITY_INFORMATION, GetAce, INHERIT_ONLY_ACE,
    OWNER_SECURITY_INFORMATION, PROTECTED_DACL_SECURITY_INFORMATION, SECURITY_ATTRIBUTES,
    SetFileSecurityW,
};
use windows_sys::Win32::Storage::FileSystem::{
    CreateDirectoryW, DELETE, FILE_APPEND_DATA, FILE_DELETE_CHILD, FILE_FLAG_BACKUP_SEMANTICS,
    FILE_FLAG_OPEN_REPARSE_POINT, FILE_READ_ATTRIBUTES, FILE_READ_DATA, FILE_WRITE_DATA,
    READ_CONTROL, WRITE_DAC, WRITE_OWNER,
};

use super::accounts::{OWN, sid_text};
use super::call::{Local, check, check_code, wide};

/// The rights to read a file, or to list a directory.
pub(super) const READ: u32 = FILE_READ_DATA | GENERIC_READ | GENERIC_ALL;
/// The rights to replace an object, or the existing entries of a directory.
pub(super) const REPLACE: u32 = DELETE | FILE_DELETE_CHILD | WRITE_DAC | WRITE_OWNER | GENERIC_ALL;
/// The same, and the rights to change a file or to add entries to a directory.
pub(super) const WRITE: u32 = REPLACE | FILE_WRITE_DATA | FILE_APPEND_DATA | GENERIC_WRITE;

/// Full control for the system and the administrators, which the entries of a directory inherit.
/// `P` keeps out the rights of the parent. The notation is the Security Descriptor Definition
/// Language.
const ADMINISTRATORS_ONLY: &str = "D:P(A;OICI;FA;;;SY)(A;OICI;FA;;;BA)";
/// The types of entries that allow access: always, and under a condition. Both begin with a mask
/// and a SID.
const ALLOWING: [u8; 2] = [0, 9];
/// The SID that stands for the object's owner, whoever that is.
const OWNER_RIGHTS: &str = "S-1-3-4";

/// The security of an object that we create.
#[derive(Debug)]
pub(super) struct Descriptor(Local);

impl Descriptor {
    /// Only for the user of this process, and for administrators.
    pub(super) fn private() -> io::Result<Self> {
        let sid = &OWN.sid;
        match OWN.is_administrator {
            true => Self::parse(&format!("O:BA{ADMINISTRATORS_ONLY}")),
            false => Self::parse(&format!("O:{sid}{ADMINISTRATORS_ONLY}(A;OICI;FA;;;{sid})")),
        }
    }

    /// For administrators. All users may read.
    pub(super) fn public() -> io::Result<Self> {
        Self::parse(&format!("O:BA{ADMINISTRATORS_ONLY}(A;OICI;FRFX;;;BU)"))
    }

    fn parse(text: &str) -> io::Result<Self> {
        let mut parsed = Local(null_mut());
        // SAFETY: the text has a final zero, and the call only writes the pointer.
        check(unsafe {
            let text = wide(text);
            ConvertStringSecurityDescriptorToSecurityDescriptorW(
                text.as_ptr(),
                SDDL_REVISION_1,
                &mut parsed.0,
                null_mut(),
            )
        })?;
        Ok(Self(parsed))
    }

    /// The argument of calls that create an object. It points into `self`.
    pub(super) fn attributes(&self) -> SECURITY_ATTRIBUTES {
        let length = size_of::<SECURITY_ATTRIBUTES>() as u32;
        SECURITY_ATTRIBUTES {
            nLength: length,
            lpSecurityDescriptor: self.0.0,
            bInheritHandle: 0,
        }
    }

    /// Creates a directory that has this security from the start. Fails if it exists.
    pub(super) fn create_directory(&self, path: &Path) -> io::Result<()> {
        // SAFETY: the path has a final zero, and the descriptor outlives the call.
        check(unsafe { CreateDirectoryW(wide(path).as_ptr(), &self.attributes()) })
    }

    /// Replaces the owner and the access list of a file or directory.
    pub(super) fn apply(&self, path: &Path) -> io::Result<()> {
        let parts = OWNER_SECURITY_INFORMATION
            | DACL_SECURITY_INFORMATION
            | PROTECTED_DACL_SECURITY_INFORMATION;
        // SAFETY: the path has a final zero, and the descriptor outlives the call.
        check(unsafe { SetFileSecurityW(wide(path).as_ptr(), parts, self.0.0) })
    }
}

/// The security of an existing object.
#[derive(Debug)]
pub(super) struct Security {
    /// The SID of the owner.
    pub(super) owner: String,
    /// The rights of all users except the owner and administrators. Denials are ignored, which errs
    /// on the safe side.
    pub(super) others: u32,
}

impl Security {
    /// Reads the security of a file or directory. Follows links.
    pub(super) fn of_path(path: &Path) -> io::Result<Self> {
        let mut options = File::options();
        options
            .access_mode(READ_CONTROL)
            .custom_flags(FILE_FLAG_BACKUP_SEMANTICS);
        Self::of(options.open(path)?.as_handle())
    }

    /// Reads the security of an open file or pipe.
    pub(super) fn of(object: BorrowedHandle<'_>) -> io::Result<Self> {
        let parts = OWNER_SECURITY_INFORMATION | DACL_SECURITY_INFORMATION;
        let mut owner = null_mut();
        let mut list = null_mut();
        let mut whole = Local(null_mut());

        // SAFETY: `owner` and `list` are null or point into `whole`, which lives until the function
        // returns.
        unsafe {
            check_code(GetSecurityInfo(
                object.as_raw_handle(),
                SE_FILE_OBJECT,
                parts,
                &mut owner,
                null_mut(),
                &mut list,
                null_mut(),
                &mut whole.0,
            ))?;
            let owner = sid_text(owner)?;
            // An object without a list is open to everyone.
            let others = list
                .as_ref()
                .map_or(Ok(u32::MAX), |_| rights_of_others(list, &owner))?;
            Ok(Self { owner, others })
        }
    }
}

/// The type of an entry, if it is no link and only administrators have any of these rights.
///
/// One handle gives both answers: a user could swap the entry between two. For the same reason,
/// check its parent first.
pub(super) fn reserved(path: &Path, rights: u32) -> io::Result<Option<FileType>> {
    let entry = File::options()
        .access_mode(READ_CONTROL | FILE_READ_ATTRIBUTES)
        .custom_flags(FILE_FLAG_BACKUP_SEMANTICS | FILE_FLAG_OPEN_REPARSE_POINT)
        .open(path)?;
    let kind = entry.metadata()?.file_type();
    let Security { owner, others } = Security::of(entry.as_handle())?;
    Ok((!kind.is_symlink() && OWN.id_of(&owner) == 0 && others & rights == 0).then_some(kind))
}

/// # Safety
/// `list` must point to an access list.
unsafe fn rights_of_others(list: *const ACL, owner: &str) -> io::Result<u32> {
    let mut rights = 0;
    // SAFETY: the system returns entries within the list, and the header of each one names its
    // layout.
    unsafe {
        for index in 0..(*list).AceCount {
            let mut entry = null_mut();
            check(GetAce(list, index.into(), &mut entry))?;
            let header = entry.cast::<ACE_HEADER>().read();
            if !ALLOWING.contains(&header.AceType)
                || u32::from(header.AceFlags) & INHERIT_ONLY_ACE != 0
            {
                continue;
            }
            let entry = entry.cast::<ACCESS_ALLOWED_ACE>();
            let sid = sid_text((&raw mut (*entry).SidStart).cast())?;
            if sid != owner && sid != OWNER_RIGHTS && OWN.id_of(&sid) != 0 {
                rights |= (*entry).Mask;
            }
        }
    }
    Ok(rights)
}
