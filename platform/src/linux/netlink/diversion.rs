//! Our own routing table, and the rule that makes packets use it first, except for datagrams that
//! carry the mesh itself.
//!
//! The kernel removes routes to our interface when the interface is gone, so each one has an
//! `unreachable` route as a fallback. Packets for the mesh and its subnets are therefore rejected
//! while the interface is down or gone, even if the node was killed: the rule and the fallback
//! routes remain.
//!
//! The main table contains such a fallback for the mesh as well. It applies when another program
//! has removed the rule, and to the mesh's own datagrams, which must not be sent to mesh addresses.
//! Routes of other programs, for example from a DHCP server, are in tables that the kernel consults
//! later.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use rtnetlink::RouteMessageBuilder;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::route::{
    RouteAttribute, RouteHeader, RouteMessage, RouteScope, RouteType,
};
use rustix::io::Errno;

use super::rules::{blocking_rules, gateway_rules, scoped_rule};
use super::{Netlink, any_change, destination, errno, failure, is_ipv6_off, output_of, table_of};
use crate::host::{ExitScope, KillSwitch, Table, everything};

/// The metric of `unreachable` routes. It gives them the lowest priority.
const LAST: u32 = u32::MAX;
/// The number of the main table.
const MAIN: u32 = RouteHeader::RT_TABLE_MAIN as u32;
/// The index of no interface.
const NO_INTERFACE: u32 = 0;

/// The effect of a route in our table. Routes are added in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RouteAction {
    Reject,
    Beside,
    /// To the bridge with this index.
    Bridge(u32),
    Through,
}

/// A route: its effect, the number of its table, and its prefix.
type Entry = (RouteAction, u32, IpNet);

impl Table {
    /// The routes that belong in our table, which has this number, and in the main table.
    fn entries(&self, number: u32) -> BTreeSet<Entry> {
        let through = || self.mesh.iter().chain(&self.through);
        // Default routes need no fallback: the kill switch has a table of its own.
        let backed = through()
            .filter(|prefix| prefix.prefix_len() > 0)
            .chain(&self.blocked);
        let is_bridged = |prefix: &IpNet| self.containers.iter().any(|(_, other)| other == prefix);
        let beside = self.beside.iter().filter(|prefix| !is_bridged(prefix));

        let rejected = backed.map(|prefix| (RouteAction::Reject, prefix));
        let bridged = self
            .containers
            .iter()
            .map(|(index, prefix)| (RouteAction::Bridge(*index), prefix));
        let own = rejected
            .chain(beside.map(|prefix| (RouteAction::Beside, prefix)))
            .chain(bridged)
            .chain(through().map(|prefix| (RouteAction::Through, prefix)));

        let in_own = own.map(|(action, prefix)| (action, number, prefix.trunc()));
        let in_main = self
            .mesh
            .iter()
            .map(|prefix| (RouteAction::Reject, MAIN, prefix.trunc()));
        in_own.chain(in_main).collect()
    }

    /// Whether we added this route to the main table for the mesh. If another network has since
    /// taken its prefix, only our own fallbacks (`backed`) distinguish it from that network's
    /// route.
    fn is_own_route(&self, route: &RouteMessage, backed: &[IpNet]) -> bool {
        let is_ours =
            |p: IpNet| self.mesh.contains(&p) || (self.beside.contains(&p) && backed.contains(&p));
        is_last_in_main(route) && prefix_of(route).is_some_and(is_ours)
    }
}

impl Netlink {
    /// Rejects packets without `mark` in the scope of a kill switch that the mesh does not take,
    /// except to the `beside` and `containers` of `mesh`. Rejects those to its gateways in any case.
    /// Uses `table`, and needs no interface. Returns whether a route or a rule was missing.
    pub async fn block(
        &self,
        table: u32,
        mark: u32,
        mesh: &Table,
        plan: &KillSwitch,
    ) -> io::Result<bool> {
        // Use a route instead of a rejecting rule, because the kernel skips a route when it checks
        // the gateway of a new one.
        let mut content = Table {
            blocked: plan.scope.routed(),
            mesh: vec![],
            through: vec![],
            ..mesh.clone()
        };
        content.beside.extend(plan.scope.exceptions());

        let rules = |family, all: &[_]| match plan.scope {
            ExitScope::Only(_) => vec![scoped_rule(mark)],
            ExitScope::Except(_) => [
                blocking_rules(all, mark),
                gateway_rules(family, &plan.gateways, mark),
            ]
            .concat(),
        };
        let selected = self.set_rules(table, rules).await;
        // A kernel without rules would put the routes into the main table.
        if selected.is_err() && !self.is_selected(table).await {
            return selected;
        }
        any_change(vec![
            selected,
            self.fill(table, NO_INTERFACE, &content).await,
        ])
    }

    /// Routes `prefixes` to `interface` in the main table, for a machine that refuses rules. The
    /// routes disappear with the interface.
    pub(in crate::linux) async fn route_in_main(
        &self,
        interface: &str,
        prefixes: &[IpNet],
    ) -> io::Result<()> {
        let index = self.index(interface).await?;
        for prefix in prefixes {
            self.add_route(index, (RouteAction::Through, MAIN, prefix.trunc()))
                .await?;
        }
        Ok(())
    }

    /// Removes all rules for `table`, and its routes. Does nothing if there are none.
    pub async fn undivert(&self, table: u32) -> io::Result<()> {
        self.set_rules(table, |_, _| vec![]).await?;
        let routes = self.dump_routes()?;
        let (own, others): (Vec<_>, Vec<_>) = routes
            .into_iter()
            .partition(|route| table_of(route) == table);
        let blocked: Vec<_> = own
            .iter()
            .filter(|r| r.header.kind == RouteType::Unreachable)
            .map(prefix_of)
            .collect();
        let in_main = others
            .into_iter()
            .filter(|r| is_last_in_main(r) && blocked.contains(&prefix_of(r)));
        // Remove those in the main table first, because the routes in our table identify them.
        for route in in_main.chain(own) {
            self.remove_route(route).await?;
        }
        Ok(())
    }

    /// Whether the table with this number has a route. Asking needs no privilege.
    pub fn has_table(&self, table: u32) -> io::Result<bool> {
        Ok(self
            .dump_routes()?
            .iter()
            .any(|route| table_of(route) == table))
    }

    /// Makes `content` the exact content of the table with this number. Returns whether any route
    /// was missing. A refused route does not keep out the others.
    pub async fn fill_table(
        &self,
        number: u32,
        interface: &str,
        content: &Table,
    ) -> io::Result<bool> {
        self.fill(number, self.index(interface).await?, content)
            .await
    }

    async fn fill(&self, number: u32, index: u32, content: &Table) -> io::Result<bool> {
        let mut missing = content.entries(number);
        let mut stale = vec![];
        let routes = self.dump_routes()?;
        let is_fallback =
            |it: &&RouteMessage| table_of(it) == number && it.header.kind == RouteType::Unreachable;
        let backed: Vec<IpNet> = routes
            .iter()
            .filter(is_fallback)
            .filter_map(prefix_of)
            .collect();

        for route in routes {
            let table = table_of(&route);
            if table != number && !content.is_own_route(&route, &backed) {
                continue;
            }
            let entry = action_of(&route, index).zip(prefix_of(&route));
            if !entry.is_some_and(|(action, prefix)| missing.remove(&(action, table, prefix))) {
                stale.push(route);
            }
        }

        let mut outcomes = vec![];
        // Add the fallbacks first. While a prefix has no other route, its packets are rejected
        // instead of leaving unencrypted.
        let (first, then): (Vec<_>, Vec<_>) = missing
            .into_iter()
            .partition(|(action, ..)| *action == RouteAction::Reject);
        for entry in first {
            outcomes.push(self.add_route(index, entry).await);
        }
        for route in stale {
            outcomes.push(self.remove_route(route).await.map(|()| false));
        }
        for entry in then {
            outcomes.push(self.add_route(index, entry).await);
        }
        any_change(outcomes)
    }

    /// Returns whether the route was added. It is not if it exists already, or if the machine does
    /// not have the address family.
    async fn add_route(&self, interface: u32, (action, table, prefix): Entry) -> io::Result<bool> {
        let builder = RouteMessageBuilder::<IpAddr>::new_static()
            .destination_prefix(prefix.network(), prefix.prefix_len())
            .table_id(table);

        let scope = if prefix.addr().is_ipv4() {
            RouteScope::Link
        } else {
            RouteScope::Universe
        };
        let route = match action {
            RouteAction::Reject => builder
                .kind(RouteType::Unreachable)
                .scope(RouteScope::Universe)
                .priority(LAST),
            RouteAction::Beside => builder.kind(RouteType::Throw).scope(RouteScope::Universe),
            RouteAction::Bridge(index) => builder.output_interface(index).scope(scope),
            RouteAction::Through => builder.output_interface(interface).scope(scope),
        };

        // Engines remove their bridges at any time.
        let is_bridge_gone = |errno: Option<Errno>| {
            matches!(
                (action, errno),
                (RouteAction::Bridge(_), Some(Errno::NODEV | Errno::NETDOWN))
            )
        };
        match self.handle.route().add(route.build()).execute().await {
            Ok(()) => Ok(true),
            Err(error) if is_bridge_gone(errno(&error)) => Ok(false),
            Err(error) if errno(&error) == Some(Errno::EXIST) || is_ipv6_off(&prefix, &error) => {
                Ok(false)
            }
            Err(error) => Err(failure(&format!("setting the route to {prefix}"), &error)),
        }
    }

    async fn remove_route(&self, route: RouteMessage) -> io::Result<()> {
        let what = prefix_of(&route).map_or("removing a route".to_owned(), |p| {
            format!("removing the route to {p}")
        });
        match self.handle.route().del(route).execute().await {
            Ok(()) => Ok(()),
            Err(error) if errno(&error) == Some(Errno::SRCH) => Ok(()),
            Err(error) => Err(failure(&what, &error)),
        }
    }
}

fn action_of(route: &RouteMessage, interface: u32) -> Option<RouteAction> {
    let actions = [
        (RouteType::Unreachable, RouteAction::Reject),
        (RouteType::Throw, RouteAction::Beside),
    ];
    if route.header.kind == RouteType::Unicast {
        let output = output_of(route)?;
        return Some(if output == interface {
            RouteAction::Through
        } else {
            RouteAction::Bridge(output)
        });
    }
    actions
        .into_iter()
        .find(|(kind, _)| *kind == route.header.kind)
        .map(|(_, action)| action)
}

/// Whether this is a fallback route in the main table, like the ones that we add.
fn is_last_in_main(route: &RouteMessage) -> bool {
    route.header.kind == RouteType::Unreachable
        && table_of(route) == MAIN
        && route.attributes.contains(&RouteAttribute::Priority(LAST))
}

/// The prefix of a route. The kernel omits the destination of a default route.
fn prefix_of(route: &RouteMessage) -> Option<IpNet> {
    let [v4, v6] = everything();
    match (
        route.header.destination_prefix_length,
        route.header.address_family,
    ) {
        (0, AddressFamily::Inet) => Some(v4),
        (0, AddressFamily::Inet6) => Some(v6),
        _ => destination(route),
    }
}
