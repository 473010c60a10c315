//! Computes the desired state of the host. Changes nothing on the machine.

use node::HostAddresses;
use platform::host::{HostState, Interface};

use super::exit::Exit;
use super::name_service::NameService;
use super::routes::Routes;

/// All inputs of the desired state.
pub(super) struct Desired {
    pub(super) stage: Stage,
    pub(super) interface: MeshInterface,
    pub(super) routes: Routes,
    pub(super) exit: Exit,
    pub(super) names: NameService,
}

/// How much of the desired state is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The machine's other networks are unknown, and so are the addresses that the mesh may use.
    Claiming,
    /// The Node has not reported its routes. Those of the last run stay, so that no packet for the
    /// mesh leaks.
    Addressed,
    Running,
}

pub(super) struct MeshInterface {
    pub(super) name: String,
    pub(super) index: u32,
    pub(super) is_public_member: bool,
    /// The MTU from the configuration, in bytes. It takes precedence.
    pub(super) configured_mtu: Option<u16>,
    /// The MTU that suits the paths to the peers, in bytes.
    pub(super) path_mtu: u16,
    pub(super) addresses: HostAddresses,
}

impl Desired {
    pub(super) fn state(&self) -> HostState {
        let MeshInterface {
            name,
            index,
            is_public_member,
            configured_mtu,
            path_mtu,
            addresses,
        } = &self.interface;
        HostState {
            kill_switch: self.exit.kill_switch(Some(name)),
            interface: Some(Interface {
                name: name.clone(),
                is_public_member: *is_public_member,
                mtu: configured_mtu.unwrap_or(*path_mtu).into(),
                addresses: (self.stage != Stage::Claiming).then(|| addresses.own.clone()),
            }),
            routing: (self.stage == Stage::Running)
                .then(|| self.routes.desired(self.names.for_containers())),
            dns: self.names.desired(name, *index),
        }
    }
}

#[cfg(test)]
mod tests;
