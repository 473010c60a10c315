//! Finds the gaps in the numbered entries of each admin.

use super::{Gap, GapReason, LogSources};
use std::collections::{BTreeMap, BTreeSet};
use wire::NodeId;
use wire::credential::CLOCK_SKEW_S;
use wire::record::{EntryId, LogEntry, OWNER_LOG_ENTRIES_MAX};

impl LogSources {
    pub(super) fn entry_gaps(&self, entries: &[(NodeId, LogEntry)]) -> Vec<Gap> {
        let mut logs: BTreeMap<NodeId, Vec<&LogEntry>> = self
            .sealed
            .keys()
            .chain(&self.former_admins)
            .map(|admin| (*admin, vec![]))
            .collect();
        // The records of an admin are sorted latest first.
        for (admin, entry) in entries.iter().rev() {
            logs.entry(*admin).or_default().push(entry);
        }

        let mut gaps = vec![];
        for (admin, log) in logs {
            let mut add = |reason, count| {
                gaps.push(Gap {
                    admin: Some(self.actor(admin)),
                    reason,
                    count,
                })
            };

            let sealed = self.sealed.get(&admin).copied();
            let missing = count_missing(&log, sealed.unwrap_or(0));
            let backdated = count_backdated(&log);
            // An admin that repeats a number can displace entries without leaving a hole in the
            // numbers.
            if log.len() >= OWNER_LOG_ENTRIES_MAX {
                add(GapReason::Displaced, missing);
            } else if missing > 0 {
                add(GapReason::Missing, missing);
            }
            if backdated > 0 {
                add(GapReason::Backdated, backdated);
            }

            let repeated = log
                .windows(2)
                .filter(|pair| pair[0].number == pair[1].number)
                .count();
            if repeated > 0 {
                add(GapReason::Forked, repeated as u64);
            }

            if self.full_seals.contains(&admin) {
                add(GapReason::Pruned, 0);
            }
            if sealed.is_none() && self.former_admins.contains(&admin) {
                add(GapReason::Unsealed, log.len() as u64);
            }
        }

        gaps
    }
}

/// Number of entries that must exist but are not in `log`. `sealed` is the highest number that a
/// seal names.
fn count_missing(log: &[&LogEntry], sealed: u64) -> u64 {
    let ids: BTreeSet<EntryId> = log.iter().map(|entry| entry.id()).collect();
    let numbers: BTreeSet<u64> = ids.iter().map(|id| id.number).collect();
    let last = numbers.last().map_or(sealed, |last| sealed.max(*last));
    let parents: BTreeSet<&EntryId> = log.iter().flat_map(|entry| &entry.parents).collect();
    let substituted = parents
        .iter()
        .filter(|id| numbers.contains(&id.number) && !ids.contains(id))
        .count();
    (last - numbers.len() as u64).saturating_add(substituted as u64)
}

/// Number of entries that are dated before one with a lower number. Such an entry would not be
/// among the latest events. The entries of an admin that was restored from a backup may repeat
/// numbers, so only the earliest date of each number counts. `log` is sorted oldest first.
fn count_backdated(log: &[&LogEntry]) -> u64 {
    let mut reached_s = 0;
    let mut count = 0;
    for entries in log.chunk_by(|one, next| one.number == next.number) {
        let dates = entries.iter().map(|entry| entry.signed_s);
        count += dates
            .clone()
            .filter(|signed_s| signed_s.saturating_add(CLOCK_SKEW_S) < reached_s)
            .count();
        reached_s = dates.min().unwrap_or(0).max(reached_s);
    }
    count as u64
}
