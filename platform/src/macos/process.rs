//! The parts of [`crate::process`] that POSIX does not define.

use std::ffi::OsString;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;
use std::{env, io, thread};

use nix::libc::{pthread_set_qos_class_self_np, qos_class_t};
use nix::sys::resource::{UsageWho, getrusage};
use rustix::process::Resource;

use crate::subprocess;
pub use crate::unix::process::*;

/// Packages install programs here that should not be on the PATH.
pub const LIBEXEC: &str = "/usr/local/libexec/hopmesh";
/// Interval between two checks of the memory. A process can fill some tens of megabytes in this
/// time.
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The operating system and its release, short enough for a table: `macOS 15.1`.
#[must_use]
pub fn system_name() -> String {
    let version = subprocess::run("sw_vers", &["-productVersion"]).unwrap_or_default();
    format!("macOS {version}").trim().to_owned()
}

/// Keeps the keys in memory out of core files. macOS itself asks for an administrator before a
/// debugger attaches.
///
/// # Errors
/// Any error of the kernel.
pub fn protect_memory() -> io::Result<()> {
    limit(Resource::Core, 0)
}

/// Ends this process without a core file when it uses more than `bytes`. macOS does not enforce
/// `RLIMIT_DATA`, so a thread watches.
pub fn limit_memory(bytes: u64) -> io::Result<()> {
    limit(Resource::Core, 0)?;
    let watch = move || {
        // macOS counts bytes here, and not kilobytes.
        while getrusage(UsageWho::RUSAGE_SELF)
            .is_ok_and(|usage| usage.max_rss().unsigned_abs() <= bytes)
        {
            thread::sleep(MEMORY_CHECK_INTERVAL);
        }
        std::process::abort();
    };
    thread::Builder::new()
        .name("memory".to_owned())
        .spawn(watch)
        .map(drop)
}

/// Does nothing: the system's allocator returns freed memory by itself.
pub fn release_free_memory() {}

/// Gives the calling thread the highest quality of service, or the normal one. Returns false if the
/// kernel refuses.
#[expect(unsafe_code, reason = "neither rustix nor nix wraps this call")]
#[must_use]
pub fn set_realtime(is_realtime: bool) -> bool {
    let class = if is_realtime {
        qos_class_t::QOS_CLASS_USER_INTERACTIVE
    } else {
        qos_class_t::QOS_CLASS_DEFAULT
    };
    // SAFETY: the call takes no pointers.
    unsafe { pthread_set_qos_class_self_np(class, 0) == 0 }
}

/// A command that runs this program, or its successor after an upgrade.
#[must_use]
pub fn this_program() -> tokio::process::Command {
    tokio::process::Command::new(env::current_exe().unwrap_or_default())
}

/// Runs `program` for a part of this process's work, without a time limit, and collects its
/// standard output. It shares standard input, standard error and the terminal's signals with this
/// process.
///
/// # Errors
/// If the program cannot be run.
pub fn delegate(program: &Path, arguments: &[OsString]) -> io::Result<Output> {
    Command::new(program)
        .args(arguments)
        .stdin(Stdio::inherit())
        .stderr(Stdio::inherit())
        .output()
}
