//! The facts that membership and peering read from naming.

use crate::Naming;
use component::CommandError;
use membership::{Members, Names};
use overlay::Routing;
use registry::{Ownership, Zone, ZoneGuest};
use std::net::SocketAddr;
use wire::{Claims, Name, NodeId};

impl Names for Naming {
    fn zone(&self) -> &Zone {
        self.zone()
    }

    fn named_node(&self, name: &Name, members: &Members) -> Option<NodeId> {
        self.named_node(name, members)
    }

    fn ownership(&self, name: &Name, members: &Members) -> Option<Ownership<'_>> {
        self.ownership(name, members)
    }

    fn user_of_name(&self, name: &Name, members: &Members) -> Option<NodeId> {
        self.user_of_name(name, members)
    }

    fn claimed_names(&self) -> Box<dyn Iterator<Item = &Name> + '_> {
        Box::new(self.claimed_names())
    }

    fn guests(&self, members: &Members) -> Vec<ZoneGuest> {
        self.guests(members)
    }

    fn guests_of(&self, host: &Claims) -> Vec<ZoneGuest> {
        self.guests_of(host)
    }

    fn is_inside(&self, address: SocketAddr, members: &Members) -> bool {
        self.is_inside(address, members)
    }

    fn must_be_free(&self, name: &Name, members: &Members) -> Result<(), CommandError> {
        self.must_be_free(name, members)
    }
}

impl Routing for Naming {
    fn is_inside(&self, address: SocketAddr, members: &Members) -> bool {
        self.is_inside(address, members)
    }

    fn exit_candidates(&self, members: &Members) -> Vec<NodeId> {
        self.exit_candidates(members)
    }

    fn needs_exit(&self, node: &NodeId) -> bool {
        self.needs_exit(node)
    }

    fn has_services(&self) -> bool {
        self.published_services().next().is_some()
    }
}
