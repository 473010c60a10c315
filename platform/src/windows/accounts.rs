//! Users, according to their access tokens.
//!
//! The rest of Hopmesh knows a user by a number. On Windows, 0 stands for the system and for
//! administrators with elevated rights. Any other user has the last part of their security
//! identifier (SID).

#![expect(unsafe_code, reason = "the standard library knows no tokens")]

use std::os::windows::io::{AsRawHandle, BorrowedHandle, OwnedHandle};
use std::sync::LazyLock;
use std::{io, ptr, slice};

use windows_registry::LOCAL_MACHINE;
use windows_sys::Win32::Foundation::HANDLE;
use windows_sys::Win32::Security::Authorization::ConvertSidToStringSidW;
use windows_sys::Win32::Security::{
    GetTokenInformation, PSID, RevertToSelf, SID_AND_ATTRIBUTES, TOKEN_ELEVATION_TYPE,
    TOKEN_GROUPS, TOKEN_INFORMATION_CLASS, TOKEN_QUERY, TOKEN_USER, TokenElevationType,
    TokenElevationTypeFull, TokenGroups, TokenUser,
};
use windows_sys::Win32::System::Pipes::ImpersonateNamedPipeClient;
use windows_sys::Win32::System::Threading::{
    GetCurrentProcess, GetCurrentThread, OpenProcess, OpenProcessToken, OpenThreadToken,
    PROCESS_QUERY_LIMITED_INFORMATION,
};

use super::call::{Local, check, own, text};

/// The group of administrators.
const GROUP: &str = "S-1-5-32-544";
/// The system, that group, and the installer that owns Windows' own files.
const ADMINISTRATORS: [&str; 3] = [
    "S-1-5-18",
    GROUP,
    "S-1-5-80-956008885-3418522649-1831038044-1853292631-2271478464",
];
/// The number of a user whose own number would be mistaken for ours, or for the administrators'.
pub(super) const STRANGER: u32 = u32::MAX;
/// `SE_GROUP_ENABLED`. Without elevation, the group of administrators only serves to deny access.
const ENABLED: u32 = 4;

/// The user of this process.
pub(super) static OWN: LazyLock<User> = LazyLock::new(|| {
    // SAFETY: the handle of the current process is always valid.
    User::of_handle(unsafe { GetCurrentProcess() })
        .expect("a process may always read its own token")
});

/// Wine stores no owners: it reports its user as the owner of every file. Only administrators can
/// create this key.
static IS_WINE: LazyLock<bool> = LazyLock::new(|| LOCAL_MACHINE.open(r"SOFTWARE\Wine").is_ok());

/// The user of a token.
#[derive(Debug)]
pub(super) struct User {
    /// The SID in text form.
    pub(super) sid: String,
    /// Whether the token has the rights of an administrator.
    pub(super) is_administrator: bool,
    /// Whether User Account Control has elevated the token, so that the user's other programs lack
    /// these rights.
    is_elevated: bool,
}

impl User {
    /// The client of a pipe, at the time when it connected.
    pub(super) fn of_client(pipe: BorrowedHandle<'_>) -> io::Result<Self> {
        // SAFETY: the handle is borrowed for the call.
        check(unsafe { ImpersonateNamedPipeClient(pipe.as_raw_handle()) })?;
        let mut token = ptr::null_mut();
        // SAFETY: the call only writes the handle, which we then own.
        let token = unsafe {
            check(OpenThreadToken(
                GetCurrentThread(),
                TOKEN_QUERY,
                1,
                &mut token,
            ))
            .and_then(|()| own(token))
        };
        // SAFETY: the call has no arguments.
        if unsafe { RevertToSelf() } == 0 {
            // This thread must not go on under the client's name.
            std::process::abort();
        }
        Self::of_token(&token?)
    }

    /// The user of a process. Only administrators may ask about other users' processes.
    pub(super) fn of_process(pid: u32) -> io::Result<Self> {
        // SAFETY: we own the result.
        let process = unsafe { own(OpenProcess(PROCESS_QUERY_LIMITED_INFORMATION, 0, pid)) }?;
        Self::of_handle(process.as_raw_handle())
    }

    fn of_handle(process: HANDLE) -> io::Result<Self> {
        let mut token = ptr::null_mut();
        // SAFETY: the call only writes the handle, which we then own.
        let token = unsafe {
            check(OpenProcessToken(process, TOKEN_QUERY, &mut token)).and_then(|()| own(token))
        };
        Self::of_token(&token?)
    }

    fn of_token(token: &OwnedHandle) -> io::Result<Self> {
        let user = information(token, TokenUser)?;
        let groups = information(token, TokenGroups)?;
        let elevation = information(token, TokenElevationType)?;
        // SAFETY: each buffer has the structure of its class, whose pointers point into the same
        // buffer.
        unsafe {
            let groups = groups.as_ptr().cast::<TOKEN_GROUPS>();
            let groups = slice::from_raw_parts(
                (&raw const (*groups).Groups).cast(),
                (*groups).GroupCount as usize,
            );
            let is_administrators = |group: &SID_AND_ATTRIBUTES| {
                group.Attributes & ENABLED != 0 && sid_text(group.Sid).is_ok_and(|sid| sid == GROUP)
            };
            Ok(Self {
                sid: sid_text((*user.as_ptr().cast::<TOKEN_USER>()).User.Sid)?,
                is_administrator: groups.iter().any(is_administrators),
                is_elevated: *elevation.as_ptr().cast::<TOKEN_ELEVATION_TYPE>()
                    == TokenElevationTypeFull,
            })
        }
    }

    /// The user's number.
    pub(super) fn id(&self) -> u32 {
        if self.is_administrator {
            0
        } else {
            relative_id(&self.sid)
        }
    }

    /// The number of an owner or of an entry in an access list, as this user sees it. No other user
    /// gets our number.
    pub(super) fn id_of(&self, sid: &str) -> u32 {
        if ADMINISTRATORS.contains(&sid) {
            return 0;
        }
        if sid == self.sid && (!self.is_elevated || !self.is_administrator || *IS_WINE) {
            return self.id();
        }
        Some(relative_id(sid))
            .filter(|id| *id != self.id())
            .unwrap_or(STRANGER)
    }
}

/// A property of a token, in a buffer that is aligned for any structure.
fn information(token: &OwnedHandle, class: TOKEN_INFORMATION_CLASS) -> io::Result<Vec<u64>> {
    let mut size = 0;
    // SAFETY: the first call only writes the size, and the second one at most that many bytes.
    unsafe {
        GetTokenInformation(token.as_raw_handle(), class, ptr::null_mut(), 0, &mut size);
        let mut buffer = vec![0_u64; (size as usize).div_ceil(size_of::<u64>())];
        check(GetTokenInformation(
            token.as_raw_handle(),
            class,
            buffer.as_mut_ptr().cast(),
            size,
            &mut size,
        ))?;
        Ok(buffer)
    }
}

/// The last part of a SID. Never 0.
fn relative_id(sid: &str) -> u32 {
    let last = sid.rsplit('-').next().and_then(|last| last.parse().ok());
    last.filter(|id| (1..STRANGER).contains(id))
        .unwrap_or(STRANGER - 1)
}

/// A SID in text form, such as `S-1-5-18`.
///
/// # Safety
/// `sid` must be null or point to a SID.
pub(super) unsafe fn sid_text(sid: PSID) -> io::Result<String> {
    let mut start = ptr::null_mut();
    // SAFETY: the call rejects null. If it succeeds, it returns a text that we must free.
    unsafe {
        check(ConvertSidToStringSidW(sid, &mut start))?;
        let _frees = Local(start.cast());
        Ok(text(start))
    }
}

/// The groups and users that may control a node besides its owner. Windows has none.
#[derive(Debug, Default)]
pub struct Accounts(());

impl Accounts {
    /// Reads nothing.
    pub fn read() -> Self {
        Self(())
    }

    /// Always `None`.
    pub fn group_id(&self, _name: &str) -> Option<u32> {
        None
    }

    /// Always empty.
    pub fn names_of(&self, _uid: u32) -> Vec<&str> {
        vec![]
    }

    /// Always empty.
    pub fn groups_of(&self, _uid: u32) -> Vec<u32> {
        vec![]
    }
}
