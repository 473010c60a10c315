//! Which machine has the data of a volume.
//!
//! One rule protects the data: **once a volume has a holder, its users run nowhere else.** Every
//! machine remembers the [`Custody`] of each volume, so the rule also holds after the holder and its
//! records are gone. Only a person's command names another holder.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::limits::HOLDERS_MAX;
use crate::{NodeId, Obstacle, Spec, View};

/// The machines that have the current data of a volume. Machines that have merged the same values
/// agree, in whatever order they have received them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Custody {
    /// Grows when the volume is moved, replaced or deleted. Data of an earlier epoch is outdated.
    pub epoch: u64,
    /// The names of the machines, by ID. There are several only after a partition, and none after a
    /// deletion.
    pub holders: BTreeMap<NodeId, String>,
}

/// A volume that a workload needs, and that has a holder.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Home {
    /// The name of the volume.
    pub volume: String,
    /// The only slot that needs it, or `None` for a volume claim.
    pub ordinal: Option<u32>,
    /// [`Custody::holders`].
    pub holders: BTreeMap<NodeId, String>,
    /// Whether this machine copies or replaces the data now, so that no replica may use it.
    pub is_busy: bool,
}

impl Custody {
    /// The custody of a volume that has never moved.
    pub fn first(node: &str, name: &str) -> Self {
        Self {
            epoch: 0,
            holders: [(node.into(), name.into())].into(),
        }
    }

    /// The custody after this machine has got the data, which outdates all other copies.
    #[must_use]
    pub fn passed_to(&self, node: &str, name: &str) -> Self {
        Self {
            epoch: self.epoch.saturating_add(1),
            ..Self::first(node, name)
        }
    }

    /// The custody after a person has given up the data on the machines that `is_given_up` accepts.
    #[must_use]
    pub fn without(&self, is_given_up: impl Fn(&str) -> bool) -> Self {
        let mut holders = self.holders.clone();
        holders.retain(|node, _| !is_given_up(node));
        Self {
            epoch: self.epoch.saturating_add(1),
            holders,
        }
    }

    /// Adds what another machine knows. The later epoch wins, and the holders of one epoch add up.
    pub fn merge(&mut self, other: &Self) {
        if other.epoch > self.epoch {
            self.epoch = other.epoch;
            self.holders.clear();
        }
        if other.epoch == self.epoch {
            for (node, name) in &other.holders {
                let known = self.holders.entry(node.clone()).or_default();
                *known = name.max(known).clone();
            }
        }
        while self.holders.len() > HOLDERS_MAX {
            self.holders.pop_last();
        }
    }
}

impl Home {
    /// Why another machine than its holder cannot run the users of this volume.
    pub fn obstacle(&self, view: &View) -> Obstacle {
        let member = self.holders.keys().find_map(|node| view.machines.get(node));
        match member {
            Some(machine) => Obstacle::Claim(self.volume.clone(), machine.name.clone()),
            None => {
                let last = self.holders.values().next().cloned().unwrap_or_default();
                Obstacle::Lost(self.volume.clone(), last)
            }
        }
    }
}

impl Spec {
    /// The volumes of a slot that have a holder.
    pub fn homes_of(&self, ordinal: u32) -> impl Iterator<Item = &Home> {
        let is_needed = move |home: &&Home| home.ordinal.is_none_or(|own| own == ordinal);
        self.homes.iter().filter(is_needed)
    }

    /// A volume of a slot whose data is on another machine than `node`.
    pub fn home_elsewhere(&self, ordinal: u32, node: &str) -> Option<&Home> {
        self.homes_of(ordinal)
            .find(|home| !home.holders.contains_key(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_of_merges_does_not_matter() {
        let first = Custody::first("a", "ada");
        let values = [
            first.clone(),
            Custody::first("b", "bob"),
            first.passed_to("c", "cy"),
            first.passed_to("d", "dan"),
            first.without(|_| true),
        ];
        for start in 0..values.len() {
            let mut merged = Custody::default();
            for value in values.iter().cycle().skip(start).take(values.len()) {
                merged.merge(value);
            }
            assert_eq!(merged.epoch, 1);
            assert_eq!(Vec::from_iter(merged.holders.keys()), ["c", "d"]);
        }
    }
}
