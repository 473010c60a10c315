//! Subnet routes: which nodes advertise them, which an admin has approved, which prefixes this
//! machine accepts, and which of several routers it uses.
//!
//! ```text
//! advertised, not approved ──an admin adds the prefix to the credential──▶ approved
//! approved and advertised  ──no conflict on this machine──▶ active, through the best router ([`routers`])
//! ```
//!
//! An exit is a router for everything else. Only nodes that have chosen it send packets to it, so
//! it needs no approval unless admins require one ([`exit`]).
//!
//! Between a subnet and a local network of this machine, the longer prefix wins.
//!
//! **Must never** accept a prefix only because a router advertises it, nor one that overlaps with
//! this mesh or another. Addresses that members advertise and routes that a DHCP server offers have
//! no influence: packets to an approved subnet go to a router or are dropped.

mod consent;
mod exit;
mod faults;
mod host;
mod routers;
mod view;

pub use consent::{Consent, HostNetworks};
pub use exit::{ExitChoice, ExitState, ExitView};
pub use host::{Fenced, HostAddresses, HostRoutes};
pub use view::{RouteView, RouterView};

use super::{Context, Naming};
use component::Event;
use fastpath::{NO_PEER, Routes};
use ipnet::IpNet;
use membership::Members;
use policy::routes::Rules;
use problem::RoleReason;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;
use wire::record::{AdvertisedRoute, Content, ForwardingFault, Key};
use wire::{Kind, NodeId, Record};

/// The state of a route to a prefix on this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RouteState {
    /// Packets go to this router.
    Active(NodeId),
    /// This machine itself is a router for the prefix.
    Serving,
    /// No node is both approved for the prefix and advertising it.
    PendingApproval,
    /// The route is not used.
    Rejected(RouteRefusal),
}

/// Why an approved prefix is not used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RouteRefusal {
    /// The configuration excludes it.
    #[error(
        "`routes.accept` in the configuration excludes it; to reach it without the mesh, list it \
         in `routes.direct`"
    )]
    NotAccepted,
    /// The owner wants to reach it without the mesh.
    #[error("`routes.direct` in the configuration contains it")]
    Direct,
    /// This machine is a public member, and its owner has not asked for routes.
    #[error("a machine that joined with a public link accepts only the routes in `routes.accept`")]
    PublicMember,
    /// It contains public addresses, and the owner has not asked for it.
    #[error("it contains public addresses, which are accepted only if `routes.accept` lists them")]
    PublicAddresses,
    /// It overlaps with the mesh.
    #[error("it overlaps with the network's own addresses")]
    Network,
    /// This machine reaches all of it without the mesh, or it overlaps with another mesh.
    #[error("it overlaps with {0}, to which this machine is connected")]
    Local(IpNet),
}

/// Advertised routes, and what this node has decided about them.
#[derive(Default)]
pub(super) struct Subnets {
    /// Routes that all nodes advertise, including this one.
    offers: BTreeMap<NodeId, Vec<AdvertisedRoute>>,
    /// Routes that this node advertises.
    own: Vec<AdvertisedRoute>,
    /// Routes that their routers cannot forward, including this one.
    faults: BTreeMap<NodeId, Vec<ForwardingFault>>,
    /// Routes that this node cannot forward.
    own_faults: Vec<ForwardingFault>,
    /// The admins' ranking of routers, and their approval of exits.
    rules: Rules,
    /// The exits that the owner has chosen, and the one in use, whether it is available or not.
    exit_choice: Option<ExitChoice>,
    exit: Option<NodeId>,
    /// The exit through which a packet from the internet has last arrived, and when.
    exit_traffic: Option<(NodeId, Instant)>,
    /// The exits through which the access policy allows this machine nothing.
    forbidden_exits: BTreeSet<NodeId>,
    consent: Consent,
    /// The state of all approved prefixes.
    states: BTreeMap<IpNet, RouteState>,
    /// The routers that have stopped answering, or never did.
    silent: BTreeSet<NodeId>,
    /// Those that answer again, and the reviews until they may take traffic from another.
    recovering: BTreeMap<NodeId, u8>,
    emitted: HostRoutes,
    /// Whether any address has several routers or exits.
    has_choice: bool,
    next_review: Option<Instant>,
}

/// The result of [`Naming::refresh_routes`] for the host and the log.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RouteChanges {
    /// One event for each prefix that has another router now.
    pub events: Vec<Event>,
    /// The routes of the host, if they have changed.
    pub host: Option<HostRoutes>,
}

impl Subnets {
    /// Prefixes that this machine reaches without the mesh: those of its own networks, and those
    /// that it is a router for.
    fn reached(&self) -> impl Iterator<Item = IpNet> {
        let offered = self
            .own
            .iter()
            .filter(|offer| !offer.is_exit())
            .map(AdvertisedRoute::subnet);
        self.consent
            .networks
            .attached
            .iter()
            .copied()
            .chain(offered)
    }

    /// The networks of this machine that take precedence over a subnet, or over a part of it. A
    /// wider LAN or VPN does not, unless the machine's own address is in the subnet. Its router
    /// always does, or the machine would lose the internet.
    fn rivals_of(&self, subnet: IpNet) -> impl Iterator<Item = IpNet> {
        let networks = &self.consent.networks;
        let is_inside = networks
            .local_addresses
            .iter()
            .any(|own| subnet.contains(own));
        let may_yield = !is_inside && !self.consent.is_public;
        let yields = move |other: &IpNet| {
            let is_wider = other.prefix_len() < subnet.prefix_len();
            may_yield && is_wider && networks.local.contains(other) && !self.is_offered(other)
        };

        // A DHCP server can name a router anywhere.
        let is_on_link = |router: &&IpNet| self.reached().any(|other| other.contains(*router));
        let routers = networks
            .local
            .iter()
            .filter(|it| !networks.attached.contains(it))
            .filter(is_on_link);

        let rivals = self
            .reached()
            .filter(move |other| !yields(other))
            .chain(routers.copied());
        rivals.filter(move |other| host::overlap(&subnet, other).is_some())
    }

    /// Whether this node advertises a route to this real subnet.
    fn is_offered(&self, subnet: &IpNet) -> bool {
        self.own.iter().any(|offer| offer.subnet() == *subnet)
    }

    /// Whether this machine is in a local network that overlaps with a subnet.
    fn is_nearby(&self, subnet: &IpNet) -> bool {
        let networks = &self.consent.networks;
        let mut lans = networks
            .attached
            .iter()
            .filter(|it| networks.local.contains(it));
        lans.any(|lan| host::overlap(subnet, lan).is_some())
    }

    /// A node's advertised route to a prefix.
    fn offer(&self, node: &NodeId, prefix: &IpNet) -> Option<AdvertisedRoute> {
        self.offers
            .get(node)?
            .iter()
            .find(|offer| offer.prefix == *prefix)
            .copied()
    }

    /// Why this machine does not accept a prefix.
    fn refusal_of(&self, prefix: &IpNet) -> Option<RouteRefusal> {
        if self.consent.is_direct(prefix) {
            return Some(RouteRefusal::Direct);
        }
        if !self.consent.accepts(prefix) {
            return Some(
                match (self.consent.accept.is_some(), self.consent.is_public) {
                    (true, _) => RouteRefusal::NotAccepted,
                    (false, true) => RouteRefusal::PublicMember,
                    (false, false) => RouteRefusal::PublicAddresses,
                },
            );
        }
        self.conflict_of(prefix).map(RouteRefusal::Local)
    }

    /// The network of this machine that takes a whole prefix from the mesh.
    fn conflict_of(&self, prefix: &IpNet) -> Option<IpNet> {
        // Two meshes never share a subnet, or an admin of one could take addresses from the other.
        let is_mesh =
            |other: &IpNet| !self.consent.networks.local.contains(other) && !self.is_offered(other);
        self.rivals_of(*prefix)
            .find(|other| other.contains(prefix) || is_mesh(other))
    }
}

impl Naming {
    /// Whether the workers need new routes from [`Naming::refresh_routes`].
    pub fn has_new_routes(&self) -> bool {
        self.routes_are_old
    }

    /// Schedules a new snapshot with new routes.
    pub fn outdate_routes(&mut self) {
        self.routes_are_old = true;
    }

    /// Sets the routes that this machine advertises.
    pub fn handle_offers(&mut self, mut offers: Vec<AdvertisedRoute>, context: Context<'_>) {
        offers.sort_unstable();
        self.subnets.own = offers;
        self.announce_offers(context);
        // Some of them need no approval and take effect at once.
        self.outdate_routes();
    }

    /// The addresses that the network may have on this machine.
    pub fn consent(&self) -> &Consent {
        &self.subnets.consent
    }

    /// Sets the prefixes that this machine accepts by default, and returns them.
    pub fn inherit_subnets(&mut self, saved: Option<Vec<IpNet>>, members: &Members) -> Vec<IpNet> {
        let approved = members
            .routers()
            .into_keys()
            .filter(|it| !wire::address::is_private_range(it));
        let used = approved.chain(members.own().network_prefixes());
        self.subnets
            .consent
            .inherit(saved.unwrap_or_else(|| used.collect()));
        self.outdate_routes();
        self.subnets.consent.inherited.clone()
    }

    /// Sets which prefixes this machine's owner lets the network use.
    pub fn handle_consent(&mut self, mut consent: Consent) {
        consent.inherit(self.subnets.consent.inherited.clone());
        if consent != self.subnets.consent {
            self.subnets.consent = consent;
            self.outdate_routes();
        }
    }

    /// Publishes our advertised routes if they have changed. A node that has never advertised any
    /// publishes no record.
    pub fn announce_offers(&mut self, context: Context<'_>) {
        let node = context.own().node;
        let key = Key::only(Kind::Routes, node);
        let content = Content::Routes {
            node,
            offers: self.subnets.own.clone(),
        };
        let is_equivalent =
            |record: &Record| record.content(&context.members.id()).as_ref() == Ok(&content);
        let is_published = context
            .registry
            .get(&key)
            .map_or(self.subnets.own.is_empty(), is_equivalent);
        if !is_published && !context.is_revoked {
            self.publish_record(content, key, 0);
        }
    }

    /// Stores a node's advertised routes. Without approval, they change nothing for the workers.
    pub fn handle_advertised_routes(
        &mut self,
        node: NodeId,
        offers: Vec<AdvertisedRoute>,
        members: &Members,
    ) {
        let claims = members.credentials(&node);
        let approved = |offers: &[AdvertisedRoute]| -> Vec<AdvertisedRoute> {
            let is_approved = |offer: &&AdvertisedRoute| {
                claims.is_some_and(|c| c.prefixes.contains(&offer.prefix))
            };
            offers.iter().filter(is_approved).copied().collect()
        };
        let before = self
            .subnets
            .offers
            .get(&node)
            .map_or(&[][..], Vec::as_slice);
        let choice = self.subnets.exit_choice.as_ref();
        let concerns_exit = choice.is_some_and(|it| it.includes(&node))
            && exit::families(before) != exit::families(&offers);
        self.routes_are_old |= concerns_exit || approved(before) != approved(&offers);
        self.subnets.offers.insert(node, offers);
    }

    /// Drops the routes of a node that is no longer a member.
    pub(super) fn forget_offers(&mut self, node: &NodeId) {
        self.routes_are_old |= self.subnets.offers.remove(node).is_some();
        self.subnets.faults.remove(node);
        self.subnets.silent.remove(node);
        self.subnets.recovering.remove(node);
    }

    /// Applies the admins' rules for routers and exits.
    pub fn handle_route_rules(&mut self, rules: Rules) {
        self.routes_are_old |= rules != self.subnets.rules;
        self.subnets.rules = rules;
    }

    /// Whether a node advertises a route to a prefix.
    pub fn is_advertised(&self, node: &NodeId, prefix: &IpNet) -> bool {
        self.subnets.offer(node, prefix).is_some()
    }

    /// Those rules.
    pub fn route_rules(&self) -> &Rules {
        &self.subnets.rules
    }

    /// Why this machine uses a node as its exit or as a router, or why not.
    pub fn roles_of(&self, node: &NodeId, context: Context<'_>) -> Vec<RoleReason> {
        let exit = self.exit_role(node, context);
        exit.into_iter()
            .chain(self.router_roles(node, context))
            .collect()
    }

    /// Sends all routes to the host again, whatever it has received before.
    pub fn resend_routes(&mut self) {
        self.subnets.emitted = HostRoutes::default();
        self.outdate_routes();
    }

    /// Decides what to do with every approved prefix, and adds subnets and exits to the workers'
    /// new routes.
    pub fn refresh_routes(&mut self, routes: &mut Routes, context: Context<'_>) -> RouteChanges {
        self.routes_are_old = false;
        let mut changes = RouteChanges {
            events: self.judge_routes(context),
            host: None,
        };
        changes.events.extend(self.choose_exit(context));
        let host = self.host_routes(!routes.broadcast_peers.is_empty(), context);
        if host != self.subnets.emitted {
            self.subnets.emitted = host.clone();
            changes.host = Some(host);
        }
        if !context.is_revoked && !context.members.lacks_ledger() {
            self.add_subnets(routes, context);
        }
        self.subnets.has_choice = routes.routers.iter().any(|routers| routers.len() > 1)
            || self
                .subnets
                .exit_choice
                .as_ref()
                .is_some_and(ExitChoice::has_alternatives);
        self.exit_budgets.share(routes, context.peers);
        changes
    }

    fn judge_routes(&mut self, context: Context<'_>) -> Vec<Event> {
        let routers = if context.is_revoked {
            BTreeMap::new()
        } else {
            context.members.routers()
        };
        let before = std::mem::take(&mut self.subnets.states);
        let mut events = vec![];
        for prefix in routers.into_keys() {
            let current = match before.get(&prefix) {
                Some(RouteState::Active(node)) => Some(*node),
                _ => None,
            };
            let state = self.judge(&prefix, current, context);
            if let RouteState::Active(node) = &state
                && current != Some(*node)
            {
                events.push(Event::Routed(prefix, *node, context.members.name_of(node)));
            }
            self.subnets.states.insert(prefix, state);
        }
        events
    }

    fn judge(&self, prefix: &IpNet, current: Option<NodeId>, context: Context<'_>) -> RouteState {
        let own = context.own();
        let is_served =
            own.prefixes.contains(prefix) && self.subnets.offer(&own.node, prefix).is_some();
        if context.members.overlapping_network(prefix).is_some() {
            return RouteState::Rejected(RouteRefusal::Network);
        }
        if is_served {
            return RouteState::Serving;
        }
        let Some(best) = self.best_router(prefix, current, context) else {
            return RouteState::PendingApproval;
        };
        self.subnets
            .refusal_of(prefix)
            .map_or(RouteState::Active(best), RouteState::Rejected)
    }

    fn add_subnets(&self, routes: &mut Routes, context: Context<'_>) {
        let position = |node: &NodeId| context.peers.get(node).map(|peer| peer.position());
        let routers = context.members.routers();
        let served = self.subnets.emitted.served.iter();
        routes.served = served
            .filter(|offer| !offer.is_exit())
            .map(|offer| offer.prefix)
            .collect();

        // Neither an exit nor the router of a wider subnet carries the packets of these.
        let HostRoutes {
            blocked,
            unaccepted,
            ..
        } = &self.subnets.emitted;
        let closed = blocked.iter().chain(unaccepted);
        for prefix in closed.filter(|it| !context.own().is_of_network(it)) {
            routes.table.insert(*prefix, NO_PEER);
            routes.subnets.insert(*prefix, routes.routers.len());
            routes.routers.push(vec![]);
        }

        self.add_exits(routes, context);
        for (prefix, state) in &self.subnets.states {
            let RouteState::Active(node) = state else {
                continue;
            };
            let Some(router) = position(node) else {
                continue;
            };

            routes.table.insert(*prefix, router);
            routes.subnets.insert(*prefix, routes.routers.len());
            let approved = routers.get(prefix).into_iter().flatten();
            routes.routers.push(approved.filter_map(position).collect());
        }
    }
}
