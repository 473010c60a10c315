//! The addresses of an offer. The endpoint has the first one of each prefix, and each wire leases
//! another.
//!
//! An unused lease stays reserved for its client until the pool runs out.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::limits::{
    EXCLUDED_MAX, NAME_RESERVATION, NODE_ADDRESSES_MIN, NODE_SHARE_PERCENT, VWIRES_MAX,
};

pub(crate) struct Pool {
    prefixes: Vec<IpNet>,
    leases: Vec<Lease>,
    taken: BTreeSet<IpAddr>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Lease {
    /// The client's address in each prefix.
    pub(crate) addresses: Vec<IpAddr>,
    /// The endpoint's address in each prefix.
    pub(crate) gateways: Vec<IpAddr>,
    client: String,
    name: Option<String>,
    used: Duration,
    #[serde(skip)]
    vwire: Option<String>,
}

/// A request for addresses.
#[derive(Default)]
pub(crate) struct Claim<'a> {
    pub(crate) vwire: &'a str,
    /// See [`crate::manager::client`].
    pub(crate) client: &'a str,
    pub(crate) name: Option<&'a str>,
    pub(crate) requested: Vec<IpAddr>,
    pub(crate) excluded: Vec<IpNet>,
}

impl Lease {
    /// The verified part of the client's identity.
    fn user(&self) -> &str {
        self.client.split(' ').next().unwrap_or_default()
    }

    fn all(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses.iter().chain(&self.gateways).copied()
    }
}

impl Claim<'_> {
    fn exclusion(&self, address: IpAddr) -> Option<&IpNet> {
        self.excluded
            .iter()
            .find(|prefix| prefix.contains(&address))
    }
}

impl Pool {
    /// `leases` are those of an earlier run, which may have had other prefixes.
    pub(crate) fn new(prefixes: Vec<IpNet>, mut leases: Vec<Lease>) -> Self {
        leases.retain(|Lease { addresses, .. }| {
            addresses.len() == prefixes.len()
                && prefixes
                    .iter()
                    .zip(addresses)
                    .all(|(prefix, one)| is_for_clients(prefix, *one))
        });
        Self {
            prefixes,
            taken: leases.iter().flat_map(Lease::all).collect(),
            leases,
        }
    }

    /// Gives a wire its addresses: the previous ones, unless they are now excluded.
    pub(crate) fn lease(&mut self, claim: &Claim<'_>, now: Duration) -> Result<Lease> {
        ensure!(
            claim.excluded.len() <= EXCLUDED_MAX,
            "a request may exclude {EXCLUDED_MAX} prefixes"
        );
        let previous = self.previous(claim, now)?;
        let usable = previous
            .map(|index| &self.leases[index])
            .filter(|lease| lease.all().all(|one| claim.exclusion(one).is_none()));
        ensure!(
            usable.is_some_and(|lease| lease.vwire.is_some()) || self.is_within_share(claim),
            "this machine uses too many of the service's addresses: close wires, or offer it with \
             more --addresses"
        );
        let (addresses, gateways) = match usable {
            Some(lease) => (lease.addresses.clone(), lease.gateways.clone()),
            None => self
                .allocate(claim, &self.taken)
                .or_else(|| self.reclaim(claim, now))
                .context(
                    "the service has no free address that the client accepts: offer it with other \
                     --addresses",
                )?,
        };
        let name = claim.name.map(Into::into);
        let vwire = Some(claim.vwire.into());
        let lease = Lease {
            addresses,
            gateways,
            client: claim.client.into(),
            name,
            used: now,
            vwire,
        };
        if let Some(index) = previous {
            self.forget(index);
        }
        let reclaimed = |one: &IpAddr| {
            self.taken.contains(one)
                && self
                    .prefixes
                    .iter()
                    .any(|prefix| is_for_clients(prefix, *one))
        };
        for address in lease.all().filter(reclaimed).collect::<Vec<_>>() {
            if let Some(index) = self
                .leases
                .iter()
                .position(|old| old.all().any(|one| one == address))
            {
                self.forget(index);
            }
        }
        if self.leases.len() >= VWIRES_MAX {
            self.forget(
                *self
                    .unused(claim, now)
                    .first()
                    .context("the service has too many clients")?,
            );
        }
        self.taken.extend(lease.all());
        self.leases.push(lease.clone());
        Ok(lease)
    }

    pub(crate) fn release(&mut self, vwire: &str) {
        for lease in &mut self.leases {
            lease.vwire.take_if(|own| own == vwire);
        }
    }

    /// The addresses of the connected client with this name.
    pub(crate) fn resolve(&self, name: &str) -> Option<&[IpAddr]> {
        let is_named =
            |lease: &&Lease| lease.vwire.is_some() && lease.name.as_deref() == Some(name);
        Some(&self.leases.iter().find(is_named)?.addresses)
    }

    /// The machine of the client with this address, or an empty text.
    pub(crate) fn machine_of(&self, address: IpAddr) -> &str {
        let mut leases = self.leases.iter();
        let lease = leases.find(|lease| lease.addresses.contains(&address));
        lease
            .and_then(|lease| lease.client.split('/').next())
            .unwrap_or_default()
    }

    pub(crate) fn leases(&self) -> &[Lease] {
        &self.leases
    }

    /// The leases of the client's machine. They count together, because a machine can claim any
    /// user.
    fn of_node(&self, claim: &Claim<'_>) -> impl Iterator<Item = &Lease> {
        self.leases
            .iter()
            .filter(|lease| lease.client.split('/').next() == claim.client.split('/').next())
    }

    fn is_within_share(&self, claim: &Claim<'_>) -> bool {
        self.prefixes.iter().all(|prefix| {
            let used = self
                .of_node(claim)
                .filter(|lease| lease.vwire.is_some())
                .flat_map(Lease::all);
            let count = used.filter(|one| is_for_clients(prefix, *one)).count();
            let (first, last) = hosts(prefix);
            count < NODE_ADDRESSES_MIN || count as u128 * 100 / NODE_SHARE_PERCENT < last - first
        })
    }

    /// The lease that the claim continues.
    fn previous(&self, claim: &Claim<'_>, now: Duration) -> Result<Option<usize>> {
        let find = |is_wanted: &dyn Fn(&Lease) -> bool| self.leases.iter().position(is_wanted);
        if let Some(index) = find(&|lease| lease.vwire.as_deref() == Some(claim.vwire)) {
            ensure!(
                self.leases[index].name.as_deref() == claim.name,
                "a wire cannot change its name: connect again"
            );
            return Ok(Some(index));
        }
        let Some(name) = claim.name else {
            return Ok(find(&|lease| {
                let is_own =
                    lease.vwire.is_none() && lease.name.is_none() && lease.client == claim.client;
                is_own
                    && lease
                        .addresses
                        .iter()
                        .any(|one| claim.requested.contains(one))
            }));
        };
        let Some(index) = find(&|lease| lease.name.as_deref() == Some(name)) else {
            return Ok(None);
        };
        let Lease {
            vwire,
            client,
            used,
            ..
        } = &self.leases[index];
        let is_available =
            vwire.is_none() && (client == claim.client || now > *used + NAME_RESERVATION);
        ensure!(
            is_available,
            "the name {name} is in use: choose another with --label name=NAME"
        );
        Ok(Some(index))
    }

    fn allocate(
        &self,
        claim: &Claim<'_>,
        taken: &BTreeSet<IpAddr>,
    ) -> Option<(Vec<IpAddr>, Vec<IpAddr>)> {
        let pair = |prefix: &IpNet| {
            let mut requested = claim
                .requested
                .iter()
                .copied()
                .filter(|one| is_for_clients(prefix, *one));
            let requested =
                requested.find(|one| !taken.contains(one) && claim.exclusion(*one).is_none());
            let client =
                requested.or_else(|| first_free(prefix, claim, |one| taken.contains(&one)))?;
            // NSM's client excludes both addresses of its other wires, so its second wire needs
            // another gateway.
            let shared = Some(address(prefix, hosts(prefix).0))
                .filter(|one| claim.exclusion(*one).is_none());
            let is_taken = |one| one == client || taken.contains(&one);
            Some((
                client,
                shared.or_else(|| first_free(prefix, claim, is_taken))?,
            ))
        };
        self.prefixes.iter().map(pair).collect()
    }

    /// Takes the addresses of the next unused lease. Exclusions could otherwise select another
    /// client's address.
    fn reclaim(&self, claim: &Claim<'_>, now: Duration) -> Option<(Vec<IpAddr>, Vec<IpAddr>)> {
        let is_full = self.allocate(&Claim::default(), &self.taken).is_none();
        let lease = &self.leases[*self.unused(claim, now).first().filter(|_| is_full)?];
        self.allocate(claim, &(&self.taken - &lease.all().collect()))
    }

    /// Unused leases in the order of their reuse. A client with many leases loses its own first.
    fn unused(&self, claim: &Claim<'_>, now: Duration) -> Vec<usize> {
        let mut counts = BTreeMap::<&str, usize>::new();
        let mut unused: Vec<_> = self
            .leases
            .iter()
            .enumerate()
            .filter(|(_, lease)| lease.vwire.is_none())
            .collect();
        if self.of_node(claim).count() >= NODE_ADDRESSES_MIN {
            unused.retain(|(_, lease)| {
                lease.name.is_none()
                    || lease.client == claim.client
                    || now > lease.used + NAME_RESERVATION
            });
        }
        for (_, lease) in &unused {
            *counts.entry(lease.user()).or_default() += 1;
        }
        unused.sort_by_key(|(_, lease)| {
            (
                lease.name.is_some(),
                Reverse(counts[lease.user()]),
                lease.used,
            )
        });
        unused.into_iter().map(|(index, _)| index).collect()
    }

    fn forget(&mut self, index: usize) {
        for address in self.leases.swap_remove(index).all() {
            self.taken.remove(&address);
        }
    }
}

/// Skips an excluded prefix in one step, because it can have 2^64 addresses.
fn first_free(
    prefix: &IpNet,
    claim: &Claim<'_>,
    is_taken: impl Fn(IpAddr) -> bool,
) -> Option<IpAddr> {
    let (mut current, last) = hosts(prefix);
    while current < last {
        current += 1;
        let candidate = address(prefix, current);
        match claim.exclusion(candidate) {
            Some(excluded) => current = number(excluded.broadcast()),
            None if is_taken(candidate) => {}
            None => return Some(candidate),
        }
    }
    None
}

fn is_for_clients(prefix: &IpNet, address: IpAddr) -> bool {
    let (first, last) = hosts(prefix);
    prefix.contains(&address) && first < number(address) && number(address) <= last
}

/// The first and the last usable address. A prefix of two addresses has no reserved ones (RFC 3021,
/// RFC 6164).
fn hosts(prefix: &IpNet) -> (u128, u128) {
    let first = number(prefix.network());
    let last = number(prefix.broadcast());
    if last - first > 1 {
        (first + 1, last - 1)
    } else {
        (first, last)
    }
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

fn address(family: &IpNet, number: u128) -> IpAddr {
    match family {
        IpNet::V4(_) => Ipv4Addr::from_bits(number as u32).into(),
        IpNet::V6(_) => Ipv6Addr::from_bits(number).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list<T: std::str::FromStr>(text: &str) -> Vec<T> {
        text.split(' ').flat_map(str::parse).collect()
    }

    fn claim<'a>(vwire: &'a str, client: &'a str, requested: &str, excluded: &str) -> Claim<'a> {
        Claim {
            vwire,
            client,
            name: None,
            requested: list(requested),
            excluded: list(excluded),
        }
    }

    fn lease(pool: &mut Pool, claim: &Claim<'_>) -> String {
        let text = |lease: Lease| {
            lease
                .all()
                .map(|one| one.to_string())
                .collect::<Vec<_>>()
                .join(" ")
        };
        pool.lease(claim, Duration::ZERO)
            .map_or("refused".into(), text)
    }

    #[test]
    fn excluded_prefixes_are_skipped_and_a_refresh_keeps_its_addresses() {
        let pool = &mut Pool::new(list("10.0.0.0/24 fd00::/48"), vec![]);
        assert_eq!(
            lease(pool, &claim("1", "a", "", "")),
            "10.0.0.2 fd00::2 10.0.0.1 fd00::1"
        );
        assert_eq!(lease(pool, &claim("1", "a", "", "::/0")), "refused");
        assert_eq!(
            lease(pool, &claim("1", "a", "10.0.0.9", "")),
            "10.0.0.2 fd00::2 10.0.0.1 fd00::1"
        );
        let moved = lease(pool, &claim("1", "a", "", "10.0.0.2/31 fd00::/64"));
        assert_eq!(moved, "10.0.0.4 fd00:0:0:1:: 10.0.0.1 fd00:0:0:1::1");
    }

    #[test]
    fn a_released_address_stays_reserved_until_the_pool_is_full() {
        let pool = &mut Pool::new(list("10.0.0.0/29"), vec![]);
        assert_eq!(
            lease(pool, &claim("1", "a", "10.0.0.6", "")),
            "10.0.0.6 10.0.0.1"
        );
        pool.release("1");
        assert_eq!(
            lease(pool, &claim("2", "b", "", "10.0.0.2/31 10.0.0.4/31")),
            "refused"
        );
        assert_eq!(
            lease(pool, &claim("2", "b", "10.0.0.6 10.0.0.1", "")),
            "10.0.0.2 10.0.0.1"
        );
        assert_eq!(
            lease(pool, &claim("3", "a", "10.0.0.6", "")),
            "10.0.0.6 10.0.0.1"
        );
        pool.release("3");
        let rest = ["4", "5", "6", "7", "8"].map(|vwire| lease(pool, &claim(vwire, "b", "", "")));
        assert_eq!(rest[3..], ["10.0.0.6 10.0.0.1", "refused"]);
        assert_eq!(lease(pool, &claim("9", "a", "10.0.0.6", "")), "refused");
    }

    #[test]
    fn one_machine_cannot_take_all_addresses_or_reserved_names() {
        for (reserved, granted) in [(0, 190), (100, 153)] {
            let pool = &mut Pool::new(list("10.0.0.0/24"), vec![]);
            for name in (0..reserved).map(|number| format!("n{number}")) {
                lease(
                    pool,
                    &Claim {
                        name: Some(&name),
                        ..claim("1", "a/uid/0", "", "")
                    },
                );
                pool.release("1");
            }
            let users = (0..300).map(|uid| format!("b/uid/{uid}"));
            assert_eq!(
                users
                    .filter(|id| lease(pool, &claim(id, id, "", "")) != "refused")
                    .count(),
                granted
            );
            assert_ne!(lease(pool, &claim("2", "c/uid/0", "", "")), "refused");
        }
    }

    #[test]
    fn an_unused_name_stays_reserved_for_its_client() {
        let pool = &mut Pool::new(list("10.0.0.0/24"), vec![]);
        let web = |vwire, client| Claim {
            name: Some("web"),
            ..claim(vwire, client, "", "")
        };
        lease(pool, &web("1", "a"));
        assert_eq!(lease(pool, &web("2", "a")), "refused");
        pool.release("1");
        assert_eq!(pool.resolve("web"), None);
        assert_eq!(lease(pool, &web("2", "b")), "refused");
        assert!(pool.lease(&web("2", "b"), NAME_RESERVATION * 2).is_ok());
    }
}
