//! The conventions of Windows' calls: strings, errors, and memory that the system allocates.

#![expect(unsafe_code, reason = "the system returns raw pointers")]

use std::ffi::{OsStr, c_void};
use std::io;
use std::os::windows::ffi::OsStrExt;
use std::os::windows::io::{FromRawHandle, OwnedHandle};

use windows_sys::Win32::Foundation::{HANDLE, INVALID_HANDLE_VALUE, LocalFree};
use windows_sys::core::BOOL;

/// Memory that the system has allocated for us.
#[derive(Debug)]
pub(super) struct Local(pub(super) *mut c_void);

impl Drop for Local {
    fn drop(&mut self) {
        // SAFETY: the pointer is null, or comes from a call that names `LocalFree` as the way to
        // free it.
        unsafe { LocalFree(self.0) };
    }
}

/// The result of a call that returns zero after a failure.
pub(super) fn check(result: BOOL) -> io::Result<()> {
    if result == 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(())
    }
}

/// The result of a call that returns its error code.
pub(super) fn check_code(code: u32) -> io::Result<()> {
    if code == 0 {
        Ok(())
    } else {
        Err(io::Error::from_raw_os_error(code.cast_signed()))
    }
}

/// Takes the handle that a call has returned, or the call's error.
///
/// # Safety
/// The handle must be invalid, or have no other owner.
pub(super) unsafe fn own(handle: HANDLE) -> io::Result<OwnedHandle> {
    if handle.is_null() || handle == INVALID_HANDLE_VALUE {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the caller promises it.
    Ok(unsafe { OwnedHandle::from_raw_handle(handle) })
}

/// Whether an error has this code of the system.
pub(super) fn has_code(error: &io::Error, code: u32) -> bool {
    error.raw_os_error() == Some(code.cast_signed())
}

/// A text as UTF-16, with a final zero.
pub(super) fn wide(text: impl AsRef<OsStr>) -> Vec<u16> {
    text.as_ref().encode_wide().chain([0]).collect()
}

/// Copies a text of the system.
///
/// # Safety
/// `start` must point to UTF-16 with a final zero.
pub(super) unsafe fn text(start: *const u16) -> String {
    // SAFETY: the reading stops at the final zero.
    let units = (0..)
        .map(|index| unsafe { *start.add(index) })
        .take_while(|unit| *unit != 0);
    String::from_utf16_lossy(&units.collect::<Vec<u16>>())
}
