//! `set-resolver`: the privileged helper for nodes that run as services. systemd starts it as root for each request.

use std::io::{stdin, stdout};
use std::path::PathBuf;

use clap::Args;

use super::failure::Failure;
use hopmesh::store::open_journal;
use platform::resolver::{System, serve};

/// Configure this machine's resolver for a node that does not run as root
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh set-resolver\n\n\
    The unit hopmesh-resolver.socket starts this command for each request, which it reads from standard input.")]
pub(super) struct SetResolver {}

impl SetResolver {
    pub(super) fn run(&self) -> Result<(), Failure> {
        // systemd sets this variable because of `StateDirectory=` in the unit (systemd.exec(5)).
        let Some(state) = std::env::var_os("STATE_DIRECTORY").map(PathBuf::from) else {
            return Err(Failure::Usage(
                "only the unit hopmesh-resolver.socket can start this command".to_owned(),
            ));
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(runtime.block_on(serve(
            System::default(),
            &state,
            &open_journal,
            stdin().lock(),
            stdout().lock(),
        ))?)
    }
}
