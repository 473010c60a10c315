//! The host of a node that is embedded in a program.

use std::future::{pending, ready};

use super::{BoxFuture, Host, HostError, HostState, HostStatus, Journal, KillSwitch};

/// A host that changes nothing and needs no privileges.
#[derive(Debug, Default)]
pub struct Unmanaged {
    mtu: u32,
}

impl Host for Unmanaged {
    fn apply<'a>(
        &'a mut self,
        desired: &'a HostState,
        _: &'a dyn Journal,
    ) -> BoxFuture<'a, Result<(), HostError>> {
        self.mtu = desired.interface.as_ref().map_or(0, |interface| interface.mtu);
        match &desired.kill_switch {
            Some(plan) => self.close_kill_switch(plan),
            None => Box::pin(ready(Ok(()))),
        }
    }

    fn changed(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(pending())
    }

    fn repair<'a>(&'a mut self, _: &'a dyn Journal) -> BoxFuture<'a, ()> {
        Box::pin(ready(()))
    }

    fn status(&self) -> HostStatus {
        HostStatus { mtu: self.mtu, ..HostStatus::default() }
    }

    fn undo<'a>(&'a mut self, _: bool, _: &'a dyn Journal) -> BoxFuture<'a, ()> {
        Box::pin(ready(()))
    }

    fn recover<'a>(
        &'a mut self,
        _: bool,
        _: &'a dyn Journal,
    ) -> BoxFuture<'a, Vec<Result<&'static str, HostError>>> {
        Box::pin(ready(vec![]))
    }

    fn close_kill_switch<'a>(&'a mut self, _: &'a KillSwitch) -> BoxFuture<'a, Result<(), HostError>> {
        // This must fail, because success would tell the user that traffic outside the mesh is blocked.
        let refusal =
            "this node does not manage its machine, so it has no kill switch: use an exit with hopmeshd";
        Box::pin(ready(Err(HostError::KillSwitch(refusal.into()))))
    }

    fn open_kill_switch<'a>(&'a mut self, _: &'a str) -> BoxFuture<'a, Result<(), HostError>> {
        // Success would erase the saved choice, while a kill switch that hopmeshd has closed stays closed.
        let refusal = "this node does not manage its machine: run `hopmesh exit use none`";
        Box::pin(ready(Err(HostError::KillSwitch(refusal.into()))))
    }
}
