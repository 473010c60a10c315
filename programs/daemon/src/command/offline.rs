//! Commands that change the state or the host while no node runs in this process.

use cmdline::{Context, Failure};
use futures_util::TryFutureExt;
use hopmesh::engine::offline::{self, open_journal};
use platform::host::Ending;
use platform::service;
use serde_json::json;

use super::{block_on, failed};

/// Gives up the membership, and removes the keys.
pub(super) fn leave(context: &mut Context<'_>, force: bool) -> Result<(), Failure> {
    block_on(offline::leave(&context.paths.state_dir, force).map_err(failed))?;
    if context.state_dir().is_none() {
        block_on(platform::ssh::configure_client(context.network(), None).err_into::<Failure>())?;
    }
    context.print(
        &json!({ "ok": true }),
        ["this machine is no longer a member"],
    )
}

/// Undoes the changes to this machine that a killed node left behind. The systemd unit runs this
/// after the daemon.
pub(super) fn restore_host(context: &mut Context<'_>, keep_fence: bool) -> Result<(), Failure> {
    let ending = match (service::is_after_service(), keep_fence) {
        (true, _) => Ending::Restart,
        (false, true) => Ending::Stop,
        (false, false) => Ending::Release,
    };
    let restored =
        block_on(offline::restore_host(&context.paths.state_dir, ending).map_err(failed))?;
    let text = if restored {
        "all changes were undone"
    } else {
        "there was nothing to undo"
    };
    context.print(&json!({ "restored": restored }), [text])
}

/// Turns on the fence, and the kill switch of a machine that uses an exit. A systemd unit runs this
/// at boot, before the network is up.
pub(super) fn close_exit(context: &mut Context<'_>) -> Result<(), Failure> {
    let closed = block_on(offline::close_exit(&context.paths.state_dir).map_err(failed))?;
    let text = if closed {
        "the kill switch is on"
    } else {
        "no exit is selected"
    };
    context.print(&json!({ "closed": closed }), [text])
}

/// Selects no exit, and turns off the kill switch.
pub(super) fn open_exit(context: &mut Context<'_>) -> Result<(), Failure> {
    let opened = block_on(offline::open_exit(&context.paths.state_dir).map_err(failed))?;
    context.print(&json!({ "opened": opened }), ["this machine uses no exit"])
}

/// Answers one request of a node that may not change the resolver itself. systemd starts this as
/// root.
pub(super) fn set_resolver() -> Result<(), Failure> {
    block_on(async {
        let Some(served) = service::serve_resolver(&open_journal).await else {
            let refusal = "only the unit hopmesh-resolver.socket can start this command";
            return Err(Failure::Usage(refusal.to_owned()));
        };
        Ok(served?)
    })
}
