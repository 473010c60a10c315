//! Commands that change the state or the host while no node runs in this process.

use std::path::Path;

use cmdline::{Context, Failure};
use hopmesh::store::open_journal;
use hopmesh::{driver, host, stack};
use platform::host::Host;
use platform::{service, system_host};
use serde_json::json;

use super::block_on;

/// Gives up the membership, and removes the keys.
pub(super) fn leave(context: &mut Context<'_>, force: bool) -> Result<(), Failure> {
    with_host(context, async |host, state_dir| driver::leave_offline(host, state_dir, force).await)?;
    context.print(&json!({ "ok": true }), ["this machine is no longer a member"])
}

/// Undoes the changes to this machine that a killed node left behind. The systemd unit runs this after the daemon.
pub(super) fn restore_host(context: &mut Context<'_>) -> Result<(), Failure> {
    let is_restart = service::is_after_service();
    let restored =
        with_host(context, async |host, state_dir| host::restore_host(host, state_dir, is_restart).await)?;
    let text = if restored { "all changes were undone" } else { "there was nothing to undo" };
    context.print(&json!({ "restored": restored }), [text])
}

/// Turns on the kill switch of a machine that uses an exit. A systemd unit runs this at boot, before the network is up.
pub(super) fn close_exit(context: &mut Context<'_>) -> Result<(), Failure> {
    let closed = with_host(context, async |host, state_dir| host::close_exit(host, state_dir).await)?;
    let text = if closed { "the kill switch is on" } else { "no exit is selected" };
    context.print(&json!({ "closed": closed }), [text])
}

/// Selects no exit, and turns off the kill switch.
pub(super) fn open_exit(context: &mut Context<'_>) -> Result<(), Failure> {
    let opened = with_host(context, async |host, state_dir| host::open_exit(host, state_dir).await)?;
    context.print(&json!({ "opened": opened }), ["this machine uses no exit"])
}

/// Answers one request of a node that may not change the resolver itself. systemd starts this as root.
pub(super) fn set_resolver() -> Result<(), Failure> {
    block_on(async {
        let Some(served) = service::serve_resolver(&open_journal).await else {
            let refusal = "only the unit hopmesh-resolver.socket can start this command";
            return Err(Failure::Usage(refusal.to_owned()));
        };
        Ok(served?)
    })
}

/// Runs `work` with the state directory, and with the kind of host that its node had.
fn with_host<T>(
    context: &Context<'_>,
    work: impl AsyncFnOnce(&mut dyn Host, &Path) -> anyhow::Result<T>,
) -> Result<T, Failure> {
    let state_dir = &context.paths.state_dir;
    block_on(async {
        if !driver::was_userspace(state_dir) {
            return work(&mut *system_host(), state_dir).await;
        }
        let (_device, stack) = stack::open()?;
        work(&mut *stack.host(), state_dir).await
    })
}
