//! The host between the start of the process and the start of the Node.

use platform::host::{Host, HostState};
use platform::underlay::Underlay;

use super::exit::Exit;
use crate::store::StateDirectory;

/// A host whose kill switch is in place, before there is a Node.
pub(crate) struct GuardedHost {
    pub(super) host: Box<dyn Host>,
    pub(super) exit: Exit,
    pub(super) interface: String,
}

impl GuardedHost {
    /// Closes the kill switch if it was closed before the start, and lets `interface` pass. Runs before the node sends
    /// anything.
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
        let state = HostState { kill_switch: exit.kill_switch(Some(interface)), ..HostState::default() };
        // A failure must not stop the node, which may be the only way to this machine.
        let _shown_in_status = host.apply(&state, directory).await;
        Ok(Self { host, exit, interface: interface.to_owned() })
    }
}
