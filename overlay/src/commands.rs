//! The public commands and queries, which combine the state of peering with its [`View`].

mod paths;
mod search;

use std::time::Instant;

use directory::Directory;
use keys::{Identity, Random};
use membership::{Members, MembershipQueries};
use wire::NodeId;

use crate::{Context, Parts, Peering, Prober, Routing, Transport};

/// The state of the other components, as far as peering reads it.
#[derive(Clone, Copy)]
pub struct View<'a> {
    /// The keys of this node.
    pub identity: &'a Identity,
    /// Credentials, invites and network secrets.
    pub membership: MembershipQueries<'a>,
    /// Records and neighbours.
    pub directory: &'a Directory,
    /// Exits, and the networks that this machine is attached to.
    pub routing: &'a dyn Routing,
}

impl<'a> View<'a> {
    pub(crate) fn own(self) -> NodeId {
        self.identity.node()
    }

    pub(crate) fn members(self) -> &'a Members {
        self.membership.members()
    }
}

/// The commands and inputs of peering. Their effects wait in [`Peering::poll_output`].
pub struct PeeringCommands<'a> {
    pub(crate) parts: &'a mut Parts,
    pub(crate) transport: &'a mut Transport,
    pub(crate) view: View<'a>,
    random: &'a mut Random,
}

#[derive(Clone, Copy)]
pub struct PeeringQueries<'a> {
    pub(crate) parts: &'a Parts,
    pub(crate) transport: &'a Transport,
    pub(crate) view: View<'a>,
}

impl Peering {
    /// The commands and inputs.
    pub fn commands<'a>(
        &'a mut self,
        view: View<'a>,
        random: &'a mut Random,
    ) -> PeeringCommands<'a> {
        PeeringCommands {
            parts: &mut self.parts,
            transport: &mut self.transport,
            view,
            random,
        }
    }

    #[must_use]
    pub fn queries<'a>(&'a self, view: View<'a>) -> PeeringQueries<'a> {
        PeeringQueries {
            parts: &self.parts,
            transport: &self.transport,
            view,
        }
    }
}

impl PeeringCommands<'_> {
    pub(crate) fn queries(&self) -> PeeringQueries<'_> {
        PeeringQueries {
            parts: self.parts,
            transport: self.transport,
            view: self.view,
        }
    }

    /// Passes an input to the parts.
    pub(crate) fn with<T>(
        &mut self,
        input: impl FnOnce(&mut Parts, &mut Context<'_>) -> T,
        now: Instant,
    ) -> T {
        let (view, clock) = (self.view, self.view.membership.clock());
        let mut context = Context {
            own: view.own(),
            identity: view.identity,
            membership: view.membership.state(),
            members: view.members(),
            directory: view.directory,
            routing: view.routing,
            network_s: clock.network_s(now),
            system_s: clock.system_s(now),
            random: self.random,
            transport: self.transport,
        };
        input(self.parts, &mut context)
    }

    /// Passes an input to the prober, and its changes to the other parts.
    pub(crate) fn with_prober(
        &mut self,
        input: impl FnOnce(&mut Prober, &mut Context<'_>),
        now: Instant,
    ) {
        let input = |parts: &mut Parts, context: &mut Context<'_>| {
            input(&mut parts.prober, context);
            parts.route_changes(context, now);
        };
        self.with(input, now);
    }
}
