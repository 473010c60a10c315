//! The owner of each address, and the machines behind each router.

use super::{Holder, Realm, Router};
use crate::machine::Machine;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Valid until a machine or a router is added or gets another address.
pub(super) struct Index {
    holders: BTreeMap<(Realm, IpAddr), Holder>,
    /// By router, including the machines behind inner routers.
    behind: Vec<Vec<usize>>,
}

impl Index {
    pub(super) fn new(machines: &[Machine], routers: &[Router]) -> Self {
        let mut index = Self {
            holders: BTreeMap::new(),
            behind: vec![vec![]; routers.len()],
        };

        for (number, machine) in machines.iter().enumerate() {
            for address in &machine.addresses {
                index.add(
                    machine.realm,
                    address.ip(),
                    Holder::Machine(number),
                    routers,
                );
            }
            let outer = |router: &usize| routers[*router].outer.router();
            for router in std::iter::successors(machine.realm.router(), outer) {
                index.behind[router].push(number);
            }
        }

        for (number, router) in routers.iter().enumerate() {
            if let Some(wan) = router.nat.wan() {
                index.add(router.outer, wan, Holder::Router(number), routers);
            }
        }
        index
    }

    /// A router answers for all addresses behind it that it does not translate.
    fn add(&mut self, realm: Realm, ip: IpAddr, holder: Holder, routers: &[Router]) {
        let first = self.holders.entry((realm, ip)).or_insert(holder);
        *first = holder.min(*first);

        if let Some(number) = realm.router()
            && (ip.is_ipv6() || routers[number].nat.wan().is_none())
        {
            self.add(routers[number].outer, ip, Holder::Router(number), routers);
        }
    }

    /// The owner of an address in a segment.
    pub(super) fn holder(&self, realm: Realm, ip: IpAddr) -> Option<Holder> {
        self.holders.get(&(realm, ip)).copied()
    }

    pub(super) fn machines_behind(&self, router: usize) -> &[usize] {
        &self.behind[router]
    }
}
