//! Shards: how large networks divide the records about services among their nodes.
//!
//! Each service name and each node has a [`ShardKey`] of [`POSITION_BITS`] bits. All records about
//! a service name have the shard key of that name. A node holds a [`Shard`]: all records whose
//! shard keys start with the same bits as its own. With a prefix of zero bits, it holds all of
//! them.

use crate::NodeId;
use crate::record::hash;
use minicbor::{Decode, Encode};

/// Number of bits of a shard key. More bits would allow smaller shards than any network needs. They
/// would also leave fewer bits of a key hash to distinguish records about the same name.
pub const POSITION_BITS: u32 = 15;

/// A position in the key space that is divided into shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardKey(u16);

impl ShardKey {
    /// The shard key of a name ([`crate::record::LookupName`]).
    #[must_use]
    pub fn of_name(name: &str) -> Self {
        Self::of(&[b"position of name ", name.as_bytes()])
    }

    /// The shard key of a node.
    #[must_use]
    pub fn of_node(node: &NodeId) -> Self {
        Self::of(&[b"position of node ", &node.0])
    }

    fn of(parts: &[&[u8]]) -> Self {
        Self((hash(parts) >> (64 - POSITION_BITS)) as u16)
    }

    /// The shard key as a number below 2 to the power of [`POSITION_BITS`].
    #[must_use]
    pub fn number(self) -> u16 {
        self.0
    }

    /// The distance to another shard key (XOR). Keys with a longer common prefix are closer.
    #[must_use]
    pub fn distance(self, other: Self) -> u16 {
        self.0 ^ other.0
    }
}

/// All shard keys that start with certain bits, or none.
///
/// The number is a 1 followed by these bits: 1 contains all shard keys, 2 those that start with 0,
/// and 7 those that start with 11. 0 contains none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct Shard(#[n(0)] u16);

impl Shard {
    /// The empty shard.
    pub const NOTHING: Self = Self(0);
    /// The shard with all shard keys.
    pub const WHOLE: Self = Self(1);

    /// The shard of all keys that have the first `depth` bits in common with `position`. `depth` is
    /// at most [`POSITION_BITS`].
    #[must_use]
    pub fn around(position: ShardKey, depth: u8) -> Self {
        let depth = u32::from(depth).min(POSITION_BITS);
        Self(1 << depth | position.0 >> (POSITION_BITS - depth))
    }

    /// The number of leading bits that the shard keys have in common.
    #[must_use]
    pub fn depth(self) -> u8 {
        self.0.checked_ilog2().unwrap_or(0) as u8
    }

    /// Whether the shard contains this shard key.
    #[must_use]
    pub fn covers(self, position: ShardKey) -> bool {
        self != Self::NOTHING && Self::around(position, self.depth()) == self
    }

    /// Whether the record with this key hash is sharded and in this shard.
    #[must_use]
    pub fn covers_hash(self, key_hash: u64) -> bool {
        self != Self::NOTHING && key_hash >> (63 - self.depth()) == self.0.into()
    }

    /// Whether `other` contains all of this shard.
    #[must_use]
    pub fn is_within(self, other: Self) -> bool {
        let above = self.depth().checked_sub(other.depth());
        self == Self::NOTHING || above.is_some_and(|above| self.0 >> above == other.0)
    }

    /// The intersection of both shards.
    #[must_use]
    pub fn common(self, other: Self) -> Self {
        match (self.is_within(other), other.is_within(self)) {
            (true, _) => self,
            (false, true) => other,
            (false, false) => Self::NOTHING,
        }
    }

    /// The other half of the parent shard, which differs in the last bit. The whole and the empty
    /// shard return themselves.
    #[must_use]
    pub fn sibling(self) -> Self {
        if self.0 > 1 { Self(self.0 ^ 1) } else { self }
    }

    /// The shard as a number, as described above. The key hashes of its records start with the same
    /// [`Shard::depth`] + 1 bits.
    #[must_use]
    pub fn number(self) -> u16 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cbor;

    fn part(bits: &str) -> Shard {
        Shard(u16::from_str_radix(&format!("1{bits}"), 2).unwrap())
    }

    #[test]
    fn a_shard_covers_the_keys_with_its_prefix() {
        let position = ShardKey(0b101_0000_0000_0000);
        assert_eq!(
            [0, 1, 3].map(|depth| Shard::around(position, depth)),
            [part(""), part("1"), part("101")]
        );
        assert!(
            ["", "1", "10", "101"]
                .map(part)
                .iter()
                .all(|part| part.covers(position))
        );
        assert!(
            !["0", "11", "100"]
                .map(part)
                .iter()
                .any(|part| part.covers(position))
        );
        assert!(!Shard::NOTHING.covers(position));
        assert_eq!(Shard::around(position, 255), Shard::around(position, 15));
        assert_eq!(
            (
                part("101").depth(),
                part("101").number(),
                Shard::WHOLE.depth()
            ),
            (3, 13, 0)
        );
        assert_eq!(
            (part("101").sibling(), Shard::WHOLE.sibling()),
            (part("100"), Shard::WHOLE)
        );
    }

    #[test]
    fn nested_shards_intersect_in_the_smaller_one() {
        for (a, b, common) in [
            ("", "", ""),
            ("", "01", "01"),
            ("01", "0", "01"),
            ("10", "101", "101"),
        ] {
            assert_eq!(part(a).common(part(b)), part(common));
            assert_eq!(part(b).common(part(a)), part(common));
        }
        for (a, b) in [
            (part("0"), part("1")),
            (part("01"), part("1")),
            (part("01"), Shard::NOTHING),
        ] {
            assert_eq!((a.common(b), b.common(a)), (Shard::NOTHING, Shard::NOTHING));
        }
        assert_eq!(Shard::NOTHING.common(Shard::WHOLE), Shard::NOTHING);
    }

    #[test]
    fn a_shard_round_trips_as_its_number() {
        for part in [Shard::NOTHING, Shard::WHOLE, part("101"), Shard(u16::MAX)] {
            assert_eq!(cbor::decode(&cbor::encode(&part)), Ok(part));
        }
        assert_eq!(cbor::encode(&part("101")), [13]);
    }

    #[test]
    fn names_and_nodes_are_spread_evenly() {
        let mut counts = [0; 8];
        for n in 0..800 {
            counts[usize::from(ShardKey::of_name(&format!("service-{n}")).number() >> 12)] += 1;
            counts[usize::from(ShardKey::of_node(&NodeId([n as u8; 32])).number() >> 12)] += 1;
        }
        assert!(
            counts.iter().all(|count| (130..270).contains(count)),
            "{counts:?}"
        );
    }
}
