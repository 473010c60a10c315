//! Writes lost messages and refused clients to the log, and keeps the recent problems for
//! `hub status`.
//!
//! The first occurrence of an event is logged at once. Repetitions are counted, and logged at
//! growing intervals.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hub_engine::Report;
use sdk::report::Problem;
use tokio::sync::Notify;

use crate::limits::{REPORT_INTERVAL_MAX, REPORT_INTERVAL_MIN, REPORT_LIFETIME, REPORTS_MAX};

/// Stands for the events that find no room.
const OTHERS: &str = "too many different events to list; see the counters in `hopmesh hub status`";

#[derive(Default)]
pub(crate) struct Reports {
    /// By text. Problems have their own table, so that other events cannot displace them.
    problems: RefCell<Events>,
    notices: RefCell<Events>,
    added: Notify,
}

#[derive(Default)]
struct Events(BTreeMap<String, Event>);

struct Event {
    detail: String,
    count: u64,
    /// The value of `count` in the last line of the log.
    logged: u64,
    last: Instant,
    interval: Duration,
    next_line: Instant,
}

impl Reports {
    pub(crate) fn add(&self, report: Report) {
        let Report {
            text,
            detail,
            is_problem,
            count,
        } = report;
        let events = if is_problem {
            &self.problems
        } else {
            &self.notices
        };
        if let Some(line) = events.borrow_mut().add(text, detail, count, Instant::now()) {
            log(&line, is_problem);
            self.added.notify_one();
        }
    }

    /// Logs repetitions.
    pub(crate) async fn run(&self) -> ! {
        loop {
            self.added.notified().await;
            while !self.problems.borrow().0.is_empty() || !self.notices.borrow().0.is_empty() {
                tokio::time::sleep(REPORT_INTERVAL_MIN).await;
                self.log_due(Instant::now());
            }
        }
    }

    /// Logs the repetitions that are left when the hub stops.
    pub(crate) fn flush(&self) {
        self.log_due(Instant::now() + REPORT_INTERVAL_MAX);
    }

    /// The recent problems.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let describe = |(text, event): (&String, &Event)| {
            let times = format!(
                "{} ×, last {} s ago",
                event.count,
                event.last.elapsed().as_secs()
            );
            Problem::new("hub-recent-error", annotate(text, &[&times, &event.detail]))
        };
        self.problems.borrow().0.iter().map(describe).collect()
    }

    fn log_due(&self, now: Instant) {
        for (events, is_problem) in [(&self.problems, true), (&self.notices, false)] {
            events
                .borrow_mut()
                .take_due(now)
                .iter()
                .for_each(|line| log(line, is_problem));
        }
    }
}

impl Events {
    /// Returns the line to log if the event is new.
    fn add(&mut self, text: String, detail: String, count: u64, now: Instant) -> Option<String> {
        let has_room = self.0.len() < REPORTS_MAX || self.0.contains_key(&text);
        let (text, detail) = if has_room {
            (text, detail)
        } else {
            (OTHERS.into(), annotate(&text, &[&detail]))
        };
        if let Some(event) = self.0.get_mut(&text) {
            event.count += count;
            event.detail = detail;
            event.last = now;
            return None;
        }
        let line = annotate(&text, &[&detail]);
        let interval = REPORT_INTERVAL_MIN;
        self.0.insert(
            text,
            Event {
                detail,
                count,
                logged: 1,
                last: now,
                interval,
                next_line: now + interval,
            },
        );
        Some(line)
    }

    /// Returns the lines for repetitions, and forgets the events that have ended.
    fn take_due(&mut self, now: Instant) -> Vec<String> {
        let mut lines = vec![];
        for (text, event) in &mut self.0 {
            if event.count > event.logged && now >= event.next_line {
                let times = format!("{} × more", event.count - event.logged);
                lines.push(annotate(text, &[&times, &event.detail]));
                event.logged = event.count;
                event.interval = REPORT_INTERVAL_MAX.min(2 * event.interval);
                event.next_line = now + event.interval;
            }
        }
        self.0
            .retain(|_, event| event.count > event.logged || now < event.last + REPORT_LIFETIME);
        lines
    }
}

fn annotate(text: &str, notes: &[&str]) -> String {
    let notes: Vec<_> = notes
        .iter()
        .copied()
        .filter(|note| !note.is_empty())
        .collect();
    if notes.is_empty() {
        text.into()
    } else {
        format!("{text} ({})", notes.join("; "))
    }
}

fn log(line: &str, is_problem: bool) {
    if is_problem {
        tracing::warn!("{line}")
    } else {
        tracing::info!("{line}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_repetition_is_counted_in_a_later_line() {
        let now = Instant::now();
        let mut events = Events::default();
        assert_eq!(
            events.add("lost".into(), "a".into(), 1, now).unwrap(),
            "lost (a)"
        );
        for detail in ["b", "c"] {
            assert_eq!(events.add("lost".into(), detail.into(), 1, now), None);
        }
        assert!(events.take_due(now).is_empty());
        assert_eq!(
            events.take_due(now + REPORT_LIFETIME),
            ["lost (2 × more; c)"]
        );
        assert!(events.0.is_empty());
    }

    #[test]
    fn a_flood_of_different_events_fills_neither_the_log_nor_the_memory() {
        let now = Instant::now();
        let mut events = Events::default();
        let lines =
            (0..10_000).filter_map(|number| events.add(number.to_string(), String::new(), 1, now));
        assert_eq!(lines.count(), REPORTS_MAX + 1);
        assert_eq!(events.0.len(), REPORTS_MAX + 1);
    }
}
