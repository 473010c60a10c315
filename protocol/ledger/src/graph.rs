//! The stored entries, and which of them are in the past of which.
//!
//! Each entry continues a *lane*: a line of entries, each of which is in the past of the next. An
//! entry's past is then one number for each lane, as in a vector clock. There are about as many
//! lanes as there were concurrent entries at one time.

mod archive;

use std::collections::BTreeSet;

use wire::{EntryId, NodeId, cbor};

use self::archive::Archive;
use crate::decision::Kind;
use crate::growth::Grow;
use crate::limits::ITEMS_MAX;
use crate::{Decision, Entry, Statement};

/// The number of an entry in the order in which this node has stored it, from 1. Parents come
/// before their children. Other nodes have other positions, so none may affect the verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position(pub(crate) u32);

impl Position {
    /// The position of everything that was inherited: in the past of all entries.
    pub(crate) const ORIGIN: Self = Self(0);
}

/// The id that stands for [`Position::ORIGIN`].
pub(crate) const ORIGIN_ID: EntryId = EntryId([0; 32]);

/// A set of entries with all their ancestors: how many of each lane.
#[derive(Default)]
pub(crate) struct Past(Vec<u32>);

/// The place of an entry in the causal order.
#[derive(Clone)]
struct Stored {
    lane: u32,
    /// Its number in the lane, from 1.
    index: u32,
    /// The length of the longest line of ancestors.
    depth: u32,
    /// The kind of the decision that ends in it.
    kind: Option<Kind>,
    /// The number of its clock. A line of single parents shares one.
    clock: u32,
}

impl Stored {
    fn lane(&self) -> usize {
        self.lane as usize
    }
}

/// All stored entries. It contains the parents of each.
#[derive(Clone, Default)]
pub(crate) struct Graph {
    archive: Archive,
    entries: Vec<Stored>,
    /// The past of entries in other lanes than their own.
    clocks: Vec<Box<[u32]>>,
    /// The number of entries in each lane.
    lanes: Vec<u32>,
    heads: BTreeSet<EntryId>,
}

impl Graph {
    /// Stores an entry whose parents are stored. `kind` is that of [`Graph::statement_of`].
    pub(crate) fn push(&mut self, entry: &Entry, kind: Option<Kind>) -> Position {
        let parents = self.positions_of(entry.parents());
        let (lane, clock) = self.choose_lane(&parents);
        if lane == self.lanes.len() {
            self.lanes.push(0);
        }
        self.lanes[lane] += 1;

        for parent in entry.parents() {
            self.heads.remove(parent);
        }
        self.heads.insert(entry.id());

        self.entries.grow_for(1);
        let depths = parents.iter().map(|parent| self.depth(*parent));
        self.entries.push(Stored {
            lane: u32::try_from(lane).expect("there are no more lanes than entries"),
            index: self.lanes[lane],
            depth: depths.max().unwrap_or(0) + 1,
            kind,
            clock,
        });
        self.archive.push(entry, &parents)
    }

    /// A lane whose last entry is in the past of a new one, and the number of the new one's clock.
    fn choose_lane(&mut self, parents: &[Position]) -> (usize, u32) {
        if let [parent] = parents {
            let parent = self.stored(*parent);
            if self.lanes[parent.lane()] == parent.index {
                return (parent.lane(), parent.clock);
            }
        }

        let Past(clock) = self.past_of(parents);
        let mut lanes = clock.iter().zip(&self.lanes);
        let complete = lanes.position(|(seen, length)| seen == length);
        let number =
            u32::try_from(self.clocks.len()).expect("there are no more clocks than entries");
        self.clocks.push(clock.into());
        (complete.unwrap_or(self.lanes.len()), number)
    }

    /// The statement that ends in an entry whose parents are stored.
    pub(crate) fn statement_of(&self, last: &Entry) -> Option<Statement> {
        let earlier = usize::from(last.body().parts).checked_sub(1)?;
        let parents = self.positions_of(last.parents());
        let mut bytes = self
            .archive
            .parts_before(&parents, earlier, last.signer())?;
        bytes.extend_from_slice(&last.body().part);

        let statement: Statement = cbor::decode(&bytes).ok()?;
        (statement.decision.items().len() <= ITEMS_MAX).then_some(statement)
    }

    pub(crate) fn len(&self) -> u32 {
        u32::try_from(self.entries.len()).expect("the limits keep the ledger far smaller")
    }

    /// All positions, the earliest first.
    pub(crate) fn positions(&self) -> impl DoubleEndedIterator<Item = Position> + use<> {
        (1..=self.len()).map(Position)
    }

    pub(crate) fn position(&self, id: &EntryId) -> Option<Position> {
        self.archive.position(id)
    }

    /// The positions of those entries that are stored.
    pub(crate) fn positions_of(&self, ids: &[EntryId]) -> Vec<Position> {
        ids.iter().filter_map(|id| self.position(id)).collect()
    }

    /// The position of an entry that `later` names. An entry outside its past may not have reached
    /// other nodes, so it counts as missing.
    pub(crate) fn named_by(&self, later: Position, id: &EntryId) -> Option<Position> {
        self.position(id).filter(|it| self.precedes(*it, later))
    }

    /// The entries that no other entry names.
    pub(crate) fn heads(&self) -> &BTreeSet<EntryId> {
        &self.heads
    }

    pub(crate) fn entry(&self, position: Position) -> Entry {
        self.archive.entry(position)
    }

    pub(crate) fn signer(&self, position: Position) -> NodeId {
        self.archive.signer(position)
    }

    pub(crate) fn parents(&self, position: Position) -> &[Position] {
        self.archive.parents(position)
    }

    /// The number of entries in the statement that ends in this one; 0 if none does.
    pub(crate) fn part_count(&self, position: Position) -> u8 {
        self.archive.part_count(position)
    }

    /// The kind of an entry's decision. Unlike the decision itself, it needs no decoding.
    pub(crate) fn kind(&self, position: Position) -> Option<Kind> {
        self.get(position)?.kind
    }

    pub(crate) fn statement(&self, position: Position) -> Option<Statement> {
        self.kind(position)?;
        minicbor::decode(&self.archive.statement(position)).ok()
    }

    pub(crate) fn decision(&self, position: Position) -> Option<Decision> {
        Some(self.statement(position)?.decision)
    }

    pub(crate) fn id(&self, position: Position) -> EntryId {
        self.get(position)
            .map_or(ORIGIN_ID, |_| self.archive.id(position))
    }

    pub(crate) fn depth(&self, position: Position) -> u32 {
        self.get(position).map_or(0, |it| it.depth)
    }

    /// Orders concurrent entries: by the time that their signers claim, and then by their hash.
    pub(crate) fn date(&self, position: Position) -> (u64, EntryId) {
        let time_s = self
            .get(position)
            .map_or(0, |_| self.archive.time_s(position));
        (time_s, self.id(position))
    }

    /// Whether an entry is in the past of another one.
    pub(crate) fn precedes(&self, earlier: Position, later: Position) -> bool {
        match (self.get(earlier), self.get(later)) {
            (_, None) => false,
            (None, Some(_)) => true,
            (Some(earlier), Some(later)) if earlier.lane() == later.lane() => {
                earlier.index < later.index
            }
            (Some(earlier), Some(later)) => {
                self.clock(later).get(earlier.lane()) >= Some(&earlier.index)
            }
        }
    }

    /// Whether an entry is one of these, or in the past of one.
    pub(crate) fn is_within(&self, entry: Position, last: &[Position]) -> bool {
        last.iter()
            .any(|last| entry == *last || self.precedes(entry, *last))
    }

    /// Those of some entries, in ascending order, that are in the past of none of the others.
    pub(crate) fn latest(&self, entries: impl IntoIterator<Item = Position>) -> Vec<Position> {
        let mut latest: Vec<Position> = vec![];
        for entry in entries {
            latest.retain(|earlier| !self.precedes(*earlier, entry));
            latest.push(entry);
        }
        latest
    }

    /// These entries and their ancestors.
    pub(crate) fn past_of(&self, entries: &[Position]) -> Past {
        let mut counts = vec![];
        for entry in entries.iter().map(|entry| self.stored(*entry)) {
            let width = counts
                .len()
                .max(self.clock(entry).len())
                .max(entry.lane() + 1);
            counts.resize(width, 0);
            for (count, seen) in counts.iter_mut().zip(self.clock(entry)) {
                *count = (*count).max(*seen);
            }
            counts[entry.lane()] = counts[entry.lane()].max(entry.index);
        }
        Past(counts)
    }

    pub(crate) fn contains(&self, past: &Past, entry: Position) -> bool {
        self.get(entry)
            .is_none_or(|entry| past.0.get(entry.lane()) >= Some(&entry.index))
    }

    /// The entries outside a past, the latest first. They are usually few, and near the end.
    pub(crate) fn beyond<'a>(&'a self, past: &'a Past) -> impl Iterator<Item = Position> + 'a {
        let count = self.len() - past.0.iter().sum::<u32>();
        let outside = self
            .positions()
            .rev()
            .filter(|it| !self.contains(past, *it));
        outside.take(count as usize)
    }

    fn clock(&self, entry: &Stored) -> &[u32] {
        &self.clocks[entry.clock as usize]
    }

    /// `None` for the origin.
    fn get(&self, position: Position) -> Option<&Stored> {
        self.entries.get((position.0 as usize).checked_sub(1)?)
    }

    fn stored(&self, position: Position) -> &Stored {
        self.get(position)
            .expect("the position is that of an entry")
    }
}
