//! Sets of rows, as bits.

/// The rows that name one party.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RowSet {
    /// The first 64 rows. Most tables have no more, so their parties need no allocation.
    first: u64,
    others: Box<[u64]>,
}

impl RowSet {
    pub(crate) fn insert(&mut self, row: usize) {
        let bit = 1 << (row % 64);
        let Some(word) = (row / 64).checked_sub(1) else {
            self.first |= bit;
            return;
        };
        if word >= self.others.len() {
            self.grow_to(word + 1);
        }
        self.others[word] |= bit;
    }

    pub(crate) fn add_all(&mut self, other: &Self) {
        self.first |= other.first;
        if self.others.len() < other.others.len() {
            self.grow_to(other.others.len());
        }
        for (ours, theirs) in self.others.iter_mut().zip(&other.others) {
            *ours |= theirs;
        }
    }

    fn grow_to(&mut self, words: usize) {
        let mut others = std::mem::take(&mut self.others).into_vec();
        others.resize(words, 0);
        self.others = others.into();
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = usize> {
        self.intersection(self)
    }

    pub(crate) fn intersection(&self, other: &Self) -> impl Iterator<Item = usize> {
        self.words()
            .zip(other.words())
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

    fn words(&self) -> impl Iterator<Item = &u64> {
        std::iter::once(&self.first).chain(&self.others)
    }
}
