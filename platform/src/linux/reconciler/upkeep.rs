//! Decides when each part of the machine's configuration is checked: after a notification, and
//! periodically only while it fails or if the kernel does not report its changes. Slows down if
//! another program keeps changing a part.

use problem::{HostPart, Problem};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// If a part was restored more often than this...
const REPAIRS_MAX: usize = 8;
/// ...within this time, another program keeps changing it...
const REPAIR_WINDOW: Duration = Duration::from_secs(60);
/// ...and the node waits this long after each repair, so that the two do not keep the machine busy.
const REPAIR_PAUSE: Duration = Duration::from_secs(5);
/// The first wait between two periodic checks. It doubles up to [`Part::poll_interval_max`].
const POLL_INTERVAL_MIN: Duration = Duration::from_secs(2);

/// A part of the machine's configuration that the node maintains, in the order of repairs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    /// Addresses, MTU and state of the mesh interface.
    Interface,
    /// Our routing table, and the rule that selects it.
    Routes,
    /// The nftables rules.
    Firewall,
    /// The rules and switches that the machine has refused. Trying them runs `nft` several times,
    /// so no notification causes it.
    Refused,
    /// The kernel's settings for IP forwarding.
    Forwarding,
    /// The DNS settings of this machine.
    Resolver,
}

impl Part {
    pub(super) const ALL: [Self; 6] = [
        Self::Interface,
        Self::Routes,
        Self::Firewall,
        Self::Refused,
        Self::Forwarding,
        Self::Resolver,
    ];

    /// The settings to which the part belongs.
    pub(super) fn of_host(self) -> HostPart {
        match self {
            Self::Interface => HostPart::Interface,
            Self::Routes => HostPart::Routes,
            Self::Firewall | Self::Refused => HostPart::Rules,
            Self::Forwarding => HostPart::Forwarding,
            Self::Resolver => HostPart::Resolver,
        }
    }

    fn poll_interval_max(self) -> Duration {
        Duration::from_secs(match self {
            // A user who has followed the advice of `status` waits for this.
            Self::Interface | Self::Routes | Self::Firewall | Self::Refused | Self::Forwarding => {
                32
            }
            // Each attempt may start the privileged helper.
            Self::Resolver => 256,
        })
    }
}

/// The schedule of each part.
#[derive(Debug, Default)]
pub(super) struct Upkeep(BTreeMap<Part, Schedule>);

#[derive(Debug, Default)]
struct Schedule {
    /// When a notification arrived that no check has followed yet.
    suspected: Option<Instant>,
    poll: Option<Poll>,
    /// The times of the latest repairs.
    repairs: Vec<Instant>,
}

/// The next periodic check.
#[derive(Debug, Clone, Copy)]
struct Poll {
    at: Instant,
    interval: Duration,
}

impl Upkeep {
    /// Notes that these parts may have changed.
    pub(super) fn suspect(&mut self, parts: &[Part], now: Instant) {
        for part in parts {
            self.0.entry(*part).or_default().suspected = Some(now);
        }
    }

    /// Starts or ends the periodic checks of a part.
    pub(super) fn set_polled(&mut self, part: Part, is_polled: bool, now: Instant) {
        let schedule = self.0.entry(part).or_default();
        let first = Poll {
            at: now + POLL_INTERVAL_MIN,
            interval: POLL_INTERVAL_MIN,
        };
        schedule.poll = is_polled.then(|| schedule.poll.unwrap_or(first));
    }

    /// The time of the next check.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.values().filter_map(Schedule::deadline).min()
    }

    /// The parts that the caller must check now.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<Part> {
        let mut due = vec![];
        for (part, schedule) in &mut self.0 {
            if schedule.deadline().is_none_or(|deadline| now < deadline) {
                continue;
            }
            schedule.suspected = None;
            if let Some(poll) = schedule.poll.as_mut().filter(|poll| poll.at <= now) {
                poll.interval = part.poll_interval_max().min(poll.interval * 2);
                poll.at = now + poll.interval;
            }
            due.push(*part);
        }
        due
    }

    /// Records that a part was restored, and logs it unless that has become a problem.
    pub(super) fn record_repair(&mut self, part: Part, now: Instant) {
        let repairs = &mut self.0.entry(part).or_default().repairs;
        repairs.retain(|at| now < *at + REPAIR_WINDOW);
        repairs.push(now);
        if repairs.len() <= REPAIRS_MAX {
            tracing::warn!(
                "another program changed {}: restored the original state",
                part.of_host().name()
            );
        }
    }

    /// One problem for each part that another program keeps changing.
    pub(super) fn problems(&self, now: Instant) -> Vec<Problem> {
        let contested = self.0.iter().filter(|(_, schedule)| {
            schedule
                .repairs
                .iter()
                .filter(|at| now < **at + REPAIR_WINDOW)
                .count()
                > REPAIRS_MAX
        });
        contested
            .map(|(part, _)| Problem::HostSettingContested {
                part: part.of_host(),
            })
            .collect()
    }
}

impl Schedule {
    fn deadline(&self) -> Option<Instant> {
        let wanted = self
            .suspected
            .into_iter()
            .chain(self.poll.map(|poll| poll.at))
            .min()?;

        if self.repairs.len() > REPAIRS_MAX
            && let Some(last) = self.repairs.last()
        {
            return Some(wanted.max(*last + REPAIR_PAUSE));
        }
        Some(wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    #[test]
    fn repairs_slow_down_but_never_end_when_another_program_keeps_undoing_them() {
        let mut upkeep = Upkeep::default();
        let mut now = clock::now();
        for _ in 0..100 {
            upkeep.record_repair(Part::Routes, now);
            now += REPAIR_WINDOW / 4;
        }
        assert!(
            upkeep.problems(now).is_empty(),
            "occasional repairs are no problem"
        );
        for _ in 0..=REPAIRS_MAX {
            upkeep.record_repair(Part::Resolver, now);
        }
        upkeep.suspect(&[Part::Routes, Part::Resolver], now);
        assert_eq!(upkeep.take_due(now), [Part::Routes]);
        assert!(upkeep.problems(now)[0].to_string().contains("DNS"));
        assert_eq!(upkeep.deadline(), Some(now + REPAIR_PAUSE));
        assert_eq!(upkeep.take_due(now + REPAIR_PAUSE), [Part::Resolver]);
        assert_eq!(upkeep.deadline(), None);
        assert!(upkeep.problems(now + REPAIR_WINDOW).is_empty());
    }

    #[test]
    fn a_failing_part_is_tried_less_and_less_often_until_it_works() {
        let mut upkeep = Upkeep::default();
        let mut now = clock::now();
        for seconds in [2, 4, 8, 16, 32, 32] {
            upkeep.set_polled(Part::Refused, true, now);
            now += Duration::from_secs(seconds);
            assert_eq!(upkeep.deadline(), Some(now));
            assert_eq!(upkeep.take_due(now), [Part::Refused]);
        }
        upkeep.set_polled(Part::Refused, false, now);
        assert_eq!(upkeep.deadline(), None);
    }
}
