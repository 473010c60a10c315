//! The effect of a change of the policy.

use std::collections::{BTreeMap, BTreeSet};

use crate::check::groups;
use crate::{Party, Ports, Table};

/// A change of access: each source gains or loses the same access to each destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessChange {
    /// Whether the access is gained; otherwise it is lost.
    pub is_gained: bool,
    /// Names of parties.
    pub sources: Vec<String>,
    /// Names of parties, or resources.
    pub destinations: Vec<String>,
    /// The traffic; empty for resources.
    pub ports: Ports,
}

/// The access that parties gain or lose. Gains come first: they are the greater risk, and callers
/// shorten the list.
///
/// # Panics
/// If the tables have different parties; see [`Table::compile`].
#[must_use]
pub fn compare(before: &Table, after: &Table) -> Vec<AccessChange> {
    let differences =
        |old: &Ports, new: &Ports| [(false, old.without(new)), (true, new.without(old))];
    let mut changes = collect([before, after], Effects::affected, differences);
    changes.extend(crate::grants::changes(before, after));

    changes.sort_by(|one, other| {
        (!one.is_gained, &one.sources).cmp(&(!other.is_gained, &other.sources))
    });
    changes
}

/// The access that both tables allow. Each entry counts as gained.
///
/// # Panics
/// Like [`compare`].
#[must_use]
pub fn kept(before: &Table, after: &Table) -> Vec<AccessChange> {
    let common = |old: &Ports, new: &Ports| [(true, old.without(&old.without(new)))];
    let mut kept = collect([before, after], Effects::reached, common);
    kept.extend(crate::grants::kept(before, after));
    kept.sort_by(|one, other| one.sources.cmp(&other.sources));
    kept
}

/// Lists the traffic that `select` takes from that before and after, for each source and those
/// groups of destinations that are its `candidates`.
fn collect<const N: usize>(
    [before, after]: [&Table; 2],
    candidates: fn(&Effects, [&Table; 2], usize) -> BTreeSet<usize>,
    select: impl Fn(&Ports, &Ports) -> [(bool, Ports); N],
) -> Vec<AccessChange> {
    assert_eq!(before.parties, after.parties);

    let parties = 0..after.parties.len();
    let senders = parties
        .clone()
        .filter(|party| !matches!(after.parties[*party], Party::Internet(_)));
    let sources = groups(senders, |party| {
        (&before.as_source[party], &after.as_source[party])
    });
    let destinations = groups(parties, |party| {
        (&before.as_destination[party], &after.as_destination[party])
    });

    let effects = Effects::new([before, after], &destinations);

    // One party represents each group. Collect the destinations with the same change for each group
    // of sources, then join the sources whose results are equal.
    let mut changes = BTreeMap::<(bool, Ports, BTreeSet<usize>), BTreeSet<usize>>::new();
    for from in &sources {
        let mut of_source = BTreeMap::<(bool, Ports), BTreeSet<usize>>::new();
        for group in candidates(&effects, [before, after], from[0]) {
            let to = &destinations[group];
            let old = before.ports(from[0], to[0]);
            let new = after.ports(from[0], to[0]);
            let selected = select(&old, &new).into_iter();
            for change in selected.filter(|(_, ports)| !ports.is_empty()) {
                // A party's access to itself is no change, unless its group has other sources.
                of_source
                    .entry(change)
                    .or_default()
                    .extend(to.iter().filter(|to| from[..] != [**to]));
            }
        }

        for ((is_gained, ports), to) in of_source {
            if !to.is_empty() {
                changes
                    .entry((is_gained, ports, to))
                    .or_default()
                    .extend(from);
            }
        }
    }

    let labels = |parties: BTreeSet<usize>| {
        parties
            .into_iter()
            .map(|party| after.label(party))
            .collect()
    };
    let change = |((is_gained, ports, to), from)| AccessChange {
        is_gained,
        sources: labels(from),
        destinations: labels(to),
        ports,
    };
    changes.into_iter().map(change).collect()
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

            let effects = table.rows.iter().map(|row| &row.ports).zip(groups_of_rows);
            let number = |effect| {
                *numbers
                    .entry(effect)
                    .or_insert_with_key(|(_, groups): &(&Ports, Vec<usize>)| {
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
