//! The parts of [`crate::inspect`] that are specific to Windows.

#![expect(unsafe_code, reason = "the standard library lacks these calls")]

use std::io;
use std::os::windows::io::AsRawHandle;
use std::path::Path;
use std::ptr::null_mut;

use tokio::runtime::Builder;
use windows_sys::Win32::Storage::FileSystem::GetDiskFreeSpaceExW;
use windows_sys::Win32::System::Pipes::GetNamedPipeServerProcessId;

use super::accounts::User;
use super::call::{check, wide};
use super::{resolver, socket};

/// The process that serves a control socket, and the number of its user. `None` if there is none,
/// or if we lack permission. Must not be called in a tokio runtime.
#[must_use]
pub fn listener(socket: &Path) -> Option<(u32, u32)> {
    let runtime = Builder::new_current_thread().enable_all().build().ok()?;
    let pipe = runtime.block_on(socket::connect(socket)).ok()?;
    let mut pid = 0;
    // SAFETY: the call only writes `pid`.
    check(unsafe { GetNamedPipeServerProcessId(pipe.as_raw_handle(), &mut pid) }).ok()?;
    Some((pid, User::of_process(pid).ok()?.id()))
}

/// The space that this user may still use on the disk of a directory, in bytes.
pub fn free_space(path: &Path) -> io::Result<u64> {
    let mut free = 0;
    // SAFETY: the path has a final zero, and the call only writes `free`.
    check(unsafe { GetDiskFreeSpaceExW(wide(path).as_ptr(), &mut free, null_mut(), null_mut()) })?;
    Ok(free)
}

/// The MTU of an interface in bytes, or `None` if no such interface is up.
#[must_use]
pub fn interface_mtu(interface: &str) -> Option<u32> {
    resolver::adapters()
        .ok()?
        .into_iter()
        .find(|adapter| adapter.name == interface)
        .map(|adapter| adapter.mtu)
}
