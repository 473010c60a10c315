//! The parts of [`crate::process`] that are specific to Windows.

#![expect(unsafe_code, reason = "the standard library lacks these calls")]

use std::env;
use std::ffi::OsString;
use std::io::{self, Write};
use std::os::windows::io::IntoRawHandle;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use windows_registry::LOCAL_MACHINE;
use windows_sys::Win32::Foundation::FILETIME;
use windows_sys::Win32::System::Console::{
    CTRL_CLOSE_EVENT, STD_INPUT_HANDLE, SetConsoleCtrlHandler, SetStdHandle,
};
use windows_sys::Win32::System::Diagnostics::Debug::{
    SEM_FAILCRITICALERRORS, SEM_NOGPFAULTERRORBOX, SetErrorMode,
};
use windows_sys::Win32::System::Threading::{
    GetCurrentProcess, GetCurrentThread, GetProcessTimes, SetThreadPriority,
    THREAD_PRIORITY_HIGHEST, THREAD_PRIORITY_NORMAL,
};
use windows_sys::core::BOOL;

use super::accounts::OWN;
use super::call::check;
use super::clock::{TICK_NS, ticks};
use super::job;

/// The folder of further programs of Hopmesh.
pub const LIBEXEC: &str = r"C:\Program Files\Hopmesh";
/// The registry key that describes the system.
const VERSION: &str = r"SOFTWARE\Microsoft\Windows NT\CurrentVersion";
/// The first build of Windows 11, which the registry still calls Windows 10.
const WINDOWS_11: u32 = 22_000;

/// The machine's name, as its owner has set it.
pub(crate) fn machine_name() -> Option<String> {
    let setting = LOCAL_MACHINE
        .open(super::resolver::TCPIP)
        .and_then(|key| key.get_string("Hostname"));
    // The variable has at most 15 characters.
    setting.ok().or_else(|| env::var("COMPUTERNAME").ok())
}

/// The operating system and its release, short enough for a table: `Windows 11`.
#[must_use]
pub fn system_name() -> String {
    let value = |name| {
        LOCAL_MACHINE
            .open(VERSION)
            .and_then(|key| key.get_string(name))
            .unwrap_or_default()
    };
    let product = value("ProductName");
    if product.contains("Server") {
        return product.split(' ').take(3).collect::<Vec<_>>().join(" ");
    }
    let is_11 = value("CurrentBuildNumber")
        .parse()
        .is_ok_and(|build: u32| build >= WINDOWS_11);
    if is_11 { "Windows 11" } else { "Windows 10" }.to_owned()
}

/// The number of this process's user. 0 is an administrator with elevated rights.
#[must_use]
pub fn effective_uid() -> u32 {
    OWN.id()
}

/// Removes `variable` from the environment, which children would inherit, and puts the secret on
/// standard input. It may stay in the arguments, which other users cannot see. It must be shorter
/// than 4096 bytes, to fit into a pipe.
pub fn hide_secret(secret: Option<&str>, variable: &str) -> io::Result<()> {
    if env::var_os(variable).is_none() {
        return Ok(());
    }
    // SAFETY: Windows locks the environment itself.
    unsafe { env::remove_var(variable) };
    let Some(secret) = secret else { return Ok(()) };
    let (input, mut secret_goes_in) = io::pipe()?;
    secret_goes_in.write_all(secret.as_bytes())?;
    // SAFETY: the handle stays open until the process ends.
    check(unsafe { SetStdHandle(STD_INPUT_HANDLE, input.into_raw_handle()) })
}

/// Keeps the keys in memory out of the crash reports of Windows. Must be called before the first
/// key is created or read.
///
/// # Errors
/// None on Windows.
pub fn protect_memory() -> io::Result<()> {
    // SAFETY: the call takes only flags.
    unsafe { SetErrorMode(SEM_FAILCRITICALERRORS | SEM_NOGPFAULTERRORBOX) };
    Ok(())
}

/// Does nothing: Windows allows millions of handles.
pub fn raise_descriptor_limit() {}

/// Lets this process allocate at most `bytes`, and end without a crash report if it needs more.
pub fn limit_memory(bytes: u64) -> io::Result<()> {
    protect_memory()?;
    job::limit_memory(usize::try_from(bytes).unwrap_or(usize::MAX))
}

/// Ends this process after it has used `seconds` of further CPU time.
pub fn limit_further_cpu(seconds: u64) -> io::Result<()> {
    let [mut created, mut exited, mut kernel, mut user] = [FILETIME::default(); 4];
    // SAFETY: the call only writes the four times.
    check(unsafe {
        GetProcessTimes(
            GetCurrentProcess(),
            &mut created,
            &mut exited,
            &mut kernel,
            &mut user,
        )
    })?;
    job::limit_cpu((ticks(user) + seconds * 1_000_000_000 / TICK_NS).cast_signed())
}

/// Does nothing: the system's allocator returns freed memory by itself.
pub fn release_free_memory() {}

/// Gives the calling thread a high priority, or the normal one. Returns false if the system
/// refuses.
#[must_use]
pub fn set_realtime(is_realtime: bool) -> bool {
    let priority = if is_realtime {
        THREAD_PRIORITY_HIGHEST
    } else {
        THREAD_PRIORITY_NORMAL
    };
    // SAFETY: the handle of the current thread is always valid.
    unsafe { SetThreadPriority(GetCurrentThread(), priority) != 0 }
}

/// A command that runs this program.
#[must_use]
pub fn this_program() -> tokio::process::Command {
    tokio::process::Command::new(env::current_exe().unwrap_or_default())
}

/// Whether there is a program at `path`.
#[must_use]
pub fn is_executable(path: &Path) -> bool {
    path.is_file()
        && path
            .extension()
            .is_some_and(|extension| extension.eq_ignore_ascii_case("exe"))
}

/// Runs `program`, and exits with its status: Windows cannot replace a process. The program gets
/// Ctrl-C, and ends if this process is killed. Returns only if the program cannot be run.
#[must_use]
pub fn replace_process(program: &Path, arguments: &[OsString]) -> io::Error {
    let run = || {
        job::bind_children()?;
        // SAFETY: the handler is a function of this program, and has no state.
        check(unsafe { SetConsoleCtrlHandler(Some(leave_to_child), 1) })?;
        Command::new(program).args(arguments).status()
    };
    match run() {
        Ok(status) => std::process::exit(status.code().unwrap_or(1)),
        Err(error) => error,
    }
}

/// Runs `program` for a part of this process's work, without a time limit, and collects its
/// standard output. It shares standard input and standard error with this process, and ends if this
/// process ends first.
///
/// # Errors
/// If the program cannot be run.
pub fn delegate(program: &Path, arguments: &[OsString]) -> io::Result<Output> {
    job::bind_children()?;
    Command::new(program)
        .args(arguments)
        .stdin(Stdio::inherit())
        .stderr(Stdio::inherit())
        .output()
}

/// Keeps this process alive while its child handles an event of their console.
extern "system" fn leave_to_child(event: u32) -> BOOL {
    // After these events, Windows ends the process as soon as the handler returns.
    if event >= CTRL_CLOSE_EVENT {
        loop {
            std::thread::park();
        }
    }
    1
}
