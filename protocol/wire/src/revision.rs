//! Revisions: compatible extensions within one version of the protocol.
//!
//! In the handshake, two nodes exchange the revisions that they support, and use the highest common
//! one. Without one, they refuse each other and report which side needs an upgrade.

use minicbor::decode::{Decoder, Error};
use minicbor::{Decode, Encode};

/// The number of a revision, starting with 1.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display, Encode,
)]
#[cbor(transparent)]
pub struct Revision(#[n(0)] u16);

impl Revision {
    /// The lowest revision that this code supports: that of version 0.3.
    pub const LOWEST: Self = Self(9);
    /// The highest revision that this code supports.
    pub const CURRENT: Self = Self(9);

    /// Creates a revision; `None` for 0, which does not exist.
    #[must_use]
    pub fn new(number: u16) -> Option<Self> {
        (number > 0).then_some(Self(number))
    }

    #[must_use]
    pub const fn number(self) -> u16 {
        self.0
    }
}

impl<'b, C> Decode<'b, C> for Revision {
    fn decode(d: &mut Decoder<'b>, _: &mut C) -> Result<Self, Error> {
        Self::new(d.u16()?).ok_or_else(|| Error::message("there is no revision 0"))
    }
}

/// The revisions that a node supports: all from the lowest to the highest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode)]
pub struct Revisions {
    #[n(0)]
    lowest: Revision,
    #[n(1)]
    highest: Revision,
}

impl Revisions {
    /// The revisions that this code supports.
    pub const OURS: Self = Self {
        lowest: Revision::LOWEST,
        highest: Revision::CURRENT,
    };

    /// Creates a range; `None` if the lowest exceeds the highest.
    #[must_use]
    pub fn new(lowest: Revision, highest: Revision) -> Option<Self> {
        (lowest <= highest).then_some(Self { lowest, highest })
    }

    /// The lowest supported revision.
    #[must_use]
    pub fn lowest(self) -> Revision {
        self.lowest
    }

    /// The highest supported revision.
    #[must_use]
    pub fn highest(self) -> Revision {
        self.highest
    }

    /// The revision that two nodes use with each other: the lower of their highest ones, if both
    /// support it.
    #[must_use]
    pub fn common(self, other: Self) -> Option<Revision> {
        let both = self.highest.min(other.highest);
        (both >= self.lowest.max(other.lowest)).then_some(both)
    }

    /// Whether a node with these revisions must be upgraded to connect to a node with `other`.
    #[must_use]
    pub fn is_outdated_by(self, other: Self) -> bool {
        self.highest < other.lowest
    }
}

/// Prints `3 to 5`, or only `2` for a single revision.
impl std::fmt::Display for Revisions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { lowest, highest } = self;
        if lowest == highest {
            lowest.fmt(f)
        } else {
            write!(f, "{lowest} to {highest}")
        }
    }
}

impl<'b, C> Decode<'b, C> for Revisions {
    fn decode(d: &mut Decoder<'b>, _: &mut C) -> Result<Self, Error> {
        if d.array()? != Some(2) {
            return Err(Error::message("not two revisions"));
        }
        Self::new(d.decode()?, d.decode()?).ok_or_else(|| Error::message("no range of revisions"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cbor;

    fn range(lowest: u16, highest: u16) -> Revisions {
        Revisions::new(Revision(lowest), Revision(highest)).unwrap()
    }

    #[test]
    fn negotiates_the_highest_common_revision() {
        for (ours, theirs, common) in [
            ((1, 2), (1, 2), Some(2)),
            ((1, 2), (1, 1), Some(1)),
            ((1, 2), (1, 9), Some(2)),
            ((1, 2), (2, 9), Some(2)),
            ((1, 2), (3, 5), None),
            ((4, 6), (1, 3), None),
            ((4, 6), (5, 5), Some(5)),
        ] {
            let ours = range(ours.0, ours.1);
            let theirs = range(theirs.0, theirs.1);
            assert_eq!(
                ours.common(theirs),
                common.map(Revision),
                "{ours} and {theirs}"
            );
            assert_eq!(theirs.common(ours), ours.common(theirs));
            let outdated = ours.is_outdated_by(theirs) || theirs.is_outdated_by(ours);
            assert_eq!(
                outdated,
                common.is_none(),
                "one side must be outdated exactly if there is no common revision"
            );
        }
        assert!(
            range(1, 2).is_outdated_by(range(3, 5)) && !range(3, 5).is_outdated_by(range(1, 2))
        );
    }

    #[test]
    fn ranges_round_trip_and_print() {
        for (range, bytes, text) in [
            (range(1, 2), &[0x82, 1, 2][..], "1 to 2"),
            (range(7, 7), &[0x82, 7, 7], "7"),
            (
                range(1, u16::MAX),
                &[0x82, 1, 0x19, 0xff, 0xff],
                "1 to 65535",
            ),
        ] {
            assert_eq!(
                (&cbor::encode(&range)[..], &range.to_string()[..]),
                (bytes, text)
            );
            assert_eq!(cbor::decode(bytes), Ok(range));
        }
        for none in [
            &[0x82, 2, 1][..],
            &[0x82, 0, 1],
            &[0x81, 1],
            &[0x83, 1, 2, 3],
            &[0x82, 1, 0x18, 2],
        ] {
            assert!(cbor::decode::<Revisions>(none).is_err(), "{none:?}");
        }
        assert_eq!(Revisions::OURS.highest(), Revision::CURRENT);
    }
}
