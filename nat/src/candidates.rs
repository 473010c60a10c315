//! Candidates of one peer: addresses where it may be reached, by source.

use crate::limits::{DIALLED_MAX, PER_SOURCE_MAX, REMEMBERED_MAX};
use wire::Candidate;

/// Source of a candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// The peer was reached there before, or sent authenticated datagrams from there.
    Remembered,
    /// The peer's member record.
    Record,
    /// An invite, or the enrolment response.
    Invite,
    /// The peer's address record, received on a shared LAN.
    Lan,
    /// The peer's address record, received another way.
    AddressRecord,
    /// A DNS name that the peer advertises.
    Name,
}

/// Addresses where a peer may be reached; bounded.
#[derive(Debug, Clone, Default)]
pub struct Candidates {
    remembered: Vec<Candidate>,
    record: Vec<Candidate>,
    invite: Vec<Candidate>,
    lan: Vec<Candidate>,
    address_record: Vec<Candidate>,
    name: Vec<Candidate>,
}

impl Candidates {
    /// Replaces all addresses of a source.
    pub fn replace(&mut self, source: Source, candidates: &[Candidate]) {
        let (list, max) = match source {
            Source::Remembered => (&mut self.remembered, REMEMBERED_MAX),
            Source::Record => (&mut self.record, PER_SOURCE_MAX),
            Source::Invite => (&mut self.invite, PER_SOURCE_MAX),
            Source::Lan => (&mut self.lan, PER_SOURCE_MAX),
            Source::AddressRecord => (&mut self.address_record, PER_SOURCE_MAX),
            Source::Name => (&mut self.name, PER_SOURCE_MAX),
        };
        *list = candidates.iter().copied().take(max).collect();
    }

    /// Adds an address at which the peer was reached, ahead of all others.
    pub fn remember(&mut self, candidate: Candidate) {
        self.remembered.retain(|known| *known != candidate);
        self.remembered.insert(0, candidate);
        self.remembered.truncate(REMEMBERED_MAX);
    }

    /// Addresses at which the peer was reached, latest first.
    #[must_use]
    pub fn remembered(&self) -> &[Candidate] {
        &self.remembered
    }

    /// Addresses in the peer's own member record.
    #[must_use]
    pub fn announced(&self) -> &[Candidate] {
        &self.record
    }

    /// Addresses to try, without duplicates, best first.
    #[must_use]
    pub fn targets(&self) -> Vec<Candidate> {
        // Start with the most recent and the nearest sources, but leave room for the others.
        let first = [
            (&self.remembered, 2),
            (&self.lan, 2),
            (&self.name, 4),
            (&self.address_record, 4),
        ];
        let first = first
            .into_iter()
            .flat_map(|(list, count)| list.iter().take(count));

        let others = [
            &self.record,
            &self.invite,
            &self.remembered,
            &self.lan,
            &self.address_record,
            &self.name,
        ];
        distinct(
            first.chain(others.into_iter().flatten()).copied(),
            DIALLED_MAX,
        )
    }
}

/// The first `max` different items, in their order.
pub fn distinct<T: PartialEq>(items: impl IntoIterator<Item = T>, max: usize) -> Vec<T> {
    let mut found = Vec::new();
    for item in items {
        if found.len() < max && !found.contains(&item) {
            found.push(item);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(host: u8) -> Candidate {
        Candidate::new(format!("192.0.2.{host}:7").parse().unwrap()).unwrap()
    }

    #[test]
    fn targets_are_unique_and_bounded() {
        let mut candidates = Candidates::default();
        let many: Vec<_> = (1..=20).map(candidate).collect();
        candidates.replace(Source::Record, &many);
        candidates.replace(Source::Invite, &many[4..]);
        candidates.remember(candidate(3));
        let targets = candidates.targets();
        assert_eq!(targets[0], candidate(3));
        assert_eq!(targets.len(), DIALLED_MAX);
        for (i, target) in targets.iter().enumerate() {
            assert!(!targets[..i].contains(target), "{target} must appear once");
        }
    }

    #[test]
    fn discovered_candidates_precede_records_and_leave_room_for_them() {
        let mut candidates = Candidates::default();
        let many = |from: u8| (from..from + 8).map(candidate).collect::<Vec<_>>();
        for (source, from) in [
            (Source::Record, 10),
            (Source::Lan, 20),
            (Source::AddressRecord, 30),
        ] {
            candidates.replace(source, &many(from));
        }
        candidates.remember(candidate(1));
        let hosts = [1, 20, 21, 30, 31, 32, 33, 10, 11, 12, 13, 14];
        assert_eq!(candidates.targets(), hosts.map(candidate));
    }

    #[test]
    fn remembers_the_last_four_addresses_newest_first() {
        let mut candidates = Candidates::default();
        (1..=6).map(candidate).for_each(|c| candidates.remember(c));
        candidates.remember(candidate(4));
        assert_eq!(candidates.remembered(), [4, 6, 5, 3].map(candidate));
    }
}
