//! The membership of a machine whose node is not running.

use std::path::Path;

use node::state::StateFile;
use platform::host::Host;
use wire::Invite;

use super::{start, state};
use crate::host;
use crate::store::StateDirectory;

/// Whether this state directory contains a membership. An admin may have revoked it since. Needs
/// only search permission on the directory.
#[must_use]
pub fn is_member(state_dir: &Path) -> bool {
    state::store_file(StateFile::Network)
        .path_in(state_dir)
        .exists()
}

/// Whether the node of this member last ran in userspace.
#[must_use]
pub fn was_userspace(state_dir: &Path) -> bool {
    is_member(state_dir) && state::USERSPACE.path_in(state_dir).exists()
}

/// Checks that the membership in this state directory is in the network of an invite. Works while a
/// node runs.
///
/// # Errors
/// If it is in another network, or cannot be read.
pub(crate) fn check_member_of(state_dir: &Path, invite: &Invite) -> anyhow::Result<()> {
    let Some(network) = state::peek_network(state_dir) else {
        anyhow::bail!(
            "cannot read the membership in {}: run `hopmesh doctor` as its owner",
            state_dir.display()
        );
    };
    start::check_same_network(&network, invite)
}

/// The audience of a token with which only this machine can join a network. Creates its keys if it
/// has none.
pub(crate) fn bound_audience(state_dir: &Path, link: &Invite) -> anyhow::Result<String> {
    if is_member(state_dir) {
        anyhow::bail!("this machine is a member already, and needs no token");
    }
    StateDirectory::take_over(state_dir)?;
    let identity = start::identity_of(&StateDirectory::open(state_dir)?)?;
    Ok(wire::login::audience(&link.network, Some(&identity.node())))
}

/// Gives up the membership of a node that is not running, and overwrites and removes its keys. The
/// other nodes are not notified; an admin may revoke this one.
///
/// # Errors
/// When there is no membership, when this machine holds the root key and `force` is not set, or
/// when a file cannot be removed.
pub(crate) async fn leave_offline(
    machine: &mut dyn Host,
    state_dir: &Path,
    force: bool,
) -> anyhow::Result<()> {
    if !state_dir.exists() {
        anyhow::bail!(
            "this machine is not a member: there is no state in {}",
            state_dir.display()
        );
    }
    StateDirectory::take_over(state_dir)?;
    let directory = StateDirectory::open(state_dir)?;
    if !force && state::load(&directory)?.is_some_and(|loaded| loaded.network.root.is_some()) {
        return Err(node::CommandError::LastRoot.into());
    }
    // Only this directory records the changes that a killed node made to the machine, so undo them
    // first.
    host::release(machine, &directory).await?;
    Ok(state::wipe(directory)?)
}
