//! `restore-host`: undoes the changes to this machine that a killed node left behind. The systemd unit runs it after
//! the daemon.

use clap::Args;
use serde_json::json;

use super::context::Context;
use super::failure::Failure;
use hopmesh::driver;

/// Undo the changes that a killed node left on this machine
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh restore-host\n\n\
    `hopmesh up` also does this. As a unit's ExecStopPost=, the command keeps the routes that stop packets for the mesh \
    from leaving unencrypted, because the node has already removed them or will start again.")]
pub(super) struct RestoreHost {}

impl RestoreHost {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        // systemd sets this variable for commands that run after a service (systemd.exec(5)).
        let is_restart = std::env::var_os("SERVICE_RESULT").is_some();
        let restored = driver::restore_host(&context.paths.state_dir, is_restart)?;
        if context.json() {
            return context.print_json(&json!({ "restored": restored }));
        }
        context.print_line(if restored { "all changes were undone" } else { "there was nothing to undo" })
    }
}
