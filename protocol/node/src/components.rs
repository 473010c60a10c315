//! Gives each component the view of the others that it needs.
//!
//! The views are macros, because a function would borrow the whole Node, and with it the component
//! that is to be changed.

use crate::Node;
use crate::commands::{AccessCommands, CertificatesCommands, NamingCommands};
use access::AccessQueries;
use certificates::{Certificates, CertificatesQueries};
use directory::{Directory, DirectoryCommands, DirectoryQueries};
use keys::Random;
use membership::{Membership, MembershipCommands, MembershipQueries};
use naming::{Naming, NamingQueries};
use overlay::{PeeringCommands, PeeringQueries};
use presence::{PresenceCommands, PresenceQueries};
use std::time::Instant;
use users::{UserCommands, UserQueries};

macro_rules! membership_queries {
    ($node:ident) => {
        $node
            .membership
            .queries(&$node.naming, $node.directory.registry(), $node.clock)
    };
}

macro_rules! membership_commands {
    ($node:ident) => {{
        let view = membership::View {
            identity: &$node.identity,
            registry: $node.directory.registry(),
            names: &$node.naming,
            peers: $node.peering.peers(),
            topology: $node.peering.topology(),
            candidates: $node.peering.candidates(),
            limiter: $node.peering.limiter(),
            clock: $node.clock,
        };
        $node.membership.commands(view, &mut $node.random)
    }};
}

macro_rules! peering_view {
    ($node:ident) => {
        overlay::View {
            identity: &$node.identity,
            membership: membership_queries!($node),
            directory: &$node.directory,
            routing: &$node.naming,
        }
    };
}

macro_rules! naming_context {
    ($node:ident) => {
        naming::Context::new(
            &$node.membership,
            $node.directory.registry(),
            &$node.peering,
        )
    };
}

macro_rules! naming_queries {
    ($node:ident) => {{
        let policy = $node.access.policy();
        let membership = membership_queries!($node);
        $node.naming.queries(
            membership,
            &$node.peering,
            policy.files.as_ref(),
            policy.is_outdated,
        )
    }};
}

macro_rules! access_queries {
    ($node:ident) => {
        $node.access.queries(
            membership_queries!($node),
            &$node.naming,
            $node.peering.peers(),
        )
    };
}

macro_rules! certificates_view {
    ($node:ident) => {
        certificates::View {
            membership: membership_queries!($node),
            naming: &$node.naming,
            directory: &$node.directory,
            peers: $node.peering.peers(),
        }
    };
}

macro_rules! presence_view {
    ($node:ident) => {
        presence::View {
            membership: membership_queries!($node),
            directory: &$node.directory,
            peering: &$node.peering,
            naming: naming_queries!($node),
            access: access_queries!($node),
        }
    };
}

macro_rules! users_view {
    ($node:ident) => {
        users::View {
            identity: &$node.identity,
            naming: &$node.naming,
            access: &$node.access,
            directory: &$node.directory,
            peers: $node.peering.peers(),
        }
    };
}

pub(crate) use naming_context;

impl Node {
    /// This machine, the other members, invites and the ledger.
    #[must_use]
    pub fn membership(&self) -> MembershipQueries<'_> {
        membership_queries!(self)
    }

    /// Like [`Node::membership`], for changes.
    pub fn membership_mut(&mut self) -> MembershipCommands<'_> {
        membership_commands!(self)
    }

    /// Sessions, paths, and the ways to find peers.
    #[must_use]
    pub fn peering(&self) -> PeeringQueries<'_> {
        self.peering.queries(peering_view!(self))
    }

    /// Like [`Node::peering`], for changes.
    pub fn peering_mut(&mut self) -> PeeringCommands<'_> {
        self.peering.commands(peering_view!(self), &mut self.random)
    }

    /// Application records, and lookups of names.
    #[must_use]
    pub fn directory(&self) -> DirectoryQueries<'_> {
        self.directory.queries()
    }

    /// Like [`Node::directory`], for changes.
    pub fn directory_mut(&mut self) -> DirectoryCommands<'_> {
        self.report_connections();
        let own_services = || self.naming.own_names();
        self.directory
            .commands(&self.membership, own_services, self.clock)
    }

    /// Services, guests, routes and exits.
    #[must_use]
    pub fn naming(&self) -> NamingQueries<'_> {
        naming_queries!(self)
    }

    /// Like [`Node::naming`], for changes.
    pub fn naming_mut(&mut self) -> NamingCommands<'_> {
        NamingCommands { node: self }
    }

    /// The access policy, the inbound filter, and broadcast.
    #[must_use]
    pub fn access(&self) -> AccessQueries<'_> {
        access_queries!(self)
    }

    /// Like [`Node::access`], for changes.
    pub fn access_mut(&mut self) -> AccessCommands<'_> {
        AccessCommands { node: self }
    }

    /// The certificates of mesh names.
    #[must_use]
    pub fn certificates(&self) -> CertificatesQueries<'_> {
        CertificatesQueries::new(self.certificates.as_ref(), certificates_view!(self))
    }

    /// Like [`Node::certificates`], for changes.
    pub fn certificates_mut(&mut self) -> CertificatesCommands<'_> {
        CertificatesCommands { node: self }
    }

    /// The machines of the network, and whether they are online.
    #[must_use]
    pub fn presence(&self) -> PresenceQueries<'_> {
        self.sightings.queries(presence_view!(self))
    }

    /// Like [`Node::presence`], for changes.
    pub fn presence_mut(&mut self) -> PresenceCommands<'_> {
        self.sightings.commands(presence_view!(self))
    }

    /// Users, their devices and their logins.
    #[must_use]
    pub fn users(&self) -> UserQueries<'_> {
        self.users
            .queries(membership_queries!(self), users_view!(self))
    }

    /// Like [`Node::users`], for changes.
    pub fn users_mut(&mut self) -> UserCommands<'_> {
        self.users
            .commands(membership_commands!(self), users_view!(self))
    }
}

/// Each of these passes an input to a component, and calls [`Node::route`]. So its effects on other
/// components are complete on return, unless the caller itself runs inside the queue.
impl Node {
    pub(crate) fn with_membership<T>(
        &mut self,
        input: impl FnOnce(&mut Membership, &mut membership::Context<'_>) -> T,
        now: Instant,
    ) -> T {
        let result = self.membership_mut().with(input, now);
        self.route(now);
        result
    }

    pub(crate) fn with_peering<T>(
        &mut self,
        input: impl FnOnce(&mut PeeringCommands<'_>) -> T,
        now: Instant,
    ) -> T {
        let result = input(&mut self.peering_mut());
        self.route(now);
        result
    }

    pub(crate) fn with_directory<T>(
        &mut self,
        input: impl FnOnce(&mut Directory, &directory::Context<'_>) -> T,
        now: Instant,
    ) -> T {
        self.call_directory(|directory, context, _| input(directory, context), now)
    }

    pub(crate) fn call_directory<T>(
        &mut self,
        input: impl FnOnce(&mut Directory, &directory::Context<'_>, &mut Random) -> T,
        now: Instant,
    ) -> T {
        self.report_connections();
        let own_services = || self.naming.own_names();
        let context = directory::Context::new(&self.membership, &own_services, self.clock, now);
        let result = input(&mut self.directory, &context, &mut self.random);
        self.route(now);
        result
    }

    pub(crate) fn with_naming<T>(
        &mut self,
        input: impl FnOnce(&mut Naming, naming::Context<'_>) -> T,
        now: Instant,
    ) -> T {
        let result = input(&mut self.naming, naming_context!(self));
        self.route(now);
        result
    }

    /// Returns `None` unless certificates have been started.
    pub(crate) fn with_certificates<T>(
        &mut self,
        input: impl FnOnce(&mut Certificates, &certificates::Context<'_>) -> T,
        now: Instant,
    ) -> Option<T> {
        let certificates = self.certificates.as_mut()?;
        let context = certificates_view!(self).context(now);
        certificates.discard_outdated(&context);
        let result = input(certificates, &context);
        self.route(now);
        Some(result)
    }
}
