//! [`crate::service`] with the service control manager. The service `hopmesh-NETWORK` is one node
//! in one network, and runs with the rights of the system.
//!
//! **Must never** register a program that other users than administrators can replace.

mod process;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::ptr::{null, null_mut};
use std::time::Duration;
use std::{env, io, thread};

use anyhow::{Error, Result, anyhow, bail, ensure};
use windows_registry::LOCAL_MACHINE;
use windows_service::service::{
    Service, ServiceAccess, ServiceAction, ServiceActionType, ServiceDependency,
    ServiceErrorControl, ServiceFailureActions, ServiceFailureResetPeriod, ServiceInfo,
    ServiceStartType, ServiceState, ServiceType,
};
use windows_service::service_manager::{ServiceManager, ServiceManagerAccess};
use windows_sys::Win32::System::Services::{
    ChangeServiceConfigW, SERVICE_DISABLED, SERVICE_NO_CHANGE,
};

use super::accounts::OWN;
use super::call::check;
use super::security::{REPLACE, WRITE, reserved};
use super::{folders, inspect, wintun};
use crate::clock;
use crate::paths::Paths;
use crate::process::{LIBEXEC, daemon_beside};
pub(crate) use process::{host, log_file};

/// The beginning of the names of our services.
const PREFIX: &str = "hopmesh-";
/// The registry key with one key for each service.
const SERVICES: &str = r"SYSTEM\CurrentControlSet\Services";
/// The services that must run before ours.
const DEPENDENCIES: [&str; 1] = ["Tcpip"];
/// The pause before a node that has failed starts again.
const RESTART_DELAY: Duration = Duration::from_secs(5);
/// How long a node may take to start or to stop. The first start installs Wintun's driver.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between looks at the service during that time.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Always true: [`start`] installs the service.
#[must_use]
pub fn is_available() -> bool {
    true
}

/// Whether the node of `network` starts at boot.
#[must_use]
pub fn is_enabled(network: &str) -> bool {
    let config =
        open(network, ServiceAccess::QUERY_CONFIG).and_then(|service| service.query_config());
    config.is_ok_and(|config| config.start_type == ServiceStartType::AutoStart)
}

/// Whether the service manager is running the node of `network`.
#[must_use]
pub fn is_active(network: &str) -> bool {
    open(network, ServiceAccess::QUERY_STATUS).is_ok_and(|service| !is_stopped(&service))
}

/// See [`crate::service::check_start`]. Other users are refused later, with better advice.
pub(crate) fn check_start() -> Result<()> {
    if OWN.is_administrator {
        check_programs(&env::current_exe()?)
    } else {
        Ok(())
    }
}

/// See [`crate::service::firewall_warning`].
pub(crate) fn firewall_warning() -> Option<String> {
    let daemon = daemon_beside(&env::current_exe().ok()?);
    Some(format!(
        "Windows Firewall silently blocks connections to a service. To let peers dial this \
         machine: netsh advfirewall firewall add rule name=Hopmesh dir=in action=allow \
         program=\"{}\"",
        daemon.display()
    ))
}

/// Stops the node of `network`, and starts it again.
///
/// # Errors
/// A sentence with a solution.
pub fn restart(network: &str) -> Result<()> {
    disable(network)?;
    start(network)
}

/// Runs the node of `network` now, after each boot and after a failure. Returns when its control
/// socket exists.
///
/// # Errors
/// A sentence with a solution. A node that did not start at boot before does not afterwards either.
pub fn start(network: &str) -> Result<()> {
    let was_enabled = is_enabled(network);
    let service = register(network)?;
    let socket = Paths::new(Some(network), None).socket;

    let run = || {
        if is_stopped(&service) {
            service.start::<&OsStr>(&[]).map_err(refused)?;
        }
        wait_until(|| is_stopped(&service) || inspect::listener(&socket).is_some());
        let name = name(network);
        ensure!(
            inspect::listener(&socket).is_some(),
            "{name} did not start: see `{}`",
            show_log(network)
        );
        Ok(())
    };

    let outcome = run();
    // Otherwise Windows would restart the failing service again and again.
    if outcome.is_err()
        && !was_enabled
        && let Err(second) = disable(network)
    {
        tracing::warn!("{second}");
    }
    outcome
}

/// Stops the node of `network`, and no longer starts it at boot or after a failure.
///
/// # Errors
/// A sentence with a solution.
pub fn disable(network: &str) -> Result<()> {
    let service = open(network, ServiceAccess::ALL_ACCESS).map_err(refused)?;
    forbid_start(&service).map_err(|error| refused(windows_service::Error::Winapi(error)))?;
    let _may_be_stopping = service.stop();
    ensure!(
        wait_until(|| is_stopped(&service)),
        "{} does not stop: see `{}`",
        name(network),
        show_log(network)
    );
    Ok(())
}

/// Checks the programs, and creates the folders of the service. Returns their paths. Starts
/// nothing.
///
/// # Errors
/// A sentence with a solution.
pub fn install(_root: &Path, binary: &Path) -> Result<Vec<PathBuf>> {
    ensure!(
        OWN.is_administrator,
        "only an administrator can install the service"
    );
    check_programs(binary)?;
    Ok(folders::secure()?.into())
}

/// Stops and removes the services of all networks, and returns their names. Keeps their state.
///
/// # Errors
/// A sentence with a solution. Services that were not reached are kept.
pub fn uninstall(_root: &Path) -> Result<Vec<PathBuf>> {
    let services = LOCAL_MACHINE.open(SERVICES)?;
    let networks: Vec<String> = services
        .keys()?
        .filter_map(|key| Some(key.strip_prefix(PREFIX)?.to_owned()))
        .collect();
    for network in &networks {
        disable(network)?;
        open(network, ServiceAccess::DELETE)
            .and_then(|service| service.delete())
            .map_err(refused)?;
    }
    Ok(networks
        .iter()
        .map(|network| name(network).into())
        .collect())
}

/// The name of the service of a network.
#[must_use]
pub fn name(network: &str) -> String {
    format!("{PREFIX}{network}")
}

/// The command that shows the log of the node in `network`.
#[must_use]
pub fn show_log(network: &str) -> String {
    format!("type {}", folders::log(network).display())
}

/// Creates the service, or updates it.
fn register(network: &str) -> Result<Service> {
    let description = description(network)?;
    let register = || {
        let service = match open(network, ServiceAccess::ALL_ACCESS) {
            Ok(service) => service.change_config(&description).map(|()| service)?,
            Err(_absent) => {
                ServiceManager::local_computer(None::<&str>, ServiceManagerAccess::CREATE_SERVICE)?
                    .create_service(&description, ServiceAccess::ALL_ACCESS)?
            }
        };

        // Windows repeats the last action for all further failures.
        service.update_failure_actions(ServiceFailureActions {
            reset_period: ServiceFailureResetPeriod::Never,
            reboot_msg: None,
            command: None,
            actions: Some(vec![ServiceAction {
                action_type: ServiceActionType::Restart,
                delay: RESTART_DELAY,
            }]),
        })?;
        Ok(service)
    };
    register().map_err(refused)
}

/// Changes only the start type. The library would also replace the program.
#[expect(unsafe_code, reason = "no crate changes a single setting")]
fn forbid_start(service: &Service) -> io::Result<()> {
    let handle = service.raw_handle();
    let same = SERVICE_NO_CHANGE;
    // SAFETY: the handle is open, and a null pointer keeps a setting.
    check(unsafe {
        ChangeServiceConfigW(
            handle,
            same,
            SERVICE_DISABLED,
            same,
            null(),
            null(),
            null_mut(),
            null(),
            null(),
            null(),
            null(),
        )
    })
}

/// The service with the daemon beside this program, if that is safe.
fn description(network: &str) -> Result<ServiceInfo> {
    let command = env::current_exe()?;
    check_programs(&command)?;
    Ok(ServiceInfo {
        name: name(network).into(),
        display_name: format!("Hopmesh ({network})").into(),
        service_type: ServiceType::OWN_PROCESS,
        start_type: ServiceStartType::AutoStart,
        error_control: ServiceErrorControl::Normal,
        executable_path: daemon_beside(&command),
        launch_arguments: process::arguments(network).map(Into::into).into(),
        dependencies: DEPENDENCIES
            .map(|name| ServiceDependency::Service(name.into()))
            .into(),
        account_name: None,
        account_password: None,
    })
}

/// Rejects a daemon that other users could replace, or to which they could add a library.
fn check_programs(command: &Path) -> Result<()> {
    let daemon = daemon_beside(command);
    let library = Some(daemon.with_file_name(wintun::LIBRARY)).filter(|library| library.exists());
    // Above the program's folder, new entries do no harm.
    let rights = [WRITE, WRITE].into_iter().chain(std::iter::repeat(REPLACE));
    let mut places: Vec<(&Path, u32)> = daemon.ancestors().zip(rights).collect();
    places.reverse();
    places.extend(library.as_deref().map(|library| (library, WRITE)));
    for (place, rights) in places {
        if reserved(place, rights)?.is_none() {
            bail!(
                "{} can be changed by other users than administrators, who could take over the \
                 service: copy the programs to {LIBEXEC}, and run `hopmesh up` from there",
                place.display()
            );
        }
    }
    Ok(())
}

fn open(network: &str, access: ServiceAccess) -> windows_service::Result<Service> {
    ServiceManager::local_computer(None::<&str>, ServiceManagerAccess::CONNECT)?
        .open_service(name(network), access)
}

fn is_stopped(service: &Service) -> bool {
    !service
        .query_status()
        .is_ok_and(|status| status.current_state != ServiceState::Stopped)
}

/// Returns false after [`CHANGE_TIMEOUT`].
fn wait_until(is_done: impl Fn() -> bool) -> bool {
    let deadline = clock::now() + CHANGE_TIMEOUT;
    while !is_done() {
        if clock::now() >= deadline {
            return false;
        }
        thread::sleep(POLL_INTERVAL);
    }
    true
}

fn refused(error: windows_service::Error) -> Error {
    let advice = if OWN.is_administrator {
        ""
    } else {
        "; run the command as an administrator"
    };
    anyhow!(
        "the service manager refuses: {}{advice}",
        Error::from(error).root_cause()
    )
}
