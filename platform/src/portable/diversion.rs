//! Routes traffic into the mesh with one routing table, no marks and no firewall.
//!
//! | Linux | here |
//! |---|---|
//! | a table of our own, with exceptions | routes that leave the exceptions out ([`Diversion::routes`]) |
//! | `unreachable` routes | the device drops the packets ([`is_blocked`]) |
//! | a mark on the node's datagrams | they name their interface ([`uplink`]) |
//! | servers bound to the mesh interface | they check the client's address ([`admits`]) |
//!
//! The usual alternative to marks is a host route for each peer. That would let any member take an
//! address out of a subnet route, by advertising it as its own endpoint. Programs would then send
//! to it unencrypted.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use arc_swap::ArcSwap;
use ipnet::IpNet;

use super::snapshot::Route;
use crate::host::Table;

/// The diversions of this process, by the index of their interface. Like routes, they apply to all
/// of its sockets.
static ALL: LazyLock<ArcSwap<BTreeMap<u32, Arc<Diversion>>>> = LazyLock::new(ArcSwap::default);

/// The destination of the packets for a prefix. For equal prefixes, the first one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Beside,
    Mesh,
    Blocked,
}

/// The traffic that one mesh interface takes.
#[derive(Debug)]
pub(super) struct Diversion {
    /// The addresses of the interface.
    own: Vec<IpAddr>,
    /// Longest first.
    prefixes: Vec<(IpNet, Target)>,
    /// The routes of other interfaces that overlap with `prefixes`, the best first.
    others: Vec<Route>,
}

impl Diversion {
    /// `others` are the routes of all other interfaces, the best first.
    pub(super) fn new(own: &[IpNet], table: &Table, mut others: Vec<Route>) -> Self {
        let lists = [
            (&table.beside, Target::Beside),
            (&table.mesh, Target::Mesh),
            (&table.through, Target::Mesh),
            (&table.blocked, Target::Blocked),
        ];
        let mut prefixes = vec![];
        for (list, target) in lists {
            prefixes.extend(list.iter().map(|prefix| (prefix.trunc(), target)));
        }
        prefixes.sort_by_key(|(prefix, target)| (Reverse(prefix.prefix_len()), *target));
        others.retain(|route| {
            prefixes
                .iter()
                .any(|(it, _)| it.contains(&route.prefix) || route.prefix.contains(it))
        });
        Self {
            own: own.iter().map(IpNet::addr).collect(),
            prefixes,
            others,
        }
    }

    /// The routes that the interface needs.
    ///
    /// A prefix is always split in halves. They win against another route for the same prefix, and
    /// leave room for the system to add one when the machine moves into such a network.
    pub(super) fn routes(&self) -> BTreeSet<IpNet> {
        // A DHCP server must not divert a part of our prefixes with a longer route of its own.
        // Routes without a gateway may be those of another tunnel, which would outbid us in turn.
        // `leaks` names the routes that still win.
        let rivals = self
            .others
            .iter()
            .filter(|route| route.gateway.is_some())
            .map(|route| route.prefix);
        let rivals = rivals.filter(|prefix| prefix.prefix_len() < prefix.max_prefix_len());
        let mut routes = BTreeSet::new();
        for prefix in self
            .prefixes
            .iter()
            .map(|(prefix, _)| *prefix)
            .chain(rivals)
        {
            if self.takes(prefix) {
                halves(prefix).for_each(|half| self.cover(half, &mut routes));
            }
        }
        routes
    }

    /// The routes of other interfaces that take packets from the mesh, although the interface has
    /// the routes `own`.
    pub(super) fn leaks(&self, own: &BTreeSet<IpNet>) -> BTreeSet<IpNet> {
        let others = self.others.iter().map(|route| route.prefix);
        others
            .filter(|prefix| self.takes(*prefix) && !self.is_outbid(*prefix, own))
            .collect()
    }

    /// Whether the routes `own` have a longer match for each address that we take in `prefix`.
    fn is_outbid(&self, prefix: IpNet, own: &BTreeSet<IpNet>) -> bool {
        let mut needed = BTreeSet::new();
        halves(prefix).for_each(|half| self.cover(half, &mut needed));
        prefix.prefix_len() < prefix.max_prefix_len() && needed.is_subset(own)
    }

    /// Adds routes for the parts of `prefix` that have no exception.
    fn cover(&self, prefix: IpNet, routes: &mut BTreeSet<IpNet>) {
        let is_exception_inside =
            |(other, target): &(IpNet, Target)| *target == Target::Beside && prefix.contains(other);
        if !self.takes(prefix) {
            return;
        }
        if self.prefixes.iter().any(is_exception_inside) {
            halves(prefix).for_each(|half| self.cover(half, routes));
        } else {
            routes.insert(prefix);
        }
    }

    fn target(&self, destination: IpNet) -> Target {
        let best = self
            .prefixes
            .iter()
            .find(|(prefix, _)| prefix.contains(&destination));
        best.map_or(Target::Beside, |(_, target)| *target)
    }

    fn takes(&self, destination: IpNet) -> bool {
        self.target(destination) != Target::Beside
    }

    /// Applies this to the sockets and the device of this process. Call it before adding the
    /// routes.
    pub(super) fn publish(self, index: u32) {
        let diversion = Arc::new(self);
        ALL.rcu(|all| {
            let mut all = BTreeMap::clone(all);
            all.insert(index, diversion.clone());
            all
        });
    }
}

/// Forgets the diversion of an interface that is gone.
pub(super) fn withdraw(index: u32) {
    ALL.rcu(|all| {
        let mut all = BTreeMap::clone(all);
        all.remove(&index);
        all
    });
}

/// The interface that leads to `remote` without the mesh, if the system would route it into the
/// mesh.
///
/// # Errors
/// `NetworkUnreachable` if only the mesh leads there.
pub(super) fn uplink(remote: IpAddr) -> io::Result<Option<u32>> {
    let all = ALL.load();
    let Some(diversion) = all
        .values()
        .find(|diversion| diversion.takes(remote.into()))
    else {
        return Ok(None);
    };
    let is_usable =
        |route: &&Route| route.prefix.contains(&remote) && !all.contains_key(&route.index);
    let route = diversion
        .others
        .iter()
        .find(is_usable)
        .ok_or(io::ErrorKind::NetworkUnreachable)?;
    Ok(Some(route.index))
}

/// Whether the interface must drop packets to `destination`.
pub(super) fn is_blocked(index: u32, destination: IpAddr) -> bool {
    ALL.load()
        .get(&index)
        .is_some_and(|diversion| diversion.target(destination.into()) == Target::Blocked)
}

/// See [`super::sockets::admits`].
pub(super) fn admits(local: IpAddr, client: IpAddr) -> bool {
    let all = ALL.load();
    let Some(diversion) = all
        .values()
        .find(|diversion| diversion.own.contains(&local))
    else {
        return true;
    };
    client.is_loopback() || diversion.own.contains(&client) || diversion.takes(client.into())
}

/// A single address stays whole.
fn halves(prefix: IpNet) -> impl Iterator<Item = IpNet> {
    let length = prefix.max_prefix_len().min(prefix.prefix_len() + 1);
    prefix
        .subnets(length)
        .expect("the length is valid for this family")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefixes(text: &str) -> Vec<IpNet> {
        text.split_whitespace()
            .map(|prefix| prefix.parse().unwrap())
            .collect()
    }

    fn via_gateway(prefix: &str, index: u32) -> Route {
        Route {
            prefix: prefix.parse().unwrap(),
            index,
            gateway: Some([192, 0, 2, 1].into()),
        }
    }

    fn routes(through: &str, beside: &str, others: Vec<Route>) -> Vec<IpNet> {
        let table = Table {
            through: prefixes(through),
            beside: prefixes(beside),
            ..Table::default()
        };
        Diversion::new(&[], &table, others)
            .routes()
            .into_iter()
            .collect()
    }

    #[test]
    fn routes_leave_out_local_networks_but_not_the_members_in_them() {
        assert_eq!(
            routes("10.0.0.0/22 10.0.1.7/32", "10.0.1.0/24", vec![]),
            prefixes("10.0.0.0/24 10.0.1.7/32 10.0.2.0/23")
        );
        assert_eq!(routes("10.0.1.0/24", "10.0.1.0/24", vec![]), []);
    }

    #[test]
    fn a_longer_route_from_dhcp_is_overridden_unless_it_is_an_exception() {
        let others = || vec![via_gateway("10.0.1.0/24", 2), via_gateway("0.0.0.0/0", 2)];
        assert_eq!(
            routes("10.0.0.0/16", "", others()),
            prefixes("10.0.0.0/17 10.0.1.0/25 10.0.1.128/25 10.0.128.0/17")
        );
        assert_eq!(
            routes("10.0.0.0/23", "10.0.1.0/24", others()),
            prefixes("10.0.0.0/24")
        );
    }

    #[test]
    fn routes_that_still_win_are_leaks() {
        let table = Table {
            mesh: prefixes("10.7.0.0/16"),
            beside: prefixes("10.7.9.0/24"),
            ..Table::default()
        };
        let on_link = |prefix| Route {
            gateway: None,
            ..via_gateway(prefix, 2)
        };
        let others = [
            ["10.7.0.5/32", "10.7.1.0/24", "10.7.9.1/32", "0.0.0.0/0"]
                .map(|prefix| via_gateway(prefix, 2)),
            ["10.7.0.0/25", "10.7.0.0/16", "10.7.9.0/24", "10.0.0.0/8"].map(on_link),
        ];
        let diversion = Diversion::new(&[], &table, others.concat());
        assert_eq!(
            Vec::from_iter(diversion.leaks(&diversion.routes())),
            prefixes("10.7.0.0/25 10.7.0.5/32")
        );
    }

    #[test]
    fn sockets_and_the_device_follow_a_published_diversion() {
        const INDEX: u32 = 9999;
        let ip = |last: u8| IpAddr::from([203, 0, 113, last]);
        let table = Table {
            mesh: prefixes("203.0.113.0/25"),
            blocked: prefixes("203.0.113.9/32"),
            beside: prefixes("203.0.113.64/26"),
            ..Table::default()
        };
        Diversion::new(
            &prefixes("203.0.113.1/25"),
            &table,
            vec![via_gateway("203.0.113.0/28", 2)],
        )
        .publish(INDEX);
        assert_eq!(uplink(ip(2)).unwrap(), Some(2));
        assert_eq!(
            uplink(ip(20)).unwrap_err().kind(),
            io::ErrorKind::NetworkUnreachable
        );
        assert_eq!(uplink(ip(70)).unwrap(), None);
        assert!(is_blocked(INDEX, ip(9)) && !is_blocked(INDEX, ip(2)));
        assert!(admits(ip(1), ip(2)) && !admits(ip(1), ip(70)) && admits(ip(71), ip(70)));
        withdraw(INDEX);
        assert_eq!(uplink(ip(2)).unwrap(), None);
    }
}
