//! The latest entries of a kind, without a walk over all of them for each new one.

use super::Judge;
use crate::graph::Position;

/// Those entries of a list that count, and are in the past of no other that does. It must be reset
/// when offices change, because other entries count then.
#[derive(Clone, Default)]
pub(super) struct Latest {
    entries: Vec<Position>,
    /// The length of the list when it was last read.
    read: usize,
}

impl Latest {
    pub(super) fn entries(&self) -> impl Iterator<Item = Position> + '_ {
        self.entries.iter().copied()
    }
}

impl Judge {
    pub(super) fn update_latest(&mut self) {
        let keys = std::mem::take(&mut self.latest_keys);
        self.latest_keys = self.extended(keys, &self.index.network_keys);
        let departures = std::mem::take(&mut self.latest_departures);
        self.latest_departures = self.extended(departures, &self.index.departures);
    }

    fn extended(&self, mut latest: Latest, list: &[Position]) -> Latest {
        for new in list[latest.read..].iter().filter(|it| self.counts(**it)) {
            latest
                .entries
                .retain(|earlier| !self.graph.precedes(*earlier, *new));
            latest.entries.push(*new);
        }
        latest.read = list.len();
        latest
    }
}
