//! The public queries for services, guests, subnet routes and exits.

use crate::guest::HostedGuests;
use crate::routes::{ExitView, HostAddresses, RouteView};
use crate::service::PublishedService;
use crate::services::NameStatus;
use crate::{Context, Naming};
use component::{CommandError, Selected};
use ipnet::IpNet;
use membership::MembershipQueries;
use overlay::Peering;
use policy::files::guest_tags;
use problem::{Problem, RoleReason};
use registry::{Zone, ZoneGuest};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;
use wire::policy::PolicyFiles;
use wire::{Name, NodeId};

#[derive(Clone, Copy)]
pub struct NamingQueries<'a> {
    pub(crate) naming: &'a Naming,
    pub(crate) membership: MembershipQueries<'a>,
    context: Context<'a>,
    /// The files of the policy that applies.
    pub(crate) files: Option<&'a Arc<PolicyFiles>>,
    is_policy_outdated: bool,
}

impl Naming {
    /// The queries. `files` are those of the policy that applies.
    #[must_use]
    pub fn queries<'a>(
        &'a self,
        membership: MembershipQueries<'a>,
        peering: &'a Peering,
        files: Option<&'a Arc<PolicyFiles>>,
        is_policy_outdated: bool,
    ) -> NamingQueries<'a> {
        NamingQueries {
            naming: self,
            membership,
            context: Context::new(membership.state(), membership.registry(), peering),
            files,
            is_policy_outdated,
        }
    }
}

/// Services and names.
impl<'a> NamingQueries<'a> {
    /// The services that this node publishes.
    pub fn published_services(self) -> impl Iterator<Item = &'a PublishedService> {
        self.naming.published_services()
    }

    /// Status of a service name that we publish under.
    #[must_use]
    pub fn name_status(self, name: &Name) -> NameStatus {
        self.naming.name_status(name)
    }

    /// The current zone. Changes arrive as `Output::Zone`.
    #[must_use]
    pub fn zone(self) -> Arc<Zone> {
        self.naming.zone().clone()
    }

    /// Whether this node knows the network's names: since the start, a peer has had the same
    /// records, and the zone contains them. A node that knows no other member is settled, too.
    #[must_use]
    pub fn is_settled(self) -> bool {
        let is_only_member = self.context.peers.is_empty() && self.membership.members().is_small();
        is_only_member || (self.naming.is_settled() && !self.is_policy_outdated)
    }
}

/// Guests.
impl NamingQueries<'_> {
    /// The guests that we host.
    #[must_use]
    pub fn hosted_guests(self) -> HostedGuests {
        self.naming.hosted_guests(self.context)
    }

    /// The guests of all members, sorted by name.
    #[must_use]
    pub fn guests(self) -> Vec<ZoneGuest> {
        self.naming.guests(self.membership.members())
    }
}

impl NamingQueries<'_> {
    /// Fails if tags or services refer to a guest of this node. A new name would detach them.
    ///
    /// # Errors
    /// [`CommandError::GuestNameInUse`].
    pub fn must_be_renamable(self, guest: &ZoneGuest) -> Result<(), CommandError> {
        let files = self.files.cloned().unwrap_or_default();
        let has_tags = !guest_tags(&files, &guest.name, &guest.addresses()).is_empty();
        let mut services = self.published_services();
        if has_tags || services.any(|service| service.guest() == Some(guest.name.as_str())) {
            return Err(CommandError::GuestNameInUse(guest.name.clone()));
        }
        Ok(())
    }
}

/// Subnet routes and exits.
impl NamingQueries<'_> {
    /// The addresses that the network has on this machine. They change with
    /// `NamingCommands::handle_host_networks` and `Output::Addresses`.
    #[must_use]
    pub fn host_addresses(self) -> HostAddresses {
        self.naming.host_addresses(self.membership.claims())
    }

    /// All prefixes that are advertised or approved, in order.
    #[must_use]
    pub fn routes(self) -> Vec<RouteView> {
        self.naming.routes(self.membership.members())
    }

    /// Whether this node advertises a route to a prefix.
    #[must_use]
    pub fn advertises(self, prefix: &IpNet) -> bool {
        self.naming
            .is_advertised(&self.membership.members().own_id(), prefix)
    }

    /// Why packets to the internet are dropped, if this machine uses an exit.
    #[must_use]
    pub fn exit_obstacle(self, now: Instant) -> Option<Problem> {
        self.naming.exit_obstacle(self.context, now)
    }

    /// Whether there is an exit that an admin runs or has approved.
    #[must_use]
    pub fn has_automatic_exit(self) -> bool {
        let mut exits = self.naming.automatic_exits(self.membership.members());
        exits.next().is_some()
    }

    /// Finds the node that a user wants as the exit.
    ///
    /// # Errors
    /// [`CommandError`]; [`CommandError::NoExit`] if the node does not advertise itself as an exit.
    pub fn select_exit(self, selector: &str) -> Result<Selected, CommandError> {
        let selected = self.membership.select(selector)?;
        if selected.node == self.membership.members().own_id() {
            return Err(CommandError::Oneself(selected.name));
        }
        if !self.naming.is_exit(&selected.node) {
            return Err(CommandError::NoExit(selected.name));
        }
        if !self.is_approved_exit(&selected.node) {
            return Err(CommandError::ExitNotApproved(selected.name));
        }
        Ok(selected)
    }

    /// Whether only approved exits may be used.
    #[must_use]
    pub fn requires_exit_approval(self) -> bool {
        self.naming.route_rules().requires_approval
    }

    /// Whether a node has that approval, or needs none.
    #[must_use]
    pub fn is_approved_exit(self, node: &NodeId) -> bool {
        self.naming
            .is_approved_exit(node, self.membership.members())
    }

    /// Why this machine uses a node as its exit or as a router, or why not.
    #[must_use]
    pub fn roles_of(self, node: &NodeId) -> Vec<RoleReason> {
        self.naming.roles_of(node, self.context)
    }

    /// The id of [`Self::exit`], unless it lacks approval.
    #[must_use]
    pub fn exit_id(self) -> Option<NodeId> {
        self.naming.exit_id(self.membership.members())
    }

    /// The exit that this machine uses.
    #[must_use]
    pub fn exit(self) -> Option<ExitView> {
        self.naming.exit(self.context)
    }

    /// All exits of other nodes, and the chosen ones even if they are unavailable, ordered by name.
    #[must_use]
    pub fn exits(self) -> Vec<ExitView> {
        self.naming.exits(self.context)
    }
}

/// Problems.
impl NamingQueries<'_> {
    /// The problems with routes and addresses that collide with this machine's other networks.
    #[must_use]
    pub fn problems(self) -> Vec<Problem> {
        let mut problems = self.naming.refused_routes(self.context);
        problems.extend(self.naming.lost_surroundings(self.context));
        problems.extend(self.naming.range_problem(self.membership.members()));
        problems
    }

    /// The problem of this machine's exit.
    #[must_use]
    pub fn exit_problem(self, now: Instant) -> Option<Problem> {
        self.naming.exit_problem(self.context, now)
    }

    /// The problems of routers that cannot forward.
    #[must_use]
    pub fn fault_problems(self) -> Vec<Problem> {
        self.naming.fault_problems(self.context)
    }

    /// Names that we publish under although they belong to other nodes: one problem for each owner,
    /// and one for names of machines.
    #[must_use]
    pub fn names_of_others(self) -> Vec<Problem> {
        let mut holders: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
        let mut of_machines = vec![];
        for (name, name_status) in self.naming.name_statuses() {
            match name_status {
                NameStatus::Taken(holder) => {
                    holders.entry(holder).or_default().push(name.to_string())
                }
                NameStatus::NodeName(_) => of_machines.push(name.to_string()),
                NameStatus::Waiting | NameStatus::Held | NameStatus::Shared(_) => {}
            }
        }

        let mut problems = vec![];
        for (holder, names) in holders {
            problems.push(Problem::ServiceNameTaken {
                names,
                holder: self.membership.name_of(&holder).to_string(),
            });
        }
        if !of_machines.is_empty() {
            problems.push(Problem::ServiceNamedLikeMachine { names: of_machines });
        }
        problems
    }
}
