//! The commands and inputs for subnet routes and exits.

use super::NamingCommands;
use component::{CommandError, Selected};
use ipnet::IpNet;
use ledger::Item;
use naming::Consent;
use naming::{ExitChoice, HostNetworks};
use policy::routes::Change;
use std::time::Instant;
use wire::Claims;
use wire::record::{AdvertisedRoute, ForwardingFault, SUBNETS_MAX};

impl NamingCommands<'_> {
    /// Sets the routes that this machine advertises: at most [`wire::record::ROUTE_OFFERS_MAX`],
    /// all valid, and one for each prefix.
    pub fn handle_offers(&mut self, offers: Vec<AdvertisedRoute>, now: Instant) {
        self.node
            .with_naming(|naming, context| naming.handle_offers(offers, context), now);
    }

    /// Sets the advertised routes that this machine cannot forward. Other nodes then prefer another
    /// router.
    pub fn handle_forwarding_faults(&mut self, faults: Vec<ForwardingFault>, now: Instant) {
        self.node.with_naming(
            |naming, context| naming.handle_own_faults(faults, context),
            now,
        );
    }

    /// Sets what this machine reaches without the mesh, and `routes.accept` if its owner has set
    /// it.
    pub fn handle_host_networks(&mut self, networks: HostNetworks, accept: Option<Vec<IpNet>>) {
        self.node.naming.handle_consent(Consent::new(
            networks,
            accept,
            self.node.membership.members().own(),
        ));
    }

    /// Lets an invited member accept these prefixes by default. `None` is for the first start after
    /// an upgrade, and stands for the network's range and the subnets that are approved now: the
    /// machine could otherwise lose its address, or send packets unencrypted. Returns the list for
    /// the next start.
    pub fn inherit_subnets(&mut self, saved: Option<Vec<IpNet>>) -> Vec<IpNet> {
        self.node
            .naming
            .inherit_subnets(saved, self.node.membership.members())
    }

    /// Sets the exits for this machine's internet traffic; `None` uses no exit.
    pub fn handle_exit(&mut self, choice: Option<ExitChoice>, now: Instant) {
        self.node
            .with_naming(|naming, context| naming.handle_exit(choice, context), now);
        for exit in self.node.naming.exit_candidates(self.node.members()) {
            self.node.add_peer(exit, now);
        }
        self.node.peering.review_connections(now);
    }

    /// Approves a node as a router for a prefix. The route becomes active when the node also
    /// advertises it.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn approve_route(
        &mut self,
        selector: &str,
        prefix: IpNet,
        now: Instant,
    ) -> Result<Selected, CommandError> {
        self.node.membership.must_be_admin()?;
        self.node.membership().check_prefix(prefix)?;
        let claims = self.node.membership().select_claims(selector)?;
        if !claims.prefixes.contains(&prefix) && claims.routed_prefixes().count() >= SUBNETS_MAX {
            return Err(CommandError::TooManyRoutes(claims.name));
        }
        self.reconsider_route(&claims, prefix, now)?;
        self.node.membership_mut().replace_items(
            &claims,
            |_| false,
            vec![Item::Prefix(prefix)],
            now,
        )
    }

    /// Revokes the approval of [`Self::approve_route`]. An advertised route is also declined, so
    /// that it does not wait for an admin.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn reject_route(
        &mut self,
        selector: &str,
        prefix: IpNet,
        now: Instant,
    ) -> Result<Selected, CommandError> {
        self.node.membership.must_be_admin()?;
        let claims = self.node.membership().select_claims(selector)?;
        let is_approved = self
            .node
            .members()
            .granted_items(&claims.node)
            .contains(&Item::Prefix(prefix));
        if self.node.naming.is_advertised(&claims.node, &prefix) {
            self.decline_route(&claims, prefix, now)?;
        } else if !is_approved || claims.is_of_network(&prefix) {
            return Err(CommandError::NoSuchRoute(claims.name, prefix));
        }
        self.node.membership_mut().replace_items(
            &claims,
            |item| *item == Item::Prefix(prefix),
            vec![],
            now,
        )
    }

    /// Makes all members prefer these routers of a subnet, in this order. Without any, each member
    /// uses the nearest again. Returns the routers.
    ///
    /// # Errors
    /// [`CommandError`]; [`CommandError::NoRouter`] if one is not approved for the subnet.
    pub fn rank_routers(
        &mut self,
        prefix: IpNet,
        selectors: &[String],
        now: Instant,
    ) -> Result<Vec<Selected>, CommandError> {
        let members = self.node.members();
        let mut routers = vec![];
        for selector in selectors {
            let router = self.node.membership().select(selector)?;
            let claims = members.credentials(&router.node);
            if !claims.is_some_and(|it| it.prefixes.contains(&prefix)) {
                return Err(CommandError::NoRouter(router.name, prefix));
            }
            routers.push(router);
        }

        let machines = routers
            .iter()
            .map(|it| members.ledger().machine_id(&it.node));
        self.change_rules(&Change::Rank(prefix, machines.collect()), now)?;
        Ok(routers)
    }

    /// Records that a node's route no longer waits for an approval.
    fn decline_route(
        &mut self,
        router: &Claims,
        prefix: IpNet,
        now: Instant,
    ) -> Result<(), CommandError> {
        let machine = self.node.members().ledger().machine_id(&router.node);
        self.change_rules(&Change::Decline(prefix, machine, router.name.clone()), now)
    }

    /// Undoes [`Self::decline_route`], if necessary.
    fn reconsider_route(
        &mut self,
        router: &Claims,
        prefix: IpNet,
        now: Instant,
    ) -> Result<(), CommandError> {
        let machine = self.node.members().ledger().machine_id(&router.node);
        if !self.node.naming.route_rules().is_declined(prefix, &machine) {
            return Ok(());
        }
        self.change_rules(&Change::Reconsider(prefix, machine), now)
    }

    /// Sets whether only approved exits may be used.
    ///
    /// # Errors
    /// [`CommandError`]; the setting is unchanged.
    pub fn require_exit_approval(
        &mut self,
        is_required: bool,
        now: Instant,
    ) -> Result<(), CommandError> {
        self.change_rules(&Change::RequireApproval(is_required), now)
    }

    /// Approves a machine as an exit, or revokes that.
    ///
    /// # Errors
    /// [`CommandError`]; the approval is unchanged.
    pub fn approve_exit(
        &mut self,
        selector: &str,
        is_approved: bool,
        now: Instant,
    ) -> Result<Selected, CommandError> {
        let exit = self.node.membership().select(selector)?;
        let machine = self.node.members().ledger().machine_id(&exit.node);
        let change = if is_approved {
            Change::Approve(machine, exit.name.clone())
        } else {
            Change::Reject(machine)
        };
        self.change_rules(&change, now)?;
        Ok(exit)
    }

    fn change_rules(&mut self, change: &Change, now: Instant) -> Result<(), CommandError> {
        self.node
            .access_mut()
            .change_files(|files| change.apply(files), now)
            .map(drop)
    }
}
