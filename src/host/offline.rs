//! Changes to the host while no Node is running.

use std::path::Path;

use anyhow::bail;
use platform::advice::privileged;
use platform::host::{Ending, Host, HostState};
use platform::paths::{DEFAULT_NETWORK, Paths};
use platform::underlay::Underlay;

use super::exit::{Exit, may_be_chosen};
use crate::driver::state;
use crate::error::CallError;
use crate::store::{StateDirectory, StoreError};

/// A host whose kill switch is in place, before there is a Node.
pub(crate) struct GuardedHost {
    pub(super) host: Box<dyn Host>,
    pub(super) exit: Exit,
    pub(super) interface: String,
}

impl GuardedHost {
    /// Closes the kill switch if it was closed before the start, and lets `interface` pass. Runs
    /// before the node sends anything.
    pub(crate) async fn new(
        mut host: Box<dyn Host>,
        interface: &str,
        network: &str,
        underlay: &dyn Underlay,
        directory: &StateDirectory,
    ) -> anyhow::Result<Self> {
        let mut exit = Exit::load(directory, network);
        if exit.is_closed() {
            exit.handle_networks(&underlay.reached_beside(interface).await?);
        }
        let state = HostState {
            kill_switch: exit.kill_switch(Some(interface)),
            ..HostState::default()
        };
        // A failure must not stop the node, which may be the only way to this machine.
        let _shown_in_status = host.apply(&state, directory).await;
        Ok(Self {
            host,
            exit,
            interface: interface.to_owned(),
        })
    }
}

/// Undoes the changes that a killed node left on this machine, except for those that `ending`
/// keeps. Returns whether there were any.
///
/// # Errors
/// When the node is running, or a change cannot be undone.
pub(crate) async fn restore_host(
    host: &mut dyn Host,
    state_dir: &Path,
    ending: Ending,
) -> anyhow::Result<bool> {
    match take_over(state_dir)? {
        Some(directory) => undo_changes(host, &directory, ending).await,
        None if ending == Ending::Release => {
            host.open_fence(network_by_path(state_dir), None).await
        }
        None => Ok(false),
    }
}

/// Opens the kill switch, so that traffic leaves as it did before an exit was chosen. Returns
/// whether an exit was in use.
///
/// # Errors
/// When the node is running, the kill switch cannot be opened, or the choice cannot be erased. In
/// the last case, the kill switch is open.
pub(crate) async fn open_exit(host: &mut dyn Host, state_dir: &Path) -> anyhow::Result<bool> {
    let directory = match take_over(state_dir) {
        Ok(Some(directory)) => directory,
        Ok(None) => return Ok(false),
        Err(error @ StoreError::AlreadyRunning(_)) => return Err(error.into()),
        Err(_) if !may_be_chosen(state_dir) => return Ok(false),
        Err(error) => {
            // The owner may need the internet to repair the disk.
            let exit = Exit::unreadable(network_by_path(state_dir));
            if let Some(kill_switch) = exit.kill_switch(None) {
                host.open_kill_switch(&kill_switch.name).await?;
            }
            let context = "the kill switch is open, but the node's next start closes it again";
            return Err(anyhow::Error::from(error).context(context));
        }
    };
    let mut exit = load_exit(&directory);
    let was_closed = exit.is_closed();
    exit.open(host, &directory).await?;
    Ok(was_closed)
}

/// Closes the kill switch, so that traffic can leave only through the chosen exit. Returns whether
/// an exit was chosen. No damage to the state directory keeps the kill switch open.
///
/// # Errors
/// When the node is running, or the kill switch cannot be closed.
pub(crate) async fn close_exit(host: &mut dyn Host, state_dir: &Path) -> anyhow::Result<bool> {
    if !may_be_chosen(state_dir) {
        return Ok(false);
    }
    let exit = match StateDirectory::open(state_dir) {
        Ok(directory) => load_exit(&directory),
        Err(error @ StoreError::AlreadyRunning(_)) => return Err(error.into()),
        Err(_) => Exit::unreadable(network_by_path(state_dir)),
    };
    if let Some(kill_switch) = exit.kill_switch(None) {
        host.close_kill_switch(&kill_switch).await?;
    }
    Ok(exit.is_closed())
}

/// Sets the fence of the last run again.
///
/// # Errors
/// When the node is running, or the fence cannot be set.
pub(crate) async fn close_fence(host: &mut dyn Host, state_dir: &Path) -> anyhow::Result<()> {
    match take_over(state_dir)? {
        Some(directory) => host.close_fence(&directory).await,
        None => Ok(()),
    }
}

/// Undoes the changes of a killed node before the next one starts. A failure is no reason not to
/// start.
pub(crate) async fn recover(host: &mut dyn Host, directory: &StateDirectory) {
    for outcome in host.recover(Ending::Restart, directory).await {
        match outcome {
            Ok(part) => tracing::info!("restored the host's {part} after the last run"),
            Err(error) => tracing::warn!("{error}"),
        }
    }
}

/// Undoes all changes and opens the kill switch, because the machine leaves the network.
pub(crate) async fn release(host: &mut dyn Host, directory: &StateDirectory) -> anyhow::Result<()> {
    undo_changes(host, directory, Ending::Release).await?;
    if may_be_chosen(directory.path()) {
        load_exit(directory).open(host, directory).await?;
    }
    Ok(())
}

/// Undoes the changes of a node with a TUN device before it runs in userspace, where nothing would
/// undo them later.
///
/// # Errors
/// If an exit is chosen, because the machine would lose its kill switch; or if a change cannot be
/// undone.
pub(crate) async fn give_up_system(directory: &StateDirectory) -> anyhow::Result<()> {
    let mut host = platform::system_host();
    if let Some(kill_switch) = load_exit(directory).kill_switch(None) {
        let _needs_root = host.close_kill_switch(&kill_switch).await;
        bail!(CallError::precondition(
            "this machine uses an exit, which in userspace would cover only the proxy",
            format!(
                "run {} first, or start the node with a TUN device",
                privileged("hopmesh exit use none")
            ),
        ));
    }

    undo_changes(&mut *host, directory, Ending::Release)
        .await
        .map_err(|error| {
            CallError::precondition(
                format!("the last run with a TUN device has left changes ({error:#})"),
                format!("run {} first", privileged("hopmesh restore-host")),
            )
        })?;

    tracing::warn!(
        "this node now runs in userspace, and keeps that mode unless `interface.mode` selects \
         another, such as \"tun\""
    );
    Ok(())
}

async fn undo_changes(
    host: &mut dyn Host,
    directory: &StateDirectory,
    ending: Ending,
) -> anyhow::Result<bool> {
    let restored: Result<Vec<_>, _> = host.recover(ending, directory).await.into_iter().collect();
    let had_fence = ending == Ending::Release
        && host
            .open_fence(&network_of(directory), Some(directory))
            .await?;
    Ok(!restored?.is_empty() || had_fence)
}

/// Opens a state directory, unless it is empty: that would create a lock file in it.
fn take_over(state_dir: &Path) -> Result<Option<StateDirectory>, StoreError> {
    if !state_dir
        .read_dir()
        .is_ok_and(|mut entries| entries.next().is_some())
    {
        return Ok(None);
    }
    // A systemd service runs the node as its own user, which gets the directory back at the next
    // start.
    StateDirectory::take_over(state_dir)?;
    StateDirectory::open(state_dir).map(Some)
}

fn load_exit(directory: &StateDirectory) -> Exit {
    Exit::load(directory, &network_of(directory))
}

fn network_of(directory: &StateDirectory) -> String {
    let name = state::load_network_name(directory);
    name.unwrap_or_else(|| network_by_path(directory.path()).to_owned())
}

/// The network of a state directory whose files cannot be read.
fn network_by_path(state_dir: &Path) -> &str {
    let name = state_dir.file_name().and_then(|name| name.to_str());
    name.filter(|name| Paths::new(Some(name), None).state_dir == state_dir)
        .unwrap_or(DEFAULT_NETWORK)
}
