//! The daemon's side of the service: it reports to the service manager, and writes its output to a
//! log file.

#![expect(
    unsafe_code,
    reason = "the standard library cannot redirect its own output"
)]

use std::fs::File;
use std::os::windows::io::IntoRawHandle;
use std::path::PathBuf;
use std::sync::{OnceLock, mpsc};
use std::time::Duration;
use std::{env, io, thread};

use windows_service::service::{
    ServiceControl, ServiceControlAccept, ServiceExitCode, ServiceState, ServiceStatus, ServiceType,
};
use windows_service::service_control_handler::{
    self, ServiceControlHandlerResult, ServiceStatusHandle,
};
use windows_service::service_dispatcher;
use windows_sys::Win32::System::Console::{STD_ERROR_HANDLE, SetStdHandle};

use super::{CHANGE_TIMEOUT, name};
use crate::windows::accounts::OWN;
use crate::windows::call::check;
use crate::windows::folders;
use crate::windows::signal::MUST_STOP;

/// The size of the daemon's stack in bytes, as on Linux. The threads that Windows starts have an
/// eighth of it.
const STACK_SIZE: usize = 8 << 20;
/// The exit status after an error outside the daemon's own code.
const FAILED: u8 = 1;

/// The network and the daemon's main function, if this process is a service.
static SERVICE: OnceLock<(String, Main)> = OnceLock::new();

/// Returns the exit status.
type Main = fn() -> u8;

/// Runs the daemon's main function, and returns its exit status. Reports to the service manager if
/// that has started this process.
pub(crate) fn host(main: Main) -> u8 {
    let given: Vec<String> = env::args_os()
        .skip(1)
        .map(|it| it.to_string_lossy().into_owned())
        .collect();
    let network = given
        .get(1)
        .filter(|network| given == arguments(network) && network.parse::<wire::Name>().is_ok());
    let Some(network) = network else {
        return run(main);
    };
    SERVICE.get_or_init(|| (network.clone(), main));
    match service_dispatcher::start(name(network), serve) {
        Ok(()) => 0,
        Err(_) => fail("only the service manager can start this command: use `hopmesh up`"),
    }
}

/// The file behind standard error, if this process is a service.
pub(crate) fn log_file() -> Option<PathBuf> {
    SERVICE.get().map(|(network, _)| folders::log(network))
}

/// The arguments with which the service manager starts the daemon.
pub(super) fn arguments(network: &str) -> [&str; 4] {
    ["--network", network, "service", "up"]
}

fn run(main: Main) -> u8 {
    // Even with another state directory, an administrator's node reads its configuration from the
    // machine's folders.
    if OWN.is_administrator
        && let Err(error) = folders::secure()
    {
        return fail(error);
    }
    // Without a log, the node still has to run.
    let _disk_may_be_full = open_log();
    match thread::Builder::new()
        .name("main".to_owned())
        .stack_size(STACK_SIZE)
        .spawn(main)
    {
        Ok(thread) => thread.join().unwrap_or(FAILED),
        Err(error) => fail(error),
    }
}

/// Runs on a thread of the service manager's library. It makes all reports, because none may follow
/// the last one.
extern "system" fn serve(_count: u32, _arguments: *mut *mut u16) {
    let Some((network, main)) = SERVICE.get() else {
        return;
    };
    let (on_end, stopping) = mpsc::channel();
    let on_stop = on_end.clone();
    let handler = move |control| handle_control(control, &on_stop);
    let Ok(manager) = service_control_handler::register(name(network), handler) else {
        std::process::exit(FAILED.into());
    };
    report(manager, ServiceState::Running);
    let daemon = thread::spawn(move || {
        let status = run(*main);
        let _is_stopping = on_end.send(());
        status
    });
    if stopping.recv().is_ok() && *MUST_STOP.borrow() {
        report(manager, ServiceState::StopPending);
    }
    let status = daemon.join().unwrap_or(FAILED);
    // Windows restarts a service that ends without a report.
    if status != 0 && !*MUST_STOP.borrow() {
        std::process::exit(status.into());
    }
    report(manager, ServiceState::Stopped);
}

fn handle_control(
    control: ServiceControl,
    on_stop: &mpsc::Sender<()>,
) -> ServiceControlHandlerResult {
    if matches!(control, ServiceControl::Stop | ServiceControl::Shutdown) {
        MUST_STOP.send_replace(true);
        let _has_ended = on_stop.send(());
    } else if control != ServiceControl::Interrogate {
        return ServiceControlHandlerResult::NotImplemented;
    }
    ServiceControlHandlerResult::NoError
}

fn report(manager: ServiceStatusHandle, current_state: ServiceState) {
    let (controls_accepted, wait_hint) = match current_state == ServiceState::Running {
        true => (
            ServiceControlAccept::STOP | ServiceControlAccept::SHUTDOWN,
            Duration::ZERO,
        ),
        false => (ServiceControlAccept::empty(), CHANGE_TIMEOUT),
    };
    let _manager_is_gone = manager.set_service_status(ServiceStatus {
        service_type: ServiceType::OWN_PROCESS,
        current_state,
        controls_accepted,
        exit_code: ServiceExitCode::NO_ERROR,
        checkpoint: 0,
        wait_hint,
        process_id: None,
    });
}

fn open_log() -> io::Result<()> {
    let Some(path) = log_file() else {
        return Ok(());
    };
    let file = File::options().append(true).create(true).open(path)?;
    // SAFETY: the handle stays open until the process ends.
    check(unsafe { SetStdHandle(STD_ERROR_HANDLE, file.into_raw_handle()) })
}

fn fail(message: impl std::fmt::Display) -> u8 {
    eprintln!("hopmesh: {message}");
    FAILED
}
