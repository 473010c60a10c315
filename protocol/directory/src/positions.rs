//! Finds the members near a position in key space, without a walk over all members.

use std::collections::BTreeSet;
use wire::{NodeId, POSITION_BITS, Shard, ShardKey};

/// Members, ordered by the numbers of their positions.
pub(super) struct Positions(BTreeSet<(u16, NodeId)>);

/// The positions that differ from `first` only in their lowest `bits`.
#[derive(Clone, Copy)]
struct Block {
    first: u16,
    bits: u32,
}

impl Block {
    /// The positions of a shard other than [`Shard::NOTHING`].
    fn of(shard: Shard) -> Self {
        let bits = POSITION_BITS.saturating_sub(shard.depth().into());
        let prefix = shard.number() ^ (1 << shard.depth());
        Self {
            first: prefix << bits,
            bits,
        }
    }

    /// Its halves, first the one that is farther from a position. `None` for a single position.
    fn halves(self, position: ShardKey) -> Option<[Self; 2]> {
        let bits = self.bits.checked_sub(1)?;
        let near = self.first | (position.number() & (1 << bits));
        Some([near ^ (1 << bits), near].map(|first| Self { first, bits }))
    }
}

impl Positions {
    pub(super) fn new(members: impl Iterator<Item = NodeId>) -> Self {
        Self(members.map(entry).collect())
    }

    /// Adds or removes a node.
    pub(super) fn set_member(&mut self, node: NodeId, is_member: bool) {
        if is_member {
            self.0.insert(entry(node));
        } else {
            self.0.remove(&entry(node));
        }
    }

    /// The members in a shard.
    pub(super) fn within(&self, shard: Shard) -> impl Iterator<Item = NodeId> {
        self.in_block(Block::of(shard))
    }

    /// The members in a shard, ordered by their [`ShardKey::distance`] from a position.
    pub(super) fn nearest(&self, shard: Shard, position: ShardKey) -> impl Iterator<Item = NodeId> {
        // A depth-first search of the binary trie of positions, as in Kademlia.
        let mut stack = vec![Block::of(shard)];
        let next_position = move || loop {
            let block = stack.pop()?;
            if self.in_block(block).next().is_none() {
                continue;
            }
            match block.halves(position) {
                Some(halves) => stack.extend(halves),
                None => return Some(block),
            }
        };
        std::iter::from_fn(next_position).flat_map(|block| self.in_block(block))
    }

    fn in_block(&self, block: Block) -> impl Iterator<Item = NodeId> {
        let last = block.first + ((1 << block.bits) - 1);
        let all = (block.first, NodeId([0; 32]))..=(last, NodeId([u8::MAX; 32]));
        self.0.range(all).map(|(_, node)| *node)
    }
}

fn entry(node: NodeId) -> (u16, NodeId) {
    (ShardKey::of_node(&node).number(), node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_finds_the_same_order_as_sorting_all_members() {
        let mut members = Vec::from_iter((0..=u8::MAX).map(|byte| NodeId([byte; 32])));
        let mut positions = Positions::new(members.iter().copied());
        positions.set_member(members.remove(7), false);

        for (name, depth) in [("a", 0), ("b", 1), ("c", 4), ("d", 15)] {
            let position = ShardKey::of_name(name);
            let shard = Shard::around(position, depth).sibling();
            let mut expected = members.clone();
            expected.retain(|node| shard.covers(ShardKey::of_node(node)));
            expected.sort_by_key(|node| position.distance(ShardKey::of_node(node)));

            assert_eq!(Vec::from_iter(positions.nearest(shard, position)), expected);
            assert_eq!(positions.within(shard).count(), expected.len());
        }
    }
}
