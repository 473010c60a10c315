//! Anti-entropy: finds the records that two nodes are missing from each other.
//!
//! ```text
//! A: digest differs        A → B  Digests of the sixteen ranges of key hashes
//! B: compare_digests       B → A  for each range that differs: Digests of its parts, or Have when it holds few
//! A: compare               A → B  Record for each that B lacks or has older, Want for what A lacks
//! B: by_hashes             B → A  Record for each that is wanted
//! ```
//!
//! Two nodes compare the records that both of them hold: those that every node replicates, and the
//! smaller of their shards if one contains the other. If one of 100,000 records differs, this takes
//! a few datagrams in each direction. A node with few records starts with Have. Kinds that one of
//! the nodes does not hold ([`Audience`]) are ignored; otherwise, that node would request them for
//! ever.
//!
//! Claims of the other node have no effect beyond this exchange. A digest message causes at most
//! [`DIGESTS_ANSWERS_MAX`] answers; a summary causes at most [`NEWER_RECORDS_MAX`] records and
//! [`WANT_KEYS_MAX`] requested keys. If there are more differences, each round begins at another
//! one ([`Registry::begin_round`]). Records that the other node refuses, perhaps only
//! until it has some later ones, therefore block no others.

use crate::limits::{DIGESTS_ANSWERS_MAX, NEWER_RECORDS_MAX};
use crate::range::{Range, STEP_BITS};
use crate::{Audience, Registry};
use std::collections::{BTreeMap, BTreeSet};
use wire::control::{
    DIGESTS_MAX, HAVE_ENTRIES_MAX, HaveEntry, Message, RangeDigest, WANT_KEYS_MAX,
};
use wire::{Record, Shard};

/// The differences between another node's summary and our records.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Difference {
    /// Records that the other node lacks or has in an older version, at most [`NEWER_RECORDS_MAX`].
    pub newer: Vec<Record>,
    /// Key hashes of records that the other node has in a newer version, at most [`WANT_KEYS_MAX`].
    pub wanted: Vec<u64>,
}

/// 2^64 divided by the golden ratio. Its multiples are spread evenly (Knuth, TAOCP 3, section 6.4).
const GOLDEN_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

impl Registry {
    /// Moves the place at which the answers to summaries and digests begin. Call it before each
    /// comparison.
    pub fn begin_round(&mut self) {
        self.round_start = self.round_start.wrapping_add(GOLDEN_STEP);
    }

    /// The place at which this round begins, among the numbers from 0 to `last`.
    fn start_up_to(&self, last: u64) -> u64 {
        ((u128::from(self.round_start) * (u128::from(last) + 1)) >> u64::BITS) as u64
    }

    /// The first messages to a node whose digest differs. They cover the records that every node
    /// replicates and the common shard. Each of the two is sent as [`Message::Have`] if it fits,
    /// and otherwise as digests of its ranges. If both nodes hold everything, one message covers
    /// all records.
    #[must_use]
    pub fn summary(&self, common: Shard, audience: impl Into<Audience>) -> Vec<Message> {
        let audience = audience.into();
        let ranges = match common {
            Shard::WHOLE => vec![Range::ALL],
            Shard::NOTHING => vec![Range::UNSHARDED],
            _ => vec![Range::UNSHARDED, Range::of_shard(common)],
        };
        let message = |range: Range| {
            self.have(range, audience)
                .unwrap_or_else(|| self.digests(&range.steps(), audience))
        };
        ranges.into_iter().map(message).collect()
    }

    /// Compares another node's [`Message::Digests`] with our records and returns the answers.
    ///
    /// Invalid ranges, too many ranges, and ranges outside our shard cause no answer.
    #[must_use]
    pub fn compare_digests(
        &self,
        bits: u8,
        ranges: &[RangeDigest],
        audience: impl Into<Audience>,
    ) -> Vec<Message> {
        let audience = audience.into();
        if ranges.len() > DIGESTS_MAX {
            return Vec::new();
        }

        let mut answers = Vec::new();
        let mut parts = Vec::new();
        let start = self.start_up_to(ranges.len().saturating_sub(1) as u64);
        let (before, after) = ranges.split_at(start as usize);
        let named = after
            .iter()
            .chain(before)
            .filter_map(|named| Some((Range::new(bits, named.prefix)?, named.digest)));
        let ours = named.filter(|(range, _)| self.is_comparable(*range));
        for (range, _) in ours.filter(|(range, digest)| self.digest_of(*range, audience) != *digest)
        {
            if answers.len() + parts.len().div_ceil(DIGESTS_MAX) >= DIGESTS_ANSWERS_MAX {
                break;
            }
            // A range with few records is listed. A larger one is divided, and the other node
            // compares its parts in the next step.
            match self.have(range, audience) {
                Some(have) => answers.push(have),
                None => parts.extend(range.steps()),
            }
        }

        let digests = parts
            .chunks(DIGESTS_MAX)
            .map(|parts| self.digests(parts, audience));
        answers
            .into_iter()
            .chain(digests)
            .take(DIGESTS_ANSWERS_MAX)
            .collect()
    }

    /// [`Message::Have`] for a range, if its entries fit into one message.
    fn have(&self, range: Range, audience: Audience) -> Option<Message> {
        let from = range.first();
        let to = range.last();
        let records = self
            .known_in_range(from, to, audience)
            .take(HAVE_ENTRIES_MAX + 1);
        let entries: Vec<HaveEntry> = records
            .map(|(key, record)| HaveEntry {
                key,
                sequence: record.body().sequence,
            })
            .collect();
        (entries.len() <= HAVE_ENTRIES_MAX).then_some(Message::Have { from, to, entries })
    }

    /// [`Message::Digests`] for ranges that all have the same number of bits. There must be at
    /// least one range.
    fn digests(&self, parts: &[Range], audience: Audience) -> Message {
        let digest = |part: &Range| RangeDigest {
            prefix: part.prefix,
            digest: self.digest_of(*part, audience),
        };
        let bits = parts.first().map_or(STEP_BITS, |part| part.bits);
        Message::Digests {
            bits,
            ranges: parts.iter().map(digest).collect(),
        }
    }

    /// Whether we hold the whole range, so that different digests mean missing records.
    fn is_comparable(&self, range: Range) -> bool {
        let shard = self.shard();
        shard == Shard::WHOLE
            || range.is_within(Range::UNSHARDED)
            || (shard != Shard::NOTHING && range.is_within(Range::of_shard(shard)))
    }

    /// Compares another node's summary with our records.
    ///
    /// Invalid summaries are harmless. Reversed bounds or too many entries cause no answer, entries
    /// outside the bounds are ignored, and of two entries for one key the newer one counts.
    #[must_use]
    pub fn compare(
        &self,
        from: u64,
        to: u64,
        entries: &[HaveEntry],
        audience: impl Into<Audience>,
    ) -> Difference {
        let audience = audience.into();
        if from > to || entries.len() > HAVE_ENTRIES_MAX {
            return Difference::default();
        }

        let mut theirs = BTreeMap::new();
        for entry in entries
            .iter()
            .filter(|entry| (from..=to).contains(&entry.key))
        {
            let sequence = theirs.entry(entry.key).or_insert(entry.sequence);
            *sequence = entry.sequence.max(*sequence);
        }

        // Records that we keep outside our shard are not offered, and none are requested there.
        let start = from + self.start_up_to(to - from);
        let before = self.known_in_range(from, to, audience);
        let newer = self
            .known_in_range(start, to, audience)
            .chain(before.take_while(|(hash, _)| *hash < start))
            .filter(|(hash, _)| self.is_in_shard(*hash))
            .filter(|(hash, record)| {
                theirs
                    .get(hash)
                    .is_none_or(|theirs| *theirs < record.body().sequence)
            })
            .map(|(_, record)| record.clone())
            .take(NEWER_RECORDS_MAX)
            .collect();

        let wanted = theirs
            .into_iter()
            .filter(|&(key, sequence)| {
                // An expired lease counts as held, or we would request it again and again.
                self.is_in_shard(key) && !self.holds(&HaveEntry { key, sequence })
            })
            .map(|(hash, _)| hash)
            .take(WANT_KEYS_MAX)
            .collect();
        Difference { newer, wanted }
    }

    /// The records that a [`Message::Want`] requests, without duplicates and at most as many as one
    /// message may request.
    #[must_use]
    pub fn by_hashes(&self, keys: &[u64]) -> Vec<&Record> {
        let keys: BTreeSet<u64> = keys.iter().take(WANT_KEYS_MAX).copied().collect();
        keys.into_iter()
            .filter_map(|hash| self.by_hash(hash))
            .collect()
    }
}
