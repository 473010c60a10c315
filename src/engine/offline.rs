//! Reads and changes the state directory and the machine while no node runs in this process.

use std::path::Path;

use platform::host::{Ending, Host};
use platform::system_host;
use wire::Invite;

pub use crate::driver::state::missing_essential;
pub use crate::driver::{is_member, save_proxy, was_userspace};
pub use crate::store::{Damage, Found, open_journal, survey};

use crate::error::CallError;
use crate::store::StateDirectory;
use crate::{driver, host, stack};

/// Checks that the membership in this state directory is in the network of an invite. Works while a
/// node runs.
///
/// # Errors
/// If it is in another network, or cannot be read.
pub fn check_member_of(state_dir: &Path, invite: &Invite) -> Result<(), CallError> {
    Ok(driver::check_member_of(state_dir, invite)?)
}

/// The audience of a token with which only this machine can join the network of a link. Creates the
/// machine's keys if it has none.
///
/// # Errors
/// If it is a member, or its keys cannot be saved.
pub fn bound_audience(state_dir: &Path, link: &Invite) -> Result<String, CallError> {
    Ok(driver::bound_audience(state_dir, link)?)
}

/// Makes root the owner of a state directory that belongs to a service's user.
///
/// # Errors
/// If a node is running, or the owner cannot be changed.
pub fn take_over(state_dir: &Path) -> Result<(), CallError> {
    Ok(StateDirectory::take_over(state_dir)?)
}

/// Gives up the membership, and erases the keys. The other nodes are not notified; an admin may
/// revoke this one.
///
/// # Errors
/// If there is no membership, if this machine holds the root key and `force` is not set, or if a
/// file cannot be removed.
pub async fn leave(state_dir: &Path, force: bool) -> Result<(), CallError> {
    with_host(state_dir, async |host| {
        driver::leave_offline(host, state_dir, force).await
    })
    .await
}

/// Undoes the changes that a killed node left on this machine, except for those that `ending`
/// keeps. Returns whether there were any.
///
/// # Errors
/// If the node is running, or a change cannot be undone.
pub async fn restore_host(state_dir: &Path, ending: Ending) -> Result<bool, CallError> {
    with_host(state_dir, async |host| {
        host::restore_host(host, state_dir, ending).await
    })
    .await
}

/// Closes the fence, and the kill switch if an exit is chosen. Returns whether one is.
///
/// # Errors
/// If the node is running, or the kill switch cannot be closed.
pub async fn close_exit(state_dir: &Path) -> Result<bool, CallError> {
    with_host(state_dir, async |host| {
        let closed = host::close_exit(host, state_dir).await;
        if let Err(error) = host::close_fence(host, state_dir).await {
            tracing::warn!("{error:#}");
        }
        closed
    })
    .await
}

/// Chooses no exit, and opens the kill switch. Returns whether an exit was in use.
///
/// # Errors
/// If the node is running, or the kill switch cannot be opened.
pub async fn open_exit(state_dir: &Path) -> Result<bool, CallError> {
    with_host(state_dir, async |host| {
        host::open_exit(host, state_dir).await
    })
    .await
}

/// Runs `work` with the kind of host that the node of this state directory had.
async fn with_host<T>(
    state_dir: &Path,
    work: impl AsyncFnOnce(&mut dyn Host) -> anyhow::Result<T>,
) -> Result<T, CallError> {
    if !was_userspace(state_dir) {
        return Ok(work(&mut *system_host()).await?);
    }

    let (_device, stack) = stack::open().map_err(anyhow::Error::from)?;
    Ok(work(&mut *stack.host()).await?)
}
