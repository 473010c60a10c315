//! The commands and queries of the Node, for the programs that extend the control loop. Only the
//! driver polls the Node, and groups its commands into transactions.

use std::sync::Arc;
use std::time::Instant;

use node::{
    AccessCommands, AccessQueries, Action, Caller, CertificatesCommands, CertificatesQueries,
    CommandError, DirectoryCommands, DirectoryQueries, Drops, HostingRequest, LoginOutcome,
    MembershipCommands, MembershipQueries, NamingCommands, NamingQueries, PeeringCommands,
    PeeringQueries, PresenceCommands, PresenceQueries, UserCommands, UserQueries, View,
};
use wire::user::{Hosting, UserRefusal};

use super::Driver;

impl Driver {
    /// This machine, the other members, invites and the ledger.
    #[must_use]
    pub fn membership(&self) -> MembershipQueries<'_> {
        self.node.membership()
    }

    /// Like [`Driver::membership`], for changes.
    pub fn membership_mut(&mut self) -> MembershipCommands<'_> {
        self.node.membership_mut()
    }

    /// Sessions, paths, and the ways to find peers.
    #[must_use]
    pub fn peering(&self) -> PeeringQueries<'_> {
        self.node.peering()
    }

    /// Like [`Driver::peering`], for changes.
    pub fn peering_mut(&mut self) -> PeeringCommands<'_> {
        self.node.peering_mut()
    }

    /// Application records, and lookups of names.
    #[must_use]
    pub fn directory(&self) -> DirectoryQueries<'_> {
        self.node.directory()
    }

    /// Like [`Driver::directory`], for changes.
    pub fn directory_mut(&mut self) -> DirectoryCommands<'_> {
        self.node.directory_mut()
    }

    /// Services, guests, routes and exits.
    #[must_use]
    pub fn naming(&self) -> NamingQueries<'_> {
        self.node.naming()
    }

    /// Like [`Driver::naming`], for changes.
    pub fn naming_mut(&mut self) -> NamingCommands<'_> {
        self.node.naming_mut()
    }

    /// The access policy, the inbound filter, and broadcast.
    #[must_use]
    pub fn access(&self) -> AccessQueries<'_> {
        self.node.access()
    }

    /// Like [`Driver::access`], for changes.
    pub fn access_mut(&mut self) -> AccessCommands<'_> {
        self.node.access_mut()
    }

    /// The certificates of mesh names.
    #[must_use]
    pub fn certificates(&self) -> CertificatesQueries<'_> {
        self.node.certificates()
    }

    /// Like [`Driver::certificates`], for changes.
    pub fn certificates_mut(&mut self) -> CertificatesCommands<'_> {
        self.node.certificates_mut()
    }

    /// The machines of the network, and whether they are online.
    #[must_use]
    pub fn presence(&self) -> PresenceQueries<'_> {
        self.node.presence()
    }

    /// Like [`Driver::presence`], for changes.
    pub fn presence_mut(&mut self) -> PresenceCommands<'_> {
        self.node.presence_mut()
    }

    /// Users, their devices and their logins.
    #[must_use]
    pub fn users(&self) -> UserQueries<'_> {
        self.node.users()
    }

    /// Like [`Driver::users`], for changes.
    pub fn users_mut(&mut self) -> UserCommands<'_> {
        self.node.users_mut()
    }
}

/// The functions that concern several components.
impl Driver {
    /// Runs the commands of a caller. The Node has its root key only meanwhile.
    ///
    /// # Errors
    /// [`CommandError::Recovery`] if its copies do not give this network's root key.
    pub fn call_as<T>(
        &mut self,
        caller: &Caller,
        commands: impl FnOnce(&mut Self) -> T,
    ) -> Result<T, CommandError> {
        self.node.begin_call(caller)?;
        let result = commands(self);
        self.node.end_call(platform::clock::now());
        Ok(result)
    }

    /// See [`node::Node::status`].
    #[must_use]
    pub fn status(&self, now: Instant) -> View {
        self.node.status(now)
    }

    /// See [`node::Node::actions`].
    #[must_use]
    pub fn actions(&self, now: Instant) -> Vec<Action> {
        self.node.actions(now)
    }

    /// See [`node::Node::actions_on`].
    ///
    /// # Errors
    /// Those of that function.
    pub fn actions_on(&self, selector: &str, now: Instant) -> Result<Vec<Action>, CommandError> {
        self.node.actions_on(selector, now)
    }

    /// See [`node::Node::drops`].
    #[must_use]
    pub fn drops(&self) -> Arc<Drops> {
        self.node.drops()
    }

    /// See [`node::Node::next_review`].
    #[must_use]
    pub fn next_review(&self) -> Instant {
        self.node.next_review()
    }

    /// See [`node::Node::use_lent_root_key`].
    pub fn use_lent_root_key(&mut self, now: Instant) {
        self.node.use_lent_root_key(now);
    }

    /// See [`node::Node::host_guest`].
    pub fn host_guest(
        &mut self,
        request: HostingRequest,
        offer: Result<Hosting, UserRefusal>,
        now: Instant,
    ) {
        self.node.host_guest(request, offer, now);
    }

    /// See [`node::Node::handle_login_outcome`].
    pub fn handle_login_outcome(&mut self, ticket: u64, outcome: LoginOutcome, now: Instant) {
        self.node.handle_login_outcome(ticket, outcome, now);
    }

    /// See [`node::Node::begin_close`].
    pub fn begin_close(&mut self, now: Instant) {
        self.node.begin_close(now);
    }
}
