//! Counts repairs. If another program keeps changing a setting, the node pauses for a while and reports the problem.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// If a part was restored more often than this...
const PUT_BACK_MAX: usize = 8;
/// ...within this time, the other program wins...
const CONTEST_TIME: Duration = Duration::from_secs(60);
/// ...and the node leaves the part alone for this long.
const CONTEST_PAUSE: Duration = Duration::from_secs(600);

/// A part of the machine's configuration that the node maintains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    /// Addresses and state of the mesh interface.
    Interface,
    /// Our routing table, and the rule that selects it.
    Routes,
    /// The nftables rules.
    Firewall,
    /// The kernel's settings for IP forwarding.
    Forwarding,
    /// The DNS settings of this machine.
    Resolver,
}

impl Part {
    /// The name of the part, for use in a sentence.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Interface => "the addresses of the mesh interface",
            Self::Routes => "the routes of the mesh",
            Self::Firewall => "this node's nftables rules",
            Self::Forwarding => "IP forwarding, which this router needs",
            Self::Resolver => "this machine's DNS configuration",
        }
    }
}

/// The recent restorations of each part.
#[derive(Debug, Default)]
pub(super) struct Upkeep(BTreeMap<Part, Contest>);

#[derive(Debug, Default)]
struct Contest {
    /// The times of recent restorations.
    put_back: VecDeque<Instant>,
    /// The end of the pause, if there is one.
    lost_until: Option<Instant>,
}

impl Upkeep {
    /// Whether the node maintains this part at the moment.
    pub(super) fn is_kept(&self, part: Part, now: Instant) -> bool {
        self.0.get(&part).and_then(|contest| contest.lost_until).is_none_or(|until| now >= until)
    }

    /// Records that a part was restored. Starts a pause if this happened too often.
    pub(super) fn note_put_back(&mut self, part: Part, now: Instant) {
        let contest = self.0.entry(part).or_default();
        contest.put_back.retain(|at| now < *at + CONTEST_TIME);
        contest.put_back.push_back(now);
        if contest.put_back.len() > PUT_BACK_MAX {
            *contest = Contest { put_back: VecDeque::new(), lost_until: Some(now + CONTEST_PAUSE) };
        }
    }

    /// One sentence for each part that another program keeps changing.
    pub(super) fn problems(&self, now: Instant) -> Vec<String> {
        let lost = self.0.keys().filter(|part| !self.is_kept(**part, now));
        lost.map(|part| {
            format!(
                "Another program keeps changing {}. This node has stopped restoring it, and will try again in some minutes: find that program, and stop it from making these changes.",
                part.name()
            )
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::linux::clock;

    #[test]
    fn repairs_pause_when_another_program_keeps_undoing_them() {
        let mut upkeep = Upkeep::default();
        let mut now = clock::now();
        for _ in 0..100 {
            upkeep.note_put_back(Part::Routes, now);
            now += CONTEST_TIME / 4;
        }
        assert!(
            upkeep.is_kept(Part::Routes, now) && upkeep.problems(now).is_empty(),
            "occasional repairs must not cause a pause"
        );
        for _ in 0..=PUT_BACK_MAX {
            upkeep.note_put_back(Part::Resolver, now);
        }
        assert!(!upkeep.is_kept(Part::Resolver, now) && upkeep.is_kept(Part::Routes, now));
        assert!(upkeep.problems(now)[0].contains("DNS"));
        now += CONTEST_PAUSE;
        assert!(upkeep.is_kept(Part::Resolver, now) && upkeep.problems(now).is_empty());
    }
}
