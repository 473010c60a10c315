//! Routes that a router or an exit advertises, but cannot forward.
//!
//! A fault is only advice: a router without one is preferred, but a route or an exit is never given
//! up because of it.

use super::{Context, Naming, RouteState};
use ipnet::IpNet;
use problem::{ForwardingObstacle, Problem};
use wire::record::{Content, FaultCause, ForwardingFault, Key, ROUTE_OFFERS_MAX};
use wire::{Kind, Name, NodeId, Record};

impl Naming {
    /// Sets the advertised routes that this machine cannot forward.
    pub fn handle_own_faults(&mut self, mut faults: Vec<ForwardingFault>, context: Context<'_>) {
        faults.sort_unstable();
        faults.truncate(ROUTE_OFFERS_MAX);
        self.subnets.own_faults = faults;
        self.announce_faults(context);
    }

    /// Publishes our faults if they have changed. A node that has never had any publishes no
    /// record.
    pub fn announce_faults(&mut self, context: Context<'_>) {
        let node = context.own().node;
        let key = Key::only(Kind::ForwardingFaults, node);
        let faults = &self.subnets.own_faults;
        let content = Content::ForwardingFaults {
            node,
            faults: faults.clone(),
        };
        let is_equivalent =
            |record: &Record| record.content(&context.members.id()).as_ref() == Ok(&content);
        let is_published = context
            .registry
            .get(&key)
            .map_or(faults.is_empty(), is_equivalent);
        if !is_published && !context.is_revoked {
            self.publish_record(content, key, 0);
        }
    }

    /// Stores the faults that a node has published.
    pub fn handle_faults(&mut self, node: NodeId, faults: Vec<ForwardingFault>) {
        self.subnets.faults.insert(node, faults);
        // The next review of the routers is soon enough for a node that is not in use.
        self.routes_are_old |= self
            .subnets
            .states
            .values()
            .any(|state| *state == RouteState::Active(node));
    }

    /// Why a node cannot forward a prefix that it advertises.
    pub(super) fn fault(&self, node: &NodeId, prefix: &IpNet) -> Option<FaultCause> {
        self.subnets.offer(node, prefix)?;
        let faults = self.subnets.faults.get(node)?;
        faults
            .iter()
            .find(|fault| fault.prefix == *prefix)
            .map(|fault| fault.cause)
    }

    /// The problem if the router `name` cannot forward `prefix`.
    pub(super) fn router_problem(
        &self,
        node: &NodeId,
        name: &Name,
        prefix: &IpNet,
    ) -> Option<Problem> {
        let cause = obstacle(self.fault(node, prefix)?);
        Some(Problem::RouterCannotForward {
            router: name.to_string(),
            prefix: prefix.to_string(),
            cause,
        })
    }

    /// The problem if the exit `name` may not forward for us, or cannot forward an address family.
    /// Many networks have no IPv6, so a missing route for it is normal.
    pub(super) fn exit_fault(&self, node: &NodeId, name: &Name) -> Option<Problem> {
        if self.subnets.forbidden_exits.contains(node) {
            let exit = name.to_string();
            return Some(Problem::ExitDenied { exit });
        }

        let exits = self
            .subnets
            .offers
            .get(node)?
            .iter()
            .filter(|offer| offer.is_exit());
        let faults =
            exits.filter_map(|offer| Some((offer.prefix, self.fault(node, &offer.prefix)?)));
        let is_abnormal =
            |(prefix, cause): &(IpNet, _)| prefix.addr().is_ipv4() || *cause != FaultCause::NoRoute;
        let (prefix, cause) = faults.filter(is_abnormal).min()?;

        Some(Problem::ExitCannotForward {
            exit: name.to_string(),
            is_ipv6: prefix.addr().is_ipv6(),
            cause: obstacle(cause),
            is_chosen: self.subnets.exit == Some(*node),
        })
    }

    /// One problem for each router in use that has a fault, and for each of our own missing routes.
    /// The host reports our other faults.
    pub(crate) fn fault_problems(&self, context: Context<'_>) -> Vec<Problem> {
        let mut problems = vec![];
        for (prefix, state) in &self.subnets.states {
            if let RouteState::Active(node) = state {
                problems.extend(self.router_problem(node, &context.members.name_of(node), prefix));
            }
        }

        let faults = self.subnets.own_faults.iter();
        for fault in faults.filter(|fault| fault.cause == FaultCause::NoRoute) {
            let Some(offer) = self.subnets.offer(&context.own().node, &fault.prefix) else {
                continue;
            };
            if !offer.is_exit() {
                problems.push(Problem::RouterWithoutRoute {
                    subnet: offer.subnet().to_string(),
                    prefix: offer.prefix.to_string(),
                });
            } else if offer.prefix.addr().is_ipv4() {
                problems.push(Problem::ExitWithoutRoute);
            }
        }

        problems
    }
}

fn obstacle(cause: FaultCause) -> ForwardingObstacle {
    match cause {
        FaultCause::Refused => ForwardingObstacle::Refused,
        FaultCause::Firewall => ForwardingObstacle::Firewall,
        FaultCause::NoRoute => ForwardingObstacle::NoRoute,
    }
}
