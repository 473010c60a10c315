//! The effect of a change of the policy.

use std::collections::{BTreeMap, BTreeSet};

use wire::Name;

use crate::check::groups;
use crate::selector::Selector;
use crate::ssh::Permit;
use crate::{Party, Ports, Relation, Table};

/// A change of access: each source gains or loses the same access to each destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessChange {
    /// Whether the access is gained; otherwise it is lost.
    pub is_gained: bool,
    /// Whether it concerns parties that do not exist yet.
    pub is_future: bool,
    /// Names of parties.
    pub sources: Vec<String>,
    /// Names of parties, or resources.
    pub destinations: Vec<String>,
    /// The traffic; empty for resources.
    pub ports: Ports,
    /// HTTPS services that fare differently from others on their port, such as `service:wiki`.
    pub services: Vec<String>,
    /// The accounts for SSH, such as `ssh:root`.
    pub logins: Vec<String>,
    /// If present, the change applies only to the pairs with this relation.
    pub relation: Option<Relation>,
}

/// The access that parties gain or lose. Gains come first: they are the greater risk, and callers
/// shorten the list. Parties that do not exist yet have nothing to lose.
///
/// # Panics
/// If the tables have different parties; see [`Table::for_preview`].
#[must_use]
pub fn compare(before: &Table, after: &Table) -> Vec<AccessChange> {
    let differences =
        |old: &Access, new: &Access| [(false, old.without(new)), (true, new.without(old))];
    let mut changes = collect([before, after], Effects::affected, differences);
    changes.extend(crate::grants::changes(before, after));

    changes.retain(|change| change.is_gained || !change.is_future);
    changes.sort_by_cached_key(|it| (!it.is_gained, it.is_future, it.sources.clone()));
    changes
}

/// The access that both tables allow. Each entry counts as gained.
///
/// # Panics
/// Like [`compare`].
#[must_use]
pub fn kept(before: &Table, after: &Table) -> Vec<AccessChange> {
    let common = |old: &Access, new: &Access| [(true, old.without(&old.without(new)))];
    let mut kept = collect([before, after], Effects::reached, common);
    kept.extend(crate::grants::kept(before, after));
    kept.retain(|access| !access.is_future);
    kept.sort_by(|one, other| one.sources.cmp(&other.sources));
    kept
}

/// Lists the traffic that `select` takes from that before and after, for each source and those
/// groups of destinations that are its `candidates`.
fn collect<const N: usize>(
    [before, after]: [&Table; 2],
    candidates: fn(&Effects, [&Table; 2], usize) -> BTreeSet<usize>,
    select: impl Fn(&Access, &Access) -> [(bool, Access); N],
) -> Vec<AccessChange> {
    assert_eq!(before.parties, after.parties);

    let parties = 0..after.parties.len();
    let is_future = |party| after.stands_for(party).is_some();
    let sources = groups(parties.clone().filter(|it| after.is_client(*it)), |party| {
        let rows = [before, after].map(|table| &table.as_source[party]);
        (is_future(party), rows)
    });
    let destinations = groups(parties.filter(|it| after.is_server(*it)), |party| {
        let rows = [before, after].map(|table| &table.as_destination[party]);
        let services = Vec::from_iter(after.https_services(party));
        (is_future(party), rows, services)
    });

    let effects = Effects::new([before, after], &destinations);

    // One party represents each group. Collect the destinations with the same change for each group
    // of sources, then join the sources whose results are equal.
    let mut changes = BTreeMap::<(Traffic, BTreeSet<usize>), BTreeSet<usize>>::new();
    for from in &sources {
        let mut of_source = BTreeMap::<Traffic, BTreeSet<usize>>::new();
        for group in candidates(&effects, [before, after], from[0]) {
            let to = &destinations[group];
            for traffic in selected_traffic([before, after], (from[0], to[0]), &select) {
                // A party's access to itself is no change, unless its group has other sources.
                of_source
                    .entry(traffic)
                    .or_default()
                    .extend(to.iter().filter(|to| from[..] != [**to]));
            }
        }

        for (traffic, to) in of_source {
            changes.entry((traffic, to)).or_default().extend(from);
        }
    }

    let describe = |((traffic, to), from)| describe(traffic, from, to, after);
    changes.into_iter().filter_map(describe).collect()
}

/// The part of an [`AccessChange`] that is the same for all its pairs.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Traffic {
    is_gained: bool,
    is_future: bool,
    access: Access,
    relation: Option<Relation>,
}

/// All that some rows allow.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Access {
    ports: Ports,
    /// The HTTPS services that the proxy serves, with their ports.
    services: BTreeSet<(Name, crate::Traffic)>,
    logins: BTreeSet<Permit>,
}

impl Access {
    fn of(table: &Table, pair: (usize, usize), relation: Relation) -> Self {
        let rows = |service| table.evaluate(pair, relation, service);
        let services = table
            .https_services(pair.1)
            .filter(|(name, port)| rows(Some(*name)).any(|row| row.ports.contains(*port)));
        Self {
            ports: rows(None).map(|row| row.ports.clone()).collect(),
            services: services.map(|(name, port)| (name.clone(), port)).collect(),
            logins: rows(None).filter_map(|row| row.login.clone()).collect(),
        }
    }

    fn without(&self, other: &Self) -> Self {
        Self {
            ports: self.ports.without(&other.ports),
            services: &self.services - &other.services,
            logins: &self.logins - &other.logins,
        }
    }

    /// Names the port of HTTPS services if it has all of them, and otherwise only the services.
    fn simplified(mut self, table: &Table, to: usize) -> Self {
        for (name, port) in table.https_services(to) {
            if !self.services.contains(&(name.clone(), port)) {
                self.ports = self.ports.without(&port.into());
            }
        }
        self.services
            .retain(|(_, port)| !self.ports.contains(*port));
        self
    }

    fn is_empty(&self) -> bool {
        self.ports.is_empty() && self.services.is_empty() && self.logins.is_empty()
    }
}

/// The traffic that `select` takes for the groups of two parties. It has a relation only if that
/// makes a difference.
fn selected_traffic<const N: usize>(
    tables: [&Table; 2],
    (from, to): (usize, usize),
    select: impl Fn(&Access, &Access) -> [(bool, Access); N],
) -> Vec<Traffic> {
    let [same, unrelated] = [Relation::SameOwner, Relation::Unrelated].map(|relation| {
        let [old, new] = tables.map(|table| Access::of(table, (from, to), relation));
        select(&old, &new).map(|(is_gained, access)| (is_gained, access.simplified(tables[1], to)))
    });
    let is_future = [from, to]
        .iter()
        .any(|it| tables[1].stands_for(*it).is_some());

    let mut all = vec![];
    for ((is_gained, same), (_, unrelated)) in same.into_iter().zip(unrelated) {
        let traffic = |access, relation| Traffic {
            is_gained,
            is_future,
            access,
            relation,
        };
        if same == unrelated {
            all.push(traffic(same, None));
        } else {
            all.push(traffic(same, Some(Relation::SameOwner)));
            all.push(traffic(unrelated, Some(Relation::Unrelated)));
        }
    }
    all.retain(|traffic| !traffic.access.is_empty());
    all
}

/// Names the parties of a change. `None` if it applies to no pair of them.
fn describe(
    traffic: Traffic,
    mut sources: BTreeSet<usize>,
    mut destinations: BTreeSet<usize>,
    table: &Table,
) -> Option<AccessChange> {
    if let Some(relation) = traffic.relation {
        sources = table.owners.related(&sources, &destinations, relation);
        destinations = table.owners.related(&destinations, &sources, relation);
    }

    let services = traffic.access.services.iter();
    (!destinations.is_empty()).then(|| AccessChange {
        is_gained: traffic.is_gained,
        is_future: traffic.is_future,
        sources: table.labels(&sources),
        destinations: table.labels(&destinations),
        services: services
            .map(|(name, _)| format!("service:{name}"))
            .collect(),
        logins: traffic
            .access
            .logins
            .iter()
            .map(Permit::to_string)
            .collect(),
        ports: traffic.access.ports,
        relation: traffic.relation,
    })
}

impl Table {
    /// Whether a party opens connections. The stand-in of a service or an exit only serves.
    pub(crate) fn is_client(&self, party: usize) -> bool {
        let only_serves = matches!(
            self.stands_for(party),
            Some(Selector::Service(_) | Selector::Exit(_))
        );
        !only_serves && !matches!(self.parties[party], Party::Internet(_))
    }

    /// Whether a party is more than the imaginary machine in front of an imaginary exit.
    fn is_server(&self, party: usize) -> bool {
        !matches!(
            (self.parties[party], self.stands_for(party)),
            (Party::Machine(_), Some(Selector::Exit(_)))
        )
    }

    /// The display names of parties. The stand-ins of one selector share theirs.
    pub(crate) fn labels(&self, parties: &BTreeSet<usize>) -> Vec<String> {
        let mut labels = Vec::from_iter(parties.iter().map(|party| self.label(*party)));
        labels.dedup();
        labels
    }
}

/// The access that the rows of two tables grant, independent of their row numbers.
struct Effects {
    /// The groups of destinations of each effect.
    destinations: Vec<Vec<usize>>,
    /// The effect of each row, before and after. Rows with the same effect allow the same traffic to
    /// the same destinations.
    of_rows: [Vec<usize>; 2],
}

impl Effects {
    fn new(tables: [&Table; 2], groups: &[Vec<usize>]) -> Self {
        let mut numbers = BTreeMap::new();
        let mut destinations = vec![];
        let of_rows = tables.map(|table| {
            let mut groups_of_rows = vec![vec![]; table.rows.len()];
            for (number, group) in groups.iter().enumerate() {
                let rows = table.as_destination[group[0]].iter();
                rows.for_each(|row| groups_of_rows[row].push(number));
            }

            let rows = table.rows.iter();
            let traffic =
                rows.map(|row| (&row.ports, row.service(), &row.login, row.needs_same_owner));
            let effects = traffic.zip(groups_of_rows);
            let number = |effect| {
                *numbers
                    .entry(effect)
                    .or_insert_with_key(|(_, groups): &(_, Vec<usize>)| {
                        destinations.push(groups.clone());
                        destinations.len() - 1
                    })
            };
            effects.map(number).collect()
        });
        Self {
            destinations,
            of_rows,
        }
    }

    /// The groups of destinations to which a source has access after the change.
    fn reached(&self, [_, after]: [&Table; 2], source: usize) -> BTreeSet<usize> {
        let rows = after.as_source[source].iter();
        let groups = rows.flat_map(|row| &self.destinations[self.of_rows[1][row]]);
        groups.copied().collect()
    }

    /// The groups of destinations to which the access of a source may have changed. Without this
    /// selection, the work would grow with the square of the hosts that have guests.
    fn affected(&self, tables: [&Table; 2], source: usize) -> BTreeSet<usize> {
        let [before, after] = [0, 1].map(|side| {
            let rows = tables[side].as_source[source].iter();
            rows.map(|row| self.of_rows[side][row])
                .collect::<BTreeSet<_>>()
        });
        let changed = before.symmetric_difference(&after);
        changed
            .flat_map(|effect| &self.destinations[*effect])
            .copied()
            .collect()
    }
}
