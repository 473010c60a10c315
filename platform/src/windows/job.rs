//! The job object of this process, which limits it and ends its children together with it.

#![expect(unsafe_code, reason = "the standard library knows no jobs")]

use std::os::windows::io::{AsRawHandle, OwnedHandle};
use std::sync::Mutex;
use std::{io, ptr};

use windows_sys::Win32::System::JobObjects::{
    AssignProcessToJobObject, CreateJobObjectW, JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE,
    JOB_OBJECT_LIMIT_PROCESS_MEMORY, JOB_OBJECT_LIMIT_PROCESS_TIME,
    JOBOBJECT_EXTENDED_LIMIT_INFORMATION, JobObjectExtendedLimitInformation,
    SetInformationJobObject,
};
use windows_sys::Win32::System::Threading::GetCurrentProcess;

use super::call::{check, own};
use crate::sync::lock;

/// The job and its limits. The system closes it when this process ends.
static JOB: Mutex<Option<Job>> = Mutex::new(None);

struct Job {
    handle: OwnedHandle,
    limits: JOBOBJECT_EXTENDED_LIMIT_INFORMATION,
}

/// Ends later children when this process ends, even if it is killed.
pub(super) fn bind_children() -> io::Result<()> {
    limit(JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE, |_| ())
}

/// Lets this process allocate at most `bytes`.
pub(super) fn limit_memory(bytes: usize) -> io::Result<()> {
    limit(JOB_OBJECT_LIMIT_PROCESS_MEMORY, |limits| {
        limits.ProcessMemoryLimit = bytes
    })
}

/// Ends this process when it has used this much CPU time in all, in units of 100 ns.
pub(super) fn limit_cpu(ticks: i64) -> io::Result<()> {
    limit(JOB_OBJECT_LIMIT_PROCESS_TIME, |limits| {
        limits.BasicLimitInformation.PerProcessUserTimeLimit = ticks
    })
}

fn limit(flag: u32, set: impl FnOnce(&mut JOBOBJECT_EXTENDED_LIMIT_INFORMATION)) -> io::Result<()> {
    let mut job = lock(&JOB);
    let Job { handle, limits } = match &mut *job {
        Some(job) => job,
        None => job.insert(enter()?),
    };
    limits.BasicLimitInformation.LimitFlags |= flag;
    set(limits);
    let size = size_of_val(limits) as u32;
    let limits = ptr::from_ref(limits).cast();
    // SAFETY: the structure is the one of this class, and has this size.
    check(unsafe {
        SetInformationJobObject(
            handle.as_raw_handle(),
            JobObjectExtendedLimitInformation,
            limits,
            size,
        )
    })
}

fn enter() -> io::Result<Job> {
    // SAFETY: both arguments are optional, and we own the result.
    let handle = unsafe { own(CreateJobObjectW(ptr::null(), ptr::null())) }?;
    // SAFETY: both handles are valid.
    check(unsafe { AssignProcessToJobObject(handle.as_raw_handle(), GetCurrentProcess()) })?;
    Ok(Job {
        handle,
        limits: JOBOBJECT_EXTENDED_LIMIT_INFORMATION::default(),
    })
}
