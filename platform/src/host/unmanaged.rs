//! The host of a node that is embedded in a program.

use anyhow::{Result, bail};

use super::{Host, HostError, HostState, HostStatus, Journal, KillSwitch, async_trait};

/// A host that changes nothing and needs no privileges.
#[derive(Debug, Default)]
pub struct Unmanaged {
    mtu: u32,
}

#[async_trait]
impl Host for Unmanaged {
    async fn apply(&mut self, desired: &HostState, _: &dyn Journal) -> Result<(), HostError> {
        self.mtu = desired.interface.as_ref().map_or(0, |interface| interface.mtu);
        let Some(plan) = &desired.kill_switch else { return Ok(()) };
        self.close_kill_switch(plan).await.map_err(HostError::KillSwitch)
    }

    async fn changed(&mut self) {
        std::future::pending().await
    }

    async fn repair(&mut self, _: &dyn Journal) {}

    fn status(&self) -> HostStatus {
        HostStatus { mtu: self.mtu, ..HostStatus::default() }
    }

    async fn undo(&mut self, _: bool, _: &dyn Journal) {}

    async fn recover(&mut self, _: bool, _: &dyn Journal) -> Vec<Result<&'static str>> {
        vec![]
    }

    async fn close_kill_switch(&mut self, _: &KillSwitch) -> Result<()> {
        // This must fail, because success would tell the user that traffic outside the mesh is blocked.
        bail!("this node does not manage its machine, so it has no kill switch: use an exit with hopmeshd")
    }

    async fn open_kill_switch(&mut self, _: &str) -> Result<()> {
        // Success would erase the saved choice, while a kill switch that hopmeshd has closed stays closed.
        bail!("this node does not manage its machine: run `hopmesh exit use none`")
    }
}
