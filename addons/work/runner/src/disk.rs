//! Decides which replicas must stop when the disk use exceeds the offer.
//!
//! Stopping a replica does not shrink its volume. So only the largest users stop, and the others
//! get a small allowance. If they use that up too, all stop.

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
}

/// It lasts until the use is within the offer again, so the allowance is given only once.
#[derive(Serialize, Deserialize)]
struct Excess {
    /// The pods and claims that had more than their share when it began.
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
        let excess = (used_bytes > limit_bytes).then(|| {
            let (causes, earlier_max) = match previous.and_then(|disk| disk.excess) {
                Some(excess) => (excess.causes, Some(excess.others_bytes_max)),
                None => (
                    above_their_share(usage, limit_bytes.saturating_sub(image_bytes)),
                    None,
                ),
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

/// Each has an equal share of the space that the smaller ones leave.
fn above_their_share(usage: &Usage, mut space: u64) -> BTreeSet<String> {
    let mut sizes: Vec<_> = usage.iter().map(|(name, bytes)| (*bytes, *name)).collect();
    sizes.sort_by(|a, b| b.cmp(a));
    while let Some(&(smallest, _)) = sizes.last()
        && smallest <= space / sizes.len() as u64
    {
        space -= smallest;
        sizes.pop();
    }
    sizes.into_iter().map(|(_, name)| name.into()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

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
