//! Decides which replicas must stop when the disk use exceeds the offer.
//!
//! Stopping a replica does not shrink its volume. So only those stop whose growth has caused the
//! excess, and the others get a small allowance. If they use that up too, all stop.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};

use crate::limits::{ALLOWANCE_BYTES_MAX, ALLOWANCE_SHARE};

/// The bytes of each pod or claim, by name.
pub(crate) type Usage<'a> = BTreeMap<&'a str, u64>;

/// One measurement of a network.
#[derive(Serialize, Deserialize)]
pub(crate) struct Disk {
    used_bytes: u64,
    limit_bytes: u64,
    #[serde(default)]
    excess: Option<Excess>,
    /// The bytes of each pod or claim.
    #[serde(default)]
    usage: BTreeMap<String, u64>,
}

/// It lasts until the use is within the offer again, so the allowance is given only once.
#[derive(Serialize, Deserialize)]
struct Excess {
    /// The pods and claims whose growth has caused it.
    causes: BTreeSet<String>,
    /// The use of everything else, including images.
    others_bytes: u64,
    others_bytes_max: u64,
}

impl Disk {
    pub(crate) fn new(
        previous: Option<Self>,
        usage: &Usage,
        image_bytes: u64,
        limit_bytes: u64,
    ) -> Self {
        let used_bytes = usage.values().sum::<u64>() + image_bytes;
        let (earlier_excess, before) = previous
            .map(|disk| (disk.excess, disk.usage))
            .unwrap_or_default();
        let excess = (used_bytes > limit_bytes).then(|| {
            let (causes, earlier_max) = match earlier_excess {
                Some(excess) => (excess.causes, Some(excess.others_bytes_max)),
                None => (causes(usage, &before, used_bytes - limit_bytes), None),
            };
            let caused: u64 = causes.iter().filter_map(|name| usage.get(&**name)).sum();
            let others_bytes = used_bytes - caused;
            let allowance = ALLOWANCE_BYTES_MAX.min(limit_bytes / ALLOWANCE_SHARE);
            Excess {
                causes,
                others_bytes,
                others_bytes_max: earlier_max.unwrap_or(others_bytes + allowance),
            }
        });
        Self {
            used_bytes,
            limit_bytes,
            excess,
            usage: usage
                .iter()
                .map(|(name, bytes)| ((*name).into(), *bytes))
                .collect(),
        }
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.used_bytes > self.limit_bytes
    }

    /// The bytes that are left for the user of these pods and claims. Fails if it must stop.
    pub(crate) fn room(&self, names: &[&str]) -> Result<u64> {
        let room = match &self.excess {
            None => self.limit_bytes.checked_sub(self.used_bytes),
            Some(excess) if names.iter().any(|name| excess.causes.contains(*name)) => None,
            Some(excess) => excess.others_bytes_max.checked_sub(excess.others_bytes),
        };
        let Some(room) = room else {
            bail!(
                "replicas use {} MiB of disk, and this machine offers {}: raise `work offer --disk`, \
                 or delete old volumes",
                self.used_bytes.div_ceil(1 << 20),
                self.limit_bytes >> 20
            );
        };
        Ok(room)
    }
}

/// The fewest users whose growth covers the excess. If growth does not explain it, as after a
/// smaller offer, their sizes count instead.
fn causes(usage: &Usage, before: &BTreeMap<String, u64>, excess: u64) -> BTreeSet<String> {
    let growth = |name: &str| usage[name].saturating_sub(before.get(name).copied().unwrap_or(0));
    let is_explained = usage.keys().map(|name| growth(name)).sum::<u64>() >= excess;
    let weight = |name: &str| {
        if is_explained {
            growth(name)
        } else {
            usage[name]
        }
    };
    let mut weights: Vec<_> = usage.keys().map(|name| (weight(name), *name)).collect();
    weights.sort_unstable();

    let mut causes = BTreeSet::new();
    let mut covered = 0;
    while covered < excess
        && let Some((bytes, name)) = weights.pop()
    {
        covered += bytes;
        causes.insert(name.into());
    }
    causes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_user_that_hardly_grows_keeps_running() {
        let measure = |previous, log, db, limit| {
            Disk::new(previous, &[("log", log), ("db", db)].into(), 0, limit)
        };
        let runs = |disk: Disk| ["log", "db"].map(|name| disk.room(&[name]).is_ok());
        let before = || Some(measure(None, 35, 59, 100));

        assert_eq!(runs(measure(before(), 41, 60, 100)), [false, true]);
        assert_eq!(
            runs(measure(before(), 35, 59, 50)),
            [true, false],
            "a smaller offer stops the largest"
        );
    }

    #[test]
    fn the_largest_user_stops_and_the_others_get_one_allowance() {
        let measure = |previous, log, db| {
            Disk::new(
                previous,
                &[("log", log), ("db", db), ("web", 1)].into(),
                9,
                100,
            )
        };
        let rooms = |disk: &Disk| ["log", "db", "new"].map(|name| disk.room(&[name]).ok());

        let disk = measure(None, 55, 40);
        assert_eq!(rooms(&disk), [None, Some(10), Some(10)]);
        let disk = measure(Some(disk), 300, 44);
        assert_eq!(rooms(&disk), [None, Some(6), Some(6)]);
        let disk = measure(Some(disk), 300, 51);
        assert_eq!(rooms(&disk), [None; 3]);
        let disk = measure(Some(disk), 0, 51);
        assert_eq!(rooms(&disk), [Some(39); 3]);
    }
}
