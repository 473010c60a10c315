//! Commands that change the state or the host while no node runs in this process.

use std::io::{stdin, stdout};

use cmdline::{Context, Failure};
use daemon::offline;
use hopmesh::store::open_journal;
use platform::resolver::{System, serve};
use platform::systemd;
use serde_json::{Value, json};

/// Gives up the membership, and removes the keys.
pub(super) fn leave(context: &mut Context<'_>, force: bool) -> Result<(), Failure> {
    offline::leave_offline(&context.paths.state_dir, force)?;
    print(context, &json!({ "ok": true }), "this machine is no longer a member")
}

/// Undoes the changes to this machine that a killed node left behind. The systemd unit runs this after the daemon.
pub(super) fn restore_host(context: &mut Context<'_>) -> Result<(), Failure> {
    let is_restart = systemd::is_after_service();
    let restored = offline::restore_host(&context.paths.state_dir, is_restart)?;
    let text = if restored { "all changes were undone" } else { "there was nothing to undo" };
    print(context, &json!({ "restored": restored }), text)
}

/// Turns on the kill switch of a machine that uses an exit. A systemd unit runs this at boot, before the network is up.
pub(super) fn close_exit(context: &mut Context<'_>) -> Result<(), Failure> {
    let closed = offline::close_exit(&context.paths.state_dir)?;
    let text = if closed { "the kill switch is on" } else { "no exit is selected" };
    print(context, &json!({ "closed": closed }), text)
}

/// Selects no exit, and turns off the kill switch.
pub(super) fn open_exit(context: &mut Context<'_>) -> Result<(), Failure> {
    let opened = offline::open_exit(&context.paths.state_dir)?;
    print(context, &json!({ "opened": opened }), "this machine uses no exit")
}

/// Answers one request of a node that may not change the resolver itself. systemd starts this as root.
pub(super) fn set_resolver() -> Result<(), Failure> {
    let Some(state) = systemd::state_directory() else {
        return Err(Failure::Usage(
            "only the unit hopmesh-resolver.socket can start this command".to_owned(),
        ));
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(runtime.block_on(serve(System::default(), &state, &open_journal, stdin().lock(), stdout().lock()))?)
}

fn print(context: &mut Context<'_>, json: &Value, text: &str) -> Result<(), Failure> {
    if context.json() { context.print_json(json) } else { context.print_line(text) }
}
