//! Copies volumes to another machine with restic, and restores them.
//!
//! A backup is an object, named after a volume, a workload or a project. The holder of each of its
//! volumes makes the `copy`. The other machine only stores encrypted files in a `repository`.

pub(crate) mod commands;
pub(crate) mod copy;
pub(crate) mod repository;

use std::cell::RefCell;
use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use sdk::report::Problem;
use tokio::sync::Mutex;
use work_model::{Backup, Content, Key, Kind, Schedule};

use crate::agent::Agent;
use crate::limits::{OVERDUE_S, OVERDUE_WHILE_RUNNING_S, PASSWORD_MAX};
use crate::objects::workload_key;
use crate::schedule;
use crate::volumes::register::{Attempt, Entry, if_past, scope};
use crate::volumes::{claim_key, names};

/// The state of this machine's copies.
#[derive(Default)]
pub(crate) struct Backups {
    /// By label.
    pub(crate) attempts: RefCell<BTreeMap<String, Attempt>>,
    /// A machine uses one repository at a time.
    turn: Mutex<()>,
    pub(crate) repositories: repository::Repositories,
}

/// A backup with the volumes that it copies.
#[derive(Clone)]
pub(crate) struct Plan {
    pub(crate) name: String,
    pub(crate) backup: Backup,
    pub(crate) entries: Vec<Entry>,
    /// The volumes of its name that its author could not deploy. It must not reveal them.
    forbidden: Vec<Entry>,
    /// The creation of its newest claim or workload.
    extended_unix: u64,
}

/// All backups that this machine may read. A volume belongs to at most one.
pub(crate) struct Coverage(pub(crate) Vec<Plan>);

pub(crate) fn key(name: &str) -> Key {
    Key {
        kind: Kind::Backup,
        name: name.into(),
    }
}

pub(crate) fn check(backup: &Backup) -> Result<()> {
    let password = &backup.password;
    ensure!(
        (1..=PASSWORD_MAX).contains(&password.len()) && !password.contains(char::is_control),
        "a password is one line of up to {PASSWORD_MAX} bytes"
    );
    schedule_of(backup).map_or(Ok(()), |it| schedule::check(&it))
}

fn schedule_of(backup: &Backup) -> Option<Schedule> {
    Some(Schedule {
        cron: backup.cron.clone()?,
        time_zone: backup.time_zone.clone(),
        ..Schedule::default()
    })
}

impl Coverage {
    pub(crate) fn of(agent: &Agent) -> Self {
        let store = agent.store.borrow();
        let network = agent.network.borrow();
        let mut coverage = Self(vec![]);
        for (key, version) in &store.versions {
            let Content::Backup(backup) = &version.manifest.content else {
                continue;
            };
            let mut volumes = network.groups(&key.name).concat();
            volumes.retain(|entry| coverage.plan_of(entry).is_none());
            let is_reached = |entry: &Entry| store.reaches(key, scope(&entry.volume));
            let (entries, forbidden): (Vec<_>, _) = volumes.into_iter().partition(is_reached);
            let created_unix = |Entry { volume, .. }: &Entry| {
                let key = if volume.is_claim {
                    claim_key
                } else {
                    workload_key
                };
                Some(store.heads.get(&key(scope(volume)))?.created_unix)
            };
            coverage.0.push(Plan {
                name: key.name.clone(),
                backup: backup.clone(),
                extended_unix: entries.iter().filter_map(created_unix).max().unwrap_or(0),
                entries,
                forbidden,
            });
        }
        coverage
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Plan> {
        self.0.iter().find(|plan| plan.name == name)
    }

    pub(crate) fn plan_of(&self, entry: &Entry) -> Option<&Plan> {
        let covers = |plan: &&Plan| plan.entries.iter().any(|it| it.volume == entry.volume);
        self.0.iter().find(covers)
    }

    /// The time of the last copy that `restore` would find.
    pub(crate) fn copied_unix(&self, entry: &Entry) -> Option<u64> {
        self.plan_of(entry)?.copied_unix(entry)
    }

    /// The age of that copy, for a table.
    pub(crate) fn last_copy(&self, entry: &Entry) -> String {
        self.copied_unix(entry).map_or("none".into(), ago)
    }

    pub(crate) fn problems(&self, agent: &Agent) -> Vec<Problem> {
        let scheduled = self.0.iter().filter(|plan| plan.backup.cron.is_some());
        let mut problems = Vec::from_iter(scheduled.flat_map(|plan| plan.flaw(agent)));
        for plan in &self.0 {
            problems.extend(plan.entries.iter().flat_map(|it| plan.delay(agent, it)));
        }
        problems.dedup();
        problems
    }
}

impl Plan {
    fn since_unix(&self) -> u64 {
        if_past(self.backup.since_unix)
    }

    fn copied_unix(&self, entry: &Entry) -> Option<u64> {
        Some(if_past(entry.copied_unix)).filter(|time| *time >= self.since_unix().max(1))
    }

    /// The time from which a volume needs its next copy. A volume that is newer than the backup
    /// waits for the schedule, because its owner may be about to restore it.
    fn due_unix(&self, entry: &Entry) -> Option<u64> {
        let schedule = schedule_of(&self.backup)?;
        let extended_unix = Some(if_past(self.extended_unix)).filter(|it| *it > self.since_unix());
        match self.copied_unix(entry).or(extended_unix) {
            Some(last_unix) => schedule::next_after(&schedule, last_unix),
            None => Some(self.since_unix()),
        }
    }

    /// Why the backup protects less than its owner would think.
    fn flaw(&self, agent: &Agent) -> Option<Problem> {
        let name = &self.name;
        let machine = &self.backup.machine;
        let store = agent.network.borrow().machine_named(machine).ok();
        let is_beside_copies = |it: &Entry| store.as_ref().is_some_and(|node| it.is_held_by(node));
        let text = if !self.forbidden.is_empty() {
            let names = names(self.forbidden.iter().map(|entry| &entry.volume));
            format!(
                "The backup {name} leaves out {names}, which its author could not deploy: repeat \
                 `hopmesh work backup {name} --to {machine}` on a machine that can."
            )
        } else if self.entries.is_empty() {
            format!(
                "The backup {name} covers no volume: end it with `hopmesh work backup {name} --off`."
            )
        } else if self.entries.iter().any(is_beside_copies) {
            format!(
                "{machine} has both the volumes and the copies of {name}: move the volumes, or run \
                 `hopmesh work backup {name} --to MACHINE`."
            )
        } else {
            return None;
        };
        Some(Problem::new("backup-ineffective", text))
    }

    /// Why a volume lacks its latest copy.
    fn delay(&self, agent: &Agent, entry: &Entry) -> Option<Problem> {
        let name = &self.name;
        let patience_s = match agent.attempt(entry) {
            Some(Attempt::Failed(reason)) => {
                let text = format!("The last copy of {name} has failed: {reason}.");
                return Some(Problem::new("backup-failed", text));
            }
            Some(Attempt::Running) => OVERDUE_WHILE_RUNNING_S,
            None => OVERDUE_S,
        };

        let view = &agent.network.borrow().view;
        let overdue_unix = self.due_unix(entry)?.saturating_add(patience_s);
        if sdk::unix_time().as_secs() <= overdue_unix || !entry.has_data() || entry.is_lost(view) {
            return None;
        }
        let text = format!(
            "The copy of {name} is overdue: check that {} runs with a current hopmesh-work, and \
             try `hopmesh work backup {name} --now`.",
            entry.machines(view)
        );
        Some(Problem::new("backup-overdue", text))
    }
}

/// Example: `5 h ago`.
pub(crate) fn ago(time_unix: u64) -> String {
    let age_s = sdk::unix_time().as_secs().saturating_sub(time_unix);
    let units = [(86_400, "days"), (3600, "h"), (60, "min")];
    let unit = units
        .into_iter()
        .find(|(length_s, _)| age_s >= 2 * length_s);
    let (length_s, unit) = unit.unwrap_or((1, "s"));
    format!("{} {unit} ago", age_s / length_s)
}

/// A time in the format of RFC 3339, which `restore --at` reads.
pub(crate) fn date(time_unix: u64) -> String {
    let time = jiff::Timestamp::from_second(time_unix.try_into().unwrap_or_default());
    time.unwrap_or_default().to_string()
}

#[cfg(test)]
mod tests {
    use work_runtime::transfer::Volume;

    use super::*;

    const HOUR: u64 = 3600;
    const DAY: u64 = 24 * HOUR;

    /// A nightly backup has existed since noon of the first day.
    fn due_unix(copied_unix: u64, extended_unix: u64) -> Option<u64> {
        let plan = Plan {
            name: "shop".into(),
            backup: Backup {
                machine: "nas".into(),
                since_unix: 12 * HOUR,
                cron: Some("0 3 * * *".into()),
                time_zone: None,
                keep_s: DAY,
                password: "secret".into(),
            },
            entries: vec![],
            forbidden: vec![],
            extended_unix,
        };
        plan.due_unix(&Entry {
            volume: Volume {
                name: "db-0".into(),
                label: "db-0".into(),
                is_claim: false,
            },
            custody: work_placement::Custody::default(),
            copied_unix,
        })
    }

    #[test]
    fn a_copy_is_due_at_the_first_scheduled_time_after_the_last_one() {
        assert_eq!(due_unix(13 * HOUR, 0), Some(DAY + 3 * HOUR));
        assert_eq!(due_unix(DAY + 3 * HOUR, 0), Some(2 * DAY + 3 * HOUR));
    }

    #[test]
    fn a_copy_from_before_the_backup_or_from_the_future_does_not_count() {
        assert_eq!(due_unix(HOUR, 0), Some(12 * HOUR));
        assert_eq!(due_unix(u64::MAX, 0), Some(12 * HOUR));
    }

    #[test]
    fn a_volume_that_is_newer_than_its_backup_waits_for_the_schedule() {
        assert_eq!(due_unix(0, 14 * HOUR), Some(DAY + 3 * HOUR));
    }
}
