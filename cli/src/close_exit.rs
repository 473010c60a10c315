//! `close-exit`: turns on the kill switch of a machine that uses an exit. A systemd unit runs it at boot, before the
//! network is up.

use clap::Args;
use serde_json::json;

use super::context::Context;
use super::failure::Failure;
use hopmesh::driver;

/// Turn on the kill switch before the node starts
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh close-exit\n\n\
    `hopmesh up` also does this, but only once the network is up. If no exit is selected, the command does nothing.")]
pub(super) struct CloseExit {}

impl CloseExit {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let closed = driver::close_exit(&context.paths.state_dir)?;
        if context.json() {
            return context.print_json(&json!({ "closed": closed }));
        }
        context.print_line(if closed { "the kill switch is on" } else { "no exit is selected" })
    }
}
