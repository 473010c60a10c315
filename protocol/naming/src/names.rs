//! Ownership of names, whether of nodes, services or guests. A name in use never changes hands.
//!
//! Commands and enrolments refuse a name that is in use. If two nodes take the same name while they
//! are disconnected from each other, all nodes resolve the conflict in the same way, through
//! [`registry::Services::ownership`] and [`registry::Services::outranks_node`]. An admin then
//! renames a node that has lost its name.

use super::{Context, Naming};
use component::CommandError;
use membership::{Members, Property, is_promised};
use registry::{Ownership, Reservations, ReservedName};
use wire::{Name, NodeId};

impl Naming {
    /// The node with this name, unless the name belongs to a service or a guest.
    pub fn named_node(&self, name: &Name, members: &Members) -> Option<NodeId> {
        let node = members.holder_of_name(name)?;
        let claims = members.credentials(&node)?;
        (!self
            .services
            .outranks_node(claims, |node| members.credentials(node)))
        .then_some(node)
    }

    /// The owner of a name among services and guests.
    pub fn ownership<'a>(&'a self, name: &Name, members: &Members) -> Option<Ownership<'a>> {
        self.services
            .ownership(name, |node| members.credentials(node))
    }

    /// The names that services or guests may own.
    pub(crate) fn claimed_names(&self) -> impl Iterator<Item = &Name> {
        self.services.claimed_names()
    }

    /// The reservation of this name for some hosts.
    pub(super) fn reserved(&self, name: &Name, members: &Members) -> Option<&ReservedName> {
        self.services
            .reserved(name, |node| members.credentials(node))
    }

    /// Replaces the reserved names. After a change, the reviews of names are due at once.
    pub(crate) fn handle_reservations(&mut self, reservations: Reservations, context: Context<'_>) {
        if self.services.handle_reservations(reservations) {
            self.services_changed(context, self.started);
        }
    }

    /// The node that uses a name: as its own name or its former name, for a service, a guest or a
    /// reservation, or because the name is delegated to it.
    pub(crate) fn user_of_name(&self, name: &Name, members: &Members) -> Option<NodeId> {
        let delegated = || {
            members
                .with(Property::Services)
                .find(|it| it.services.contains(name))
        };
        let former = || {
            let current = self.zone.current.former_names.get(name)?;
            self.named_node(current, members)
        };
        self.named_node(name, members)
            .or_else(former)
            .or_else(|| {
                self.ownership(name, members)
                    .map(|ownership| ownership.holder.node)
            })
            .or_else(|| delegated().map(|claims| claims.node))
            .or_else(|| {
                self.reserved(name, members)
                    .map(|reserved| reserved.publisher)
            })
            .or_else(|| members.claimant_of_name(name))
    }

    /// Fails if a name cannot be given to a node or a guest, because it is in use or an open invite
    /// reserves it.
    pub fn must_be_free(&self, name: &Name, members: &Members) -> Result<(), CommandError> {
        let is_taken = self.user_of_name(name, members).is_some() || is_promised(name, members);
        if is_taken {
            Err(CommandError::NameTaken(name.clone()))
        } else {
            Ok(())
        }
    }
}
