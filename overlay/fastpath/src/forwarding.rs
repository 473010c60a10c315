//! Labels, budgets and duplicate detection for datagrams that workers relay for other members, and
//! the budgets of members that use this node as an exit.
//!
//! A hop replaces the label and changes nothing else. Workers read no clock: the Node refills the
//! budgets.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};

/// Bits of a label that hold its position in the table. The others are random, so that labels
/// cannot be guessed.
const POSITION_BITS: u32 = 16;
/// Labels that are copied for the workers together.
const CHUNK: usize = 32;
/// Datagrams per circuit that are remembered to detect duplicates: some tens of milliseconds at
/// full rate. Later duplicates are only dropped by the replay window at the end of the circuit.
const MARKS: usize = 512;

/// The meaning of a label that this node has assigned: how it handles datagrams with that label.
#[derive(Debug, Clone)]
pub enum Label {
    /// The circuit ends here.
    End,
    /// Forward the datagram.
    Forward(Forward),
}

/// One direction of a circuit that we relay.
#[derive(Debug, Clone)]
pub struct Forward {
    /// Position of the next node among the peers. Its path may change while the circuit exists.
    pub peer: usize,
    /// Label by which the next node knows the circuit.
    pub label: u64,
    /// Remaining budget of the member that sends.
    pub budget: Arc<Budget>,
    /// Counts the traffic of the circuit.
    pub carried: Arc<Relayed>,
}

/// Remaining budgets of a member that uses this exit. Both count inner packets, including whole
/// superpackets.
#[derive(Debug, Clone, Default)]
pub struct ExitShare {
    /// For packets to the internet.
    pub sent: Arc<Budget>,
    /// For packets from the internet.
    pub got: Arc<Budget>,
}

/// Bytes that a member may still send through this node before the Node refills the budget.
#[derive(Debug, Default)]
pub struct Budget {
    left: AtomicI64,
    is_notified: AtomicBool,
}

impl Budget {
    /// Charges the bytes of a packet or datagram. Returns false if the budget is exhausted.
    pub fn take(&self, length: usize) -> bool {
        let length = length as i64;
        if self.left.fetch_sub(length, Relaxed) <= 0 {
            self.left.fetch_add(length, Relaxed);
            return false;
        }
        true
    }

    /// Whether to notify the Node that this budget is in use. Returns true once per refill.
    pub fn should_notify(&self) -> bool {
        !self.is_notified.load(Relaxed) && !self.is_notified.swap(true, Relaxed)
    }

    /// Sets the budget until the next refill.
    pub fn refill(&self, bytes: i64) {
        self.left.store(bytes, Relaxed);
        self.is_notified.store(false, Relaxed);
    }

    /// Refills a budget that is refilled anyway, so that the Node needs no notice. A superpacket
    /// may exceed several refills, so any overdraft is deducted.
    pub fn top_up(&self, bytes: i64) {
        let unused = self.left().max(0);
        self.left.fetch_add(bytes.saturating_sub(unused), Relaxed);
    }

    /// Remaining bytes; negative after an overdraft.
    pub fn left(&self) -> i64 {
        self.left.load(Relaxed)
    }
}

/// Marks of recently relayed datagrams, to detect duplicates, and a byte counter.
pub struct Relayed {
    marks: Box<[AtomicU64]>,
    bytes: AtomicU64,
}

impl Default for Relayed {
    fn default() -> Self {
        Self {
            marks: std::iter::repeat_with(AtomicU64::default)
                .take(MARKS)
                .collect(),
            bytes: AtomicU64::new(0),
        }
    }
}

impl Relayed {
    /// Counts a datagram. Returns false if it is a duplicate of a recent one.
    pub fn note(&self, mark: Option<u64>, length: usize) -> bool {
        self.bytes.fetch_add(length as u64, Relaxed);
        let Some(mark) = mark else { return true };
        self.marks[mark as usize % MARKS].swap(mark, Relaxed) != mark
    }

    /// Bytes relayed so far, including duplicates.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }
}

impl fmt::Debug for Relayed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Relayed({} bytes)", self.bytes())
    }
}

/// A slot of the table: a label and its value.
type Slot<T> = Option<(u64, T)>;

/// Maps labels to values. A label consists of a table position and random bits.
#[derive(Debug, Clone)]
pub struct LabelTable<T> {
    slots: Vec<Slot<T>>,
    /// Chunks that may have changed since the workers' copy was last updated.
    changed: BTreeSet<usize>,
}

impl<T> Default for LabelTable<T> {
    fn default() -> Self {
        Self {
            slots: vec![],
            changed: BTreeSet::new(),
        }
    }
}

impl<T> LabelTable<T> {
    /// Stores a value under a new label. `None` if there are already `max` values.
    pub fn insert(&mut self, value: T, random: u64, max: usize) -> Option<u64> {
        let position = match self.slots.iter().position(Option::is_none) {
            Some(position) => position,
            None if self.slots.len() < max.min(1 << POSITION_BITS) => {
                self.slots.push(None);
                self.slots.len() - 1
            }
            None => return None,
        };
        let label = random << POSITION_BITS | position as u64;
        self.slots[position] = Some((label, value));
        self.changed.insert(position / CHUNK);
        Some(label)
    }

    /// The entry of a label, unless that was removed.
    pub fn get(&self, label: u64) -> Option<&T> {
        let (held, value) = self.slots.get(position_of(label))?.as_ref()?;
        (*held == label).then_some(value)
    }

    /// Like [`Self::get`], for changes.
    pub fn get_mut(&mut self, label: u64) -> Option<&mut T> {
        self.changed.insert(position_of(label) / CHUNK);
        let (held, value) = self.slots.get_mut(position_of(label))?.as_mut()?;
        (*held == label).then_some(value)
    }

    /// Frees a label, and returns its entry.
    pub fn remove(&mut self, label: u64) -> Option<T> {
        self.changed.insert(position_of(label) / CHUNK);
        let slot = self.slots.get_mut(position_of(label))?;
        slot.take_if(|(held, _)| *held == label)
            .map(|(_, value)| value)
    }

    /// All labels that are in use, with their entries.
    pub fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.slots
            .iter()
            .flatten()
            .map(|(label, value)| (*label, value))
    }

    /// Updates the changed chunks of the workers' copy. A hop has thousands of labels, and each
    /// circuit changes only two.
    pub fn bring_up_to_date(
        &mut self,
        labels: &mut Labels,
        as_label: impl Fn(&T) -> Option<Label>,
    ) {
        labels
            .chunks
            .resize_with(self.slots.len().div_ceil(CHUNK), Arc::default);
        for chunk in std::mem::take(&mut self.changed) {
            let end = self.slots.len().min((chunk + 1) * CHUNK);
            let slots = self.slots.get(chunk * CHUNK..end);
            // Lookups of unknown labels also mark chunks as changed, so the chunk may not exist.
            let (Some(slots), Some(copied)) = (slots, labels.chunks.get_mut(chunk)) else {
                continue;
            };
            let each = |slot: &Slot<T>| {
                let (label, value) = slot.as_ref()?;
                Some((*label, as_label(value)?))
            };
            *copied = Arc::new(slots.iter().map(each).collect());
        }
    }
}

/// The workers' copy of a label table. Unchanged chunks are shared with the previous copy.
#[derive(Debug, Clone, Default)]
pub struct Labels {
    chunks: Vec<Arc<Vec<Slot<Label>>>>,
}

impl Labels {
    pub(crate) fn get(&self, label: u64) -> Option<&Label> {
        let position = position_of(label);
        let (held, value) = self
            .chunks
            .get(position / CHUNK)?
            .get(position % CHUNK)?
            .as_ref()?;
        (*held == label).then_some(value)
    }
}

fn position_of(label: u64) -> usize {
    (label & ((1 << POSITION_BITS) - 1)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_label_stays_invalid_when_its_slot_is_reused() {
        let mut table = LabelTable::default();
        let first = table.insert("a", 7, 2).unwrap();
        let second = table.insert("b", 7, 2).unwrap();
        assert_eq!(
            (table.get(first), table.get(second)),
            (Some(&"a"), Some(&"b"))
        );
        assert_eq!(
            table.insert("c", 8, 2),
            None,
            "a full table must refuse the entry"
        );
        assert_eq!(table.remove(first), Some("a"));
        assert!(table.get(first).is_none() && table.remove(first).is_none());
        let third = table.insert("c", 8, 2).unwrap();
        assert_ne!(first, third, "a reused slot must have a new label");
        assert_eq!(table.get(first), None);
        assert_eq!(
            table.iter().map(|(_, value)| *value).collect::<Vec<_>>(),
            ["c", "b"]
        );
    }

    #[test]
    fn the_worker_copy_updates_only_changed_chunks() {
        let mut table = LabelTable::default();
        let mut copy = Labels::default();
        let as_label = |is_end: &bool| is_end.then_some(Label::End);
        assert_eq!(table.remove(7), None);
        table.bring_up_to_date(&mut copy, as_label);
        let labels: Vec<u64> = (0..100)
            .map(|n| table.insert(n % 2 == 0, n, 4096).unwrap())
            .collect();
        table.bring_up_to_date(&mut copy, as_label);
        let known = |copy: &Labels| {
            labels
                .iter()
                .filter(|label| copy.get(**label).is_some())
                .count()
        };
        assert_eq!(
            known(&copy),
            50,
            "the copy must contain only the labels for workers"
        );
        let before = copy.clone();
        table.remove(labels[70]);
        *table.get_mut(labels[1]).unwrap() = true;
        table.bring_up_to_date(&mut copy, as_label);
        assert!(copy.get(labels[70]).is_none() && copy.get(labels[1]).is_some());
        assert_eq!(
            (known(&copy), known(&before)),
            (50, 50),
            "an earlier copy must stay unchanged"
        );
        assert!(
            Arc::ptr_eq(&copy.chunks[1], &before.chunks[1])
                && !Arc::ptr_eq(&copy.chunks[2], &before.chunks[2])
        );
        let new = table.insert(true, 7, 4096).unwrap();
        table.bring_up_to_date(&mut copy, as_label);
        assert!(
            copy.get(new).is_some() && copy.get(labels[70]).is_none(),
            "the copy must have only the new label of a reused slot"
        );
    }

    #[test]
    fn only_duplicate_datagrams_are_not_relayed() {
        let carried = Relayed::default();
        assert!(carried.note(Some(5), 10));
        assert!(!carried.note(Some(5), 10));
        assert!(carried.note(Some(6), 10));
        assert!(carried.note(None, 10) && carried.note(None, 10));
        assert_eq!(carried.bytes(), 50);
    }

    #[test]
    fn a_budget_carries_over_debt_but_not_credit() {
        let budget = Budget::default();
        assert!(!budget.take(1));
        assert!(budget.should_notify() && !budget.should_notify());
        budget.refill(100);
        assert!(
            budget.take(90) && budget.take(90),
            "the last packet may overdraw the budget"
        );
        assert!(!budget.take(1));
        assert_eq!(budget.left(), -80);
        assert!(budget.should_notify());
        budget.top_up(100);
        assert!(
            (budget.left(), budget.should_notify()) == (20, false),
            "an overdraft must carry over"
        );
        budget.top_up(100);
        assert_eq!(budget.left(), 100, "unused budget must not carry over");
    }
}
