//! The clocks that the standard library lacks. Windows counts in ticks of 100 ns.

#![expect(unsafe_code, reason = "the standard library lacks these clocks")]

use std::time::Duration;

use windows_sys::Win32::Foundation::FILETIME;
use windows_sys::Win32::System::SystemInformation::GetTickCount64;
use windows_sys::Win32::System::Threading::{GetCurrentThread, GetThreadTimes};
use windows_sys::Win32::System::WindowsProgramming::QueryUnbiasedInterruptTime;

/// The length of a tick in nanoseconds.
pub(super) const TICK_NS: u64 = 100;

/// How long the machine has been suspended since it booted. On Windows, [`now`](crate::clock::now)
/// may include this time.
#[must_use]
pub fn suspended() -> Duration {
    let mut running = 0;
    // SAFETY: the calls only write `running`.
    let since_boot_ms = unsafe {
        QueryUnbiasedInterruptTime(&mut running);
        GetTickCount64()
    };
    Duration::from_millis(since_boot_ms).saturating_sub(Duration::from_nanos(running * TICK_NS))
}

/// The CPU time that the calling thread has used.
#[must_use]
pub fn thread_cpu() -> Duration {
    let [mut created, mut exited, mut kernel, mut user] = [FILETIME::default(); 4];
    // SAFETY: the call only writes the four times.
    unsafe {
        GetThreadTimes(
            GetCurrentThread(),
            &mut created,
            &mut exited,
            &mut kernel,
            &mut user,
        )
    };
    Duration::from_nanos((ticks(kernel) + ticks(user)) * TICK_NS)
}

pub(super) fn ticks(time: FILETIME) -> u64 {
    u64::from(time.dwHighDateTime) << 32 | u64::from(time.dwLowDateTime)
}
