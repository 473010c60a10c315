//! Sets of rows, as bits.

/// The rows that name one party.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RowSet(Vec<u64>);

impl RowSet {
    pub(crate) fn insert(&mut self, row: usize) {
        self.0.resize(self.0.len().max(row / 64 + 1), 0);
        self.0[row / 64] |= 1 << (row % 64);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = usize> {
        self.intersection(self)
    }

    pub(crate) fn intersection(&self, other: &Self) -> impl Iterator<Item = usize> {
        self.0
            .iter()
            .zip(&other.0)
            .enumerate()
            .flat_map(|(word, (ours, theirs))| {
                let rests = std::iter::successors(Some(ours & theirs), |bits| {
                    Some(bits & bits.wrapping_sub(1))
                });
                rests
                    .take_while(|bits| *bits != 0)
                    .map(move |bits| word * 64 + bits.trailing_zeros() as usize)
            })
    }
}
