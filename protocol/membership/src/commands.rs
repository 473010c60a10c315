//! The public commands and queries, which combine the state of membership with its [`View`].

mod decisions;
mod dependants;
mod invites;
mod machines;
mod open;
mod problems;
mod roles;
mod root_key;
mod setbacks;

pub use dependants::Dependants;
pub use open::AdmissionView;
pub use problems::Usage;
pub use roles::RoleChange;

use std::ops::Deref;
use std::time::Instant;

use component::{Clock, CommandError, Selected};
use keys::Random;
use ledger::Cause;
use registry::{Registry, ZoneGuest};
use wire::{Claims, Name, NodeId};

use crate::{Context, Members, Membership, Names, View};

/// The commands of membership. Their effects on other components wait in
/// [`Membership::poll_output`].
pub struct MembershipCommands<'a> {
    membership: &'a mut Membership,
    view: View<'a>,
    random: &'a mut Random,
}

/// The queries of membership. Most other components read it through them.
#[derive(Clone, Copy)]
pub struct MembershipQueries<'a> {
    membership: &'a Membership,
    names: &'a dyn Names,
    registry: &'a Registry,
    clock: Clock,
}

impl Membership {
    pub fn commands<'a>(
        &'a mut self,
        view: View<'a>,
        random: &'a mut Random,
    ) -> MembershipCommands<'a> {
        MembershipCommands {
            membership: self,
            view,
            random,
        }
    }

    #[must_use]
    pub fn queries<'a>(
        &'a self,
        names: &'a dyn Names,
        registry: &'a Registry,
        clock: Clock,
    ) -> MembershipQueries<'a> {
        MembershipQueries {
            membership: self,
            names,
            registry,
            clock,
        }
    }
}

impl MembershipCommands<'_> {
    /// Passes an input to membership, and applies the changes of the ledger that it has made.
    pub fn with<T>(
        &mut self,
        input: impl FnOnce(&mut Membership, &mut Context<'_>) -> T,
        now: Instant,
    ) -> T {
        let mut context = Context::new(self.view, self.random, now);
        let result = input(self.membership, &mut context);
        self.membership.settle(&context);
        result
    }

    /// Like [`Self::with`], for a command.
    ///
    /// # Errors
    /// That of the command. If it lacks the root key, the error names a holder.
    pub fn command<T>(
        &mut self,
        command: impl FnOnce(&mut Membership, &mut Context<'_>) -> Result<T, CommandError>,
        now: Instant,
    ) -> Result<T, CommandError> {
        let result = self.with(command, now);
        result.map_err(|error| self.queries().with_root_key_holder(error))
    }

    /// Sets the cause of the decisions that follow, and returns the previous one.
    pub fn replace_cause(&mut self, cause: Cause) -> Cause {
        self.membership.replace_cause(cause)
    }

    /// The queries, which see the effects of the commands so far.
    #[must_use]
    pub fn queries(&self) -> MembershipQueries<'_> {
        let view = self.view;
        self.membership
            .queries(view.names, view.registry, view.clock)
    }

    /// All present and former members.
    #[must_use]
    pub fn members(&self) -> &Members {
        &self.membership.members
    }

    /// A random number, for a component that acts through these commands.
    pub fn nonce(&mut self) -> u64 {
        self.random.u64()
    }
}

impl Deref for MembershipQueries<'_> {
    type Target = Membership;

    fn deref(&self) -> &Membership {
        self.membership
    }
}

impl<'a> MembershipQueries<'a> {
    /// The state of membership, for longer than these queries exist.
    #[must_use]
    pub fn state(self) -> &'a Membership {
        self.membership
    }

    /// All present and former members.
    #[must_use]
    pub fn members(self) -> &'a Members {
        &self.membership.members
    }

    /// The records of this node.
    #[must_use]
    pub fn registry(self) -> &'a Registry {
        self.registry
    }

    /// The wall clock.
    #[must_use]
    pub fn clock(self) -> Clock {
        self.clock
    }

    /// The name of a present or former member, or else its short id.
    #[must_use]
    pub fn name_of(self, node: &NodeId) -> Name {
        self.members().name_of(node)
    }

    /// Whether a node is known to hold the root key.
    #[must_use]
    pub fn holds_root_key(self, node: &NodeId) -> bool {
        self.membership.holds_root_key(*node, self.registry)
    }

    /// Finds a node by its name, also in DNS form, its mesh address, or the beginning of its id.
    ///
    /// # Errors
    /// [`CommandError`] if no node matches, or several do; [`CommandError::IsGuest`] for a guest.
    pub fn select(self, selector: &str) -> Result<Selected, CommandError> {
        self.membership.select(selector, self.names)
    }

    /// Like [`Self::select`], for the claims of the node.
    ///
    /// # Errors
    /// The same.
    pub fn select_claims(self, selector: &str) -> Result<Claims, CommandError> {
        self.membership.select_claims(selector, self.names)
    }

    /// Like [`Self::select_claims`], but also finds the machines of suspended users.
    ///
    /// # Errors
    /// The same.
    pub fn select_even_suspended(self, selector: &str) -> Result<Claims, CommandError> {
        self.membership.select_even_suspended(selector, self.names)
    }

    /// Finds a guest by its name, also as `NAME.HOST`, `NAME@HOST` or in DNS form, or by its mesh
    /// address. If several guests have the name, it selects our own.
    ///
    /// # Errors
    /// [`CommandError::UnknownGuest`] and [`CommandError::AmbiguousGuest`].
    pub fn select_guest(self, selector: &str) -> Result<ZoneGuest, CommandError> {
        self.membership.select_guest(selector, self.names)
    }

    /// Whether a selector refers to a guest, and to no node.
    #[must_use]
    pub fn is_guest(self, selector: &str) -> bool {
        matches!(
            self.select(selector),
            Err(CommandError::IsGuest(..) | CommandError::AmbiguousGuest(..))
        )
    }
}
