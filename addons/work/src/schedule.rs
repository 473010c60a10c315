//! The parts of jobs that follow the wall clock: schedules, deadlines and times to live.

use std::rc::Rc;

use anyhow::{Context, Result};
use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use tokio::time::sleep;
use work_model::{Concurrency, Content, Job, Key, Mode, Object, Phase, Replica, Schedule};
use work_placement::Runs;

use crate::access::DEPLOY;
use crate::agent::Agent;
use crate::limits::{CLOCK_SKEW_MAX_S, EXPIRY_INTERVAL};
use crate::objects::Change;
use crate::program::Program;
use crate::records::Claim;

pub(crate) fn check(schedule: &Schedule) -> Result<()> {
    let (cron, zone) = parse(schedule)?;
    let next = cron.find_next_occurrence(&Timestamp::now().to_zoned_datetime(zone), false);
    next.map(drop)
        .ok()
        .with_context(|| format!("the schedule {:?} names no date that exists", schedule.cron))
}

/// The first time of a schedule after this one.
pub(crate) fn next_after(schedule: &Schedule, time_unix: u64) -> Option<u64> {
    let (cron, zone) = parse(schedule).ok()?;
    let time = Timestamp::from_second(time_unix.try_into().ok()?).ok()?;
    let next = cron.find_next_occurrence(&time.to_zoned_datetime(zone), false);
    next.ok()?.timestamp().as_second().try_into().ok()
}

/// The planner's mode at this time. `claims` are those of the workload.
pub(crate) fn mode(program: &Program, claims: &[&Claim], now_unix: u64) -> work_placement::Mode {
    let has_passed = |since_unix: u64, duration_s: Option<u32>| {
        duration_s
            .is_some_and(|duration_s| now_unix.saturating_sub(since_unix) >= duration_s.into())
    };
    let overdue = |job: &Job| {
        let is_overdue = |claim: &&&Claim| {
            claim.started_unix > 0 && has_passed(claim.started_unix, job.deadline_s)
        };
        claims
            .iter()
            .filter(is_overdue)
            .map(|claim| claim.slot.ordinal.saturating_add(1))
            .max()
    };
    let rules = |job: &Job, overdue_below: Option<u32>| work_placement::Job {
        parallelism: job.parallelism,
        failures_max: job.failures_max,
        overdue_below: overdue_below.unwrap_or(0),
    };
    match &program.workload.mode {
        Mode::Replicated => work_placement::Mode::Replicated,
        Mode::Daemon => work_placement::Mode::Daemon,
        Mode::Job(job) => work_placement::Mode::Job(rules(job, overdue(job).map(|_| u32::MAX))),
        Mode::Scheduled(job, schedule) => {
            let is_expired = |claim: &&&Claim| {
                claim
                    .finished_unix
                    .is_some_and(|end| has_passed(end, job.ttl_s))
            };
            let runs = Runs {
                due: due(schedule, program.head.created_unix, now_unix),
                horizon: ((now_unix + CLOCK_SKEW_MAX_S) / 60)
                    .try_into()
                    .unwrap_or(u32::MAX),
                concurrency: match schedule.concurrency {
                    Concurrency::Allow => work_placement::Concurrency::Allow,
                    Concurrency::Forbid => work_placement::Concurrency::Forbid,
                    Concurrency::Replace => work_placement::Concurrency::Replace,
                },
                successes_kept: schedule.successes_kept,
                failures_kept: schedule.failures_kept,
                expired: claims
                    .iter()
                    .filter(is_expired)
                    .map(|claim| claim.slot.ordinal)
                    .collect(),
            };
            work_placement::Mode::Scheduled(rules(job, overdue(job)), runs)
        }
    }
}

/// Deletes the finished jobs whose time to live has passed. Every machine that may deploy a job
/// does so.
pub(crate) async fn delete_expired(agent: Rc<Agent>) {
    loop {
        sleep(EXPIRY_INTERVAL).await;
        let Some(key) = next_expired(&agent) else {
            continue;
        };
        if let Err(error) = agent.submit(&key, None, Change::Whole).await {
            tracing::warn!("cannot delete the finished job {}: {error}", key.name);
        }
    }
}

fn next_expired(agent: &Agent) -> Option<Key> {
    let state = agent.state.borrow();
    let is_expired = |(key, object): &(&Key, &Object)| {
        expiry_unix(&key.name, object, &state.replicas)
            .is_some_and(|end| end <= sdk::unix_time().as_secs())
            && agent.access.allows(&agent.node.id, DEPLOY, &key.name)
            && agent
                .store
                .borrow()
                .current(key)
                .is_some_and(|version| version.head.uid == object.uid)
    };
    state
        .objects
        .iter()
        .find(is_expired)
        .map(|(key, _)| key.clone())
}

fn expiry_unix(name: &str, object: &Object, replicas: &[Replica]) -> Option<u64> {
    let Content::Workload(workload) = &object.manifest.content else {
        return None;
    };
    let Mode::Job(Job {
        ttl_s: Some(ttl_s), ..
    }) = workload.mode
    else {
        return None;
    };
    let own = || {
        replicas
            .iter()
            .filter(|replica| replica.workload == name && replica.is_current)
    };
    let has_succeeded =
        |ordinal| own().any(|one| one.ordinal == ordinal && one.phase == Phase::Succeeded);
    let has_ended =
        own().any(|one| one.phase == Phase::Failed) || (0..workload.replicas).all(has_succeeded);
    Some(
        own()
            .map(|one| one.finished_unix)
            .max()
            .filter(|_| has_ended)?
            .saturating_add(ttl_s.into()),
    )
}

/// The ordinal of the latest run, if it may still start. Of several missed runs, only the last one
/// happens.
fn due(schedule: &Schedule, created_unix: u64, now_unix: u64) -> Option<u32> {
    let (cron, zone) = parse(schedule).ok().filter(|_| !schedule.is_suspended)?;
    let now = Timestamp::from_second(now_unix.try_into().ok()?)
        .ok()?
        .to_zoned_datetime(zone);
    let latest_unix = u64::try_from(
        cron.find_previous_occurrence(&now, true)
            .ok()?
            .timestamp()
            .as_second(),
    )
    .ok()?;
    let is_late = schedule
        .start_deadline_s
        .is_some_and(|late_s| now_unix > latest_unix + u64::from(late_s));
    (latest_unix / 60)
        .try_into()
        .ok()
        .filter(|_| latest_unix > created_unix && !is_late)
}

fn parse(schedule: &Schedule) -> Result<(Cron, TimeZone)> {
    let parser = CronParser::builder()
        .seconds(Seconds::Disallowed)
        .year(Year::Disallowed)
        .sloppy_ranges(true);
    let text = if schedule.cron == "@midnight" {
        "@daily"
    } else {
        &schedule.cron
    };
    let cron = parser.build().parse(text).ok();
    let cron = cron
        .with_context(|| format!("{text:?} is not a schedule such as `*/5 * * * *` or `@daily`"))?;
    let zone = schedule.time_zone.as_deref().unwrap_or("UTC");
    Ok((
        cron,
        TimeZone::get(zone)
            .ok()
            .with_context(|| format!("{zone:?} is not a time zone such as Europe/Berlin"))?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(cron: &str) -> Schedule {
        Schedule {
            cron: cron.into(),
            ..Schedule::default()
        }
    }

    fn unix(text: &str) -> u64 {
        text.parse::<Timestamp>()
            .unwrap()
            .as_second()
            .try_into()
            .unwrap()
    }

    #[test]
    fn the_latest_run_is_due_in_its_time_zone() {
        let nightly = Schedule {
            time_zone: Some("Europe/Berlin".into()),
            ..schedule("30 4 * * *")
        };
        for (now, run) in [
            ("2027-01-05T12:00Z", "2027-01-05T03:30Z"),
            ("2027-07-05T02:29:59Z", "2027-07-04T02:30Z"),
        ] {
            assert_eq!(
                due(&nightly, 0, unix(now)).map(u64::from),
                Some(unix(run) / 60)
            );
        }
    }

    #[test]
    fn no_run_is_due_from_before_the_creation_or_after_its_deadline() {
        let hourly = Schedule {
            start_deadline_s: Some(100),
            ..schedule("@hourly")
        };
        assert_eq!(due(&hourly, 0, 3700), Some(60));
        assert_eq!(due(&hourly, 0, 3701), None);
        assert_eq!(due(&hourly, 3601, 3700), None);
        assert_eq!(
            due(
                &Schedule {
                    is_suspended: true,
                    ..hourly
                },
                0,
                3700
            ),
            None
        );
    }

    #[test]
    fn only_the_schedules_of_crontab_are_accepted() {
        for cron in [
            "* * * * *",
            "0/15 2 ? JAN,jul mon-fri",
            "@midnight",
            "@weekly",
            "0 0 29 2 *",
        ] {
            check(&schedule(cron)).unwrap();
        }
        for cron in ["", "* * * * * *", "61 * * * *", "0 0 30 2 *", "@reboot"] {
            check(&schedule(cron)).expect_err(cron);
        }
        check(&Schedule {
            time_zone: Some("Mars".into()),
            ..schedule("@daily")
        })
        .unwrap_err();
    }
}
