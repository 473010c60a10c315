//! Counts repairs. If another program keeps changing a setting, the node pauses for a while and reports the problem.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// If a part was restored more often than this...
const REPAIRS_MAX: usize = 8;
/// ...within this time, the other program wins...
const REPAIR_WINDOW: Duration = Duration::from_secs(60);
/// ...and the node leaves the part alone for this long.
const REPAIR_PAUSE: Duration = Duration::from_secs(600);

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
pub(super) struct Upkeep {
    repairs: BTreeMap<Part, Vec<Instant>>,
    paused_until: BTreeMap<Part, Instant>,
}

impl Upkeep {
    /// Whether the node leaves this part alone at the moment.
    pub(super) fn is_paused(&self, part: Part, now: Instant) -> bool {
        self.paused_until.get(&part).is_some_and(|until| now < *until)
    }

    /// Records that a part was restored. Starts a pause if this happened too often.
    pub(super) fn record_repair(&mut self, part: Part, now: Instant) {
        let repairs = self.repairs.entry(part).or_default();
        repairs.retain(|at| now < *at + REPAIR_WINDOW);
        repairs.push(now);
        if repairs.len() > REPAIRS_MAX {
            repairs.clear();
            self.paused_until.insert(part, now + REPAIR_PAUSE);
        }
    }

    /// One sentence for each part that another program keeps changing.
    pub(super) fn problems(&self, now: Instant) -> Vec<String> {
        let lost = self.paused_until.keys().filter(|part| self.is_paused(**part, now));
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
            upkeep.record_repair(Part::Routes, now);
            now += REPAIR_WINDOW / 4;
        }
        assert!(
            !upkeep.is_paused(Part::Routes, now) && upkeep.problems(now).is_empty(),
            "occasional repairs must not cause a pause"
        );
        for _ in 0..=REPAIRS_MAX {
            upkeep.record_repair(Part::Resolver, now);
        }
        assert!(upkeep.is_paused(Part::Resolver, now) && !upkeep.is_paused(Part::Routes, now));
        assert!(upkeep.problems(now)[0].contains("DNS"));
        now += REPAIR_PAUSE;
        assert!(!upkeep.is_paused(Part::Resolver, now) && upkeep.problems(now).is_empty());
    }
}
