//! Users and groups of this machine. macOS keeps them in its directory service, and not in
//! `/etc/passwd`.

use std::ffi::CString;

use nix::libc::{c_int, getgrouplist};
use nix::unistd::{Group, User};

/// Groups of one user that count. An administrator has about twenty.
const GROUPS_MAX: usize = 256;

/// The directory service.
#[derive(Debug, Default)]
pub struct Accounts(());

impl Accounts {
    /// Reads nothing: each method asks the directory service.
    pub fn read() -> Self {
        Self(())
    }

    pub fn group_id(&self, name: &str) -> Option<u32> {
        Some(Group::from_name(name).ok()??.gid.as_raw())
    }

    /// The name of user `uid`, if there is such a user.
    pub fn names_of(&self, uid: u32) -> Vec<String> {
        Vec::from_iter(
            User::from_uid(uid.into())
                .ok()
                .flatten()
                .map(|user| user.name),
        )
    }

    /// The IDs of the groups of user `uid`.
    pub fn groups_of(&self, uid: u32) -> Vec<u32> {
        User::from_uid(uid.into())
            .ok()
            .flatten()
            .and_then(groups)
            .unwrap_or_default()
    }
}

#[expect(unsafe_code, reason = "nix does not wrap this call for macOS")]
fn groups(user: User) -> Option<Vec<u32>> {
    let name = CString::new(user.name).ok()?;
    let primary = user.gid.as_raw().cast_signed();
    let mut groups = [primary; GROUPS_MAX];
    let mut count = GROUPS_MAX as c_int;
    // SAFETY: the name ends with a zero, and the call writes at most `count` entries.
    unsafe { getgrouplist(name.as_ptr(), primary, groups.as_mut_ptr(), &raw mut count) };
    Some(
        groups
            .into_iter()
            .take(count.try_into().ok()?)
            .map(c_int::cast_unsigned)
            .collect(),
    )
}
